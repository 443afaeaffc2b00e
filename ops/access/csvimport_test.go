package access

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/cluster/ca"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/internal/fault"
	"github.com/mqcluster/mqcluster/test/support/opstest"
)

// sheetSite imports sheets into a store, with cheap hashes and certificates.
type sheetSite struct {
	*opstest.Node
	opstest.Hasher
	t       *testing.T
	mu      sync.Mutex
	serials int
	noCert  string // the user for whom issuing fails
}

func newSheetSite(t *testing.T) *sheetSite {
	s := &sheetSite{Node: opstest.NewNode(t), t: t}
	s.MustPropose(UserItem(&logpb.UserPut{Name: "old", Hash: new("hash 0 of first"), Roles: []string{"a"}, SetRoles: true}))
	_, _ = s.issue(t.Context(), api.CertRequest{Name: "old"})
	return s
}

func (s *sheetSite) importUsers(_ context.Context, r api.UserImport) (out api.UserImportResult, _ error) {
	for _, e := range r.Users {
		u, known := s.Store.Policy().User(e.Name)
		if len(e.Password) > 0 {
			e.Hash, _ = s.HashUnlessSame(u.Hash, e.Password)
		}
		put, outcome := PlanUser(r, e, u, known)
		out.Count(outcome)
		if out.Users = append(out.Users, outcome); put != nil && !r.DryRun {
			s.MustPropose(UserItem(put))
		}
	}
	return out, nil
}

func (s *sheetSite) issue(_ context.Context, r api.CertRequest) (api.IssuedCert, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if r.Name == s.noCert {
		return api.IssuedCert{}, errors.New("no leader")
	}
	s.serials++
	s.MustPropose(&logpb.Item{Kind: &logpb.Item_CertPut{CertPut: &logpb.CertPut{
		Serial: fmt.Sprint(s.serials), Subject: r.Name, Kind: ca.KindClient, NotAfter: time.Now().Add(time.Hour).Unix(),
	}}})
	return api.IssuedCert{CertPEM: []byte("cert"), KeyPEM: []byte("key"), CAPEM: []byte("ca")}, nil
}

func (s *sheetSite) revoke(_ context.Context, certs []*logpb.Cert) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, c := range certs {
		s.MustPropose(ca.RevokeCommand(c))
	}
	return nil
}

// open plans a sheet. Running it adds to all.
func (s *sheetSite) open(text string, q api.SheetRequest, dryRun bool) (run *csvImport, all *api.SheetEvent) {
	s.t.Helper()
	q.File, all = []byte(text), new(api.SheetEvent)
	p, err := planCSV(q, s.Store, time.Now())
	if err != nil {
		s.t.Fatal(err)
	}
	p.DryRun = dryRun
	return &csvImport{csvPlan: p, importUsers: s.importUsers, issue: s.issue, revoke: s.revoke, yield: func(e api.SheetEvent) error {
		all.Rows, all.Credentials = append(all.Rows, e.Rows...), append(all.Credentials, e.Credentials...)
		return nil
	}}, all
}

func (s *sheetSite) accepts(c api.SheetCredential) bool {
	return strings.HasSuffix(s.Store.User(c.Name).GetHash(), " of "+c.Password)
}

func TestSheetImportDoesWhatItsPlanSays(t *testing.T) {
	const text = "name,roles\nnew,\nold,b\n"
	for existing, want := range map[string]struct{ rows, summary, credentials string }{
		api.ExistingKeep:    {"new add []; old skip [roles]; ", "1 added, 0 changed, 0 unchanged, 1 skipped; 1 passwords generated, 1 certificates issued, 0 revoked", "new"},
		api.ExistingUpdate:  {"new add []; old change [roles]; ", "1 added, 1 changed, 0 unchanged, 0 skipped; 1 passwords generated, 1 certificates issued, 0 revoked", "new"},
		api.ExistingReplace: {"new add []; old change [password roles certificate]; ", "1 added, 1 changed, 0 unchanged, 0 skipped; 2 passwords generated, 2 certificates issued, 1 revoked", "newold"},
	} {
		s, q := newSheetSite(t), api.SheetRequest{Existing: existing, Passwords: true, Certs: true}
		before := s.Index
		plan, planned := s.open(text, q, true)
		if err := plan.processBatches(t.Context()); err != nil || s.Index != before || len(planned.Credentials) > 0 {
			t.Fatalf("%s: the plan has an effect: %v", existing, err)
		}
		var rows, names strings.Builder
		for _, r := range planned.Rows {
			fmt.Fprintf(&rows, "%s %s %v; ", r.Name, r.Action, r.Differs)
		}
		run, done := s.open(text, q, false)
		if err := run.processBatches(t.Context()); err != nil {
			t.Fatal(err)
		}
		for _, c := range done.Credentials {
			if names.WriteString(c.Name); !s.accepts(c) || c.KeyPEM == "" {
				t.Errorf("%s: the credentials of %s are not those of the cluster", existing, c.Name)
			}
		}
		if diff := cmp.Diff([]string{want.rows, want.summary, want.summary, want.credentials}, []string{rows.String(), plan.summary(), run.summary(), names.String()}); diff != "" {
			t.Errorf("%s: %s", existing, diff)
		}
		if kept := s.accepts(api.SheetCredential{Name: "old", Password: "first"}); kept == (existing == api.ExistingReplace) {
			t.Errorf("%s: the old password is kept: %v", existing, kept)
		}
	}
}

func TestSheetRefusesRowsWithoutQuotingThem(t *testing.T) {
	s := newSheetSite(t)
	run, _ := s.open("name,password,expires\nok,secret-1,\nlacking,,\nok,secret-2,\nlate,secret-3,secret-4\nold,,\n", api.SheetRequest{}, true)
	var lines []int
	for _, r := range run.refused {
		lines = append(lines, r.Line)
	}
	if err := run.checkImportable(); fault.KindOf(err) != fault.Invalid || !cmp.Equal(lines, []int{3, 4, 5}) || run.result.Refused != 3 || len(run.Rows) != 2 {
		t.Errorf("refused %+v: %v", run.refused, err)
	}
	report := fmt.Sprint(run.refused)
	for _, want := range []string{"has no password", "same name as line 2", "not a valid date"} {
		if !strings.Contains(report, want) {
			t.Errorf("no %q in: %s", want, report)
		}
	}
	if strings.Contains(report, "secret-") {
		t.Errorf("a secret is in: %s", report)
	}
	if run, _ = s.open("name\n../x\n", api.SheetRequest{Certs: true}, true); run.checkImportable() == nil {
		t.Error("a certificate would be saved outside its directory")
	}
	for _, q := range []api.SheetRequest{{Existing: "drop"}, {TimeZone: "Mars"}, {CertAlgorithm: "dsa"}, {CertLifetime: -1}, {Roles: []string{""}}} {
		q.File = []byte("name\nx\n")
		if _, err := planCSV(q, s.Store, time.Now()); fault.KindOf(err) != fault.Invalid {
			t.Errorf("%+v: %v", q, err)
		}
	}
}

func TestSheetCannotHideAnAdministrator(t *testing.T) {
	s := newSheetSite(t)
	s.MustPropose(UserItem(&logpb.UserPut{Name: "anna", Roles: []string{"api-admin"}, SetRoles: true}))
	for _, tt := range []struct {
		row, existing string
		roles         []string
		refused       bool
	}{
		{"new,api-admin", api.ExistingKeep, nil, true}, {"new,api-admin", api.ExistingKeep, []string{"api-viewer"}, true},
		{"anna,", api.ExistingReplace, nil, true}, {"anna,", api.ExistingKeep, nil, false}, {"new,", api.ExistingKeep, []string{"api-admin"}, false},
	} {
		run, _ := s.open("name,roles\n"+tt.row+"\n", api.SheetRequest{Existing: tt.existing, Roles: tt.roles, Passwords: true}, true)
		if err := run.checkImportable(); (err != nil) != tt.refused {
			t.Errorf("%+v: %v", tt, err)
		}
	}
}

func TestSheetNeverOverwritesUnseenUsers(t *testing.T) {
	s, q := newSheetSite(t), api.SheetRequest{Existing: api.ExistingReplace, Passwords: true, Certs: true}
	run, done := s.open("name\nnew\n", q, false)
	s.MustPropose(UserItem(&logpb.UserPut{Name: "new", Hash: new("hash 0 of theirs")}))
	if err := run.processBatches(t.Context()); err != nil || len(done.Credentials) > 0 || !s.accepts(api.SheetCredential{Name: "new", Password: "theirs"}) {
		t.Errorf("a user that was added during the import was changed: %v", err)
	}
	q.IfVersion = run.result.Version
	if run, _ = s.open("name\nnew\n", q, false); fault.KindOf(run.checkImportable()) != fault.Conflict {
		t.Error("a user that was added since the preview would be changed")
	}
}

func TestSheetSendsCredentialsBeforeItsError(t *testing.T) {
	s := newSheetSite(t)
	s.noCert = "two"
	run, done := s.open("name\none\ntwo\n", api.SheetRequest{Passwords: true, Certs: true}, false)
	if err := run.processBatches(t.Context()); err == nil || len(done.Credentials) != 2 || !s.accepts(done.Credentials[1]) || done.Credentials[1].KeyPEM != "" {
		t.Errorf("%d credentials: %v", len(done.Credentials), err)
	}
}
