package installer

import (
	"fmt"
	"net/netip"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/mqcluster/mqcluster/config"
	"github.com/mqcluster/mqcluster/test/support/require"
)

// siteWith returns the JSON of three hosts with further variables.
func siteWith(variables string) []byte {
	return fmt.Appendf(nil, `{"hosts": {"a": "10.0.0.1", "b": "10.0.0.2", "c": "10.0.0.3"}, "address": "10.0.0.10", %s}`, variables)
}

func loadConfig(t *testing.T, text string) *config.Loaded {
	t.Helper()
	cfg, err := config.Load(config.Input{File: config.PackagedFile, Text: []byte(text)})
	require.NoError(t, err)
	return cfg
}

func configOf(t *testing.T, name, variables string) (*site, *config.Loaded) {
	t.Helper()
	s, err := parseSite(siteWith(variables))
	require.NoError(t, err)
	text, err := s.nodeConfig(name, passphraseFile)
	require.NoError(t, err)
	return s, loadConfig(t, text)
}

func TestNodeConfig(t *testing.T) {
	const variables = `"witness": "c", "zones": {"b": "east"}, "server_names": ["mqtt.example.org"], "balancers": ["10.0.1.0/24"],
		"backup": {"directory": "/mnt/backup", "recipient": "age1ql3z7hjy54pw3hyww5ayyfg7zqgvc7w3j2elw8zmrj2kg5sfn9aqmcac8p", "keep": null},
		"alarm_webhook": {"url_file": "../secrets/hook url"},
		"settings": {"limits": {"max_subscriptions": 2000000}, "listeners": [
			{"kind": "tls", "address": ":8883", "tls": {"client_ca_file": "ca.pem", "crl_file": "/srv/crl.pem"}},
			{"kind": "tcp", "address": "127.0.0.1:1883", "allow_plaintext": true}]}`
	s, cfg := configOf(t, "b", variables)
	main := cfg.Listeners[0]
	got := []any{
		cfg.Node.ID, cfg.Node.Zone, cfg.ServerNames, cfg.Limits.MaxSubscriptions, cfg.Backup.Keep, cfg.CA.PassFile,
		main.Address, fmt.Sprint(main.ProxyFrom), main.TLS.ClientCAFile, main.TLS.CRLFile, cfg.Listeners[1].Address, len(cfg.Listeners[1].ProxyFrom), s.files,
	}
	want := []any{
		"b", "east", []string{"10.0.0.10", "mqtt.example.org", "10.0.0.2"}, 2000000, 7, passphraseFile,
		"10.0.0.2:8883", "[10.0.1.0/24 10.0.0.1/32 10.0.0.2/32]", "/etc/mqcluster/files/listeners.at-8883.tls.client_ca_file", "/srv/crl.pem", "127.0.0.1:1883", 0,
		map[string]string{"alarms.webhook.url_file": "../secrets/hook url", "listeners.at-8883.tls.client_ca_file": "ca.pem"},
	}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Error(diff)
	}
	if _, witness := configOf(t, "c", variables); witness.Backup.Directory != "" {
		t.Error("the witness writes backups")
	}
	if _, cfg := configOf(t, "a", `"tolerated_pause": "6s"`); cfg.Raft.Lease.Seconds() != 8 {
		t.Errorf("a pause of 6 s has the lease %v", cfg.Raft.Lease)
	}
	if _, cfg := configOf(t, "a", `"settings": null`); !cfg.Listeners[0].TLS.RequireClientCert {
		t.Error("the default listener accepts clients without a certificate")
	}
}

func TestInsertedListenerLeavesTheFilesOfOthers(t *testing.T) {
	const devices = `{"kind": "tls", "address": ":8883", "tls": {"client_ca_file": "devices.pem"}}`
	before, _ := configOf(t, "a", `"settings": {"listeners": [`+devices+`]}`)
	after, _ := configOf(t, "a", `"settings": {"listeners": [{"kind": "tls", "address": ":443", "tls": {"client_ca_file": "apps.pem"}},
		{"kind": "tls", "address": "[::1]:8883", "tls": {"client_ca_file": "local.pem"}}, `+devices+`]}`)
	for name, source := range before.files {
		if after.files[name] != source {
			t.Errorf("the copy %s of %s becomes one of %s", name, source, after.files[name])
		}
	}
	if len(before.files) != 1 || len(after.files) != 3 {
		t.Errorf("the files are %v and then %v", before.files, after.files)
	}
}

func TestInvalidVariables(t *testing.T) {
	for variables, want := range map[string]string{
		`"witness": "x"`:                                     "witness names x",
		`"zones": {"x": "east"}`:                             "zones names x",
		`"balancers": ["10.0.0.20"]`:                         "not a network",
		`"tolerated_pause": "3"`:                             "not a time such as 3s",
		`"tolerated_pause": "1h"`:                            "choose between",
		`"settings": []`:                                     "wrong type",
		`"settings": {"node": {"id": "x"}}`:                  "must not have node.id",
		`"settings": {"mesh": 1}`:                            "settings.mesh must be a map",
		`"settings": {"bootstrap": {}}`:                      "must not have bootstrap",
		`"settings": {"backup": {}}, "backup": {}`:           "must not have backup",
		`"settings": {"listeners": [{"address": ":1883"}]}`:  `address ":8883"`,
		`"settings": {"listeners": ["tls", 1, {"kind": 1}]}`: `address ":8883"`,
		`"settings": {"listeners": [{"kind": "tls", "address": ":8883", "proxy_from": []}]}`: "use the variable balancers",
	} {
		s, err := parseSite(siteWith(variables))
		if err == nil {
			_, err = s.nodeConfig("a", "")
		}
		if !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("%s: want %q, got %v", variables, want, err)
		}
	}
	for address, want := range map[string]string{"10.0.0.2": "are both 10.0.0.2", "10.0.0.10/24": "not the IPv4 address", "::1": "not the IPv4 address"} {
		if _, err := parseSite([]byte(strings.Replace(string(siteWith(`"witness": null`)), "10.0.0.10", address, 1))); !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("%s: want %q, got %v", address, want, err)
		}
	}
}

func TestLostSettings(t *testing.T) {
	const (
		common  = "node: {id: a}\nmesh: {advertise: '10.0.0.1:7883'}\nhealth: {listen: '0.0.0.0:9883'}\n"
		secure  = "listeners: [{kind: tls, address: '0.0.0.0:8883', tls: {require_client_cert: true}}]\n"
		nothing = `"witness": null`
	)
	for _, tt := range []struct{ old, variables, want string }{
		{secure + "api: {listen: '10.0.0.1:9443'}", nothing, ""},
		{secure + "limits: {max_inflight: 5}", nothing, "limits.max_inflight"},
		{secure + "limits: {max_inflight: 5}", `"settings": {"limits": {"max_inflight": 6}}`, ""},
		{secure + "server_names: [mqtt.example.org, 10.0.0.10]", nothing, "the server name mqtt.example.org"},
		{secure + "ca: {pass_file: /mnt/keys/ca}", nothing, "ca.pass_file"},
		{"", nothing, "the listener on port 8883"},
		{"", `"settings": {"listeners": [{"kind": "tls", "address": ":8883"}]}`, ""},
		{strings.Replace(secure, "kind: tls", "kind: tls, identity: cn", 1), nothing, "the listener on port 8883"},
		{strings.Replace(secure, "]", ", {kind: wss, address: ':8884'}]", 1), nothing, "the listener on port 8884"},
		{strings.Replace(secure, "kind: tls", "kind: tls, proxy_from: [10.0.0.0/30, 10.0.0.20/32]", 1), nothing, "the load balancer 10.0.0.20/32"},
		{strings.Replace(secure, "kind: tls", "kind: tls, proxy_from: [10.0.0.0/24]", 1), nothing, "the load balancer 10.0.0.0/24"},
		{strings.Replace(secure, "kind: tls", "kind: tls, proxy_from: [10.0.0.0/24]", 1), `"balancers": ["10.0.0.0/16"]`, ""},
	} {
		s, next := configOf(t, "a", tt.variables)
		if got := strings.Join(lostSettings(loadConfig(t, common+tt.old), next, s.Settings["listeners"] != nil), ", "); got != tt.want {
			t.Errorf("%q with %s: got %q, want %q", tt.old, tt.variables, got, tt.want)
		}
	}
}

func TestEndpointNeedsASuitableNode(t *testing.T) {
	servers := []server{{"a", netip.MustParseAddr("10.0.0.1")}, {"b", netip.MustParseAddr("10.0.0.2")}}
	const good = "node: {id: a}\nhealth: {listen: '0.0.0.0:9883'}\nlisteners: [{kind: tls, address: '10.0.0.1:8883', proxy_from: [10.0.0.0/30]}]"
	for _, tt := range []struct{ old, replacement, want string }{
		{"", "", "<nil>"},
		{"id: a", "id: w", "takes no clients"},
		{"0.0.0.0:9883", "127.0.0.1:9883", "set health.listen to 10.0.0.1:9883"},
		{"10.0.0.1:8883", "0.0.0.0:8883", "change its address to 10.0.0.1:8883"},
		{"10.0.0.1:8883", "127.0.0.1:8883", "no listener has this node's address"},
		{"/30", "/31", "add 10.0.0.2/32 to its proxy_from"},
	} {
		cfg := loadConfig(t, strings.Replace(good, tt.old, tt.replacement, 1))
		if _, err := newEndpoint(netip.MustParseAddr("10.0.0.10"), servers, &cfg.Config); !strings.Contains(fmt.Sprint(err), tt.want) {
			t.Errorf("%s: want %q, got %v", tt.replacement, tt.want, err)
		}
	}
}
