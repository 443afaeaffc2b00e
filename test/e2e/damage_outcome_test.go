//go:build linux

package e2e

import (
	"encoding/json"
	"errors"
	"fmt"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/mqcluster/mqcluster/internal/poll"
	"github.com/mqcluster/mqcluster/test/harness"
	"github.com/mqcluster/mqcluster/test/support/setup"
)

// A damageOutcome is how a cell of the matrix ended.
type damageOutcome string

const (
	outcomeServed   damageOutcome = "served"   // The node served the right data without a repair.
	outcomeRepaired damageOutcome = "repaired" // It repaired itself, perhaps after waiting for a peer.
	outcomeStopped  damageOutcome = "stopped"  // It exited with a message that names the file and the remedy.
	outcomeFailed   damageOutcome = "failed"
)

var (
	// remedy matches the advice that a node gives when it stops.
	remedy = regexp.MustCompile(strings.Join([]string{
		`mqcluster (join|recover|restore|config check)`,
		`\b(restore|replace|delete|remove|empty) (a|the|it)\b`,
		`\bput [a-z ]+ back\b`,
		`\bcorrect \w`,
	}, "|"))
	// repairLine matches the lines that a node logs when it repairs a file or discards its content.
	repairLine = regexp.MustCompile(`level=(WARN|ERROR) .*(?i:damaged|corrupt|rebuilding)`)
)

// A damagedNode is a node that was started with one damaged file.
type damagedNode struct {
	*harness.Node
	t        *testing.T
	file     string        // is relative to the data directory
	intact   *harness.Node // keeps running, and has every acknowledged message
	down     *harness.Node // lacks the last acknowledged messages; it is nil if all nodes are up
	messages *ledger
}

// observe follows the node until it has stopped or the cluster is whole, and checks on the way that every
// node which serves clients delivers all acknowledged messages.
func (d *damagedNode) observe() damageOutcome {
	t := d.t
	t.Helper()
	// The first reading comes before verify, which could hide wrong data by causing a repair.
	if d.awaitServing(d.CheckReady) {
		if err := d.messages.read(d.Node); err != nil && !errors.Is(err, errInterrupted) {
			t.Fatalf("the damaged node, before verify: %v", err)
		}
	}
	if d.down != nil {
		if d.awaitServing(d.checkVerified) {
			d.messages.wantDelivered(t, d.Node)
		}
		d.down.Start()
		d.down = nil
	}
	serves := d.awaitServing(d.checkWhole)

	others := others(d.Cluster, d.Node)
	wantNoQuarantine(t, others...)
	d.messages.wantDelivered(t, others...)
	if !serves {
		d.wantExplainedExit()
		return outcomeStopped
	}
	d.messages.wantDelivered(t, d.Node)
	if repairLine.MatchString(d.Log()) || fileExists(d.Path("quarantine")) ||
		d.Metric("mqcluster_history_segments_fetched_total") > 0 {
		return outcomeRepaired
	}
	return outcomeServed
}

// awaitServing waits until the check passes. It returns false if the node exits instead, or says that it
// waits for the node that is down. A node that does none of these fails the test.
func (d *damagedNode) awaitServing(check func() error) (serves bool) {
	d.t.Helper()
	err := poll.UntilNil(harness.Patience, statusInterval, func() error {
		setup.Must(d.t, d.intact.ExitError())
		if !d.Running() {
			return nil
		}
		if line := logLine(d.Node, rebuildWaiting); line != "" && d.down != nil && !serving(d.Node) {
			harness.Says(d.t, line, filepath.Base(d.file))
			return nil
		}
		err := check()
		serves = err == nil
		return err
	})
	if err != nil {
		d.t.Fatalf("the damaged node neither serves, nor stops, nor says what it waits for: %v", err)
	}
	return serves
}

// checkVerified has the running nodes read all their files. It passes if the damaged node finds no damage
// and agrees with the intact one. The exit code of verify cannot tell that while a node is down.
func (d *damagedNode) checkVerified() error {
	if err := d.CheckReady(); err != nil {
		return err
	}
	out, err := d.intact.TryCLI("", "verify", "--history", "-o", "json")
	var report struct {
		harness.Verification
		History struct {
			Nodes []struct {
				Node, Error string
				Damaged     []string
				Missing     int
			}
		}
	}
	if json.Unmarshal([]byte(out), &report) != nil {
		return fmt.Errorf("verify prints %q, error %v", out, err)
	}
	var state, history bool
	for _, n := range report.Nodes {
		state = state || n.Node == d.ID && n.Error == "" && n.Same && len(n.Faults) == 0
	}
	for _, n := range report.History.Nodes {
		history = history || n.Node == d.ID && n.Error == "" && len(n.Damaged) == 0 && n.Missing == 0
	}
	if !state || !history || len(report.Differences) > 0 {
		return fmt.Errorf("verify reports %+v", report)
	}
	return nil
}

// checkWhole passes if all three nodes vote, have read all their files without finding damage, and agree.
func (d *damagedNode) checkWhole() error {
	if err := d.Cluster.CheckAllVote(); err != nil {
		return err
	}
	if out, err := d.intact.TryCLI("", "verify", "--history"); err != nil {
		return fmt.Errorf("verify: %w\n%s", err, out)
	}
	return nil
}

// wantExplainedExit checks the exit code and the last message of the node.
func (d *damagedNode) wantExplainedExit() {
	d.t.Helper()
	log := "\n" + d.Log()
	start := strings.LastIndex(log, "\nmqcluster: ")
	if state := d.Process().State(); start < 0 || d.Process().ExitCode() <= 0 {
		d.t.Fatalf("the node ended with %v and without an error message", state)
	}
	message := strings.TrimSpace(log[start:])
	d.t.Log(message)
	if !strings.Contains(message, filepath.Base(d.file)) {
		d.t.Errorf("the message does not name the file %s", d.file)
	}
	if !remedy.MatchString(message) {
		d.t.Error("the message names no remedy")
	}
}
