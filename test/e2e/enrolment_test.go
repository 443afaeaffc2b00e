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
)

// TestEnrolment runs the commands of docs/guides/enrolment.md.
func TestEnrolment(t *testing.T) {
	t.Parallel()
	need(t, "curl", "openssl")
	page := fileContent(t, "../../docs/guides/enrolment.md")
	blocks := regexp.MustCompile("(?s)```sh\n(.*?)```").FindAllStringSubmatch(string(page), -1)
	enrol, renew, devices := blocks[0][1], blocks[1][1], whole(6, 500)
	var apis []string
	c := newUntouched(t, 3, func(n *Node) []string {
		apis = append(apis, freeAddress(t))
		return []string{"--drain.delay", "0s", "--api.listen", apis[len(apis)-1], "--listener", "tls,require_client_cert=true,identity=cn,address=" + n.TLS}
	})
	c.trust()
	n := c.Nodes[0]
	code := strings.TrimSpace(n.CLI("enrolment", "create", "sensors", "--uses", fmt.Sprint(devices), "--ttl", "7d", "--prefix", "sensor-"))
	n.CLI("acl", "set", "role:sensors", "allow publish plant/%u/#")
	run := func(i int, script, refusal string) {
		t.Helper()
		name := fmt.Sprint("sensor-", i)
		_, err := shell(t, patience, "sh", "-c", fmt.Sprintf("cd %s; cp %s ca.pem; NAME=%s CODE=%s API=https://%s\n%s", c.files(name), n.path("tls", "ca.crt"), name, code, apis[i%3], script))
		answer, _ := os.ReadFile(filepath.Join(c.files(name), "answer"))
		if (err == nil) != (refusal == "") || !strings.Contains(fmt.Sprint(err, string(answer)), refusal) {
			t.Errorf("%s: %v %.200s, want %q", name, err, answer, refusal)
		}
	}
	connect := func(i int) (device *Client, serial string) {
		name, settings := fmt.Sprint("sensor-", i), c.ClientTLS.Clone()
		_, _, pair := c.loadCertificate(filepath.Join(c.files(name), "device.pem"), filepath.Join(c.files(name), "device.key"))
		settings.Certificates = []tls.Certificate{pair}
		device = login{address: c.Nodes[(i+1)%3].TLS, tls: settings}.must(t, clean(name))
		device.mayPublish(map[string]bool{"plant/" + name + "/t": true, "plant/other/t": false})
		return device, pair.Leaf.SerialNumber.Text(16)
	}
	run(0, "CODE=wrong\n"+enrol, "not known")
	run(0, "NAME=admin\n"+enrol, "begin with")
	inParallel(devices, 4, func(i int) { run(i, enrol, "") })
	for i := range devices {
		connect(i)
	}
	run(devices, enrol, "used up")
	run(1, enrol[strings.Index(enrol, "curl"):], "")
	run(2, enrol, "already")
	says(t, n.CLI("audit", "list", "-o", "wide"), "cert/enrol")

	_, first := connect(0)
	run(0, renew, "")
	device, second := connect(0)
	n.CLI("cert", "revoke", second)
	if _, err := device.AwaitClose(patience); err != nil || first == second {
		t.Errorf("certificate %s was renewed as %s and revoked: %v", first, second, err)
	}
	run(0, renew, "curl:")
	run(3, "cp ../sensor-4/device.csr .\n"+renew, "does not match the certificate")
	n.CLI("user", "disable", "sensor-4")
	run(4, renew, "disabled")
	t.Logf("%d devices enrolled, logged in and published", devices)
}
