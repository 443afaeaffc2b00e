package access

import (
	"context"
	"slices"
	"strconv"
	"strings"
	"unicode/utf8"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/internal/fault"
	"github.com/mqcluster/mqcluster/ops/manifest"
	"github.com/mqcluster/mqcluster/ops/resource"
)

// An administrator's password is weak if it has fewer characters, or fewer different ones, beside the user name.
const (
	strongPasswordLength   = 12
	strongPasswordDistinct = 5
)

// checkPassword refuses a password that is too short for a person, and warns of one that is weak for an administrator.
// roles are those of the user before put. A device may have any password, and an empty one is not being set.
func checkPassword(put *logpb.UserPut, roles []string, password []byte, minLength int) (warnings []error, err error) {
	if put.GetSetRoles() {
		roles = put.Roles
	}
	switch role := api.UserRole(roles); {
	case put == nil || role == "" || len(password) == 0:
	case utf8.RuneCount(password) < minLength:
		return nil, fault.PasswordTooShort.New(minLength)
	case role == api.RoleAdmin && isWeakPassword(put.Name, string(password)):
		return []error{fault.PasswordWeak.New()}, nil
	}
	return nil, nil
}

func isWeakPassword(user, password string) bool {
	rest := []rune(strings.Replace(strings.ToLower(password), strings.ToLower(user), "", 1))
	slices.Sort(rest)
	return len(rest) < strongPasswordLength || len(slices.Compact(rest)) < strongPasswordDistinct
}

// checkUserPassword is checkPassword with the stored user and the current setting.
func (s *Service) checkUserPassword(put *logpb.UserPut, password []byte) (warnings []error, err error) {
	u, _ := s.Store.Policy().User(put.GetName())
	return checkPassword(put, u.Roles, password, s.Store.Limits().PasswordMinLength)
}

// minLengthFor returns the minimum length of the password of a user with these roles, which is 0 for a device.
func minLengthFor(roles []string, setting int) int {
	if api.UserRole(roles) == "" {
		return 0
	}
	return setting
}

// checkFilePassword is checkPassword for a user in a file, which may also set the minimum length.
func checkFilePassword(p *resource.Plan, c *resource.Change, put *logpb.UserPut, password []byte) error {
	if put.Hash == nil || len(password) == 0 {
		return nil
	}
	minLength, err := strconv.Atoi(manifest.Lookup(p.File, fsm.KindSetting, fsm.SettingPasswordMinLength, ""))
	if err != nil {
		minLength = p.Store.Limits().PasswordMinLength
	}
	warnings, err := checkPassword(put, nil, password, minLength)
	for _, warning := range warnings {
		p.Warn(c.Line, warning)
	}
	return err
}

// ChangeOwnPassword sets the password of a person who has proved the one that the user had at version. It cannot undo
// a reset by an administrator that came in between.
func (s *Service) ChangeOwnPassword(ctx context.Context, name, version string, password []byte) (api.Change, error) {
	put, object := &logpb.UserPut{Name: name, Update: true, Own: true}, UserKind.Object(name)
	warnings, err := s.checkUserPassword(put, password)
	if err != nil {
		return api.Change{}, err
	}
	if err := s.Auth.SetPassword(put, password); err != nil {
		return api.Change{}, err
	}
	out, err := s.Changes.Edit(ctx, object, func(now fsm.Objects) (*logpb.Item, error) {
		if strconv.FormatUint(now.Users[name].GetVersion(), 10) != version {
			return nil, fault.UserChanged.New(name)
		}
		return UserItem(put), nil
	})
	out.Warn(warnings...)
	return out, err
}
