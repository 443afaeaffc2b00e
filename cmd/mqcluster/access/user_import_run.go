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
)

// importBatchSize is the number of users in one request. A node takes a few seconds to hash their passwords.
const importBatchSize = 100

// importRun holds the state of one run of user import.
type importRun struct {
	importFlags
	remote       *cli.Remote
	client       *api.Client
	progress     *cli.Progress
	files        *importDir  // nil if nothing is generated
	cas          api.CACerts // set if certificates are generated
	keepExisting bool
	rows         []*importRow
	fresh        []*importRow // those whose passwords this run has generated
	result       importResult
}

// importRow is one user from the file, with the outcome of its import.
type importRow struct {
	sheet.User
	outcome api.UserOutcome
	cert    savedCert
	removed bool // The user was removed after an earlier run, and is not added again.
	// keepsPassword is set if the row has no password and updates an existing user.
	keepsPassword bool
	// nameTaken is set if the row has no password and names an existing user that must not be changed.
	nameTaken bool
	// certOnly is set if the user will have no password after the import.
	certOnly bool
	// generated is set if the password is not from the file. Such a password must never replace an existing one.
	generated bool
	wasSaved  bool // An earlier run generated the password.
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
	run := &importRun{importFlags: o, remote: r, progress: cli.NewProgress(r.Err), keepExisting: o.keepsExisting(s)}
	run.result.NotApplied, run.result.DryRun = []string{}, o.dryRun
	for _, u := range s.Users {
		if o.roles != nil && u.Roles != nil {
			u.AddRoles(*o.roles)
		}
		run.rows = append(run.rows, &importRow{User: u})
	}
	return run
}

func (run *importRun) close() {
	for _, row := range run.rows {
		clear(row.Password)
	}
	if run.files != nil {
		run.files.close()
	}
}

// run performs the import. It makes every check before the first change, and saves each generated secret
// before it sends it to the cluster.
func (run *importRun) run(ctx context.Context) error {
	if err := run.checkRoles(); err != nil {
		return fmt.Errorf("nothing was imported: %w", err)
	}
	if err := run.markExistingUsers(ctx); err != nil {
		return fmt.Errorf("nothing was imported: %w", err)
	}
	if run.certs {
		if err := run.prepareCerts(ctx); err != nil {
			return fmt.Errorf("nothing was imported: %w", err)
		}
	}
	if err := run.checkTenants(ctx); err != nil {
		return fmt.Errorf("nothing was imported: %w", err)
	}
	if run.passwords {
		if err := run.generatePasswords(ctx); err != nil {
			return fmt.Errorf("nothing was imported: %w", err)
		}
	}
	if err := errors.Join(run.sendBatches(ctx), run.discardUnusedPasswords()); err != nil || !run.certs {
		return err
	}
	return run.issueCerts(ctx)
}

func callNode[Q, A any](ctx context.Context, run *importRun, do api.Do[Q, A], request Q) (A, error) {
	return cli.CallPaced(ctx, run.remote, do, request)
}

// markExistingUsers marks the rows that have no password and name an existing user. A new user without a
// password is an error, unless a flag says how it logs in.
func (run *importRun) markExistingUsers(ctx context.Context) error {
	if run.noPassword && !run.certs || !slices.ContainsFunc(run.rows, (*importRow).LacksPassword) {
		return nil
	}
	users, err := callNode(ctx, run, run.client.FindUsers, api.UserQuery{})
	if err != nil {
		return err
	}
	hasPassword := make(map[string]bool, len(users))
	for _, u := range users {
		hasPassword[u.Name] = u.HasPassword
	}
	var errs []error
	for _, row := range run.rows {
		has, exists := hasPassword[row.Name]
		row.certOnly = row.LacksPassword() && !has && (exists || !run.passwords)
		switch {
		case !row.LacksPassword():
		case exists:
			row.nameTaken, row.keepsPassword = run.keepExisting, !run.keepExisting
		case !run.PasswordOptional:
			errs = append(errs, fmt.Errorf("line %d is a new user and %w", row.Line, sheet.ErrNoPassword))
		}
	}
	if more := len(errs) - maxListedLines; more > 0 {
		errs = append(errs[:maxListedLines], fmt.Errorf("and %d more", more))
	}
	return errors.Join(errs...)
}

// checkRoles refuses a row that has too many roles together with those of --role.
func (run *importRun) checkRoles() error {
	for _, row := range run.rows {
		if err := auth.ValidRoles(row.Roles); err != nil {
			return fmt.Errorf("line %d: %w", row.Line, err)
		}
	}
	return nil
}

func (row *importRow) apiEntry() api.UserEntry {
	return api.UserEntry{
		Name: row.Name, Password: row.Password, Hash: row.Hash, NoPassword: row.LacksPassword(), Roles: row.Roles, Expires: row.Expiry(),
		Description: row.Description,
	}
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
		case !row.LacksPassword() || row.keepsPassword || row.removed:
		case saved[row.Name] != nil:
			// If the name is taken, the node compares the password to see whether an earlier run added the user.
			// A new user gets the slow hash, because the file may have been edited.
			row.Password, row.generated, row.wasSaved = saved[row.Name], true, true
		case row.nameTaken:
			row.outcome = api.UserOutcome{Name: row.Name, Action: api.UserSkipped, Differs: []string{"password"}}
			run.result.Count(row.outcome)
		default:
			row.GeneratePassword(minLength)
			row.generated = true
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
	run.fresh = slices.DeleteFunc(run.fresh, (*importRow).skipped)
	if run.result.Passwords = len(run.fresh); run.dryRun || len(run.fresh) == generated {
		return nil
	}
	return run.files.savePasswords(run.fresh)
}

// batches splits the rows into requests. Rows with generated passwords are kept apart from rows that update,
// so that they cannot overwrite a user that was added in the meantime.
func (run *importRun) batches(rows []*importRow) [][]*importRow {
	var adding, updating []*importRow
	for _, row := range rows {
		if run.mustNotUpdate(row) {
			adding = append(adding, row)
		} else {
			updating = append(updating, row)
		}
	}
	return slices.AppendSeq(slices.Collect(slices.Chunk(adding, importBatchSize)), slices.Chunk(updating, importBatchSize))
}

func (run *importRun) mustNotUpdate(row *importRow) bool { return run.keepExisting || row.generated }

func (run *importRun) sendBatches(ctx context.Context) error {
	rows := slices.DeleteFunc(slices.Clone(run.rows), (*importRow).skipped)
	total, done := &run.result, 0
	for _, batch := range run.batches(rows) {
		run.progress.Update("users: %d of %d", done, len(rows))
		request := api.UserImport{Roles: run.roles, KeepExisting: run.mustNotUpdate(batch[0]), DryRun: run.dryRun}
		for _, row := range batch {
			request.Users = append(request.Users, row.apiEntry())
		}
		result, err := callNode(ctx, run, run.client.ImportUsers, request)
		if i, reason := api.RefusedEntry(err); reason != nil && i < len(batch) {
			err = fmt.Errorf("line %d: %w", batch[i].Line, reason)
		}
		switch {
		case err != nil && run.dryRun:
			return err
		case err != nil:
			return fmt.Errorf("%d of %d users were imported: %w", done, len(rows), err)
		}
		total.Added += result.Added
		total.Changed += result.Changed
		total.Unchanged += result.Unchanged
		total.Skipped += result.Skipped
		if result.Index > 0 { // The index is 0 if the batch changed nothing.
			result.Warnings = slices.Compact(append(total.Warnings, result.Warnings...))
			total.Change = result.Change
		}
		for i := range min(len(batch), len(result.Users)) {
			batch[i].outcome = result.Users[i]
		}
		done += len(batch)
	}
	return nil
}

func (row *importRow) skipped() bool { return row.outcome.Action == api.UserSkipped }

func (run *importRun) printResult() error {
	r, total := run.remote, &run.result
	for _, row := range run.rows {
		if row.outcome.Action != "" && (run.dryRun || row.skipped()) {
			total.Users = append(total.Users, row.outcome)
		}
		if row.outcome.Reason != "" && !row.removed {
			fmt.Fprintf(r.Err, "warning: line %d: skipped because %s\n", row.Line, cli.Printable(row.outcome.Reason))
		}
	}
	run.warnAboutRows("the expiry time has passed, so the user cannot log in", func(row *importRow) bool {
		return row.Expires != nil && !row.skipped() && auth.User{Expires: *row.Expires}.Expired(time.Now())
	})
	run.warnAboutRows("skipped because the user already exists with different settings, or another import has just added it: use --existing update to change it (empty cells keep their current values)", func(row *importRow) bool {
		return row.skipped() && row.outcome.Reason == ""
	})
	run.warnAboutRows("the user already exists and keeps its current password, even if "+passwordsFile+" lists another: use mqcluster user passwd to change it", func(row *importRow) bool {
		return run.passwords && row.keepsPassword
	})
	run.warnAboutRows("the password in "+passwordsFile+" does not work, because the user has another one: do not give it to a device", func(row *importRow) bool {
		return row.wasSaved && row.skipped() && slices.Contains(row.outcome.Differs, "password")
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

// maxListedLines is the most line numbers that a warning or an error lists.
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
		roles := row.Roles
		if roles == nil && run.roles != nil {
			roles = *run.roles
		}
		t.Row(row.Line, row.Name, row.outcome.Action, strings.Join(row.outcome.Differs, ","), strings.Join(roles, ","), row.apiEntry().Expires)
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
