//go:build linux

package servers

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/internal/poll"
	"github.com/mqcluster/mqcluster/test/support/machine"
	"github.com/mqcluster/mqcluster/test/support/require"
	"github.com/mqcluster/mqcluster/test/support/setup"
)

// patience only guards against a hang.
const patience = 2 * time.Minute

var labs atomic.Int32

// lab is a switch with hosts. The host a has the address 10.N.0.1, b has 10.N.0.2, and so on. The floating address is
// 10.N.0.10, and the administrator and the devices are at 10.N.0.100.
type lab struct {
	t        testing.TB
	dir      string
	bridge   string
	network  string // the first three numbers of the addresses, with a final dot
	machines map[string]*machine.Machine
}

// newLab boots the hosts whose names are the letters of names.
func newLab(t testing.TB, names string) *lab {
	t.Helper()
	// The disks are in memory, where a synced write takes no time even while other tests run.
	dir, err := os.MkdirTemp(setup.MemoryDir(), "servers-")
	require.NoError(t, err)
	n := labs.Add(1)
	l := &lab{t: t, dir: dir, bridge: fmt.Sprint("br", n), network: fmt.Sprintf("10.%d.0.", n), machines: map[string]*machine.Machine{}}
	t.Cleanup(func() {
		for name, m := range l.machines {
			if t.Failed() {
				log, _ := m.Run("journalctl", "--no-pager", "-n", "40", "-u", "mqcluster", "-u", "haproxy", "-u", "keepalived")
				t.Logf("the journal of %s ends with:\n%s", name, log)
			}
			l.powerOff(name)
		}
		require.NoError(t, os.RemoveAll(dir))
	})
	// A bridge without its own MAC address would change it when a cable is pulled.
	l.local(fmt.Sprintf(`ip link add %s address 02:00:00:00:%02x:64 type bridge && ip address add %s100/24 dev %[1]s && ip link set %[1]s up
		ssh-keygen -q -t ed25519 -N '' -f key
		echo "%[3]s* $(cat "$SERVERS_IMAGE/etc/ssh/ssh_host_ed25519_key.pub")" >known_hosts`, l.bridge, n, l.network))
	for name := range strings.SplitSeq(names, "") {
		l.boot(name)
	}
	return l
}

// local runs a script on the administrator's machine.
func (l *lab) local(script string) string {
	l.t.Helper()
	cmd := exec.Command("bash", "-euc", script)
	cmd.Dir = l.dir
	out, err := cmd.CombinedOutput()
	if err != nil {
		l.t.Fatalf("%s: %v\n%s", script, err, out)
	}
	return strings.TrimSpace(string(out))
}

func (l *lab) address(name string) string { return fmt.Sprint(l.network, name[0]-'a'+1) }
func (l *lab) floating() string           { return l.network + "10" }
func (l *lab) port(name string) string    { return l.bridge + name }

// sshCommand logs in as root, or as admin, who has sudo. The default key exchange would take half of an apply's time.
func (l *lab) sshCommand(user string) string {
	return fmt.Sprintf("ssh -F none -o KexAlgorithms=curve25519-sha256 -l %s -i %s/key -o IdentitiesOnly=yes -o IdentityAgent=none -o UserKnownHostsFile=%[2]s/known_hosts", user, l.dir)
}

// boot starts a host, with the disk that it had before.
func (l *lab) boot(name string) {
	l.t.Helper()
	l.addCable(name)
	l.giveAddress(name)
	l.startMachine(name)
}

// bootLate starts hosts that have an endpoint, and gives them their addresses only after their services have started.
// That happens after a power cut, if the switch boots more slowly than the servers wait for it.
func (l *lab) bootLate(names ...string) {
	l.t.Helper()
	for _, name := range names {
		l.addCable(name)
		l.startMachine(name)
	}
	for _, name := range names {
		l.awaitOn(name, "systemctl show --value -p SubState keepalived | grep -E 'start-pre|running'")
	}
	time.Sleep(7 * time.Second) // keepalived would open its sockets within this time.
	for _, name := range names {
		l.giveAddress(name)
	}
}

// reboot shuts a host down cleanly, and boots it again.
func (l *lab) reboot(name string) {
	l.t.Helper()
	_, _ = l.try(name, "systemctl start --no-block --job-mode=replace-irreversibly exit.target") // The shutdown may end the command.
	if !poll.Until(patience, 100*time.Millisecond, func() bool { return !l.machines[name].Running() }) {
		l.t.Fatalf("%s does not shut down", name)
	}
	l.powerOff(name)
	l.boot(name)
}

// addCable creates a host's network namespace, with an interface that has no address yet.
func (l *lab) addCable(name string) {
	l.t.Helper()
	l.local(fmt.Sprintf(`touch %s.net && unshare --net=%[1]s.net true
		nsenter --net=%[1]s.net ip link add eth0 up address 02:00:00:00:00:%02x type veth peer name %s netns %d`, name, name[0], l.port(name), os.Getpid()))
	l.plugIn(name)
}

func (l *lab) giveAddress(name string) {
	l.t.Helper()
	l.local(fmt.Sprintf("nsenter --net=%s.net sh -c 'ip address add %s/24 dev eth0 && ip route add default via %s100'", name, l.address(name), l.network))
}

func (l *lab) startMachine(name string) {
	l.t.Helper()
	namespace := filepath.Join(l.dir, name+".net")
	m, err := machine.Boot(machine.Config{
		Dir: filepath.Join(l.dir, name), Image: os.Getenv(imageVariable), Network: []string{"nsenter", "--net=" + namespace},
		Name:  "localhost",   // sudo looks the name up.
		Await: "ssh.service", // The boot is complete only when the node has a quorum.
	})
	require.NoError(l.t, err)
	l.machines[name] = m
	l.on(name, fmt.Sprintf(`id admin || useradd --create-home --password '*' admin
		echo 'admin ALL=(ALL) NOPASSWD: ALL' >/etc/sudoers.d/admin
		mkdir -p /root/.ssh /home/admin/.ssh /mnt/share && echo '%s' | tee /root/.ssh/authorized_keys >/home/admin/.ssh/authorized_keys`, l.local("cat key.pub")))
}

// powerOff ends a host without a word on the network.
func (l *lab) powerOff(name string) {
	l.t.Helper()
	l.local("ip link delete " + l.port(name))
	require.NoError(l.t, l.machines[name].Kill())
	l.local("umount " + name + ".net")
	delete(l.machines, name)
}

// reinstall gives a host an empty disk.
func (l *lab) reinstall(name string) {
	l.t.Helper()
	l.powerOff(name)
	require.NoError(l.t, os.RemoveAll(filepath.Join(l.dir, name)))
	l.boot(name)
}

// unplug pulls a host's cable, which the host notices. isolate cuts it off behind its switch, which it does not notice.
func (l *lab) unplug(name string)  { l.local("ip link set " + l.port(name) + " down") }
func (l *lab) isolate(name string) { l.local("ip link set " + l.port(name) + " nomaster") }
func (l *lab) plugIn(name string) {
	l.local("ip link set " + l.port(name) + " master " + l.bridge + " up")
}

// try runs a script on a host, as root in root's home.
func (l *lab) try(name, script string) (string, error) {
	return l.machines[name].Run("bash", "-euc", "cd /root; "+script)
}

func (l *lab) on(name, script string) string {
	l.t.Helper()
	out, err := l.try(name, script)
	if err != nil {
		l.t.Fatalf("on %s: %v\n%s", name, err, out)
	}
	return out
}

// put writes a file on a host.
func (l *lab) put(name, path string, content []byte) {
	l.t.Helper()
	pid, err := l.machines[name].PID()
	require.NoError(l.t, err)
	require.NoError(l.t, os.WriteFile(fmt.Sprintf("/proc/%d/root%s", pid, path), content, 0o755))
}

// installPackage installs the deb that a variable of the Makefile names.
func (l *lab) installPackage(name, variable string) {
	l.t.Helper()
	l.put(name, "/tmp/mqcluster.deb", readFile(l.t, os.Getenv(variable)))
	l.on(name, "dpkg --install /tmp/mqcluster.deb")
}

func readFile(t testing.TB, path string) []byte {
	t.Helper()
	content, err := os.ReadFile(path)
	require.NoError(t, err)
	return content
}

func (l *lab) await(what string, check func() error) {
	l.t.Helper()
	if err := poll.UntilNil(patience, 200*time.Millisecond, check); err != nil {
		l.t.Fatalf("%s: %v", what, err)
	}
}

// awaitOn waits until a script succeeds on a host.
func (l *lab) awaitOn(name, script string) {
	l.t.Helper()
	l.await("on "+name, func() error { _, err := l.try(name, script); return err })
}

// holders returns the hosts that have the floating address.
func (l *lab) holders() (names []string) {
	for name := range l.machines {
		if l.on(name, "ip -o address show to "+l.floating()) != "" {
			names = append(names, name)
		}
	}
	slices.Sort(names)
	return names
}

// holder waits until exactly one host has the floating address, and returns it.
func (l *lab) holder() string {
	l.t.Helper()
	var names []string
	l.await("one host holds the address", func() error {
		if names = l.holders(); len(names) != 1 {
			return fmt.Errorf("%v do", names)
		}
		return nil
	})
	return names[0]
}

// other returns a running host that is not the named one.
func (l *lab) other(name string) string {
	for other := range strings.SplitSeq("abcde", "") {
		if other != name && l.machines[other] != nil {
			return other
		}
	}
	return ""
}

// awaitStandby waits until a host serves clients, and its keepalived could take the address.
func (l *lab) awaitStandby(name string) {
	l.t.Helper()
	l.awaitOn(name, "mqcluster status --check && /usr/libexec/keepalived/mqcluster-check")
	l.awaitOn(name, "grep -E 'BACKUP|MASTER' /run/mqcluster-endpoint/keepalived")
}

// fingerprint describes what a refused apply must leave as it is: the configuration, the packages, and the last start and reload of
// each service. A list of processes would also have short-lived ones, such as the fork of keepalived that starts a check.
func (l *lab) fingerprint() string {
	var all []string
	for name := range l.machines {
		for line := range strings.SplitSeq(l.on(name, `{ find /etc /usr/bin /usr/sbin /usr/libexec -type f -printf '%p %T@\n'; ls /var/lib/mqcluster/node.json || true
			systemctl show --property MainPID,ExecReload mqcluster haproxy keepalived; } 2>&1`), "\n") {
			all = append(all, name+" "+line)
		}
	}
	slices.Sort(all)
	return strings.Join(all, "\n")
}
