//go:build linux

package e2e

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/test/harness"
)

// estSite is one node with EST, and the scripts of docs/guides/enrolment.md.
type estSite struct {
	*harness.Node
	t   *testing.T
	c   *harness.Cluster
	api string

	curlEnrol, curlRenew, pkiEnrol, pkiRenew string
}

func newESTSite(t *testing.T) *estSite {
	t.Helper()
	harness.Need(t, "curl", "openssl", "mosquitto_pub")
	page := harness.FileContent(t, "../../docs/guides/enrolment.md")
	blocks := regexp.MustCompile("(?s)```sh\n(.*?)```").FindAllStringSubmatch(string(page), -1)
	s := &estSite{t: t, api: harness.FreeAddress(t), curlEnrol: blocks[0][1], curlRenew: blocks[1][1], pkiEnrol: blocks[2][1], pkiRenew: blocks[3][1]}
	s.c = harness.NewUntouched(t, 1, func(n *harness.Node) []string {
		return []string{"--drain.delay", "0s", "--api.listen", s.api, "--listener", "tls,require_client_cert=true,identity=cn,address=" + n.TLS}
	})
	s.Node = s.c.Nodes[0]
	s.CLI("acl", "set", "*", "allow publish login")
	return s
}

func (s *estSite) code(flags ...string) string {
	return strings.TrimSpace(s.CLI(append([]string{"enrolment", "create", "s", "--uses", "9"}, flags...)...))
}

// try runs a script in the folder of a device, which gets ca.pem once. It returns what went wrong.
func (s *estSite) try(device, script string) string {
	dir := s.c.Files(device)
	_, err := harness.Shell(s.t, harness.Patience, "sh", "-c", fmt.Sprintf("cd %s; rm -f answer; [ -f ca.pem ] || cp %s ca.pem; NAME=s-1 API=https://%s\n%s", dir, s.Path("tls", "ca.crt"), s.api, script))
	if err == nil {
		return ""
	}
	answer, _ := os.ReadFile(filepath.Join(dir, "answer"))
	return fmt.Sprintf("%v %.300s", err, answer)
}

func (s *estSite) run(device, script, refusal string) {
	s.t.Helper()
	if got := s.try(device, script); (got == "") != (refusal == "") || !strings.Contains(got, refusal) {
		s.t.Fatalf("%s: got %q, want %q from\n%s", device, got, refusal, script)
	}
}

// publish is a script that logs in with the device's certificate.
func (s *estSite) publish() string {
	host, port, _ := strings.Cut(s.TLS, ":")
	return fmt.Sprintf("cat ca*.pem > trusted; mosquitto_pub -h %s -p %s --cafile trusted --cert device.pem --key device.key -t login -n -q 1", host, port)
}

func TestCertificatesBelongToTheirUser(t *testing.T) {
	t.Parallel()
	s := newESTSite(t)
	code := "CODE=" + s.code() + "\n"
	request := s.curlEnrol[strings.Index(s.curlEnrol, "curl"):] // with the key that the device has
	showing := func(name string) string {
		return strings.Replace(s.curlEnrol, "curl ", fmt.Sprintf("curl --cert %s.pem --key %[1]s.key ", name), 1)
	}
	s.run("stolen", code+s.curlEnrol, "")
	s.run("stolen", s.curlRenew, "")
	s.run("stolen", s.publish(), "")
	s.CLI("user", "disable", "s-1")
	s.CLI("user", "rm", "s-1")
	s.run("spare", "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=s-1 -keyout maker.key -out maker.pem", "")
	s.run("spare", code+showing("maker"), "")
	s.run("spare", s.publish(), "")
	s.run("spare", strings.Replace(s.curlRenew, "--cert device.pem --key device.key", "--cert maker.pem --key maker.key", 1), "certificate was rejected")
	s.run("stolen", s.publish(), "exit status")
	s.run("stolen", s.curlRenew, "was revoked")
	s.run("stolen", code+request, "revoked since")

	s.run("spare", s.curlRenew, "")
	s.CLI("cert", "revoke", "--user", "s-1")
	s.CLI("cert", "revoke", "--user", "s-1")
	s.run("spare", s.publish(), "exit status")
	s.run("spare", code+s.curlEnrol, "make a new code")
	s.run("spare", "CODE="+s.code()+"\n"+s.curlEnrol, "")
	s.run("spare", s.publish(), "")
	if _, err := s.TryCLI("", "cert", "revoke", "--user", "nobody"); err == nil {
		t.Error("a mistyped name is reported as revoked")
	}

	// A certificate from before its user exists works, and its key is not renewed once revoked.
	dir := filepath.Join(s.c.Files("early"), "new", "folder")
	s.CLI("cert", "issue", "device", "--dir", dir)
	s.CLI("user", "add", "device", "--no-password")
	s.run("early/new/folder", s.publish(), "")
	s.CLI("cert", "revoke", "--user", "device")
	_, err := s.TryCLI("", "cert", "renew", "device", "--dir", dir, "--force")
	harness.Says(t, fmt.Sprint(err), "add --new-key")
	_, err = s.TryCLI("", "cert", "renew", "device", "--dir", dir)
	harness.Says(t, fmt.Sprint(err), "was revoked", "--force --new-key")

	if os.Getenv("E2E_LONG") != "" { // a certificate from a code lives a minute at least
		s.run("off", "NAME=s-2 CODE="+s.code("--lifetime", "1m")+"\n"+s.curlEnrol, "")
		again := "CODE=" + s.code() + "\n" + strings.Replace(request, "curl ", "curl --cert device.pem --key device.key ", 1)
		s.run("off", again, "already")
		harness.Await(t, time.Minute+harness.Patience, func() bool { time.Sleep(time.Second); return s.try("off", again) == "" },
			func() string { return "a device with an expired certificate cannot enrol" })
		s.run("off", s.publish(), "")
	}
}

func TestESTAcrossCARotation(t *testing.T) {
	t.Parallel()
	harness.Need(t, "pki")
	s := newESTSite(t)
	code := "CODE=" + s.code() + "\n"
	s.run("pki", code+s.pkiEnrol, "")
	s.run("curl", code+"NAME=s-2\n"+s.curlEnrol, "")
	renew := func() {
		t.Helper()
		for device, script := range map[string]string{"pki": s.pkiRenew, "curl": s.curlRenew} {
			s.run(device, s.publish(), "")
			s.run(device, script, "")
			s.run(device, s.publish(), "")
		}
	}
	renew()
	s.CLI("ca", "rotate", "--rsa", "3072") // two CAs make an answer that net/http would chunk
	renew()
	s.CLI("ca", "retire")
	renew()
}
