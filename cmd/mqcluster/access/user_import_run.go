package access

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/auth"
	"github.com/mqcluster/mqcluster/auth/sheet"
	"github.com/mqcluster/mqcluster/cmd/mqcluster/cli"
	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/internal/fault"
	"github.com/mqcluster/mqcluster/ops/access/importplan"
)

// importBatchSize is the number of users in one request. A node takes a few seconds to hash their passwords.
const importBatchSize = 100

// importRun holds the state of one run of user import.
type importRun struct {
	importFlags
	remote   *cli.Remote
	client   *api.Client
	progress *cli.Progress
	files    *importDir  // nil if nothing is generated
	cas      api.CACerts // set if certificates are generated
	file     *sheet.Sheet
	plan     importplan.Plan
	rows     []*importRow // one for each row of the plan
	fresh    []*importRow // those whose passwords this run has generated
	result   importResult
}

// importRow is one user from the file, with what earlier runs have saved for it.
type importRow struct {
	*importplan.Row
	cert     savedCert
	removed  bool // The user was removed after an earlier run, and is not added again.
	wasSaved bool // An earlier run generated the password.
}

// importResult is what user import -o json prints.
type importResult struct {
	api.UserImportResult
	DryRun bool `json:"dry_run,omitempty"`
	// These count what this run generated, or would generate in a dry run.
	Passwords    int `json:"passwords_generated,omitempty"`
	Certificates int `json:"certificates_issued,omitempty"`
}

func newImportRun(r *cli.Remote, s *sheet.Sheet, o importFlags) *importRun {
	run := &importRun{importFlags: o, remote: r, progress: cli.NewProgress(r.Err), file: s}
	run.result.NotApplied, run.result.DryRun = []string{}, o.dryRun
	run.plan = importplan.Plan{
		Roles: o.roles, Existing: o.existingFor(s), Passwords: o.passwords, DryRun: o.dryRun, Totals: &run.result.UserImportResult,
	}
	if !o.PasswordOptional {
		run.plan.NoPassword = fmt.Errorf("is a new user and %w", sheet.ErrNoPassword)
	}
	return run
}

func (run *importRun) close() {
	run.plan.ClearPasswords()
	if run.files != nil {
		run.files.close()
	}
}

// run performs the import. It makes every check before the first change, and saves each generated secret
// before it sends it to the cluster.
func (run *importRun) run(ctx context.Context) error {
	if err := run.prepare(ctx); err != nil {
		return fmt.Errorf("nothing was imported: %w", err)
	}
	if err := errors.Join(run.sendBatches(ctx), run.discardUnusedPasswords()); err != nil || !run.certs {
		return err
	}
	return run.issueCerts(ctx)
}

// prepare makes the checks, and then generates and saves the passwords.
func (run *importRun) prepare(ctx context.Context) error {
	tenants, users, err := run.listExisting(ctx)
	if err != nil {
		return err
	}
	if err := run.planRows(users, len(tenants) > 0); err != nil {
		return err
	}
	if run.certs {
		if err := run.prepareCerts(ctx); err != nil {
			return err
		}
	}
	if err := run.checkQuota(tenants); err != nil || !run.passwords {
		return err
	}
	return run.generatePasswords(ctx)
}

// listExisting returns the tenants, and the users by name, if the import needs them. A node would notice a tenant's user
// or quota only at the batch in question, when passwords are saved and the earlier batches are stored.
func (run *importRun) listExisting(ctx context.Context) (tenants []api.Tenant, users map[string]api.User, err error) {
	target := run.client.Tenant
	run.client.Tenant = "" // Only the park can import users, and it sees them all.
	defer func() { run.client.Tenant = target }()
	if len(run.file.Users) > importBatchSize || run.files != nil {
		tenants, err = cli.CallPaced(ctx, run.remote, func(ctx context.Context, _ api.None) ([]api.Tenant, error) {
			return run.client.ListTenants(ctx)
		}, api.None{})
	}
	lacksPassword := !run.noPassword && slices.ContainsFunc(run.file.Users, func(u sheet.User) bool { return u.LacksPassword() })
	if err != nil || len(tenants) == 0 && !lacksPassword && !run.certs {
		return nil, nil, err
	}
	list, err := cli.CallPaced(ctx, run.remote, run.client.FindUsers, api.UserQuery{})
	users = make(map[string]api.User, len(list))
	for _, u := range list {
		users[u.Name] = u
	}
	return tenants, users, err
}

// planRows adds the users of the file to the plan, and fails if one of them cannot be imported.
func (run *importRun) planRows(users map[string]api.User, checkTenant bool) error {
	if err := auth.ValidRoles(*cmp.Or(run.roles, new([]string))); err != nil {
		return err
	}
	for _, u := range run.file.Users {
		stored, exists := users[u.Name]
		if checkTenant && exists && stored.Tenant != run.client.Tenant {
			return fmt.Errorf("line %d: %w", u.Line, fault.TenantDiffers.New(u.Name))
		}
		row := &importplan.Row{User: u, Exists: exists, HasPassword: stored.HasPassword, NewCert: run.certs}
		run.plan.Add(row)
		run.rows = append(run.rows, &importRow{Row: row})
	}
	return run.plan.Faults.Err()
}

// checkQuota refuses a file that would exceed its tenant's quota of users.
func (run *importRun) checkQuota(tenants []api.Tenant) error {
	var added int64
	for _, row := range run.rows {
		if !row.Exists && !row.removed {
			added++
		}
	}
	for _, t := range tenants {
		if limit := t.Quotas.Users; t.Name == run.client.Tenant && limit > 0 && added > 0 && t.Used.Users+added > limit {
			return fault.TenantQuota.New(t.Name, fsm.QuotaUsers, limit)
		}
	}
	return nil
}

// generatePasswords gives each new user without a password the one from an earlier run, or a
// new one. An existing user gets none: its password may have been changed since that run.
func (run *importRun) generatePasswords(ctx context.Context) error {
	saved, err := run.files.readPasswords()
	if err != nil {
		return err
	}
	minLength, err := minPasswordLength(ctx, run.remote, run.client, *cmp.Or(run.roles, new([]string)))
	if err != nil {
		return err
	}
	for _, row := range run.rows {
		switch {
		case !row.LacksPassword() || run.updates(row) || row.removed:
		case saved[row.Name] != nil:
			// If the name is taken, the node compares the password to see whether an earlier run added the user.
			// A new user gets the slow hash, because the file may have been edited.
			row.Password, row.wasSaved = saved[row.Name], true
		case row.Exists:
			row.Outcome = api.UserOutcome{Name: row.Name, Action: api.UserSkipped, Differs: []string{"password"}}
			run.result.Count(row.Outcome)
		default:
			row.GeneratePassword(minLength)
			run.fresh = append(run.fresh, row)
		}
	}
	if run.result.Passwords = len(run.fresh); run.dryRun || len(run.fresh) == 0 {
		return nil
	}
	return run.files.savePasswords(run.fresh)
}

// discardUnusedPasswords removes the new passwords of users that somebody else has added meanwhile from the file.
// They have never been valid, and could otherwise end up on devices.
func (run *importRun) discardUnusedPasswords() error {
	generated := len(run.fresh)
	run.fresh = slices.DeleteFunc(run.fresh, (*importRow).Skipped)
	if run.result.Passwords = len(run.fresh); run.dryRun || len(run.fresh) == generated {
		return nil
	}
	return run.files.savePasswords(run.fresh)
}

// updates reports whether the row may change a user that exists.
func (run *importRun) updates(row *importRow) bool { return row.Exists && !run.plan.Keeps(row.Row) }

func (run *importRun) sendBatches(ctx context.Context) error {
	importUsers := func(ctx context.Context, request api.UserImport) (api.UserImportResult, error) {
		return cli.CallPaced(ctx, run.remote, run.client.ImportUsers, request)
	}
	rows, done := slices.DeleteFunc(slices.Clone(run.plan.Rows), (*importplan.Row).Skipped), 0
	for batch := range slices.Chunk(rows, importBatchSize) {
		run.progress.Update("users: %d of %d", done, len(rows))
		n, err := run.plan.Send(ctx, batch, importUsers)
		switch done += n; {
		case err != nil && run.dryRun:
			return err
		case err != nil:
			return fmt.Errorf("%d of %d users were imported: %w", done, len(rows), err)
		}
	}
	return nil
}

func (run *importRun) printResult() error {
	r, total := run.remote, &run.result
	for _, row := range run.rows {
		if row.Outcome.Action != "" && (run.dryRun || row.Skipped()) {
			total.Users = append(total.Users, row.Outcome)
		}
		if row.Outcome.Reason != "" && !row.removed {
			fmt.Fprintf(r.Err, "warning: line %d: skipped because %s\n", row.Line, cli.Printable(row.Outcome.Reason))
		}
	}
	run.warnAboutRows("the expiry time has passed, so the user cannot log in", func(row *importRow) bool {
		return row.Expires != nil && !row.Skipped() && auth.User{Expires: *row.Expires}.Expired(time.Now())
	})
	run.warnAboutRows("skipped because the user already exists with different settings, or another import has just added it: use --existing update to change it (empty cells keep their current values)", func(row *importRow) bool {
		return row.Skipped() && row.Outcome.Reason == ""
	})
	run.warnAboutRows("the user already exists and keeps its current password, even if "+passwordsFile+" lists another: use mqcluster user passwd to change it", func(row *importRow) bool {
		return run.passwords && row.LacksPassword() && run.updates(row)
	})
	run.warnAboutRows("the password in "+passwordsFile+" does not work, because the user has another one: do not give it to a device", func(row *importRow) bool {
		return row.wasSaved && row.Skipped() && slices.Contains(row.Outcome.Differs, "password")
	})
	run.warnAboutSavedCerts()
	unprinted := total.Warned
	total.Warnings = slices.Concat(run.cas.Warnings, total.Warnings)
	total.WarningCodes = slices.Concat(run.cas.WarningCodes, total.WarningCodes)
	err := r.Show(total, nil, func() {
		if run.dryRun {
			run.printPlan()
		}
		run.printTotals()
	})
	if err != nil {
		return err
	}
	r.PrintWarnings(unprinted)
	return cli.CheckApplied(total.Change)
}

// maxListedLines is the most line numbers that a warning lists.
const maxListedLines = 10

// warnAboutRows prints one warning with the line numbers of the rows for which applies is true, if any.
func (run *importRun) warnAboutRows(text string, applies func(*importRow) bool) {
	var lines []string
	count := 0
	for _, row := range run.rows {
		if applies(row) {
			if count++; count <= maxListedLines {
				lines = append(lines, fmt.Sprint(row.Line))
			}
		}
	}
	switch where := strings.Join(lines, ", "); {
	case count > maxListedLines:
		fmt.Fprintf(run.remote.Err, "warning: lines %s and %d more: %s\n", where, count-maxListedLines, text)
	case count > 1:
		fmt.Fprintf(run.remote.Err, "warning: lines %s: %s\n", where, text)
	case count == 1:
		fmt.Fprintf(run.remote.Err, "warning: line %s: %s\n", where, text)
	}
}

func (run *importRun) printPlan() {
	t := run.remote.Table("LINE NAME ACTION DIFFERS ROLES EXPIRES")
	for _, row := range run.rows {
		t.Row(row.Line, row.Name, row.Outcome.Action, strings.Join(row.Outcome.Differs, ","), strings.Join(row.Roles, ","), row.Expiry())
	}
	t.Flush()
}

func (run *importRun) printTotals() {
	out, total, would := run.remote.Out, run.result, ""
	if run.dryRun {
		would = "would be "
	}
	fmt.Fprintf(out, "%d users %sadded, %d changed, %d unchanged", total.Added, would, total.Changed, total.Unchanged)
	if total.Skipped > 0 {
		fmt.Fprintf(out, ", %d skipped", total.Skipped)
	}
	fmt.Fprintln(out)
	if run.passwords {
		fmt.Fprintf(out, "%d passwords %sgenerated into %s\n", total.Passwords, would, cli.Printable(run.files.pathOf(passwordsFile)))
	}
	if run.certs {
		fmt.Fprintf(out, "%d certificates %sissued into %s\n", total.Certificates, would, cli.Printable(run.files.path))
	}
	if run.dryRun {
		fmt.Fprintln(out, "This was a dry run: nothing was changed.")
	}
}
