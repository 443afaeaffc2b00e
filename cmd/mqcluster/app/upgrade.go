package app

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/cmd/mqcluster/cli"
	"github.com/mqcluster/mqcluster/internal/textfile"
)

// maxLag is how many Raft log entries a member may lag when another is stopped for an upgrade. It must
// have caught up by the time its vote is needed.
const maxLag = 2000

func (a *App) upgradeCommand() *cobra.Command {
	var (
		check    bool
		node, to string
	)
	cmd := &cobra.Command{
		Use:   "upgrade --check",
		Short: "Check whether a node is safe to upgrade",
		Long: `Checks whether it is safe to stop a node (this one, or the one named by --of) and
restart it with another version. Prints one line per check, with a remedy for each
failure. The exit code is 1 if any check fails. The command changes nothing.

--to names the new binary, or a file containing the output of its version -o json. A
newer binary uses only the features that all members support. So a node can go back to
the previous version until the last member is upgraded. After that, the cluster refuses
the previous version, and this check fails for it.

To perform a rolling upgrade, follow these steps on one node at a time:

  1. Run mqcluster upgrade --check --to NEW-BINARY, and continue only if it succeeds.
  2. Run mqcluster drain --stop, which disconnects the clients and stops the node.
  3. Install the new package or binary, and start the node.
  4. Wait until mqcluster status --check succeeds.`,
		Example: `  mqcluster upgrade --check
  mqcluster upgrade --check --of b --to ./mqcluster-new
  mqcluster upgrade --check --to version.json -o json`,
	}
	r := a.RemoteFlags(cmd)
	cmd.Flags().BoolVar(&check, "check", false, "run the checks without changing anything")
	cmd.Flags().StringVar(&node, "of", "", "member to be upgraded (default: the node that receives this command)")
	cmd.Flags().StringVar(&to, "to", "", "new binary, or a file containing its version as JSON")
	_ = cmd.MarkFlagFilename("to")
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		if !check {
			return cli.Usagef("--check is required: this command only checks whether an upgrade is safe; to upgrade, install the new binary and restart the node")
		}
		var build *Build
		if to != "" {
			var err error
			if build, err = readTargetBuild(cmd.Context(), to); err != nil {
				return err
			}
		}
		return r.Call(cmd, func(ctx context.Context, c *api.Client) error {
			status, err := c.Status(ctx)
			if err != nil {
				return err
			}
			node = cmp.Or(node, status.Node)
			return reportUpgrade(r, node, upgradeChecks(status, node, build))
		})
	}
	return cmd
}

// upgradeCheck is one line of upgrade --check.
type upgradeCheck struct {
	Check  string `json:"check"`
	OK     bool   `json:"ok"`
	Found  string `json:"found"`
	Remedy string `json:"remedy,omitempty"`
}

// upgradeChecks checks whether node can be stopped safely and, unless to is nil, restarted with that build.
func upgradeChecks(s api.Status, node string, to *Build) []upgradeCheck {
	out := []upgradeCheck{checkQuorum(s, node), checkMembersUp(s), checkCaughtUp(s), checkLeases(s), checkDisks(s), checkLeader(s, node)}
	if to != nil {
		out = append(out, checkFeatureLevel(s, *to))
	}
	return out
}

func memberNames(s api.Status, match func(api.Member) bool) (out []string) {
	for _, m := range s.Members {
		if match(m) {
			out = append(out, m.Node)
		}
	}
	return out
}

// memberCheck returns a check that passes if bad is empty, and otherwise fails and names the members in bad.
func memberCheck(check string, bad []string, okText, badText, remedy string) upgradeCheck {
	if len(bad) == 0 {
		return upgradeCheck{Check: check, OK: true, Found: okText}
	}
	return upgradeCheck{Check: check, Found: strings.Join(bad, ", ") + " " + badText, Remedy: remedy}
}

func checkQuorum(s api.Status, node string) upgradeCheck {
	c := upgradeCheck{Check: "quorum without it"}
	if !slices.ContainsFunc(s.Members, func(m api.Member) bool { return m.Node == node }) {
		c.Found, c.Remedy = fmt.Sprintf("there is no member %s", node), "specify a member listed by mqcluster status"
		return c
	}
	up, all := 0, 0
	for _, m := range s.Members {
		if !m.Votes() {
			continue
		}
		all++
		if m.TakesPart() && m.Node != node {
			up++
		}
	}
	c.Found = fmt.Sprintf("%d of %d voters remain", up, all)
	switch c.OK = s.Leader != "" && up > all/2; {
	case s.Leader == "":
		c.Found, c.Remedy = "no leader is known", "restore a quorum of voters"
	case !c.OK && all < 3:
		c.Remedy = "add nodes until there are three voters, or accept that the cluster is unavailable while this node is down"
	case !c.OK && len(memberNames(s, func(m api.Member) bool { return m.Votes() && m.Lagging })) > 0:
		c.Remedy = "wait until the voters that are lagging have caught up"
	case !c.OK:
		c.Remedy = "start the voters that are down first"
	case len(s.BrokenLinks()) > 0 && !s.SurvivesLoss(func(m api.Member) bool { return m.Node == node }):
		c.OK, c.Found, c.Remedy = false, c.Found+", but "+s.BrokenLinks()[0], "repair the network between them first"
	}
	return c
}

func checkMembersUp(s api.Status) upgradeCheck {
	return memberCheck("members up", memberNames(s, func(m api.Member) bool { return !m.Up }), fmt.Sprintf("all %d", len(s.Members)),
		"not responding", "start them, or remove them with mqcluster leave")
}

func checkCaughtUp(s api.Status) upgradeCheck {
	last := s.CommitIndex
	for _, m := range s.Members {
		last = max(last, m.Applied)
	}
	return memberCheck("caught up", memberNames(s, func(m api.Member) bool { return m.Lagging || m.Up && m.Applied+maxLag < last }),
		fmt.Sprintf("all within %d entries", maxLag), "lagging behind the Raft log", "wait; if the lag persists, check their disks, CPU and network")
}

func checkLeases(s api.Status) upgradeCheck {
	return memberCheck("leases", memberNames(s, func(m api.Member) bool { return m.Up && m.Lease <= 0 }), "held by all running members",
		"without a lease", "wait until mqcluster status shows a lease; if the problem persists, check the network between the nodes")
}

func checkDisks(s api.Status) upgradeCheck {
	return memberCheck("disks", memberNames(s, func(m api.Member) bool { return m.Up && m.Disk != "" && m.Disk != "ok" }), "all have enough free space",
		"low on disk", "free up disk space, or the remaining nodes may be unable to take over this node's load")
}

// checkLeader reports whether node is the leader. It always passes, because a drain transfers leadership.
func checkLeader(s api.Status, node string) upgradeCheck {
	c := upgradeCheck{Check: "lead", OK: true, Found: "another node is the leader"}
	if s.Leader == node {
		c.Found = "this node is the leader: draining transfers leadership first"
	}
	return c
}

func checkFeatureLevel(s api.Status, to Build) upgradeCheck {
	low, high := ^uint32(0), uint32(0)
	for _, m := range s.Members {
		low, high = min(low, m.Level), max(high, m.Level)
	}
	release := api.ReleaseOf(to.Version, to.Level)
	// The cluster may have used the features that all members supported at once. Older nodes do not say which.
	needed := max(s.ReachedLevel, low)
	c := upgradeCheck{Check: "feature level", OK: to.Level >= needed, Found: fmt.Sprintf("%s supports level %d, the members %d to %d", release, to.Level, low, high)}
	if low == high {
		c.Found = fmt.Sprintf("%s supports level %d, the members %d", release, to.Level, high)
	}
	switch {
	case !c.OK:
		c.Remedy = fmt.Sprintf("use a binary with feature level %d or higher: the cluster has reached that level, so it is too late to go back", needed)
	case to.Level < high:
		c.Found += "; going back is possible until the last member is upgraded"
	}
	return c
}

func reportUpgrade(r *cli.Remote, node string, checks []upgradeCheck) error {
	err := cli.List(&r.Output, checks, nil, "CHECK OK FOUND REMEDY", func(c upgradeCheck) []any {
		ok := "yes"
		if !c.OK {
			ok = "NO"
		}
		return []any{c.Check, ok, c.Found, c.Remedy}
	})
	if err != nil {
		return err
	}
	var bad []string
	for _, c := range checks {
		if !c.OK {
			bad = append(bad, c.Check)
		}
	}
	if len(bad) > 0 {
		return fmt.Errorf("it is not safe to stop node %s now; failed checks: %s", cli.Printable(node), strings.Join(bad, ", "))
	}
	if !r.JSON() {
		fmt.Fprintf(r.Out, "\nnode %s can be stopped safely\n", cli.Printable(node))
	}
	return nil
}

// versionTimeout limits how long the binary given with --to may take to print its version.
const versionTimeout = 10 * time.Second

// readTargetBuild runs the binary at path with version -o json, or reads that output if path is a JSON file.
func readTargetBuild(ctx context.Context, path string) (*Build, error) {
	text, err := os.ReadFile(path)
	if err != nil {
		return nil, fmt.Errorf("cannot read the --to file: %w", err)
	}
	if saved, err := textfile.Decode(text); err == nil {
		text = saved
	}
	if !bytes.HasPrefix(bytes.TrimSpace(text), []byte("{")) {
		if path, err = filepath.Abs(path); err != nil { // This prevents a search in $PATH.
			return nil, err
		}
		ctx, cancel := context.WithTimeout(ctx, versionTimeout)
		defer cancel()
		if text, err = exec.CommandContext(ctx, path, "version", "-o", "json").Output(); err != nil {
			return nil, fmt.Errorf("cannot get the version of %s: specify an mqcluster binary, or a file with the output of its version -o json: %w", path, err)
		}
	}
	build := new(Build)
	if err := json.Unmarshal(text, build); err != nil || build.Level == 0 {
		return nil, errors.New("--to does not report a feature level: specify an mqcluster binary, or a file with the output of its version -o json")
	}
	return build, nil
}
