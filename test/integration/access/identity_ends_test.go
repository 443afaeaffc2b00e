//go:build linux

package access

import (
	"path/filepath"
	"testing"

	"github.com/mqcluster/mqcluster/test/harness"
	"github.com/mqcluster/mqcluster/test/support/inprocess"
)

// TestIdentityEndsUnderTraffic crosses the ways of logging in with those in which an identity ends, while an MQTT 3.1.1
// device sends readings and is sent commands at QoS 1. SCRAM needs MQTT 5.
func TestIdentityEndsUnderTraffic(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		s := &harness.TrafficSite{Issuer: &harness.TokenIssuer{File: filepath.Join(t.TempDir(), "keys.json")}, Named: harness.FreeAddress(t), Guest: harness.FreeAddress(t)}
		s.Issuer.Rotate(t)
		c := harness.NewCluster(t, harness.Options{Nodes: 1, Flags: append([]string{
			"--auth.jwt.jwks-file", s.Issuer.File, "--auth.jwt.issuer", "https://login.example.org", "--auth.jwt.audience", "mqtt",
			"--auth.jwt.tenant-claim", "company", "--auth.jwt.refresh", "1s",
			"--listener", "tls,require_client_cert=true,identity=cn,address=" + s.Named,
			"--listener", "tls,allow_anonymous=true,tenant=acme,address=" + s.Guest,
		}, harness.CheapHashes...)})
		s.Node = c.Nodes[0]
		s.Registry = new(harness.DeviceRegistry)
		service := harness.Fields{"url": harness.StartHTTPServer(t, s.Registry).URL, "emqx": true, "tenant_field": "tenant"}
		s.Edit(func(file harness.Fields) {
			file["auth"].(harness.Fields)["sources"] = harness.Fields{"order": []string{"http"}, "remember": "1s", "http": service}
		})
		s.Apply()
		s.CLI("setting", "set", "auth.scram", "on")
		s.AddTenants("acme")
		s.SetRules("acme", "anonymous", "allow both dev/%c/#")
		s.SetRules("", "role:all", "allow both dev/%c/#")
		s.CheckEndings(func(method string) bool { return method != "ldap" })
	})
}
