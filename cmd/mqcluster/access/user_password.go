package access

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strconv"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/auth/sheet"
	"github.com/mqcluster/mqcluster/cmd/mqcluster/cli"
	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/internal/fault"
)

const (
	generateFlag  = "generate-password"
	generateUsage = "generate a random password, and print it once"
	generateHelp  = `

With --generate-password, the new password is the only text on standard output, or the
field generated_password of -o json. The cluster cannot show it again. If the outcome is
unknown, as after a timeout, the password is printed too, and the exit code is 1.`
)

// changePassword sets a user's password, and warns if that takes the user away from its authentication backend.
func changePassword(ctx context.Context, r *cli.Remote, c *api.Client, request api.UserSet) (api.Change, error) {
	from := externalBackendOf(ctx, c, request.Name)
	change, err := c.SetUser(ctx, request)
	if err == nil && from != "" {
		fmt.Fprintf(r.Err, "warning: the user came from %s and is now a local user, so disabling it in that backend no longer revokes its access. To undo this, remove the user with mqcluster user rm.\n", from)
	}
	return change, err
}

func addWithGeneratedPassword(ctx context.Context, r *cli.Remote, c *api.Client, request api.UserAdd) error {
	exists := func(err error) error {
		return fmt.Errorf("%w and keeps its password: to replace that, run mqcluster user passwd %s --%s", err, cli.ShellQuote(request.Name), generateFlag)
	}
	// Asking first means that no password is printed for a node that cannot be reached, or for a user that exists.
	switch _, err := c.ShowUser(ctx, request.Name); {
	case err == nil:
		return exists(fault.UserExists.New(request.Name))
	case !errors.Is(err, fault.ErrNotFound):
		return err
	}
	u, err := generatePassword(ctx, r, c, request.Roles)
	if err != nil {
		return err
	}
	request.Password, request.Hash = u.Password, u.Hash
	change, err := c.AddUser(ctx, request)
	if err != nil && fault.From(err).Code == fault.UserExists {
		return exists(err)
	}
	return showGeneratedPassword(r, u.Password, change, err, addedText(r, request))
}

func setGeneratedPassword(ctx context.Context, r *cli.Remote, c *api.Client, name string) error {
	if name == "" {
		return cli.Usagef("the user name is empty: see mqcluster user list")
	}
	current, err := c.ShowUser(ctx, name)
	if err != nil {
		return err
	}
	u, err := generatePassword(ctx, r, c, current.Roles)
	if err != nil {
		return err
	}
	change, err := changePassword(ctx, r, c, api.UserSet{Name: name, Password: u.Password, Hash: u.Hash})
	return showGeneratedPassword(r, u.Password, change, err, "the password of user "+name+" is changed")
}

// generatePassword returns a password and its fast hash for a user with these roles. The node could generate them too,
// but then a lost response would lose the password.
func generatePassword(ctx context.Context, r *cli.Remote, c *api.Client, roles []string) (u sheet.User, _ error) {
	minLength, err := minPasswordLength(ctx, r, c, roles)
	u.GeneratePassword(minLength)
	return u, err
}

// minPasswordLength returns the length that generated passwords need. It is 0 unless the roles make the users people.
func minPasswordLength(ctx context.Context, r *cli.Remote, c *api.Client, roles []string) (int, error) {
	const highestMinimum = 64
	switch {
	case api.UserRole(roles) == "":
		return 0, nil
	case c.Tenant != "":
		return highestMinimum, nil // A tenant cannot read the setting.
	}
	settings, err := cli.CallPaced(ctx, r, c.ListSettings, "")
	for _, setting := range settings {
		if setting.Key == fsm.SettingPasswordMinLength {
			return strconv.Atoi(setting.Value)
		}
	}
	return 0, err
}

// showGeneratedPassword prints the password, unless err shows that the cluster has not stored it.
func showGeneratedPassword(r *cli.Remote, password []byte, change api.Change, err error, done string) error {
	defer clear(password)
	if err != nil && !mayHaveSucceeded(err) {
		return err
	}
	change.GeneratedPassword, change.NotApplied = string(password), append([]string{}, change.NotApplied...)
	result := struct {
		api.Change
		OutcomeUnknown bool `json:"outcome_unknown,omitempty"`
	}{change, err != nil}
	printErr := r.Show(result, nil, func() {
		if err == nil {
			fmt.Fprintf(r.Err, "%s; the password is shown only this once\n", cli.Printable(done))
		}
		fmt.Fprintln(r.Out, change.GeneratedPassword)
	})
	if err != nil {
		return fmt.Errorf("the printed password may or may not be in effect, so keep it until you have tried it or set another: %w", err)
	}
	r.PrintWarnings(change.Warned)
	return cmp.Or(printErr, cli.CheckApplied(change))
}

// mayHaveSucceeded reports whether a change that failed with err can have been committed nevertheless.
func mayHaveSucceeded(err error) bool {
	switch fault.KindOf(err) {
	case "", fault.Internal, fault.Unavailable:
		return !errors.Is(err, api.ErrNoNode)
	default:
		return false
	}
}
