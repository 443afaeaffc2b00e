package access

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"slices"
	"time"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/auth"
	"github.com/mqcluster/mqcluster/auth/sheet"
	"github.com/mqcluster/mqcluster/cluster/ca"
	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/internal/fault"
	"github.com/mqcluster/mqcluster/ops/access/importplan"
	"github.com/mqcluster/mqcluster/ops/change"
	"github.com/mqcluster/mqcluster/ops/listing"
)

// csvBatchRows is how many rows are imported before their credentials are sent. It bounds the
// credentials that are lost with the connection.
const csvBatchRows = 50

const maxParallelCertRequests = 4

// csvImport is the state of one import, or dry run, of a CSV file of users.
type csvImport struct {
	*csvPlan
	// minLength is the setting login.password_min_length.
	minLength int
	yield     func(api.SheetEvent) error
	// importUsers commits a batch and returns the outcome of every user in it.
	importUsers func(context.Context, api.UserImport) (api.UserImportResult, error)
	issue       func(context.Context, api.CertRequest) (api.IssuedCert, error)
	revoke      func(context.Context, []*logpb.Cert) error

	doneRows int
	listed   map[string]int // by action
	sentCA   bool
}

// PlanSheet is a dry run of ImportSheet: it streams to yield what would happen to the rows.
func (s *Service) PlanSheet(ctx context.Context, q api.SheetRequest, yield func(api.SheetEvent) error) error {
	defer clear(q.File)
	run, err := s.newCSVImport(ctx, q, yield)
	if err != nil {
		return err
	}
	defer run.ClearPasswords()
	run.DryRun = true
	if err := run.processBatches(ctx); err != nil {
		return err
	}
	return yield(api.SheetEvent{Done: run.doneRows, Total: run.doneRows, Rows: run.refused, Result: &run.result})
}

// ImportSheet imports users from a CSV file, and streams progress and generated credentials to yield. Its
// errors reach the audit log, so none quotes a cell.
func (s *Service) ImportSheet(ctx context.Context, q api.SheetRequest, yield func(api.SheetEvent) error) error {
	defer clear(q.File)
	run, err := s.newCSVImport(ctx, q, yield)
	if err != nil {
		return err
	}
	defer run.ClearPasswords()
	if err := run.checkImportable(); err != nil {
		return err
	}
	err = run.processBatches(ctx)
	asked := api.AskedFrom(ctx)
	asked.Subject, asked.Detail = fmt.Sprintf("%d users", len(run.Rows)), run.summary()
	if err != nil {
		// The audit log leaves out errors of the kind Unavailable, but users may have been changed.
		return fault.Errorf(fault.Conflict, "the import stopped after %d of %d rows: %v", run.doneRows, len(run.Rows), err)
	}
	if run.result.Index > 0 {
		warned := run.result.Warned
		run.result.Change, err = s.Changes.AwaitApplied(ctx, run.result.Index)
		if run.result.Warned = warned; err != nil {
			run.result.Warn(err)
		}
	}
	_ = yield(api.SheetEvent{Done: run.doneRows, Total: run.doneRows, Result: &run.result}) // the change is made either way
	return nil
}

func (s *Service) newCSVImport(ctx context.Context, q api.SheetRequest, yield func(api.SheetEvent) error) (*csvImport, error) {
	if err := s.Changes.CatchUp(ctx); err != nil {
		return nil, err
	}
	propose := s.proposeUsers
	if q.IfVersion != "" {
		propose = s.proposeIfUnchanged(s.Store.Objects())
	}
	p, err := planCSV(q, s.Store, time.Now())
	if err != nil {
		return nil, err
	}
	if q.Certs {
		cas, _ := s.Authority.CA(ctx) // It never fails.
		if p.result.Warned = cas.Warned; cas.NeedsPassword && p.HasCertOnlyUser() {
			p.result.Warn(fault.PasswordAlsoNeeded.New())
		}
	}
	importUsers := func(ctx context.Context, r api.UserImport) (api.UserImportResult, error) {
		return s.commitImport(ctx, r, true, propose)
	}
	return &csvImport{
		csvPlan: p, minLength: s.Store.Limits().PasswordMinLength, yield: yield,
		importUsers: importUsers, issue: s.Authority.IssueCert, revoke: s.revokeReplacedCerts,
	}, nil
}

// proposeIfUnchanged returns a function that commits changes of users as one command. The Raft log
// refuses all of them if one of these users differs from seen, so no generated password is lost.
func (s *Service) proposeIfUnchanged(seen fsm.Objects) userProposer {
	return func(ctx context.Context, puts []*logpb.Item) (uint64, []string, error) {
		all := new(logpb.Apply)
		for _, put := range puts {
			o := fsm.Object{Kind: fsm.KindUser, Name: put.GetUserPut().Name}
			version := seen.Version(o)
			all.Changes = append(all.Changes, &logpb.ObjectChange{
				Kind: o.Kind, Name: o.Name, Exists: version != "", Version: version, Owner: seen.Owners[o],
				Items: []*logpb.Item{put},
			})
		}
		r, err := s.Cluster.ProposeResult(ctx, &logpb.Item{Kind: &logpb.Item_Apply{Apply: all}})
		return r.Pos.Index(), nil, err
	}
}

func (s *Service) revokeReplacedCerts(ctx context.Context, certs []*logpb.Cert) error {
	for _, c := range certs {
		if err := s.Cluster.Propose(ctx, ca.RevokeCommand(c)); err != nil {
			return err
		}
	}
	return nil
}

func (p *csvPlan) checkImportable() error {
	if len(p.refused) > 0 {
		return fault.Errorf(fault.Invalid, "nothing was imported: line %d %s", p.refused[0].Line, p.refused[0].Reason)
	}
	if p.request.IfVersion != "" && p.request.IfVersion != p.result.Version {
		return fault.SheetChanged.New()
	}
	return nil
}

func (p *csvPlan) summary() string {
	r := p.result
	return fmt.Sprintf("%d added, %d changed, %d unchanged, %d skipped; %d passwords generated, %d certificates issued, %d revoked",
		r.Added, r.Changed, r.Unchanged, r.Skipped, r.Passwords, r.Certificates, r.Revoked)
}

func (run *csvImport) processBatches(ctx context.Context) error {
	run.listed = map[string]int{}
	for rows := range slices.Chunk(run.Rows, csvBatchRows) {
		event := api.SheetEvent{Total: len(run.Rows)}
		err := run.processBatch(ctx, rows, &event)
		if err == nil {
			run.doneRows += len(rows)
		}
		// The event is sent even after an error: its credentials are valid, and exist nowhere else.
		event.Done = run.doneRows
		if err = cmp.Or(err, run.yield(event)); err != nil {
			return err
		}
	}
	return nil
}

func (run *csvImport) processBatch(ctx context.Context, rows []*importplan.Row, event *api.SheetEvent) error {
	for _, row := range rows {
		if row.NewPassword && !run.DryRun {
			row.GeneratePassword(minLengthFor(row.Roles, run.minLength))
		}
	}
	_, err := run.Send(ctx, rows, run.importUsers)
	credentials := make([]api.SheetCredential, len(rows))
	for i, row := range rows {
		if action := row.Outcome.Action; action == "" || row.Skipped() || !row.Exists && action != api.UserAdded {
			// The import failed, or another request has added a user of this name.
			row.NewPassword, row.NewCert = false, false
		}
		run.countCredentialsAsChange(row)
		if credentials[i].Name = row.Name; row.NewPassword {
			run.result.Passwords++
			credentials[i].Password = string(row.Password)
		}
		if run.DryRun || row.Outcome.Reason != "" {
			run.reportRow(row, event)
		}
	}
	if run.DryRun {
		return err
	}
	if err == nil {
		err = run.issueCerts(ctx, rows, credentials, event)
	}
	event.Credentials = slices.DeleteFunc(credentials, func(c api.SheetCredential) bool { return c.Password == "" && c.KeyPEM == "" })
	return err
}

// reportRow lists a row that is not imported, because this is a dry run or it is skipped.
func (run *csvImport) reportRow(row *importplan.Row, event *api.SheetEvent) {
	o := row.Outcome
	if row.NewCert {
		run.result.Certificates++
		run.result.Revoked += len(run.revokes[row.Name])
	}
	if run.listed[o.Action]++; run.listed[o.Action] <= api.MaxSheetListed {
		event.Rows = append(event.Rows, api.SheetRow{
			Line: row.Line, Action: o.Action, Name: row.Name, Roles: row.Roles, Expires: row.Expiry(), Differs: o.Differs,
			Description: row.Description, Reason: o.Reason, Coded: o.Coded,
		})
	}
}

func (run *csvImport) issueCerts(ctx context.Context, rows []*importplan.Row, credentials []api.SheetCredential, event *api.SheetEvent) error {
	issued, revoked := make([]api.IssuedCert, len(rows)), make([]int, len(rows))
	err := change.InParallel(ctx, len(rows), maxParallelCertRequests, func(ctx context.Context, i int) error {
		if !rows[i].NewCert {
			return nil
		}
		c, err := run.issue(ctx, api.CertRequest{Name: rows[i].Name, Lifetime: run.request.CertLifetime, Algorithm: run.request.CertAlgorithm})
		if err != nil {
			return err
		}
		issued[i] = c
		replaced := run.revokes[rows[i].Name]
		if err = run.revoke(ctx, replaced); err == nil {
			revoked[i] = len(replaced)
		}
		return err
	})
	for i, c := range issued {
		if len(c.KeyPEM) == 0 {
			continue
		}
		credentials[i].CertPEM, credentials[i].KeyPEM = string(c.CertPEM), string(c.KeyPEM)
		run.result.Certificates++
		run.result.Revoked += revoked[i]
		if !run.sentCA {
			event.CAPEM, run.sentCA = string(c.CAPEM), true
		}
	}
	return err
}

// userStore is the part of the store that decides what happens to a row.
type userStore interface {
	User(name string) *logpb.User
	CertsOf(name string) []*logpb.Cert
}

// csvPlan is a CSV file of users that has been parsed and, except for passwords, compared with the store.
type csvPlan struct {
	importplan.Plan
	request api.SheetRequest
	revokes map[string][]*logpb.Cert // the certificates that a new one replaces, by user
	refused []api.SheetRow
	result  api.SheetResult
}

// planCSV parses a CSV file of users and decides, without changing anything, what to do with each row.
func planCSV(q api.SheetRequest, state userStore, now time.Time) (*csvPlan, error) {
	q.Existing = cmp.Or(q.Existing, api.ExistingKeep)
	s, faults, err := parseCSV(q)
	if err != nil {
		return nil, fault.As(fault.Invalid, err)
	}
	p := &csvPlan{request: q, revokes: map[string][]*logpb.Cert{}}
	p.Plan = importplan.Plan{Existing: q.Existing, Passwords: q.Passwords, Totals: &p.result.UserImportResult, Faults: faults}
	if len(q.Roles) > 0 {
		p.Roles = &q.Roles
	}
	if !q.Passwords && !q.Certs {
		p.NoPassword = sheet.ErrNoPassword
	}
	for _, note := range s.Notes {
		p.result.Notes = append(p.result.Notes, note.Error())
		p.result.NoteCodes = append(p.result.NoteCodes, fault.CodedOf(note))
	}
	version := sha256.New()
	for _, u := range s.Users {
		rec := state.User(u.Name)
		fmt.Fprintln(version, fsm.UserVersion(rec))
		row := &importplan.Row{User: u, Exists: rec != nil, HasPassword: rec.GetHash() != "", AddOnly: rec == nil}
		if !p.Keeps(row) && p.hasUnrequestedAPIRole(row.Roles, rec) {
			p.Faults.Add(u.Line, fault.RowAPIRole.New())
			continue
		}
		if q.Certs && !p.Keeps(row) {
			p.planCert(row, state.CertsOf(u.Name), now)
		}
		p.Add(row)
	}
	p.result.NotApplied, p.result.Refused = []string{}, p.Faults.Count
	for _, f := range p.Faults.First {
		coded := fault.CodedOf(fault.Public(fault.As(fault.Invalid, f.Err)))
		p.refused = append(p.refused, api.SheetRow{Line: f.Line, Action: api.SheetRefused, Reason: f.Err.Error(), Coded: coded})
	}
	slices.SortFunc(p.refused, func(a, b api.SheetRow) int { return cmp.Compare(a.Line, b.Line) })
	p.result.Version = hex.EncodeToString(version.Sum(nil)[:12])
	return p, nil
}

// parseCSV checks the options before it parses the file, so that a bad one cannot stop an import halfway.
func parseCSV(q api.SheetRequest) (*sheet.Sheet, sheet.Faults, error) {
	zone, err := time.LoadLocation(q.TimeZone)
	switch {
	case err != nil:
		err = fmt.Errorf("the time zone %.60q is unknown: use a name such as Asia/Shanghai", q.TimeZone)
	case len(q.File) > api.MaxSheetBytes:
		err = fmt.Errorf("the file is larger than %d MiB: split it, or use mqcluster user import", api.MaxSheetBytes>>20)
	case q.CertLifetime < 0:
		err = fmt.Errorf("the lifetime of the certificates is %v: use a positive duration", q.CertLifetime)
	}
	_, algorithmErr := ca.ParseKeyAlgorithm(q.CertAlgorithm)
	if err = cmp.Or(err, algorithmErr, auth.ValidRoles(q.Roles),
		listing.CheckChoice("existing", q.Existing, api.ExistingKeep, api.ExistingUpdate, api.ExistingReplace)); err != nil {
		return nil, sheet.Faults{}, err
	}
	s, faults, err := sheet.Inspect(q.File, sheet.Options{
		Format: q.Format, Encoding: q.Encoding, Zone: zone,
		Hashes: auth.EMQX{Algorithm: q.HashAlgorithm, SaltPosition: q.SaltPosition, Iterations: q.Iterations},
		// Whether a row needs a password depends on whether its user exists.
		PasswordOptional: true,
	})
	if err == nil && len(s.Users) > api.MaxSheetRows {
		err = fmt.Errorf("the file has %d users, and the limit is %d: split it, or use mqcluster user import", len(s.Users), api.MaxSheetRows)
	}
	return s, faults, err
}

// hasUnrequestedAPIRole reports whether a row or its existing user has an admin API role that the request
// does not name. CSV files come from suppliers, and their rows are rarely all read.
func (p *csvPlan) hasUnrequestedAPIRole(roles []string, rec *logpb.User) bool {
	return slices.ContainsFunc(slices.Concat(roles, rec.GetRoles()), func(role string) bool {
		return api.UserRole([]string{role}) != "" && !slices.Contains(p.request.Roles, role)
	})
}

// planCert decides whether a user that has these certificates gets a new one, and which of them it replaces.
func (p *csvPlan) planCert(row *importplan.Row, certs []*logpb.Cert, now time.Time) {
	valid := slices.DeleteFunc(certs, func(c *logpb.Cert) bool { return ca.ToAPICert(c).StateAt(now) != api.CertValid })
	replace := p.Existing == api.ExistingReplace
	if row.NewCert = !row.Exists || replace || len(valid) == 0; replace {
		p.revokes[row.Name] = valid
	}
}

// countCredentialsAsChange counts a generated password or certificate as a change of an existing user.
func (p *csvPlan) countCredentialsAsChange(row *importplan.Row) {
	o := &row.Outcome
	if row.Exists && row.NewPassword && !slices.Contains(o.Differs, "password") {
		o.Differs = append([]string{"password"}, o.Differs...)
	}
	if row.Exists && row.NewCert {
		o.Differs = append(o.Differs, "certificate")
	}
	if o.Action == api.UserUnchanged && len(o.Differs) > 0 {
		o.Action = api.UserChanged
		p.result.Unchanged--
		p.result.Changed++
	}
}
