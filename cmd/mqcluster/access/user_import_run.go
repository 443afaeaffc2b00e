package access

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/mqcluster/mqcluster/admin"
	"github.com/mqcluster/mqcluster/auth"
	"github.com/mqcluster/mqcluster/auth/sheet"
	"github.com/mqcluster/mqcluster/cmd/mqcluster/verb"
	"github.com/mqcluster/mqcluster/fault"
)

// importBatch is how many users go to the node at once: a node that hashes one
// password after the other takes some seconds for them.
const importBatch = 100

// importRun is one run of user import.
type importRun struct {
	importFlags
	remote   *verb.Remote
	client   *admin.Client
	progress *verb.Progress
	files    *importDir // nil if nothing is generated
	keep     bool       // existing users are not changed
	rows     []*importRow
	result   importResult
}

// importRow is a user of the file and what became of it.
type importRow struct {
	sheet.User
	outcome admin.UserOutcome
	hasCert bool // from an earlier run
}

// importResult is what -o json prints.
type importResult struct {
	admin.UserImportResult
	DryRun bool `json:"dry_run,omitempty"`
	// What this run generated, or would.
	Passwords    int `json:"passwords_generated,omitempty"`
	Certificates int `json:"certificates_issued,omitempty"`
}

func newImportRun(r *verb.Remote, s *sheet.Sheet, o importFlags) *importRun {
	run := &importRun{importFlags: o, remote: r, progress: verb.NewProgress(r.Err), keep: o.keepsExisting(s)}
	run.result.NotApplied, run.result.DryRun = []string{}, o.dryRun
	for _, u := range s.Users {
		if o.roles != nil && u.Roles != nil {
			for _, role := range *o.roles {
				if !slices.Contains(u.Roles, role) {
					u.Roles = append(u.Roles, role)
				}
			}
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

// run makes every check before the first change, and saves each secret before the cluster
// learns of it.
func (run *importRun) run(ctx context.Context) error {
	if run.certs {
		if err := run.checkCerts(ctx); err != nil {
			return fmt.Errorf("nothing is imported: %w", err)
		}
	}
	if err := run.checkLevel(ctx); err != nil {
		return fmt.Errorf("nothing is imported: %w", err)
	}
	if run.passwords {
		if err := run.generatePasswords(ctx); err != nil {
			return fmt.Errorf("nothing is imported: %w", err)
		}
	}
	if err := run.send(ctx); err != nil || !run.certs {
		return err
	}
	return run.issueCerts(ctx)
}

// slowDown is the pause after the API's rate limit has refused a request.
const slowDown = 250 * time.Millisecond

// within makes one request to the node, bounded by --timeout. It waits for the API's rate
// limit, which hundreds of certificates reach.
func within[Q, A any](ctx context.Context, run *importRun, do admin.Do[Q, A], request Q) (A, error) {
	ctx, cancel := context.WithTimeout(ctx, run.remote.Timeout)
	defer cancel()
	for {
		answer, err := do(ctx, request)
		if err == nil || fault.KindOf(err) != fault.TooMany {
			return answer, err
		}
		select {
		case <-time.After(slowDown):
		case <-ctx.Done():
			return answer, err
		}
	}
}

func (row *importRow) lacksPassword() bool { return len(row.Password) == 0 && row.Hash == "" }

func (row *importRow) entry() admin.UserEntry {
	e := admin.UserEntry{Name: row.Name, Password: row.Password, Hash: row.Hash, NoPassword: row.lacksPassword(), Roles: row.Roles}
	switch {
	case row.Expires == nil:
	case row.Expires.IsZero():
		e.Expires = "never"
	default:
		e.Expires = row.Expires.UTC().Format(time.RFC3339)
	}
	return e
}

// checkLevel tries one row of each kind that needs a feature level, so that a cluster with an
// old node refuses the file before the first batch and not halfway.
func (run *importRun) checkLevel(ctx context.Context) error {
	if len(run.rows) <= importBatch && run.files == nil {
		return nil // the only request is checked as a whole
	}
	type needs struct{ foreign, emqx, expiry, noPassword bool }
	seen := map[needs]bool{{}: true}
	request := admin.UserImport{Roles: run.roles, DryRun: true}
	for _, row := range run.rows {
		n := needs{auth.Foreign(row.Hash), auth.FromEMQX(row.Hash), row.Expires != nil && !row.Expires.IsZero(), row.lacksPassword() && !run.passwords}
		if !seen[n] {
			seen[n] = true
			e := row.entry()
			if e.NoPassword && run.passwords {
				e.NoPassword, e.Password = false, sheet.NewPassword()
			}
			request.Users = append(request.Users, e)
		}
	}
	if len(request.Users) == 0 {
		return nil
	}
	_, err := within(ctx, run, run.client.ImportUsers, request)
	return err
}

// generatePasswords gives each row without a password the one from an earlier run, or a new
// one. An existing user that is to be kept gets none: the file would list a password that
// does not work.
func (run *importRun) generatePasswords(ctx context.Context) error {
	saved, err := run.files.readPasswords()
	if err != nil {
		return err
	}
	kept := map[string]bool{}
	if run.keep {
		users, err := within(ctx, run, run.client.ListUsers, "")
		if err != nil {
			return err
		}
		for _, u := range users {
			kept[u.Name] = true
		}
	}
	var fresh []sheet.User
	for _, row := range run.rows {
		switch {
		case !row.lacksPassword():
		case saved[row.Name] != nil:
			row.Password = saved[row.Name]
		case kept[row.Name]:
			row.outcome = admin.UserOutcome{Name: row.Name, Action: admin.UserSkipped, Differs: []string{"password"}}
			run.result.Count(row.outcome)
		default:
			row.Password = sheet.NewPassword()
			fresh = append(fresh, row.User)
		}
	}
	if run.result.Passwords = len(fresh); run.dryRun || len(fresh) == 0 {
		return nil
	}
	return run.files.addPasswords(fresh)
}

// send imports the rows in batches.
func (run *importRun) send(ctx context.Context) error {
	rows := slices.DeleteFunc(slices.Clone(run.rows), (*importRow).skipped)
	total, done := &run.result, 0
	for batch := range slices.Chunk(rows, importBatch) {
		run.progress.Say("users: %d of %d", done, len(rows))
		request := admin.UserImport{Roles: run.roles, KeepExisting: run.keep, DryRun: run.dryRun}
		for _, row := range batch {
			request.Users = append(request.Users, row.entry())
		}
		result, err := within(ctx, run, run.client.ImportUsers, request)
		switch {
		case err != nil && run.dryRun:
			return err
		case err != nil:
			return fmt.Errorf("%d of %d users are imported: %w", done, len(rows), err)
		}
		total.Added += result.Added
		total.Changed += result.Changed
		total.Unchanged += result.Unchanged
		total.Skipped += result.Skipped
		if result.Index > 0 { // nothing was to be changed without
			total.Change = result.Change
		}
		for i := range min(len(batch), len(result.Users)) {
			batch[i].outcome = result.Users[i]
		}
		done += len(batch)
	}
	return nil
}

func (row *importRow) skipped() bool { return row.outcome.Action == admin.UserSkipped }

func (run *importRun) report() error {
	r, total := run.remote, &run.result
	for _, row := range run.rows {
		if row.outcome.Action != "" && (run.dryRun || row.skipped()) {
			total.Users = append(total.Users, row.outcome)
		}
	}
	run.warn("the expiry has passed, so the user cannot log in", func(row *importRow) bool {
		return row.Expires != nil && !row.skipped() && auth.User{Expires: *row.Expires}.Expired(time.Now())
	})
	run.warn("the user exists and differs, and is skipped: --existing update changes it", (*importRow).skipped)
	err := r.Show(total, nil, func() {
		if run.dryRun {
			run.printPlan()
		}
		run.printTotals()
	})
	if err != nil {
		return err
	}
	return verb.NotApplied(total.Change)
}

// warn names the first lines of which something is true.
func (run *importRun) warn(text string, applies func(*importRow) bool) {
	const most = 10
	var lines []string
	count := 0
	for _, row := range run.rows {
		if applies(row) {
			if count++; count <= most {
				lines = append(lines, fmt.Sprint(row.Line))
			}
		}
	}
	switch where := strings.Join(lines, ", "); {
	case count > most:
		fmt.Fprintf(run.remote.Err, "warning: lines %s and %d more: %s\n", where, count-most, text)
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
		t.Row(row.Line, row.Name, row.outcome.Action, strings.Join(row.outcome.Differs, ","), strings.Join(roles, ","), row.entry().Expires)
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
		fmt.Fprintf(out, "%d passwords %sgenerated into %s\n", total.Passwords, would, verb.Printable(run.files.file(passwordsFile)))
	}
	if run.certs {
		fmt.Fprintf(out, "%d certificates %sissued into %s\n", total.Certificates, would, verb.Printable(run.files.path))
	}
	if run.dryRun {
		fmt.Fprintln(out, "This was a dry run: nothing is changed.")
	}
}
