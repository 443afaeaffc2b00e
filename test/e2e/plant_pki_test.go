//go:build linux

package e2e

import (
	"fmt"
	"net"
	"os"
	"strings"
	"testing"

	"github.com/mqcluster/mqcluster/test/harness"
	"github.com/mqcluster/mqcluster/test/support/setup"
)

// TestPlantPKI presents unusual certificates from openssl to a node and to Mosquitto.
func TestPlantPKI(t *testing.T) {
	harness.Need(t, "openssl", "mosquitto_pub")
	t.Parallel()
	p := &park{t, t.TempDir()}
	run := func(format string, args ...any) { p.openssl(strings.Fields(fmt.Sprintf(format, args...))...) }
	run("ecparam -name prime256v1 -genkey -out device.key")
	issue := func(name, ca, more string) {
		run("req -new -key device.key -subj /CN=%s -out csr", name)
		run("x509 -req -in csr -CA %[1]s.crt -CAkey %[1]s.key -out %s.crt %s", ca, name, more)
	}
	p.write("bare.ext", "keyUsage=keyCertSign,cRLSign\n")
	p.write("uri.ext", "subjectAltName=URI:opc.tcp://my plc\n")
	p.write("server.ext", "subjectAltName=IP:127.0.0.1\n")
	p.write("index", "")
	p.write("ca.cnf", "[ca]\ndefault_ca=d\n[d]\ndatabase=index\ndefault_md=sha256\ndefault_crl_days=30\n")
	run("req -x509 -newkey rsa:2048 -nodes -keyout ca.key -out ca.crt -subj /CN=plant -set_serial -5")
	run("req -x509 -newkey rsa-pss -nodes -keyout pss.key -out pss.crt -subj /CN=pss")
	run("req -newkey rsa:2048 -nodes -keyout bare.key -out csr -subj /CN=bare")
	run("x509 -req -in csr -signkey bare.key -extfile bare.ext -out bare.crt")
	issue("server", "ca", "-extfile server.ext")
	const longSerial = "-0A0102030405060708090A0B0C0D0E0F"
	devices := []struct{ name, ca, flags, refusal string }{
		{"plain", "ca", "", ""},
		{"negative", "ca", "-set_serial -0x" + longSerial[1:], ""},
		{"of-bare", "bare", "", ""},
		{"long-salt", "ca", "-sigopt rsa_padding_mode:pss -sigopt rsa_pss_saltlen:max", `"long-salt" has an unsupported signature`},
		{"remedied", "ca", "-sigopt rsa_padding_mode:pss -sigopt rsa_pss_saltlen:digest", ""},
		{"blank", "ca", "-extfile uri.ext", `cannot parse URI "opc.tcp://my plc"`},
		{"revoked", "ca", "-set_serial 7", `"revoked" (serial 7) was revoked by its CA`},
	}
	for _, d := range devices {
		issue(d.name, d.ca, d.flags)
	}
	issue("of-pss", "pss", "-sigopt rsa_pss_saltlen:digest")
	run("ca -config ca.cnf -keyfile bare.key -cert bare.crt -gencrl -out bare.crl")
	run("ca -config ca.cnf -keyfile ca.key -cert ca.crt -revoke revoked.crt")
	run("ca -config ca.cnf -keyfile ca.key -cert ca.crt -gencrl -out ca.crl")
	_, err := harness.Shell(t, harness.Patience, "sh", "-c", "cd "+p.dir+"; cat ca.crt bare.crt pss.crt > cas; cat ca.crl bare.crl > crls")
	setup.Must(t, err)
	setup.Must(t, os.Chmod(p.path("device.key"), 0o600))

	c := harness.NewListening(t, 1, func(n *harness.Node) []string {
		return []string{"--listener", fmt.Sprintf("tls,address=%s,require_client_cert=true,cert_file=%[2]s/server.crt,"+
			"key_file=%[2]s/device.key,client_ca_file=%[2]s/cas,crl_file=%[2]s/crls", n.TLS, p.dir)}
	})
	n, control := c.Nodes[0], harness.FreeAddress(t)
	startMosquitto(t, listenerLine(control)+fmt.Sprintf("require_certificate true\ncertfile %[1]s/server.crt\n"+
		"keyfile %[1]s/device.key\ncafile %[1]s/cas\ncrlfile %[1]s/crls\n", p.dir))
	publish := func(address, name string) error {
		host, port, _ := net.SplitHostPort(address)
		_, err := harness.Shell(t, harness.Patience, "mosquitto_pub", "-h", host, "-p", port, "--cafile", p.path("ca.crt"), "--insecure",
			"--cert", p.path(name+".crt"), "--key", p.path("device.key"), "-u", harness.User, "-P", harness.Password, "-t", "t", "-n", "-q", "1")
		return err
	}
	refused := func(name, reason string) {
		t.Helper()
		if publish(n.TLS, name) == nil {
			t.Errorf("%s is accepted", name)
		}
		harness.Await(t, harness.Patience, func() bool { return strings.Contains(n.CLI("problems", "-o", "wide"), reason) },
			func() string { return "problems does not say " + reason + ":\n" + n.CLI("problems", "-o", "wide") })
	}
	harness.Await(t, harness.Patience, func() bool { return publish(control, "plain") == nil }, func() string { return "mosquitto does not serve TLS" })
	for _, d := range devices {
		if err := publish(control, d.name); (err != nil) != (d.name == "revoked") {
			t.Errorf("%s at Mosquitto: %v", d.name, err)
		}
		if d.refusal != "" {
			refused(d.name, d.refusal)
		} else if err := publish(n.TLS, d.name); err != nil {
			t.Errorf("%s: %v", d.name, err)
		}
	}
	refused("of-pss", `"of-pss" has a CA with an unsupported key`)
	_, err = harness.Command(t, "", "cert", "revoke", "--data-dir", n.Path(), "--", longSerial)
	setup.Must(t, err)
	refused("negative", `"negative" (serial -a0102030405060708090a0b0c0d0e0f) was revoked`)
}
