package installer

import (
	"crypto/x509"
	"crypto/x509/pkix"
	"fmt"
	"maps"
	"net"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/test/support/require"
)

func TestChangedKeys(t *testing.T) {
	const (
		old  = "auth: {sources: {http: {url: 'https://10.0.0.5/one'}}}\nbackup: {keep: 3}\nlisteners: [{address: ':1', kind: tcp}, {address: ':2', kind: tls}]"
		next = "auth: {sources: {http: {url: 'https://10.0.0.5/two'}}}\nlisteners: [{address: ':2', kind: tls, tls: {crl_file: x}}, {address: ':1', kind: tcp}]"
	)
	want := []string{"auth.sources.http.url changes", "backup.keep is removed", "listeners[:2].tls.crl_file is added"}
	if diff := cmp.Diff(want, changedKeys(old, next)); diff != "" {
		t.Error(diff)
	}
}

func TestUnknownVariableIsRefusedOnlyWithARemoval(t *testing.T) {
	misspelt, err := parseSite(siteWith(`"unknown_variables": ["bakup"]`))
	require.NoError(t, err)
	removal := changedKeys("backup: {keep: 3}", "log: {format: json}")
	if err := misspelt.checkUnknownVariables(removal); err == nil || !strings.Contains(err.Error(), "backup.keep is removed, and the module has no variable bakup") {
		t.Errorf("a misspelt variable: %v", err)
	}
	require.NoError(t, misspelt.checkUnknownVariables(changedKeys("backup: {keep: 3}", "backup: {keep: 4}")))
	require.NoError(t, new(site).checkUnknownVariables(removal))
}

func TestFilesOfApplyFile(t *testing.T) {
	s, _ := configOf(t, "a", `"settings": {"apply": {"file": "plant/users.yaml"}}`)
	a, err := parseApplyFile("users.yaml", []byte(`
users:
  one: {password_file: 密码/meter 1}
  two: {password_file: /srv/two}
  three: {password_env: THREE}
`))
	require.NoError(t, err)
	got := []any{slices.Sorted(maps.Values(s.transfers(a))), a.onHost, a.usesEnvironment}
	if diff := cmp.Diff([]any{[]string{"plant/users.yaml", "plant/密码/meter 1"}, []string{"/srv/two"}, true}, got); diff != "" {
		t.Error(diff)
	}
	for text, want := range map[string]string{
		"users: {one: {password_file: ../mqcluster.yaml}}": "move it below the directory of users.yaml",
		"users: {one: {pasword_file: one}}":                "users.yaml:1: ",
	} {
		if _, err := parseApplyFile("users.yaml", []byte(text)); !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("%s: want %q, got %v", text, want, err)
		}
	}
}

func TestApplyFileHasTheLeadersOwner(t *testing.T) {
	for _, text := range []string{"acls: {}", `{"acls": {}}`, "---\nacls: {}\n...\n", "owner: apply.file\nacls: {}"} {
		a, err := parseApplyFile("users.yaml", []byte(text))
		require.NoError(t, err)
		q, err := a.request()
		require.NoError(t, err)
		sent, err := parseApplyFile("the request", []byte(q.Text))
		if require.NoError(t, err); !sent.hasOwner || strings.Count(q.Text, applyFileKey) != 1 {
			t.Errorf("%q is sent as %q", text, q.Text)
		}
	}
}

func TestLockoutsOfApplyFile(t *testing.T) {
	for object, want := range map[[2]string]int{{"user", "dev"}: 0, {"acl", "user:dev"}: 0, {"acl", "*"}: 1, {"acl", "role:dev"}: 1} {
		p := applyPlan{differences: []api.ObjectChange{{Kind: object[0], Name: object[1]}}, losses: []api.AccessLoss{{Client: "meter", User: "dev"}}}
		if got := p.lockouts(); len(got) != want {
			t.Errorf("a change of %v: %q", object, got)
		}
		if p.differences[0].Action = api.ActionRemove; len(p.lockouts()) != 1 {
			t.Errorf("the removal of %v is not reported", object)
		}
	}
}

func TestCertificateNames(t *testing.T) {
	s, _ := configOf(t, "a", `"server_names": ["mqtt.example.org"]`)
	subject := pkix.Name{CommonName: "mqtt.example.org"}
	for name, tt := range map[string]struct {
		cert *x509.Certificate
		ok   bool
	}{
		"a wildcard":         {&x509.Certificate{DNSNames: []string{"*.example.org"}}, true},
		"the address":        {&x509.Certificate{IPAddresses: []net.IP{net.IPv4(10, 0, 0, 10)}}, true},
		"only a common name": {&x509.Certificate{Subject: subject}, true},
		"another DNS name":   {&x509.Certificate{Subject: subject, DNSNames: []string{"intranet.example.org"}}, false},
	} {
		if err := s.checkCertificateNames(tt.cert); (err == nil) != tt.ok {
			t.Errorf("%s: %v", name, err)
		}
	}
}

func TestCausedAlarms(t *testing.T) {
	for name, tt := range map[string]struct {
		alarm         api.Alarm
		before, fails bool
	}{
		"a new failure of a backup":        {api.Alarm{Kind: "backup_failed", Node: "a"}, false, true},
		"an earlier failure of a backup":   {api.Alarm{Kind: "backup_failed", Node: "a"}, true, false},
		"a repeated apply of a wrong file": {api.Alarm{Kind: "apply_failed", Node: "b"}, true, true},
		"a failure that is over":           {api.Alarm{Kind: "apply_failed", Node: "b", Clearing: true}, true, false},
		"a device goes offline":            {api.Alarm{Kind: "devices_offline"}, false, false},
		"a node that is down":              {api.Alarm{Kind: "config_changed", Node: "c"}, true, false},
	} {
		w := newWorld("abc", "abc").stopped("c")
		if tt.before {
			w.cluster().Alarms = []api.Alarm{tt.alarm}
		}
		excused := w.excusedAlarms()
		w.cluster().Alarms = []api.Alarm{tt.alarm}
		if err := causedAlarms(w.cluster(), excused); (err != nil) != tt.fails {
			t.Errorf("%s: %v", name, err)
		}
	}
}
