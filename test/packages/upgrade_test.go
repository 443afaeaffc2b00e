//go:build linux

package packages

import (
	"encoding/json"
	"strings"
	"testing"
)

// startNode creates a node with the operator's configuration, starts it and stores data in it.
func (s *scratch) startNode() {
	s.t.Helper()
	s.put("/etc/mqcluster/mqcluster.yaml", []byte(operators))
	s.run("runuser", "-u", "mqcluster", "--", "mqcluster", "init")
	s.run("systemctl", "start", "mqcluster")
	s.storeData()
	// The retained message ends the subscriber. With QoS 0 it cannot be delivered again later.
	s.run(append(client("pub"), "-t", "subscribed", "-m", "yes", "-r")...)
	s.run(append(client("sub"), "-i", "worker", "-c", "-q", "1", "-t", "jobs", "-t", "subscribed", "-C", "1")...)
	s.run(append(client("pub"), "-t", "jobs", "-m", "queued", "-q", "1")...)
}

// deliversQueued checks that the session of startNode gets the message that waits for it, and then a new one.
func (s *scratch) deliversQueued() {
	s.t.Helper()
	s.run(append(client("pub"), "-t", "jobs", "-m", "new", "-q", "1")...)
	if got := s.run(append(client("sub"), "-i", "worker", "-c", "-q", "1", "-t", "jobs", "-C", "2")...); got != "queued\nnew" {
		s.t.Errorf("the session received %q", got)
	}
}

// previousRuns installs the package of the previous release, which then writes the data that the upgrade must keep.
func previousRuns(t *testing.T, s *scratch) {
	s.run("dpkg", "--install", "/debs/previous.deb")
	s.startNode()
	s.run("dpkg-deb", "--extract", "/debs/this.deb", "/root/new")
	// apt must see the new package as an upgrade.
	s.run("dpkg", "--compare-versions", s.run("dpkg-query", "--show", "--showformat=${Version}", "mqcluster"), "le", fromMake(t, "PACKAGE_VERSION")+"-1")
	if got := s.run("/root/new/usr/bin/mqcluster", "status"); !strings.Contains(got, "version 0.6.0\n") || strings.Contains(got, "devel") {
		t.Errorf("status does not name the release of the old node:\n%s", got)
	}
}

func upgraded(t *testing.T, s *scratch) {
	before := s.property("MainPID")
	s.run("dpkg", "--install", "--force-confold", "/debs/this.deb")
	if got := s.property("MainPID"); got == before || s.property("ActiveState") != "active" {
		t.Errorf("after the upgrade the process is %s (%s), before it was %s", got, s.property("ActiveState"), before)
	}
	if got := s.get("/etc/mqcluster/mqcluster.yaml"); got != operators {
		t.Errorf("the upgrade changed the configuration:\n%s", got)
	}
	// dpkg offers the packaged configuration only if it differs from that of the previous package.
	s.run("dpkg-deb", "--extract", "/debs/previous.deb", "/root/old")
	const file = "/etc/mqcluster/mqcluster.yaml"
	if s.get("/root/old"+file) != s.get("/root/new"+file) && !strings.HasPrefix(s.get(file+".dpkg-dist"), "# mqcluster configuration") {
		t.Error("the new configuration is not beside it")
	}
	s.run("mqcluster", "status", "--check")
	s.kept()
	s.deliversQueued()
	if got := s.run("mqcluster", "status"); !strings.Contains(got, "version "+fromMake(t, "VERSION")+"\n") {
		t.Errorf("status does not show the new version:\n%s", got)
	}
	s.run("mqcluster", "verify")
	// The end of the old process was no failure: it has drained.
	var stopped bool
	for line := range strings.Lines(s.run("journalctl", "--no-pager", "-o", "json", "-u", "mqcluster")) {
		var entry struct {
			Message any    `json:"MESSAGE"`
			PID     string `json:"_PID"`
		}
		if err := json.Unmarshal([]byte(line), &entry); err != nil {
			t.Fatal(err)
		}
		text, _ := entry.Message.(string)
		stopped = stopped || entry.PID == before && strings.Contains(text, "stopping on a signal")
	}
	if !stopped {
		t.Error("the old process was not asked to end")
	}
}
