package fsm

import (
	"fmt"
	"strconv"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/mqcluster/mqcluster/fsm/logpb"
)

const (
	// SettingPasswordMinLength is the key of the setting for the minimum length of people's passwords.
	SettingPasswordMinLength = "login.password_min_length"
	settingPasswordMaxAge    = "login.password_max_age"

	maxPasswordMinLength = 64
)

func (l *Limits) parsePasswordMinLength(v string) (string, error) {
	n, err := strconv.Atoi(v)
	if err != nil || n < 0 || n > maxPasswordMinLength {
		return "", fmt.Errorf("is not a valid length: use a whole number from 0 to %d", maxPasswordMinLength)
	}
	l.PasswordMinLength = n
	return strconv.Itoa(n), nil
}

// lacksPasswordAge reports whether u is a person whose password has no recorded age, and can get one now.
func (ot *objectTable) lacksPasswordAge(u *logpb.User) bool {
	return ot.level >= levelV040 && u.PasswordSetAt == 0 && u.Hash != "" && len(apiRolesOf(u)) > 0
}

// noteReplacedPassword keeps what mqcluster apply needs to leave a person's own password alone, before c replaces the
// password of u: who chose the new one, and the hash of the one that the file gave.
func (ot *objectTable) noteReplacedPassword(u *logpb.User, c *logpb.UserPut) {
	if ot.reached < levelV050 {
		return
	}
	isManaged := ot.owners[Object{KindUser, u.Name}] != "" && len(apiRolesOf(u)) > 0
	switch u.OwnPassword = c.Own; {
	case ot.inDeclaredFile:
		u.FileHash = ""
	case u.FileHash == "" && (c.Own || isManaged):
		u.FileHash = u.Hash
	}
}

// startPasswordAges lets the age of the passwords that an earlier version stored count from now.
func (ot *objectTable) startPasswordAges() {
	for _, name := range sortedKeys(ot.users) {
		if u := ot.users[name]; ot.lacksPasswordAge(u) {
			u = proto.CloneOf(u)
			u.PasswordSetAt = ot.wallTime()
			ot.storeUser(u)
		}
	}
}

// IsPasswordExpired reports whether a person's password is older than login.password_max_age at the wall time now. It is
// false while a member is too old to record the age of a new password.
func (s *Store) IsPasswordExpired(name string, now time.Time) bool {
	t := s.visible.Load()
	if t.limits.PasswordMaxAge == 0 || t.level < levelV040 {
		return false
	}
	setAt := s.User(name).GetPasswordSetAt()
	return setAt != 0 && now.Sub(time.UnixMilli(setAt)) > t.limits.PasswordMaxAge
}
