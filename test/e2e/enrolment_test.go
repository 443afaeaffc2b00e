//go:build linux

package e2e

import (
	"crypto/tls"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/mqcluster/mqcluster/test/harness"
)

// TestEnrolment runs the commands of docs/guides/enrolment.md.
func TestEnrolment(t *testing.T) {
	t.Parallel()
	harness.Need(t, "curl", "openssl")
	page := harness.FileContent(t, "../../docs/guides/enrolment.md")
	blocks := regexp.MustCompile("(?s)```sh\n(.*?)```").FindAllStringSubmatch(string(page), -1)
	enrol, renew, devices := blocks[0][1], blocks[1][1], harness.Sized(6, 500)
	var apis []string
	c := harness.NewUntouched(t, 3, func(n *harness.Node) []string {
		apis = append(apis, harness.FreeAddress(t))
		return []string{"--drain.delay", "0s", "--api.listen", apis[len(apis)-1], "--listener", "tls,require_client_cert=true,identity=cn,address=" + n.TLS}
	})
	c.Trust()
	n := c.Nodes[0]
	code := strings.TrimSpace(n.CLI("enrolment", "create", "sensors", "--uses", fmt.Sprint(devices), "--ttl", "7d", "--prefix", "sensor-"))
	n.CLI("acl", "set", "role:sensors", "allow publish plant/%u/#")
	run := func(i int, script, refusal string) {
		t.Helper()
		name := fmt.Sprint("sensor-", i)
		_, err := harness.Shell(t, harness.Patience, "sh", "-c", fmt.Sprintf("cd %s; cp %s ca.pem; NAME=%s CODE=%s API=https://%s\n%s", c.Files(name), n.Path("tls", "ca.crt"), name, code, apis[i%3], script))
		answer, _ := os.ReadFile(filepath.Join(c.Files(name), "answer"))
		if (err == nil) != (refusal == "") || !strings.Contains(fmt.Sprint(err, string(answer)), refusal) {
			t.Errorf("%s: %v %.200s, want %q", name, err, answer, refusal)
		}
	}
	connect := func(i int) (device *harness.Client, serial string) {
		name, settings := fmt.Sprint("sensor-", i), c.ClientTLS.Clone()
		_, _, pair := c.LoadCertificate(filepath.Join(c.Files(name), "device.pem"), filepath.Join(c.Files(name), "device.key"))
		settings.Certificates = []tls.Certificate{pair}
		device = harness.Login{Address: c.Nodes[(i+1)%3].TLS, TLS: settings}.Must(t, harness.Clean(name))
		device.MayPublish(map[string]bool{"plant/" + name + "/t": true, "plant/other/t": false})
		return device, pair.Leaf.SerialNumber.Text(16)
	}
	run(0, "CODE=wrong\n"+enrol, "not known")
	run(0, "NAME=admin\n"+enrol, "begin with")
	harness.InParallel(devices, 4, func(i int) { run(i, enrol, "") })
	for i := range devices {
		connect(i)
	}
	run(devices, enrol, "used up")
	run(1, enrol[strings.Index(enrol, "curl"):], "")
	run(2, enrol, "already")
	harness.Says(t, n.CLI("audit", "list", "-o", "wide"), "cert/enrol")

	_, first := connect(0)
	run(0, renew, "")
	device, second := connect(0)
	n.CLI("cert", "revoke", second)
	if _, err := device.AwaitClose(harness.Patience); err != nil || first == second {
		t.Errorf("certificate %s was renewed as %s and revoked: %v", first, second, err)
	}
	run(0, renew, "curl:")
	run(3, "cp ../sensor-4/device.csr .\n"+renew, "does not match the certificate")
	n.CLI("user", "disable", "sensor-4")
	run(4, renew, "disabled")
	t.Logf("%d devices enrolled, logged in and published", devices)
}
