package installer

import (
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/json"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/config"
	"github.com/mqcluster/mqcluster/test/support/require"
	"github.com/mqcluster/mqcluster/test/support/testcert"
)

// runningNode answers for one sleeping and one connected device, which have certificates.
func runningNode(t *testing.T, inForce []byte) *api.Client {
	server := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Content-Type", "application/json")
		var answer any
		switch r.URL.Path {
		case "/v1/config/plan":
			answer = api.ConfigResult{InForce: inForce}
		case "/v1/config/devices":
			answer = []api.DeviceGroup{{DeviceCount: api.DeviceCount{Devices: 2, Connected: 1, Examples: []string{"asleep", "awake"}}, HasCertificate: true}}
		default:
			t.Errorf("unexpected request for %s", r.URL.Path)
		}
		_ = json.NewEncoder(w).Encode(answer)
	}))
	t.Cleanup(server.Close)
	return api.NewRemoteClient(server.URL, "token", server.Client().Transport.(*http.Transport).TLSClientConfig)
}

func TestFindLockouts(t *testing.T) {
	dir := t.TempDir()
	require.NoError(t, os.Mkdir(dir+"/tls", 0o700))
	issue := func(file string, ca *tls.Certificate, name string) *tls.Certificate {
		c := testcert.Issue(t, &x509.Certificate{
			Subject: pkix.Name{CommonName: name}, DNSNames: []string{name}, IPAddresses: []net.IP{{10, 0, 0, 10}},
			IsCA: ca == nil, BasicConstraintsValid: true,
		}, ca)
		text, key := testcert.PEM(t, c)
		require.NoError(t, os.WriteFile(filepath.Join(dir, file), append(text, key...), 0o600))
		return &c
	}
	issue("tls/server.pem", issue("tls/ca.crt", nil, "cluster"), "mqtt.example.org")
	siteCA := issue("site.pem", nil, "site")
	issue("right.pem", siteCA, "mqtt.example.org")
	issue("renewed.pem", siteCA, "mqtt.example.org")
	issue("wrong.pem", siteCA, "intranet.example.org")
	load := func(files string) *config.Loaded {
		c, err := config.Load(config.Input{File: dir + "/mqcluster.yaml", Text: []byte("data_dir: " + dir + `
node: {id: a}
admin: {socket: /run/a.sock}
mesh: {listen: '127.0.0.1:7883'}
listeners: [{kind: tls, address: '10.0.0.1:8883', tls: {require_client_cert: true, ` + files + "}}]")})
		require.NoError(t, err)
		return c
	}
	const good = "cert_file: right.pem, key_file: right.pem, client_ca_file: site.pem"
	inForce, err := load(good).Config.YAML()
	require.NoError(t, err)
	h := &host{site: &site{Address: "10.0.0.10"}, name: "a", client: runningNode(t, inForce)}
	for files, want := range map[string][]string{
		good:                              nil,
		good + ", trust_cluster_ca: true": nil,
		strings.ReplaceAll(good, "right", "renewed"):       nil,
		strings.ReplaceAll(good, "right", "wrong"):         {"the server's certificate loses mqtt.example.org"},
		strings.ReplaceAll(good, "site.pem", "tls/ca.crt"): {"the CA of their certificates"},
		"": {"the CA of their certificates", "the server's certificate is from another CA"},
	} {
		found, err := h.findLockouts(t.Context(), &wanted{cfg: load(files)})
		if err != nil || len(found) != len(want) {
			t.Fatalf("%q: %q, %v", files, found, err)
		}
		for i, reason := range want {
			if !strings.HasPrefix(found[i], `2 devices (1 connected), such as "asleep", "awake", may be locked out: on port 8883, `+reason) {
				t.Errorf("%q: %s", files, found[i])
			}
		}
	}
}
