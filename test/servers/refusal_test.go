//go:build linux

package servers

import (
	"os"
	"os/exec"
	"syscall"
	"testing"

	"github.com/mqcluster/mqcluster/test/support/require"
)

func TestRefusals(t *testing.T) {
	t.Parallel()
	l := newLab(t, "abcd")
	s := l.newSite("abc")

	l.unplug("c")
	s.refuses("host c (" + l.address("c") + ") cannot be reached")
	l.plugIn("c")

	l.on("b", "mv /etc/sudoers.d/admin /root")
	s.refuses("sudo without a password")
	l.on("b", "mv /root/admin /etc/sudoers.d")

	// Bytes 18 and 19 of an ELF file name its processor, here one that no server has.
	l.local(`dpkg-deb --raw-extract "$DEB" foreign && printf '\x04\x00' | dd of=foreign/usr/bin/mqcluster bs=1 seek=18 conv=notrunc status=none
		dpkg-deb -Znone --build foreign foreign.deb`)
	s.vars["package"] = l.dir + "/foreign.deb"
	s.refuses("use a package for the architecture")
	// This program reports no feature level.
	l.local("cp /bin/true foreign/usr/bin/mqcluster && dpkg-deb -Znone --build foreign foreign.deb && rm -r foreign")
	s.refuses("the package is too old for this module")
	s.vars["package"] = os.Getenv("DEB")

	// A namespace has no wall clock of its own.
	l.put("b", "/usr/local/bin/date", []byte("#!/bin/sh\nexec /bin/date --date '+1 minute' \"$@\"\n"))
	s.refuses("the clock of host b is at least")
	l.on("b", "rm /usr/local/bin/date")

	s.vars["address"] = l.address("d")
	l.on("d", "nft 'add table ip wall; add chain ip wall in { type filter hook input priority 0; policy drop; }'")
	s.refuses("the address " + l.address("d") + " is in use by another machine")
	l.on("d", "nft flush ruleset")
	s.vars["address"] = l.floating()

	s.vars["settings"] = map[string]any{"limits": map[string]any{"max_inflihgt": 5}}
	s.refuses("max_inflihgt")
	s.vars["settings"] = map[string]any{"auth": map[string]any{"jwt": map[string]any{"jwks_file": "missing.json"}}}
	s.refuses("missing.json, which auth.jwt.jwks_file names, cannot be read")
	delete(s.vars, "settings")

	l.on("a", `printf 'listen other\n  bind :8883\n' >>/etc/haproxy/haproxy.cfg; systemctl restart haproxy`)
	l.on("c", "dpkg --remove keepalived")
	s.refuses("HAProxy already serves something else")
	s.refuses("the node cannot listen on " + l.address("a") + ":8883")
	l.on("a", "systemctl stop haproxy")
	s.refuses("install keepalived from the distribution's media")
	l.on("c", `cd /media/packages && deb=$(ls *.deb)
		{ dpkg-deb --field $deb; echo "Filename: ./$deb"; echo "Size: $(stat -c %s $deb)"; echo "SHA256: $(sha256sum <$deb | cut -c 1-64)"; } >Packages
		echo 'deb [trusted=yes] file:/media/packages ./' >/etc/apt/sources.list`)

	second := l.newSite("abc")
	isCreate := func(step string) bool { return step == "create on a" }
	s.applyUntil(isCreate, func(first *exec.Cmd) {
		second.fails("another terraform apply is at work here, started by")
		require.NoError(t, syscall.Kill(-first.Process.Pid, syscall.SIGINT))
	})
	second.apply()
	l.checkVoters("abc")

	l.on("d", "ip address add "+l.floating()+"/32 dev eth0")
	s.refuses("is in use by another machine, whose MAC address is 02:00:00:00:00:64")
	l.on("d", "ip address delete "+l.floating()+"/32 dev eth0")

	s.vars["settings"] = map[string]any{"api": map[string]any{"listen": l.network + "99:9443"}}
	s.refuses("does not belong to this machine")
	// Only the service finds that another program has this port. The apply must stop at the first node, and the next one must repair it.
	process := l.on("b", "pgrep -x mqcluster")
	s.vars["settings"] = map[string]any{"api": map[string]any{"listen": "0.0.0.0:22"}}
	s.fails("the node cannot open its listener")
	delete(s.vars, "settings")
	if s.apply(); l.on("b", "pgrep -x mqcluster") != process {
		t.Error("a setting that failed on the first node has reached the second")
	}

	l.installPackage("d", "DEB")
	l.on("d", "echo 'node: {id: d}' >/etc/mqcluster/mqcluster.yaml; runuser -u mqcluster -- mqcluster init")
	s.setHosts("abcd")
	s.refuses("the hosts have the data of different clusters")
}
