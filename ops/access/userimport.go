package access

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/auth"
	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/internal/fault"
	"github.com/mqcluster/mqcluster/internal/moment"
	"github.com/mqcluster/mqcluster/ops/change"
)

// ImportUsers adds or updates a list of users. It validates all of them before it changes any.
func (s *Service) ImportUsers(ctx context.Context, r api.UserImport) (api.UserImportResult, error) {
	out := api.UserImportResult{Change: api.Change{NotApplied: []string{}}}
	if err := checkImport(r); err != nil {
		return out, fault.As(fault.Invalid, err)
	}
	// Without the local login a password gives no access to the API, and scripts that import a
	// password file may include users who have an API role for their certificate.
	out, err := s.commitImport(ctx, r, s.Config().API.Login.Local, s.proposeUsers)
	if !r.DryRun && !r.KeepExisting && out.Skipped == 0 {
		out.Users = nil
	}
	if err != nil || out.Index == 0 {
		return out, err
	}
	warned := out.Warned
	out.Change, err = s.Changes.AwaitApplied(ctx, out.Index)
	out.Warned = warned
	return out, err
}

// userProposer commits changes of users. taken names those that were not added because they exist by now.
type userProposer func(ctx context.Context, puts []*logpb.Item) (index uint64, taken []string, err error)

// proposeUsers is the userProposer that commits each change on its own. A user that another request has just added
// does not stop the rest, because nobody would then know which of them were committed.
func (s *Service) proposeUsers(ctx context.Context, puts []*logpb.Item) (index uint64, taken []string, err error) {
	taken = make([]string, len(puts))
	index, err = s.Changes.ProposeEach(ctx, puts, func(i int, err error) error {
		if err != nil && fault.From(err).Code == fault.UserExists {
			taken[i], err = puts[i].GetUserPut().Name, nil
		}
		return err
	})
	return index, slices.DeleteFunc(taken, func(name string) bool { return name == "" }), err
}

// commitImport imports users that have been checked, and lists all outcomes. It does not wait for
// the other nodes. With guardPasswords, it refuses a new password for a user who keeps an API role.
func (s *Service) commitImport(ctx context.Context, r api.UserImport, guardPasswords bool, propose userProposer) (api.UserImportResult, error) {
	out := api.UserImportResult{Change: api.Change{NotApplied: []string{}}}
	for i, e := range r.Users {
		if u, exists := s.Store.Policy().User(e.Name); exists && u.Tenant != api.TenantFrom(ctx) {
			return out, api.RefuseEntry(i, fmt.Errorf("%w; delete the rows of all such users", fault.TenantDiffers.New(e.Name)))
		}
	}
	puts, err := s.planImport(ctx, r, guardPasswords, &out)
	if err != nil || r.DryRun || len(puts) == 0 {
		return out, err
	}
	var taken []string
	if out.Index, taken, err = propose(ctx, puts); err != nil {
		return out, fmt.Errorf("not all users were imported; run the same import again: %w", err)
	}
	if len(taken) == 0 {
		return out, nil
	}
	// Those users get the outcome that they would have had if the other request had come first.
	r.Users = slices.DeleteFunc(slices.Clone(r.Users), func(e api.UserEntry) bool { return !slices.Contains(taken, e.Name) })
	again, err := s.commitImport(ctx, r, guardPasswords, propose)
	out.Added, out.Index = out.Added-len(taken), max(out.Index, again.Index)
	for _, outcome := range again.Users {
		out.Users[slices.IndexFunc(out.Users, func(o api.UserOutcome) bool { return o.Name == outcome.Name })] = outcome
		out.Count(outcome)
	}
	return out, err
}

// checkImport validates every user before any is changed. Its error goes to the audit log, so it gives row
// numbers and quotes nothing: in a misread file, any field may hold a password.
func checkImport(r api.UserImport) error {
	if n := len(r.Users); n > api.MaxImport {
		return fmt.Errorf("too many users for one import (%d): send at most %d", n, api.MaxImport)
	}
	var errs []error
	seen := make(map[string]int, len(r.Users))
	for i, e := range r.Users {
		err := checkUserEntry(e)
		if first := seen[e.Name]; err == nil && first > 0 {
			err = fmt.Errorf("it has the same name as user %d: keep one", first)
		}
		if err != nil {
			errs = append(errs, fmt.Errorf("user %d of the import: %w", i+1, err))
		}
		seen[e.Name] = i + 1
	}
	if r.Roles != nil {
		errs = append(errs, auth.ValidRoles(*r.Roles))
	}
	return errors.Join(errs...)
}

func checkUserEntry(e api.UserEntry) error {
	password, hash := len(e.Password) > 0, e.Hash != ""
	if password && auth.IsFastHash(e.Hash) {
		// A generated password comes with its hash. The node never gives a fast hash to a password that it receives.
		if same, _ := auth.Verify(e.Hash, e.Password); same {
			hash = false
		}
	}
	switch {
	case auth.ValidUser(e.Name) != nil:
		return errors.New("the name must be 1 to 255 bytes of UTF-8 without control characters")
	case password && hash || e.NoPassword == (password || hash):
		return errors.New("exactly one of password, hash and no_password is required")
	case hash && auth.ValidHash(e.Hash) != nil:
		return errors.New("the hash is damaged, too costly or of an unsupported kind")
	case auth.ValidRoles(e.Roles) != nil:
		return errors.New("it has too many roles, or one that is not 1 to 255 bytes of UTF-8 without control characters")
	}
	_, err := parseExpiry(e.Expires)
	return cmp.Or(err, auth.ValidPassword(e.Password), auth.ValidDescription(e.Description))
}

// planImport returns the commands of an import, and records the outcomes in out. It computes only as many
// hashes at a time as logins may, so that an import leaves the other cores to the clients.
func (s *Service) planImport(ctx context.Context, r api.UserImport, guardPasswords bool, out *api.UserImportResult) ([]*logpb.Item, error) {
	policy, tenant := s.Store.Policy(), api.TenantFrom(ctx)
	puts, outcomes := make([]*logpb.UserPut, len(r.Users)), make([]api.UserOutcome, len(r.Users))
	err := change.InParallel(ctx, len(r.Users), s.Auth.HashWorkers(), func(_ context.Context, i int) (err error) {
		e := r.Users[i]
		if err := fsm.CheckNewUser(policy, tenant, e.Name); err != nil {
			outcomes[i] = api.UserOutcome{Name: e.Name, Action: api.UserSkipped, Reason: err.Error(), Coded: fault.CodedOf(err)}
			return nil
		}
		u, known := policy.User(e.Name)
		if len(e.Password) > 0 && e.Hash == "" && (known || !r.DryRun) {
			if e.Hash, err = s.Auth.HashUnlessSame(u.Hash, e.Password); err != nil {
				return err
			}
		}
		puts[i], outcomes[i] = PlanUser(r, e, u, known)
		if role := unrequestedAPIRole(r, puts[i], u, guardPasswords); role != "" {
			return api.RefuseEntry(i, fault.ImportAPIRole.New(role))
		}
		if puts[i] != nil && puts[i].Hash != nil && len(e.Password) > 0 && !r.DryRun {
			s.Auth.AddScramIfEnabled(puts[i], e.Password)
		}
		return nil
	})
	if err != nil {
		return nil, err
	}
	var items []*logpb.Item
	for i, put := range puts {
		weak, err := s.checkUserPassword(put, r.Users[i].Password)
		if err != nil {
			return nil, api.RefuseEntry(i, err)
		}
		if len(out.Warnings) == 0 {
			out.Warn(weak...)
		}
		out.Count(outcomes[i])
		if put != nil {
			items = append(items, UserItem(put))
		}
	}
	out.Users = outcomes
	return items, nil
}

// PlanUser returns the change, if any, that turns u into e. The password of e must be hashed already.
func PlanUser(r api.UserImport, e api.UserEntry, u auth.User, known bool) (*logpb.UserPut, api.UserOutcome) {
	// The state machine refuses the change if the user is added or removed in the meantime.
	put := &logpb.UserPut{Name: e.Name, Create: !known && r.KeepExisting, Update: known, NoPassword: e.NoPassword && !known}
	var differs []string
	if e.Hash != "" && e.Hash != u.Hash {
		put.Hash, differs = &e.Hash, append(differs, "password")
	}
	roles := r.Roles
	if len(e.Roles) > 0 {
		roles = &e.Roles
	}
	if roles != nil && !slices.Equal(*roles, u.Roles) {
		put.Roles, put.SetRoles, differs = *roles, true, append(differs, "roles")
	}
	if at, _ := parseExpiry(e.Expires); at != nil && *at != moment.ToMillis(u.Expires) {
		put.ExpiresAt, differs = at, append(differs, "expiry")
	}
	if e.Description != "" && e.Description != u.Description {
		put.Description, differs = &e.Description, append(differs, "description")
	}
	switch {
	case !known:
		return put, api.UserOutcome{Name: e.Name, Action: api.UserAdded}
	case len(differs) == 0:
		return nil, api.UserOutcome{Name: e.Name, Action: api.UserUnchanged}
	case r.KeepExisting:
		return nil, api.UserOutcome{Name: e.Name, Action: api.UserSkipped, Differs: differs}
	}
	return put, api.UserOutcome{Name: e.Name, Action: api.UserChanged, Differs: differs}
}

// unrequestedAPIRole returns the API role that a row would grant, or make usable with a new password,
// although the request does not name it. Lists of devices often come from a supplier.
func unrequestedAPIRole(r api.UserImport, put *logpb.UserPut, old auth.User, guardPasswords bool) string {
	if put == nil {
		return ""
	}
	before := api.UserRole(old.Roles)
	after := before
	if put.SetRoles {
		after = api.UserRole(put.Roles)
	}
	role := "api-" + string(after)
	if after == "" || after == before && (put.Hash == nil || !guardPasswords) || r.Roles != nil && slices.Contains(*r.Roles, role) {
		return ""
	}
	return role
}
