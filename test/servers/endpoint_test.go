//go:build linux

package servers

import (
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/mqcluster/mqcluster/test/support/rawmqtt"
	"github.com/mqcluster/mqcluster/test/support/require"
)

var threeHosts = []string{"a", "b", "c"}

// TestEndpoint takes one lab through the life of its floating address. TestFailures has the cables and the power cut.
func TestEndpoint(t *testing.T) {
	t.Parallel()
	l := newLab(t, "abc")
	s := l.newSite("abc")
	// A will that is wrongly delayed never arrives within the test.
	s.vars["settings"] = map[string]any{"drain": map[string]any{"grace": "1h"}}
	s.apply()
	f := l.startFleet(l.admit(l.floating()), 30)
	l.awaitEndpoint()
	f.checkPauses()
	f.checkNodeRestart()
	f.checkPlannedMoves()
	f.checkRepairs()
	f.checkUpgradeOfEndpoint()
	f.checkSecondNetwork()
}

// awaitEndpoint waits until every node reports the true holder, the other hosts as standbys, and no alarm about them.
func (l *lab) awaitEndpoint() {
	l.t.Helper()
	for _, name := range threeHosts {
		l.awaitStandby(name)
	}
	holder := l.holder()
	want := strings.Replace("a standby, b standby, c standby", holder+" standby", holder+" holder", 1)
	for _, name := range threeHosts {
		l.awaitOn(name, fmt.Sprintf("mqcluster status | tee status >&2; grep -x 'endpoint %s: %s' status && ! grep endpoint_ status", l.floating(), want))
	}
}

// unmoved checks that the address stays where it is, and that no device loses its connection.
func (f *fleet) unmoved(what string, do func()) {
	f.t.Helper()
	holder := f.holder()
	f.undisturbed(what, func() { do(); f.awaitEndpoint() })
	if now := f.holder(); now != holder {
		f.t.Errorf("%s: the address has moved from %s to %s", what, holder, now)
	}
}

// checkPauses freezes each host, which like a paused virtual machine answers no packet meanwhile. The pause is a little below
// the tolerated one, because a busy machine prolongs it.
func (f *fleet) checkPauses() {
	for _, name := range threeHosts {
		f.unmoved("a pause of "+name, func() {
			f.on(name, `nft 'add table inet pause; add chain inet pause in { type filter hook input priority 0; }; add rule inet pause in iif eth0 drop'
				echo 1 >/sys/fs/cgroup/system.slice/cgroup.freeze; sleep 2.5; nft delete table inet pause
				echo 0 >/sys/fs/cgroup/system.slice/cgroup.freeze; sleep 5`)
		})
	}
}

// checkPromptWill lets a device die while nothing moves. A node that waited too long for the holder delays the will, so on a
// busy machine it can take several devices.
func (f *fleet) checkPromptWill() {
	f.t.Helper()
	watcher, err := f.connect(f.t.Context(), rawmqtt.Connect{ClientID: "watcher", CleanStart: true})
	require.NoError(f.t, err)
	defer watcher.Close()
	_, err = watcher.Subscribe(1, rawmqtt.Sub("died", 0))
	require.NoError(f.t, err)
	f.await("a will is published without the grace period", func() error {
		dying, err := f.connect(f.t.Context(), rawmqtt.Connect{CleanStart: true, Will: &rawmqtt.Will{Topic: "died", Payload: []byte("gone")}})
		require.NoError(f.t, err)
		require.NoError(f.t, dying.Close())
		_, err = watcher.Read(patience / 4)
		return err
	})
}

func (f *fleet) checkNodeRestart() {
	holder := f.holder()
	f.withoutWills("a restart of the holder's node", func() {
		f.on(holder, "systemctl stop mqcluster")
		f.awaitOn(f.other(holder), "sleep 2; mqcluster status | tee status >&2; grep '"+holder+" holder' status && ! grep endpoint_ status")
		f.checkPromptWill()
		f.on(holder, "systemctl start mqcluster")
	})
	f.awaitEndpoint()
}

func (f *fleet) checkPlannedMoves() {
	for _, command := range []string{
		"systemctl restart haproxy", "systemctl kill -s KILL haproxy", "systemctl kill -s KILL keepalived",
		"dpkg --install /media/packages/keepalived*.deb",
	} {
		before := f.connections()
		f.withoutWills(command, func() { f.on(f.holder(), command); f.awaitEndpoint() })
		if f.connections() == before {
			f.t.Errorf("%s has disconnected nobody, so it tests nothing", command)
		}
	}
	f.withoutWills("a reboot of the holder", func() { f.reboot(f.holder()); f.awaitEndpoint() })
	f.checkPromptWill()
}

// checkRepairs causes each alarm, and repairs the hosts with endpoint install.
func (f *fleet) checkRepairs() {
	holder, install := f.holder(), "mqcluster endpoint install "+f.floating()
	standbys := slices.DeleteFunc(slices.Clone(threeHosts), func(name string) bool { return name == holder })
	awaitAlarm := func(kind string) { f.awaitOn(holder, "mqcluster status | tee status >&2; grep "+kind+" status") }
	f.on(standbys[0], "systemctl stop keepalived")
	f.on(standbys[1], "systemctl kill -s STOP haproxy")
	awaitAlarm("endpoint_no_standby")
	f.withoutWills("an outage of the endpoint", func() {
		f.on(holder, "systemctl stop keepalived")
		awaitAlarm("endpoint_no_holder")
		f.on(standbys[1], install)
	})
	f.on(standbys[0], "ip address add "+f.floating()+"/32 dev eth0")
	awaitAlarm("endpoint_conflict")
	f.on(standbys[0], install)
	f.on(holder, install)
	f.awaitEndpoint()
}

func (l *lab) removeEndpoints() {
	for _, name := range threeHosts {
		l.on(name, "mqcluster endpoint remove; ! ls /etc/systemd/system/{keepalived,haproxy}.service.d/* | grep mqcluster")
	}
	l.awaitOn("a", "mqcluster status | tee status >&2; ! grep endpoint status")
}

func (f *fleet) checkUpgradeOfEndpoint() {
	f.removeEndpoints()
	for _, name := range threeHosts {
		f.put(name, "/tmp/previous.deb", readFile(f.t, os.Getenv("PREVIOUS_DEB")))
		f.on(name, "dpkg-deb --extract /tmp/previous.deb /opt/old && /opt/old/usr/bin/mqcluster endpoint install "+f.floating())
	}
	f.awaitOn("c", "journalctl -u keepalived -o cat --grep 'Entering .* STATE|Stopped' | tail -n 1 | grep BACKUP")
	// The holder a is upgraded between an upgraded standby and an old one.
	f.unmoved("the upgrade of the endpoint", func() {
		for _, name := range []string{"b", "a", "c"} {
			f.on(name, "mqcluster endpoint install "+f.floating()+"; sleep 2; mqcluster status | tee status >&2; ! grep endpoint_ status")
		}
	})
	f.withoutWills("the first move after the upgrade", func() { f.on(f.holder(), "systemctl restart keepalived") })
}

// checkSecondNetwork gives each host a second interface, on a switch for the devices.
func (f *fleet) checkSecondNetwork() {
	f.removeEndpoints()
	bridge, network := f.bridge+"d", strings.TrimSuffix(f.network, "0.")+"1."
	f.local(fmt.Sprintf("ip link add %s address 02:00:00:01:00:64 type bridge && ip address add %s100/24 dev %[1]s && ip link set %[1]s up", bridge, network))
	for i, name := range threeHosts {
		f.local(fmt.Sprintf(`nsenter --net=%s.net ip link add eth1 up type veth peer name %s%[1]s netns %[3]d
			ip link set %[2]s%[1]s master %[2]s up`, name, bridge, os.Getpid()))
		f.on(name, fmt.Sprintf("ip address add %s%d/24 dev eth1 && mqcluster endpoint install %[1]s10 --tolerated-pause 2s", network, i+1))
	}
	at := f.at
	at.Addresses, at.TLS = []string{network + "10:8883"}, at.TLS.Clone()
	at.TLS.ServerName = f.floating()
	devices := f.startFleet(at, 10)
	f.on("a", "ip -o address show dev eth1 | grep "+network+"10/32")
	devices.withoutWills("the holder's cable to the devices", func() { f.local("ip link set " + bridge + "a down") })
	f.awaitOn("a", "mqcluster status | grep 'a fault.* holder'")
}
