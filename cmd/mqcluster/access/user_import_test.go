package access

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/auth"
	"github.com/mqcluster/mqcluster/auth/sheet"
	"github.com/mqcluster/mqcluster/cmd/mqcluster/cli"
	"github.com/mqcluster/mqcluster/internal/fault"
	mtls "github.com/mqcluster/mqcluster/tls"
)

// importNode stands in for a node that users are imported into.
type importNode struct {
	ca        *mtls.CA
	passwords map[string]string
	certs     []api.Cert
	requests  []api.UserImport
	// loseAnswer counts changes down; the one that reaches 0 is made, and its answer is lost.
	loseAnswer int
	unlisted   string // a user that is added after the users were listed
	refused    string // a user that the node finds fault with
}

func newImportNode(t *testing.T) *importNode {
	t.Helper()
	ca, err := mtls.NewCA("0123456789abcdef", time.Now())
	if err != nil {
		t.Fatal(err)
	}
	return &importNode{ca: ca, passwords: map[string]string{}}
}

func (n *importNode) answer() error {
	if n.loseAnswer--; n.loseAnswer == 0 {
		return errors.New("interrupted")
	}
	return nil
}

func (n *importNode) importUsers(_ context.Context, r api.UserImport) (out api.UserImportResult, err error) {
	n.requests = append(n.requests, r)
	for i, e := range r.Users {
		if e.Name == n.refused {
			return out, api.RefuseEntry(i, fault.PasswordTooShort.New(12))
		}
		o := api.UserOutcome{Name: e.Name, Action: api.UserChanged}
		switch password, known := n.passwords[e.Name]; {
		case !known:
			o.Action = api.UserAdded
		case password == string(e.Password) || e.NoPassword:
			o.Action = api.UserUnchanged
		case r.KeepExisting:
			o.Action, o.Differs = api.UserSkipped, []string{"password"}
		}
		if !r.DryRun && (o.Action == api.UserAdded || o.Action == api.UserChanged) {
			n.passwords[e.Name] = string(e.Password)
		}
		out.Count(o)
		out.Users = append(out.Users, o)
	}
	return out, n.answer()
}

func (n *importNode) issueCert(_ context.Context, r api.CertRequest) (out api.IssuedCert, err error) {
	if out.CertPEM, err = n.ca.Sign(r.CSR, mtls.Profile{Kind: mtls.KindClient, Name: r.Name, Lifetime: r.Lifetime}, time.Now()); err != nil {
		return out, err
	}
	certs, err := mtls.ParseCertificates("issued", out.CertPEM)
	if err != nil {
		return out, err
	}
	out.CAPEM = n.ca.CertPEM()
	n.certs = append(n.certs, api.Cert{Serial: mtls.Serial(certs[0]), Subject: r.Name, NotAfter: certs[0].NotAfter})
	return out, n.answer()
}

// load runs an import of text and returns what it printed.
func (n *importNode) load(text string, o importFlags) (string, error) {
	var out bytes.Buffer
	r := &cli.Remote{Timeout: time.Minute}
	r.Console = &cli.Console{In: strings.NewReader(text), Out: &out, Err: &out}
	o.allowEmptyPasswords()
	o.lifetime = time.Hour
	s, err := readImport(r.Console, "-", o.Options)
	if err != nil {
		return "", err
	}
	run := newImportRun(r, s, o)
	defer run.close()
	if o.dir != "" {
		if run.files, err = openImportDir(o.dir, o.dryRun); err != nil {
			return "", err
		}
	}
	c := &api.Client{}
	c.ImportUsers, c.IssueCert = n.importUsers, n.issueCert
	c.ListTenants = func(context.Context) ([]api.Tenant, error) { return nil, nil }
	c.CA = func(context.Context) (api.CACerts, error) {
		return api.CACerts{PEM: n.ca.CertPEM(), DevicePEM: n.ca.CertPEM()}, nil
	}
	c.ListCerts = func(context.Context) ([]api.Cert, error) { return n.certs, nil }
	c.FindUsers = func(context.Context, api.UserQuery) (users []api.User, _ error) {
		for name := range n.passwords {
			if name != n.unlisted {
				users = append(users, api.User{Name: name})
			}
		}
		return users, nil
	}
	run.client = c
	if err = run.run(context.Background()); err == nil {
		err = run.printResult()
	}
	return out.String(), err
}

func (n *importNode) mustLoad(t *testing.T, text string, o importFlags, want ...string) {
	t.Helper()
	out, err := n.load(text, o)
	if err != nil {
		t.Fatal(err)
	}
	for _, part := range want {
		if !strings.Contains(out, part) {
			t.Errorf("the import printed\n%swant %q", out, part)
		}
	}
}

// importedFiles returns the files of a directory, and checks that only the owner can read them.
func importedFiles(t *testing.T, dir string) map[string]string {
	t.Helper()
	entries, err := os.ReadDir(dir)
	if err != nil {
		t.Fatal(err)
	}
	files := map[string]string{}
	for _, e := range entries {
		info, statErr := e.Info()
		data, err := os.ReadFile(filepath.Join(dir, e.Name()))
		if err != nil || statErr != nil || info.Mode().Perm() != 0o600 {
			t.Fatalf("%s: %v, %v, %v", e.Name(), info, statErr, err)
		}
		files[e.Name()] = string(data)
	}
	return files
}

func TestImportContinuesAfterInterruption(t *testing.T) {
	const text = "name\ndev1\n=dev2\n"
	for step := 1; step <= 3; step++ { // the users, then each certificate
		n := newImportNode(t)
		o := importFlags{passwords: true, certs: true, dir: filepath.Join(t.TempDir(), "new", "secrets")}
		n.loseAnswer = step
		if _, err := n.load(text, o); err == nil {
			t.Fatalf("step %d was not interrupted", step)
		}
		before := importedFiles(t, o.dir)
		n.mustLoad(t, text, o, "0 users added, 0 changed, 2 unchanged\n", "0 passwords generated")
		after := importedFiles(t, o.dir)
		for name, content := range before {
			if after[name] != content {
				t.Errorf("step %d: %s was replaced", step, name)
			}
		}
		want := passwordsHeader + "dev1," + n.passwords["dev1"] + "\n'=dev2," + n.passwords["=dev2"] + "\n"
		if after[passwordsFile] != want || len(after) != 6 {
			t.Errorf("step %d: %d files, passwords %q, want %q", step, len(after), after[passwordsFile], want)
		}
		n.mustLoad(t, text+"dev3\n", o, "1 users added", "1 passwords generated", "1 certificates issued")
		if got := importedFiles(t, o.dir)[passwordsFile]; got != want+"dev3,"+n.passwords["dev3"]+"\n" {
			t.Errorf("step %d: with one more user: %q", step, got)
		}
	}
}

func TestImportKeepsExistingUsers(t *testing.T) {
	const bcrypt = "$2b$05$abcdefghijklmnopqrstuuw1copAhc.4AWQbz4gN7TLydc0GVEKLq"
	for _, tt := range []struct {
		text, existing, want string
	}{
		{"name,password\na,new", "", "old"},
		{"name,password\na,new", api.ExistingUpdate, "new"},
		{"a:new", "", "new"},
		{"a:new", api.ExistingKeep, "old"},
		{"a:new\nb:" + bcrypt, "", "old"},
	} {
		n := newImportNode(t)
		n.passwords["a"] = "old"
		out, err := n.load(tt.text, importFlags{existing: tt.existing})
		if err != nil || n.passwords["a"] != tt.want || strings.Contains(out, "--existing update") != (tt.want == "old") {
			t.Errorf("%+v: the password is %q: %s%v", tt, n.passwords["a"], out, err)
		}
	}
	n := newImportNode(t)
	n.passwords["a"], n.passwords["b"] = "old", "old"
	o := importFlags{passwords: true, certs: true, dir: t.TempDir()}
	n.mustLoad(t, "name,password\na,\nb,new", o, "2 skipped", "lines 2, 3: skipped because the user already exists")
	if files := importedFiles(t, o.dir); len(files) > 0 {
		t.Errorf("secrets for skipped users: %v", files)
	}
}

func TestImportDryRun(t *testing.T) {
	n := newImportNode(t)
	n.passwords["b"] = "old"
	o := importFlags{dryRun: true, passwords: true, certs: true, roles: &[]string{"all"}, dir: filepath.Join(t.TempDir(), "new")}
	n.mustLoad(t, "name,roles,expires\na,own,2001-01-01T00:00:00Z\nb,,", o, "own,all", "2001-01-01T00:00:00Z", "skip", "line 2: the expiry time has passed",
		"1 users would be added, 0 changed, 0 unchanged, 1 skipped", "1 passwords would be generated", "1 certificates would be issued")
	if _, err := os.Stat(o.dir); err == nil || len(n.passwords) != 1 || len(n.certs) > 0 {
		t.Errorf("the dry run changed something: %v, %v, %v", err, n.passwords, n.certs)
	}
}

func TestImportChecksBeforeItChanges(t *testing.T) {
	write := func(name string) func(*importNode, string) error {
		return func(_ *importNode, dir string) error {
			return os.WriteFile(filepath.Join(dir, name), []byte("mine\n"), 0o600)
		}
	}
	for _, tt := range []struct {
		rows, want string
		prepare    func(n *importNode, dir string) error
	}{
		{rows: "../x,", want: "line 4 has a name that cannot be used as a file name"},
		{rows: "CA,", want: "cannot be used as a file name"},
		{rows: "NEW,", want: "line 4 has a name that differs only in letter case from line 3"},
		{rows: strings.Repeat("x", 65) + ",", want: "too long for a certificate"},
		{want: "new.pem is not this cluster's certificate for the user", prepare: func(_ *importNode, dir string) error {
			return os.Link(filepath.Join(dir, "dev.pem"), filepath.Join(dir, "new.pem"))
		}},
		{want: "new.pem is not this cluster's certificate for the user", prepare: func(_ *importNode, dir string) error {
			other, err := mtls.NewCA("fedcba9876543210", time.Now())
			if err == nil {
				saveCert(t, other, dir, "new", time.Now())
			}
			return err
		}},
		{want: "new.pem", prepare: write("new.pem")},
		{want: "new.key", prepare: write("new.key")},
		{want: "not the cluster's current CA", prepare: write(caFile)},
		{want: "is not in the format that user import writes", prepare: write(passwordsFile)},
		{want: "another import is writing", prepare: func(_ *importNode, dir string) error {
			d, err := openImportDir(dir, false)
			t.Cleanup(d.close)
			return err
		}},
	} {
		n := newImportNode(t)
		o := importFlags{passwords: true, certs: true, dir: t.TempDir()}
		n.mustLoad(t, "name\ndev", o)
		if tt.prepare != nil {
			if err := tt.prepare(n, o.dir); err != nil {
				t.Fatal(err)
			}
		}
		before := importedFiles(t, o.dir)
		if _, err := n.load("name,expires\ndev,\nnew,\n"+tt.rows, o); err == nil || !strings.Contains(err.Error(), tt.want) {
			t.Errorf("got %v, want %q", err, tt.want)
		}
		if len(n.passwords) != 1 || len(n.certs) != 1 || !cmp.Equal(before, importedFiles(t, o.dir)) {
			t.Errorf("%s: something was changed", tt.want)
		}
	}
	n := newImportNode(t)
	if _, err := n.load("name\ndev", importFlags{passwords: true, dir: filepath.Join(os.DevNull, "x")}); err == nil || len(n.requests) > 0 {
		t.Errorf("a directory that cannot be made: %v, %d requests", err, len(n.requests))
	}
}

func TestImportWaitsForTheRateLimit(t *testing.T) {
	run := newImportRun(&cli.Remote{Timeout: time.Minute, Output: cli.Output{Console: &cli.Console{}}}, &sheet.Sheet{}, importFlags{})
	calls := 0
	_, err := cli.CallPaced(t.Context(), run.remote, func(context.Context, string) (string, error) {
		if calls++; calls == 1 {
			return "", fault.Errorf(fault.TooMany, "ask more slowly")
		}
		return "", fault.Errorf(fault.Invalid, "no")
	}, "")
	if calls != 2 || fault.KindOf(err) != fault.Invalid {
		t.Errorf("%d calls, %v", calls, err)
	}
}

func TestImportEmptyCellKeepsPassword(t *testing.T) {
	const text = "name,password\nm1,\nm2,\n"
	n := newImportNode(t)
	o := importFlags{passwords: true, dir: t.TempDir()}
	n.mustLoad(t, text, o, "2 users added")
	n.passwords["m1"] = "rotated"
	saved := n.passwords["m2"]
	delete(n.passwords, "m2") // as if the import had stopped before it

	o.existing = api.ExistingUpdate
	n.mustLoad(t, text, o, "1 users added, 0 changed, 1 unchanged", "line 2: the user already exists and keeps its current password")
	o.dir = t.TempDir()
	n.mustLoad(t, text, o, "2 unchanged", "0 passwords generated")
	n.unlisted = "m1"
	n.mustLoad(t, text, o, "0 changed, 1 unchanged, 1 skipped")
	if diff := cmp.Diff(map[string]string{"m1": "rotated", "m2": saved}, n.passwords); diff != "" {
		t.Error(diff)
	}
}

func TestImportUpdateAcceptsEmptyCells(t *testing.T) {
	n := newImportNode(t)
	n.passwords["a"] = "old"
	o := importFlags{existing: api.ExistingUpdate}
	for text, want := range map[string]string{
		"name,password\na,\nb,p\nc,": "line 4 is a new user and has no password",
		"name,new password\na,p":     "without a password column",
		"a:":                         "line 1 has no password",
	} {
		if _, err := n.load(text, o); err == nil || !strings.Contains(err.Error(), want) || len(n.requests) > 0 {
			t.Errorf("%q: %v, %d requests; want %q", text, err, len(n.requests), want)
		}
	}
	n.mustLoad(t, "name,password,roles\na,,r\nb,p,", o, "1 users added")
	if r := n.requests[0]; n.passwords["a"] != "old" || r.KeepExisting || !cmp.Equal(r.Users[0].Roles, []string{"r"}) {
		t.Errorf("%v after %+v", n.passwords, r)
	}
}

func TestImportNamesTheLineThatTheNodeRefuses(t *testing.T) {
	text := []byte("name,password\n")
	for i := range importBatchSize + 1 {
		text = fmt.Appendf(text, "u%d,p\n", i)
	}
	n := newImportNode(t)
	n.refused = "bad"
	_, err := n.load(string(text)+"bad,p", importFlags{})
	want := fmt.Sprintf("100 of 102 users were imported: line 103: %v", fault.PasswordTooShort.New(12))
	if err == nil || err.Error() != want || fault.From(err).Code != fault.PasswordTooShort {
		t.Errorf("%v, want %q", err, want)
	}
}

func TestImportCountsTheRolesOfTheFlag(t *testing.T) {
	var roles []string
	for auth.ValidRoles(append(roles, "own")) == nil {
		roles = append(roles, fmt.Sprint("r", len(roles)))
	}
	n := newImportNode(t)
	_, err := n.load("name,password,roles\na,p,\nb,p,own", importFlags{roles: &roles})
	if err == nil || !strings.HasPrefix(err.Error(), "nothing was imported: line 3 has too many roles") || len(n.requests) > 0 {
		t.Errorf("%v after %d requests", err, len(n.requests))
	}
}
