//go:build linux

package servers

import (
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"
	"time"
)

func TestChanges(t *testing.T) {
	t.Parallel()
	l := newLab(t, "abcde")
	s := l.newSite("abc")
	s.program = "terraform"
	s.apply()
	cluster := l.status("a").ClusterID
	tr := l.startTraffic(l.admit(l.floating()))

	t.Log("three hosts to five, with OpenTofu and without the state")
	s = l.newSite("abcde")
	holder, process := l.holder(), l.on("b", "pgrep -x mqcluster")
	tr.withoutWills("growing", func() { s.apply() })
	l.checkVoters("abcde")
	if l.holder() != holder || l.on("b", "pgrep -x mqcluster") != process {
		t.Error("growing has moved the address or restarted a node")
	}

	t.Log("five hosts to three: one runs and holds the address, and one is off")
	for _, name := range []string{"a", "b", "c"} {
		l.on(name, "systemctl stop keepalived")
	}
	l.await("d or e takes the address", func() error {
		if holder = l.holder(); holder < "d" {
			return fmt.Errorf("%s holds it", holder)
		}
		return nil
	})
	for _, name := range []string{"a", "b", "c"} {
		l.on(name, "systemctl start keepalived")
		l.awaitStandby(name)
	}
	off := map[string]string{"d": "e", "e": "d"}[holder]
	s.setHosts("abc")
	tr.survives("shrinking", func() { l.powerOff(off); s.apply() })
	l.checkVoters("abc")
	l.on(holder, "test -e /var/lib/mqcluster/node.json && ! systemctl is-active mqcluster keepalived haproxy && ! systemctl is-enabled mqcluster keepalived haproxy")
	tr.staysOut(off)

	t.Log("the first host is reinstalled, and the removed one that still runs is added again")
	s.setHosts("abc" + off)
	tr.survives("reinstalling", func() { l.reinstall("a"); s.apply() })
	if got := l.status("a"); got.ClusterID != cluster || len(got.Members) != 4 {
		t.Errorf("want four members of cluster %s, got %+v", cluster, got)
	}
	l.on(off, "test -e /var/lib/mqcluster/removed/node.json")

	t.Log("a key that applies at once, a new name, and a key that needs a restart")
	s.vars["settings"], s.vars["server_names"] = map[string]any{"limits": map[string]any{"max_subscriptions": 2_000_000}}, []string{"mqtt.example.org"}
	tr.undisturbed("a live change", func() { s.apply() })
	l.on("b", "openssl x509 -in /var/lib/mqcluster/tls/node.crt -noout -checkhost mqtt.example.org | grep 'does match'")
	s.vars["settings"] = map[string]any{"log": map[string]any{"format": "json"}}
	tr.withoutWills("a rolling restart", func() { s.apply() })
	l.on("c", `journalctl -u mqcluster -o cat | grep '"msg":'`)

	before := l.fingerprint()
	tr.undisturbed("destroy", func() { s.must(s.terraform("destroy", "-auto-approve")) })
	if l.fingerprint() != before {
		t.Error("destroy has changed a host")
	}
	tr.finish()
}

// TestReplaceAndRestore gives the name of a dead host to a new one, lets the dead one return, and then restores a backup.
func TestReplaceAndRestore(t *testing.T) {
	t.Parallel()
	l := newLab(t, "abcd")
	s := l.newSite("abc")
	s.apply()
	tr := l.startTraffic(l.admit(l.floating()))
	s.vars["hosts"].(map[string]string)["b"] = l.address("d")
	tr.survives("replacing", func() { l.powerOff("b"); s.apply() })
	l.checkVoters("abc")
	tr.staysOut("b")
	tr.finish()

	l.on("a", "cd /mnt/share; mqcluster backup keygen key; mqcluster backup b.mqb --ca-key --recipient $(grep -o 'age1.*' key); chown -R mqcluster .")
	for _, name := range []string{"a", "c", "d"} {
		l.on(name, "systemctl stop mqcluster; find /var/lib/mqcluster -mindepth 1 -delete")
	}
	l.on("a", "runuser -u mqcluster -- mqcluster restore /mnt/share/b.mqb --key-file /mnt/share/key; systemctl start mqcluster")
	s.apply()
	l.checkVoters("abc")
	tr.awaitCommand() // The devices still have the password and the certificate from before.
}

// staysOut boots a host that was removed while it was off, and checks that it does not take the address.
func (tr traffic) staysOut(name string) {
	tr.t.Helper()
	tr.undisturbed("the return of a removed host", func() {
		since := time.Now().Unix()
		tr.boot(name)
		journal := fmt.Sprintf("journalctl --since=@%d ", since)
		tr.awaitOn(name, journal+"-u haproxy | grep 'backend peers has no server'")
		tr.More(8 * time.Second) // keepalived would take the address within this time.
		if log := tr.on(name, journal+"-u keepalived"); strings.Contains(log, "MASTER") {
			tr.t.Errorf("the removed host has taken the address:\n%s", log)
		}
	})
}

// TestUpgrade takes over a cluster that was set up by hand with the previous release, and is interrupted at each step.
func TestUpgrade(t *testing.T) {
	t.Parallel()
	l := newLab(t, "abc")
	l.followTutorial("PREVIOUS_DEB", `node: {id: a}
server_names: [`+l.floating()+`]
listeners: [{kind: tls, address: "0.0.0.0:8883", tls: {require_client_cert: true}}]
health: {listen: "0.0.0.0:9883"}
limits: {max_inflight: 500}
`)
	cluster := l.status("a")
	at := l.admit(l.address("a"), l.address("b"), l.address("c"))
	at.TLS.ServerName = l.floating()
	tr := l.startTraffic(at)
	s := l.newSite("abc")
	s.refuses("has values that the variables lack: limits.max_inflight")
	s.vars["settings"] = map[string]any{"limits": map[string]any{"max_inflight": 500}}
	tr.withoutWills("the upgrade", func() {
		interrupted := s.applyWithInterruptions()
		for _, step := range []string{"update on a", "update on b", "update on c", "endpoint on a"} {
			if !slices.Contains(interrupted, step) {
				t.Errorf("%s was not interrupted", step)
			}
		}
	})
	l.checkVoters("abc")
	for i, m := range l.status("a").Members {
		if m.Level <= cluster.Members[i].Level {
			t.Errorf("node %s was not upgraded: %+v", m.Node, m)
		}
	}
	// The backup is from before the upgrade, so the previous release restores it.
	l.put(cluster.Leader, "/tmp/previous.deb", readFile(t, os.Getenv("PREVIOUS_DEB")))
	l.on(cluster.Leader, `dpkg-deb --extract /tmp/previous.deb old && cd /var/backups/mqcluster
		/root/old/usr/bin/mqcluster restore before-upgrade.mqb --passphrase-file before-upgrade.passphrase --dry-run --data-dir /root/restored --history ''`)
	l.on("a", "mqcluster verify && grep max_inflight /etc/mqcluster/mqcluster.yaml.before-mqcluster")
	tr.finish()
}
