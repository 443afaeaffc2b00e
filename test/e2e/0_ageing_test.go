//go:build linux

package e2e

import (
	"fmt"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/test/harness"
	"github.com/mqcluster/mqcluster/test/support/rawmqtt"
)

const (
	backupsKept   = 2
	failedBackups = "mqcluster_backup_failures_total"
)

// ageing is a cluster on a virtual clock, with devices that never reconnect.
type ageing struct {
	*harness.Cluster
	day      int
	skipped  time.Duration
	jumped   time.Time // by the real clock
	failures float64   // of backups, before the last jump
	backups  string
	names    []string
	devices  []*harness.Client
	sleeper  string          // connects once after each jump, each time to another node
	serials  map[string]bool // of the certificates that the listeners have shown
}

// TestAgeing runs three nodes for 24 virtual days, or 400 with E2E_LONG=1, and then kills the
// leader. Clocks and timers jump by several days at a time, and the nodes catch up in between.
// A jump also expires every Raft timeout, so leadership changes many times on the way.
//
// It is the longest parallel test. The name of this file sorts first because go test, in
// practice, resumes the first parallel test before the others.
func TestAgeing(t *testing.T) {
	harness.ParallelWithShiftedClock(t)
	days, jump := harness.Sized(24, 400), 8 // certificates are renewed 10 days before they expire
	v := harness.NewVault(t)
	a := &ageing{jumped: time.Now(), backups: filepath.Join(v.Dir, "scheduled"), serials: map[string]bool{}}
	a.Cluster = harness.NewCluster(t, harness.Options{Wall: true, Flags: slices.Concat(harness.CheapHashes, []string{
		"--backup.directory", a.backups, "--backup.recipient", v.Recipient, "--backup.keep", fmt.Sprint(backupsKept),
	})})
	a.ClientTLS.Time = a.now
	a.connectDevices(30)
	for {
		a.awaitChores()
		a.exchange()
		if a.day%40 == 0 {
			t.Logf("day %d", a.day)
		}
		if a.day >= days {
			break
		}
		a.day += jump
		a.skip(time.Duration(jump) * 24 * time.Hour)
		a.awaitLogTime()
	}
	if got, want := len(a.serials), len(a.Nodes)*(1+days/24); got < want {
		t.Errorf("the listeners showed %d certificates in %d days, want at least %d", got, days, want)
	}
	if got, want := a.hashed(), len(a.names)+1; got != want {
		t.Errorf("%d passwords were hashed for %d users", got, want)
	}
	if out, err := harness.Command(t, "", "restore", a.backupsOf(a.Nodes[0])[backupsKept-1], "--key-file", v.Key, "--dry-run"); err != nil {
		t.Errorf("the newest backup: %v\n%s", err, out)
	}
	var records []struct{}
	harness.DecodeJSON(t, a.Nodes[0].CLI("cert", "list", "-o", "json"), &records)
	// Each node has three certificates, renewed every 20 days and listed for 60.
	if most := len(a.Nodes) * 3 * 5; len(records) > most {
		t.Errorf("%d certificates are listed, want at most %d", len(records), most)
	}
	t.Logf("day %d: %d listener certificates seen, %d certificates listed, %d passwords hashed", a.day, len(a.serials), len(records), a.hashed())
	a.failOver()
}

func (a *ageing) now() time.Time { return time.Now().Add(a.skipped) }

func (a *ageing) skip(d time.Duration) {
	a.failures, a.jumped = a.sum(failedBackups), time.Now()
	a.skipped += d.Truncate(time.Second)
	a.Advance(a.skipped)
}

func (a *ageing) hashed() int { return int(a.sum(harness.HashedPasswords)) }

func (a *ageing) sum(metric string) (sum float64) {
	for _, n := range a.Running() {
		sum += n.Metric(metric)
	}
	return sum
}

// connect uses no keep alive, because nothing can be sent during a jump.
func (a *ageing) connect(n *harness.Node, name string) *harness.Client {
	a.T.Helper()
	o := harness.Persistent(name, 30*24*3600)
	o.KeepAlive = 0
	c, err := n.As(name).Insist(a.T, o)
	if err != nil || c.Present != (a.day > 0) {
		a.T.Fatalf("day %d: %s did not get its session at %s: %v", a.day, name, n.ID, err)
	}
	return c
}

func (a *ageing) connectDevices(count int) {
	names := a.AddDevices(count + 1)
	a.sleeper, a.names = names[0], names[1:]
	for i, name := range a.names {
		a.devices = append(a.devices, a.connect(a.Nodes[i%len(a.Nodes)], name))
		a.devices[i].Sub(rawmqtt.Sub("day", 1))
	}
}

// exchange has the sleeper publish a message, which every device must receive.
func (a *ageing) exchange() {
	up := a.Running()
	sleeper := a.connect(up[a.day%len(up)], a.sleeper)
	want := a.now().String()
	sleeper.Pub("day", 1, false, want)
	sleeper.Disconnect(0)
	for _, d := range a.devices {
		// A failover may deliver the previous message again.
		for string(d.Messages(1, harness.Patience)[0].Payload) != want {
		}
	}
}

// awaitLogTime brings log time up to the jump, so that what is stored ages too.
func (a *ageing) awaitLogTime() {
	var clock struct {
		Log time.Time `json:"log"`
	}
	var out string
	var err error
	harness.Await(a.T, harness.Patience, func() bool {
		_, _ = a.Nodes[0].TryCLI("", "clock", "step") // refused during an election, and when it is done
		if out, err = a.Nodes[0].TryCLI("", "clock", "show", "-o", "json"); err == nil {
			harness.DecodeJSON(a.T, out, &clock)
		}
		return a.now().Sub(clock.Log).Abs() < time.Minute
	}, func() string { return fmt.Sprintf("day %d: log time is behind: %s %v", a.day, out, err) })
}

func (a *ageing) backupsOf(n *harness.Node) []string {
	files, _ := filepath.Glob(filepath.Join(a.backups, "*-"+n.ID+"-*.mqb")) // the pattern is valid
	return files
}

// awaitChores waits until every node has done what became due.
func (a *ageing) awaitChores() {
	for _, n := range a.Nodes {
		var err error
		harness.Await(a.T, harness.Patience, func() bool {
			a.skipBackupPause()
			err = a.pending(n)
			return err == nil
		}, func() string { return fmt.Sprintf("day %d, node %s: %v", a.day, n.ID, err) })
	}
	a.WaitWhole()
}

// skipBackupPause shortens the five minutes until a backup that ran into the jump's election is
// retried. It leaves a few seconds, because this skip causes an election too.
func (a *ageing) skipBackupPause() {
	if a.sum(failedBackups) > a.failures {
		a.skip(max(0, 5*time.Minute-time.Since(a.jumped)-3*time.Second))
		a.awaitLogTime()
	}
}

func (a *ageing) pending(n *harness.Node) error {
	newest := time.Unix(int64(n.Metric("mqcluster_backup_last_success_timestamp_seconds")), 0)
	if files := a.backupsOf(n); a.now().Sub(newest) > time.Hour || len(files) != min(1+a.day, backupsKept) {
		return fmt.Errorf("the newest backup is of %v, the files are %v", newest, files)
	}
	conn, err := harness.DialTLS(a.T, n.TLS, a.ClientTLS)
	if err != nil {
		return err
	}
	defer conn.Close()
	leaf := conn.ConnectionState().PeerCertificates[0]
	a.serials[leaf.SerialNumber.String()] = true
	soon := a.now().Add(9 * 24 * time.Hour)
	if leaf.NotAfter.Before(soon) {
		return fmt.Errorf("the listener's certificate expires on %v", leaf.NotAfter)
	}
	for _, m := range n.Authorities().Nodes {
		if m.Node == n.ID && m.Until.Before(soon) {
			return fmt.Errorf("the node's certificate expires on %v", m.Until)
		}
	}
	return nil
}

// failOver kills the leader and moves its devices to the survivors.
func (a *ageing) failOver() {
	victim := a.Leader()
	victim.Kill()
	before, moved := a.hashed(), 0
	a.WaitWhole()
	for i, name := range a.names {
		if a.Nodes[i%len(a.Nodes)] == victim {
			a.devices[i] = a.connect(a.Running()[i%2], name)
			moved++
		}
	}
	a.exchange()
	if got := a.hashed() - before; got != 0 {
		a.T.Errorf("the failover of %d devices on day %d hashed %d passwords", moved, a.day, got)
	}
	victim.Restart()
	a.WaitWhole()
	victim.CLI("verify")
}
