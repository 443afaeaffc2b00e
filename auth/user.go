package auth

import (
	"fmt"
	"strings"
	"time"
	"unicode"
	"unicode/utf8"

	"github.com/mqcluster/mqcluster/internal/fault"
)

// User is an account that MQTT clients log in as.
type User struct {
	Name string
	// Hash is the password hash. It is empty for a user that has no password.
	Hash     string
	Disabled bool
	// Expires is when the user's access ends. The zero time means never.
	Expires time.Time
	// NoPassword means that the operator chose to set no password, so no backend may supply one.
	NoPassword bool
	// Roles are in the order in which their ACL rules are evaluated.
	Roles []string
	// Version is the Raft log position of the last change that disconnects clients that used a password.
	Version uint64
	// Scram holds the SCRAM-SHA-256 keys of the password, as mechanism.ScramKeys formats them, or is empty.
	Scram string
	Quota Quota
	// Source is the user's origin, such as FromLDAP, or "" if an operator created it. Grant holds the roles and
	// rules that it was given there.
	Source string
	Grant  *Grant
	// Passwords are those that its authentication backend has accepted, newest first. See ValidPasswords.
	Passwords []Password
	// Aliases are other login names, in lower case, that its backend accepts for this user.
	Aliases []string
	// Refusal is the reason why its backend currently rejects the account, or "".
	Refusal string
	// Tenant is the tenant that the user belongs to, or "" for the park.
	Tenant string
	// PerClient means that the passwords and the grant are those of one client ID; see Policy.AsClient.
	PerClient bool
	// Description tells people what and where the device is. It has no effect on access.
	Description string
}

// MaxDescription is the most characters in the description of a user.
const MaxDescription = 200

// ValidDescription returns an error unless text can be the description of a user. The empty text means none.
func ValidDescription(text string) error {
	if !utf8.ValidString(text) || utf8.RuneCountInString(text) > MaxDescription || strings.ContainsFunc(text, unicode.IsControl) {
		return fault.DescriptionInvalid.New(MaxDescription)
	}
	return nil
}

// These are the values of User.Source. FromBroker is a previous broker that users are being migrated from.
const (
	FromLDAP      = "ldap"
	FromHTTP      = "http"
	FromBroker    = "broker"
	FromEnrolment = "enrolment"
)

// Borrowed reports whether an external backend, LDAP or HTTP, is the authority for the user's password.
func (u User) Borrowed() bool { return u.Source == FromLDAP || u.Source == FromHTTP }

// MayComeFrom reports whether the authentication backend named source may authenticate this existing user. No
// backend takes over a local user or another backend's, but a previous broker may supply a missing password.
func (u User) MayComeFrom(source string) bool {
	return u.Borrowed() && u.Source == source || u.Source == "" && u.Hash == "" && !u.NoPassword && source == FromBroker
}

// Quota overrides the node's resource limits for the clients of one user. A field of 0 keeps the node's limit.
type Quota struct {
	// These apply to all clients of the user on one node together.
	MessageRate int // PUBLISH packets per second
	ByteRate    int // PUBLISH bytes per second
	Connections int
	// These apply to each client.
	Subscriptions int
	PacketSize    int // bytes
	Inflight      int // unacknowledged QoS 1 and 2 messages, in each direction
	TopicLevels   int
}

// maxNameLen is the length limit of a user or role name, in bytes.
const maxNameLen = 255

// ValidUser checks that a user name is 1 to 255 bytes of UTF-8 without control characters.
func ValidUser(name string) error { return checkName("user", name) }

// ValidRole checks a role name by the same rules as ValidUser.
func ValidRole(name string) error { return checkName("role", name) }

// maxRoles is a generous limit on the roles of one user. Each login goes through the rules of all of them.
const maxRoles = 1000

// ValidRoles checks the number of a user's roles, and each role's name.
func ValidRoles(roles []string) error {
	if len(roles) > maxRoles {
		return fault.RolesTooMany.New(len(roles), maxRoles)
	}
	for _, role := range roles {
		if err := ValidRole(role); err != nil {
			return err
		}
	}
	return nil
}

// maxPasswordLen is the longest password that a CONNECT can carry, in bytes [MQTT-1.5.6].
const maxPasswordLen = 65535

// ValidPassword returns an error if password is too long for a CONNECT packet.
func ValidPassword(password []byte) error {
	if len(password) > maxPasswordLen {
		return fmt.Errorf("the password is %d bytes long, but MQTT allows at most %d: use a shorter one", len(password), maxPasswordLen)
	}
	return nil
}

func checkName(kind, name string) error {
	switch {
	case name == "":
		return fault.NameEmpty.New(kind, maxNameLen)
	case len(name) > maxNameLen:
		return fault.NameTooLong.New(kind, name, len(name), maxNameLen)
	case !utf8.ValidString(name):
		return fault.NameNotUTF8.New(kind, name)
	}
	if i := strings.IndexFunc(name, unicode.IsControl); i >= 0 {
		return fault.NameControl.New(kind, name, i)
	}
	return nil
}

// A subject is what an ACL is attached to: a user, a role, all clients or anonymous clients.
const (
	userPrefix = "user:"
	rolePrefix = "role:"
	// Everyone is the subject whose rules apply to all clients, after their own.
	Everyone = "*"
	// Anonymous is the subject whose rules apply to clients without a user, before those of Everyone.
	Anonymous = "anonymous"
)

// UserSubject returns "user:NAME", the ACL subject of a user's own rules.
func UserSubject(name string) string { return userPrefix + name }

// RoleSubject returns "role:NAME", the ACL subject of a role's rules.
func RoleSubject(name string) string { return rolePrefix + name }

// ValidSubject checks that an ACL subject is "user:NAME", "role:NAME", "anonymous" or "*".
func ValidSubject(subject string) error {
	if name, ok := strings.CutPrefix(subject, userPrefix); ok {
		return ValidUser(name)
	}
	if name, ok := strings.CutPrefix(subject, rolePrefix); ok {
		return ValidRole(name)
	}
	if subject != Everyone && subject != Anonymous {
		return fault.SubjectInvalid.New(subject)
	}
	return nil
}

// ACL holds the access rules of one subject, in evaluation order.
type ACL struct {
	Subject string // "user:NAME", "role:NAME", "anonymous" or "*"
	Rules   []Rule
}
