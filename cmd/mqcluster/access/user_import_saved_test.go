package access

import (
	"errors"
	"maps"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/api"
	mtls "github.com/mqcluster/mqcluster/tls"
)

// saveCert replaces a user's files with a new key and a certificate that is valid for an hour, and returns its record.
func saveCert(t *testing.T, ca *mtls.CA, dir, name string, at time.Time) api.Cert {
	t.Helper()
	file := filepath.Join(dir, name)
	cert, key, err := ca.Issue(mtls.Profile{Kind: mtls.KindClient, Name: name, Lifetime: time.Hour}, at)
	if err := errors.Join(err, os.WriteFile(file+".pem", cert, 0o600), os.WriteFile(file+".key", key, 0o600)); err != nil {
		t.Fatal(err)
	}
	parsed, err := mtls.ParseCertificates(name, cert)
	if err != nil {
		t.Fatal(err)
	}
	return api.Cert{Serial: mtls.Serial(parsed[0]), Subject: name, NotAfter: parsed[0].NotAfter}
}

func TestRepeatedImportLeavesSavedCertificates(t *testing.T) {
	const invalid, removed = "line 2: the saved certificate is revoked, expired", "line 2: skipped because the user no longer exists"
	for _, tt := range []struct {
		name, warning string
		restored      bool
		change        func(n *importNode, dir string)
	}{
		{name: "revoked", warning: invalid, change: func(n *importNode, _ string) { n.certs[0].Revoked = true }},
		{name: "expired", warning: invalid, change: func(n *importNode, dir string) { saveCert(t, n.ca, dir, "a", time.Now().Add(-2*time.Hour)) }},
		{name: "serial blocked", warning: invalid, change: func(n *importNode, _ string) { n.certs[0] = api.Cert{Serial: n.certs[0].Serial, Revoked: true} }},
		{name: "removed", warning: removed, change: func(n *importNode, _ string) { n.certs[0].Revoked = true; clear(n.passwords) }},
		{name: "replaced", change: func(n *importNode, dir string) {
			n.certs[0].Revoked = true
			n.certs = append(n.certs, saveCert(t, n.ca, dir, "a", time.Now()))
		}},
		{name: "key on the device", change: func(_ *importNode, dir string) {
			if err := os.Remove(filepath.Join(dir, "a.key")); err != nil {
				t.Fatal(err)
			}
		}},
		{name: "restored", warning: "line 2: the saved certificate is kept", restored: true, change: func(n *importNode, _ string) { n.certs = nil; clear(n.passwords) }},
	} {
		for _, existing := range []string{api.ExistingKeep, api.ExistingUpdate} {
			n := newImportNode(t)
			var err error
			if n.ca, err = mtls.NewCA("0123456789abcdef", time.Now().Add(-24*time.Hour)); err != nil {
				t.Fatal(err)
			}
			o := importFlags{passwords: true, certs: true, dir: t.TempDir(), existing: existing}
			n.mustLoad(t, "name\na", o)
			want := maps.Clone(n.passwords)
			if tt.change(n, o.dir); !tt.restored {
				want = maps.Clone(n.passwords)
			}
			before, records := importedFiles(t, o.dir), len(n.certs)
			out, err := n.load("name\na\nb", o)
			if err != nil || !strings.Contains(out, tt.warning) || (strings.Count(out, "saved certificate") == 1) != (tt.warning != "") {
				t.Fatalf("%s, %s: %v\n%swant %q", tt.name, existing, err, out, tt.warning)
			}
			after := importedFiles(t, o.dir)
			if after["a.pem"] != before["a.pem"] || after["a.key"] != before["a.key"] || after["b.pem"] == "" || len(n.certs) != records+1 {
				t.Errorf("%s, %s: want a certificate for b alone, got %v", tt.name, existing, n.certs[records:])
			}
			if want["b"] = n.passwords["b"]; want["b"] == "" || !maps.Equal(want, n.passwords) {
				t.Errorf("%s, %s: the users are %v, want %v", tt.name, existing, n.passwords, want)
			}
		}
	}
}

func TestRepeatedImportKeepsAChangedPassword(t *testing.T) {
	for existing, warning := range map[string]string{"": "does not work", api.ExistingUpdate: "keeps its current password"} {
		n := newImportNode(t)
		o := importFlags{passwords: true, certs: true, dir: t.TempDir(), existing: existing}
		n.mustLoad(t, "name\na", o)
		n.passwords["a"] = "changed"
		if n.mustLoad(t, "name\na\nb", o, "1 users added", warning); n.passwords["a"] != "changed" {
			t.Errorf("--existing %q brought the saved password back", existing)
		}
	}
}
