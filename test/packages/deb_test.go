//go:build linux

package packages

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"runtime"
	"strconv"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
)

// operators is what an operator has written into the configuration.
const operators = `
node: {id: a}
mesh: {listen: 127.0.0.1:7883}
listeners: [{kind: tls, address: 127.0.0.1:8883}]
limits: {max_connections: 500000}
`

// TestPackageLife takes the packages through their lives, one after the other, in one temporary Debian system.
func TestPackageLife(t *testing.T) {
	s := newScratch(t)
	s.put("/debs/previous.deb", readFile(t, fromMake(t, "PREVIOUS_DEB")))
	s.put("/debs/this.deb", readFile(t, dist(t, "mqcluster_"+runtime.GOARCH+".deb")))
	s.put("/debs/this.rpm", readFile(t, dist(t, "mqcluster_"+runtime.GOARCH+".rpm")))
	before := s.paths()
	purged := func(t *testing.T, s *scratch) {
		s.run("dpkg", "--purge", "mqcluster")
		if diff := cmp.Diff(before, s.paths()); diff != "" {
			t.Errorf("a purge leaves or takes:\n%s", diff)
		}
		if got := s.run("getent", "passwd", "mqcluster"); !strings.HasSuffix(got, ":/usr/sbin/nologin") {
			t.Errorf("the user after a purge: %q", got)
		}
	}
	for _, step := range []struct {
		name string
		run  func(*testing.T, *scratch)
	}{
		{"install", installed}, {"unit", verified}, {"run", runs}, {"one file", oneFile}, {"watchdog", watched},
		{"upgrade while stopped", upgradedStopped}, {"remove", removed}, {"purge", purged}, {"archive", archiveRuns},
		{"previous release", previousRuns}, {"upgrade", upgraded}, {"purge after the upgrade", purged},
		{"rpm install", rpmInstalled}, {"rpm upgrade", rpmUpgraded}, {"rpm remove", rpmRemoved},
	} {
		if !t.Run(step.name, func(t *testing.T) { in := *s; in.t = t; step.run(t, &in) }) {
			log, _ := s.try("journalctl", "--no-pager", "-n", "40", "-u", "mqcluster")
			t.Fatalf("the journal ends with:\n%s", log)
		}
	}
}

func installed(t *testing.T, s *scratch) {
	s.installDeb()
	for path, want := range map[string]string{
		"/usr/bin/mqcluster":                                  "755 root root",
		"/etc/mqcluster/mqcluster.yaml":                       "644 root root",
		"/lib/systemd/system/mqcluster.service":               "644 root root",
		"/usr/lib/sysusers.d/mqcluster.conf":                  "644 root root",
		"/usr/share/man/man1/mqcluster-user-add.1.gz":         "644 root root",
		"/usr/share/bash-completion/completions/mqcluster":    "644 root root",
		"/usr/share/zsh/vendor-completions/_mqcluster":        "644 root root",
		"/usr/share/fish/vendor_completions.d/mqcluster.fish": "644 root root",
		"/usr/share/doc/mqcluster/CHANGELOG.md":               "644 root root",
		"/usr/share/doc/mqcluster/copyright":                  "644 root root",
		"/var/lib/mqcluster":                                  "700 mqcluster mqcluster",
	} {
		if got := s.run("stat", "-c", "%a %U %G", path); got != want {
			t.Errorf("%s is %s, want %s", path, got, want)
		}
	}
	checkVersion(t, s.run("mqcluster", "version"))
	if got, want := s.run("dpkg-query", "--show", "--showformat=${Version}", "mqcluster"), fromMake(t, "PACKAGE_VERSION")+"-1"; got != want {
		t.Errorf("the package has version %s, want %s", got, want)
	}
	if got, want := s.get("/etc/mqcluster/mqcluster.yaml"), s.run("mqcluster", "config", "example")+"\n"; got != want {
		t.Errorf("the configuration is another than config example prints:\n%s", cmp.Diff(want, got))
	}
	s.run("bash", "-c", ". /usr/share/bash-completion/completions/mqcluster && complete -p mqcluster")
	if got := s.run("getent", "passwd", "mqcluster"); !regexp.MustCompile(`^mqcluster:[^:]*:\d{3}:\d+:.*:/var/lib/mqcluster:/usr/sbin/nologin$`).MatchString(got) {
		t.Errorf("the user: %q", got)
	}
	if out, err := s.try("dpkg", "--verify", "mqcluster"); err != nil || out != "" {
		t.Errorf("dpkg --verify: %q %v", out, err)
	}
	// It is for the next boot, and has nothing to run yet.
	if got := s.run("systemctl", "is-enabled", "mqcluster"); got != "enabled" {
		t.Errorf("the service is %s", got)
	}
	if got := s.property("ActiveState"); got != "inactive" {
		t.Errorf("after the installation the service is %s", got)
	}
	s.put("/etc/mqcluster/mqcluster.yaml", []byte(operators))
	if _, err := s.try("systemctl", "start", "mqcluster"); err == nil {
		t.Error("without a node the start succeeds")
	}
	if got := s.property("SubState") + " " + s.property("ExecMainStatus"); got != "failed 78" {
		t.Errorf("without a node the service must not be started again, but it is %s", got)
	}
}

// verified has the Debian's own systemd judge the unit.
func verified(t *testing.T, s *scratch) {
	out, err := s.try("systemd-analyze", "verify", "--man=no", "mqcluster.service")
	if err != nil || out != "" {
		t.Errorf("systemd-analyze verify: %v %s", err, out)
	}
	out = s.run("systemd-analyze", "security", "--offline=true", "--no-pager", "/lib/systemd/system/mqcluster.service")
	m := regexp.MustCompile(`Overall exposure level for mqcluster.service: ([0-9.]+)`).FindStringSubmatch(out)
	if m == nil {
		t.Fatalf("systemd-analyze security: %s", out)
	}
	exposure, err := strconv.ParseFloat(m[1], 64)
	if err != nil || exposure > 2.5 {
		t.Errorf("the exposure is %s, more than 2.5 (%v)", m[1], err)
	}
	t.Logf("exposure %s", m[1])
}

// runs makes a node and starts it.
func runs(t *testing.T, s *scratch) {
	checkTutorial(t, s)
	s.put("/etc/mqcluster/mqcluster.yaml", []byte(operators))
	if out, err := s.try("mqcluster", "init"); err == nil || !strings.Contains(err.Error(), "runuser -u mqcluster") {
		t.Errorf("root made a node in the directory of the service's user: %v %s", err, out)
	}
	if out := s.run("runuser", "-u", "mqcluster", "--", "mqcluster", "init"); !strings.Contains(out, "node     a") || !strings.Contains(out, "systemctl start mqcluster") {
		t.Errorf("init says:\n%s", out)
	}
	s.run("systemctl", "start", "mqcluster")
	// Type=notify: start has waited for this.
	s.run("mqcluster", "status", "--check")
	if got := s.property("StatusText"); got != "serving" {
		t.Errorf("the status is %q", got)
	}
	pid := s.property("MainPID")
	status := s.run("cat", "/proc/"+pid+"/status")
	for _, want := range []string{`NoNewPrivs:\s1`, `Seccomp:\s2`, `CapEff:\s0+\n`, `CapBnd:\s0+\n`} {
		if !regexp.MustCompile(want).MatchString(status) {
			t.Errorf("the process has no %s:\n%s", want, status)
		}
	}
	if got := s.run("stat", "-c", "%U", "/proc/"+pid); got != "mqcluster" {
		t.Errorf("it runs as %s", got)
	}
	descriptors(t, s, pid)
	s.storeData()
}

// storeData adds a user, its ACL and a retained message. kept checks all three.
func (s *scratch) storeData() {
	s.t.Helper()
	s.run("sh", "-c", "echo secret | mqcluster user add dev --stdin")
	s.run("mqcluster", "acl", "set", "user:dev", "allow both #")
	s.run("sh", "-c", "umask 077; echo secret > /root/password")
	s.run(append(client("pub"), "-t", "kept", "-m", "21.5", "-q", "1", "-r")...)
}

// oneFile: the service and the verbs go by the same file, without a flag.
func oneFile(t *testing.T, s *scratch) {
	for line := range strings.Lines(s.run("mqcluster", "doctor")) {
		if strings.HasPrefix(line, "failure") {
			t.Errorf("doctor: %s", line)
		}
	}
	pid := s.property("MainPID")
	s.put("/etc/mqcluster/mqcluster.yaml", []byte(strings.Replace(operators, "8883}", "8883}, {kind: tls, address: 127.0.0.1:8884}", 1)))
	s.run("systemctl", "reload", "mqcluster")
	s.run("mqcluster", "doctor", "--connect", "127.0.0.1:8884", "--cafile", "/var/lib/mqcluster/tls/ca.crt", "-u", "dev", "--password-file", "/root/password")
	s.put("/etc/mqcluster/mqcluster.yaml", []byte("limits: {max_inflight: 0}\n"+operators))
	if _, err := s.try("systemctl", "reload", "mqcluster"); err == nil {
		t.Error("a file that is not valid is reloaded")
	}
	s.put("/etc/mqcluster/mqcluster.yaml", []byte(operators))
	s.run("systemctl", "reload", "mqcluster")
	if got := s.property("MainPID"); got != pid {
		t.Errorf("a reload has started process %s in the place of %s", got, pid)
	}
}

// descriptors: the process may open a file for each client of its configuration.
// Where the machine of the test does not allow as many to anybody, the process says
// what it lacks. Of what the unit forbids there is not a word.
func descriptors(t *testing.T, s *scratch, pid string) {
	t.Helper()
	log := s.run("journalctl", "--no-pager", "-p", "warning", "-u", "mqcluster")
	if strings.Contains(log, "permitted") || strings.Contains(log, "denied") {
		t.Errorf("the journal:\n%s", log)
	}
	want := "1048576"
	_, err := s.try("prlimit", "--nofile="+want+":"+want, "true")
	if err != nil {
		want = s.run("prlimit", "--pid", "1", "--nofile", "--noheadings", "--output", "HARD")
		t.Logf("this machine allows %s open files: %v", want, err)
	}
	if got := s.run("grep", "-oP", `Max open files +\K\d+ +\d+`, "/proc/"+pid+"/limits"); strings.Join(strings.Fields(got), " ") != want+" "+want {
		t.Errorf("it may open %s files, want %s", got, want)
	}
	if said := strings.Contains(log, "requires 502000 open files"); said != (err != nil) {
		t.Errorf("the process may open %s files and says:\n%s", want, log)
	}
}

// client is the beginning of a command line of pub or sub.
func client(verb string) []string {
	return []string{"mqcluster", verb, "-h", "127.0.0.1", "-p", "8883", "--cafile", "/var/lib/mqcluster/tls/ca.crt", "-u", "dev", "--password-file", "/root/password"}
}

// kept tells whether the node still has what was published before.
func (s *scratch) kept() {
	s.t.Helper()
	if got := s.run(append(client("sub"), "-t", "kept", "-C", "1")...); got != "21.5" {
		s.t.Errorf("the retained message is %q", got)
	}
}

// watched stops the process as a deadlock would: systemd has to notice, and start it
// again.
func watched(t *testing.T, s *scratch) {
	s.put("/etc/systemd/system/mqcluster.service.d/test.conf", []byte("[Service]\nWatchdogSec=2s\n"))
	s.run("systemctl", "daemon-reload")
	s.run("systemctl", "restart", "mqcluster")
	first := s.property("MainPID")
	// It is stroked, for longer than four times the watchdog's time, and nothing happens.
	stroked := func() (micros int64) {
		if _, err := fmt.Sscan(s.property("WatchdogTimestampMonotonic"), &micros); err != nil {
			t.Fatal(err)
		}
		return micros
	}
	began := stroked()
	s.await("it is stroked", func() error {
		if since := stroked() - began; since < 8e6 {
			return fmt.Errorf("last after %d µs", since)
		}
		return nil
	})
	if got := s.property("MainPID"); got != first || s.property("NRestarts") != "0" {
		t.Fatalf("the watchdog has ended a node that is well: %s after %s", got, first)
	}
	s.run("sh", "-c", "kill -STOP "+first)
	s.await("the watchdog starts it again", func() error {
		if pid := s.property("MainPID"); pid == "0" || pid == first || s.property("ActiveState") != "active" {
			return errors.New("process " + pid + " is " + s.property("ActiveState"))
		}
		return nil
	})
	s.kept()
	if err := os.RemoveAll(filepath.Join(s.root, "/etc/systemd/system/mqcluster.service.d")); err != nil {
		t.Fatal(err)
	}
	s.run("systemctl", "daemon-reload")
}

// upgradedStopped: a service that an operator has stopped stays so.
func upgradedStopped(t *testing.T, s *scratch) {
	s.run("systemctl", "stop", "mqcluster")
	if got := s.property("Result") + " " + s.property("ExecMainStatus"); got != "success 0" {
		t.Errorf("the stop ended with %s", got)
	}
	s.run("dpkg", "--install", "--force-confold", "/debs/this.deb")
	if got := s.property("ActiveState"); got != "inactive" {
		t.Errorf("after an upgrade the stopped service is %s", got)
	}
	s.run("systemctl", "start", "mqcluster")
	s.kept()
}

// removed: without a purge the data and the configuration are kept.
func removed(t *testing.T, s *scratch) {
	s.run("dpkg", "--remove", "mqcluster")
	if s.exists("/usr/bin/mqcluster") || s.exists("/lib/systemd/system/mqcluster.service") {
		t.Error("the program is still there")
	}
	if _, err := s.try("pidof", "mqcluster"); err == nil {
		t.Error("it still runs")
	}
	for _, path := range []string{"/var/lib/mqcluster/node.json", "/etc/mqcluster/mqcluster.yaml"} {
		if !s.exists(path) {
			t.Errorf("%s is gone", path)
		}
	}
	s.run("dpkg", "--install", "--force-confold", "/debs/this.deb")
	s.run("systemctl", "start", "mqcluster")
	s.kept()
	s.run("dpkg", "--remove", "mqcluster")
}
