package app

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/cmd/mqcluster/cli"
)

var errNodesDiffer = errors.New("the nodes differ, a node is damaged, or not all of them could be compared: see the output above")

func (a *App) verifyCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "verify",
		Short: "Check that all nodes hold identical data",
		Long: `Hashes the state of every node at the same Raft log index and compares the results.
This covers sessions, queues, QoS 2 state, retained messages, users, ACLs,
certificates and settings. The cluster continues to serve clients. Each node reads all
of its state and its Raft log, using at most half of one CPU core, and repairs any
damage that it finds.

If the nodes differ, the output lists the affected records and nodes. A node that
differs from a quorum of the voters is then rebuilt from its peers, unless
storage.verify_interval is 0. The cluster also runs this check automatically at that
interval. The exit code is 1 unless all nodes were compared, agree and are intact.

Messages that no session still needs are excluded, because each node deletes them on
its own schedule.

With --history, every node also reads all of its history segment files and checks them
against the digests in the replicated state. A damaged file is fetched again from
another node. The exit code is then also 1 if a segment was damaged or is missing.`,
		Example: `  mqcluster verify
  mqcluster verify --history
  mqcluster verify -o json | jq .differences`,
	}
	r := a.RemoteFlags(cmd)
	withHistory := cmd.Flags().Bool("history", false, "also read and check the history segment files of every node")
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		r.SetDefaultTimeout(cmd, longTimeout) // The duration depends on the size of the state.
		return r.Call(cmd, func(ctx context.Context, c *api.Client) error {
			v, err := c.Verify(ctx)
			if err == nil && *withHistory {
				return verifyWithHistory(ctx, r, c, v)
			}
			err = r.Show(v, err, func() { printVerification(&r.Output, v) })
			if err == nil && !v.Agree() {
				err = errNodesDiffer
			}
			return err
		})
	}
	return cmd
}

func printVerification(out *cli.Output, v api.Verification) {
	fmt.Fprintf(out.Out, "log index %d\n\n", v.Index)
	t := out.Table("NODE RECORDS BYTES SECONDS RESULT")
	for _, n := range v.Nodes {
		result := "agrees"
		switch {
		case n.Error != "":
			t.Row(n.Node, "", "", "", "not compared: "+n.Error)
			continue
		case !n.Same:
			result = "differs"
		case len(n.Faults) > 0:
			result = "internally inconsistent"
		case n.LogDamage != "":
			result = "agrees, but its Raft log is damaged"
		}
		t.Row(n.Node, n.Records, cli.Bytes(n.Bytes), fmt.Sprintf("%.1f", n.Seconds), result)
	}
	t.Flush()
	for _, d := range v.Differences {
		how := "different"
		if !slices.ContainsFunc(d.Nodes, func(node string) bool { return d.Sums[node] != "" }) {
			how = "missing"
		}
		fmt.Fprintf(out.Out, "\n%s %s (key %q)\n  on node %s: %s\n", d.Kind, cli.Printable(d.Name), d.Key, strings.Join(d.Nodes, ", "), how)
	}
	for _, n := range v.Nodes {
		for _, f := range n.Faults {
			fmt.Fprintf(out.Out, "\nnode %s: %s\n", n.Node, cli.Printable(f))
		}
		if n.LogDamage != "" {
			fmt.Fprintf(out.Out, "\nnode %s: %s\n  The node no longer needs that part, and drops it. Check its disk.\n", n.Node, cli.Printable(n.LogDamage))
		}
	}
	if v.More {
		fmt.Fprintln(out.Out, "\nMore differences exist than are shown here.")
	}
}

// verifyWithHistory checks the nodes' history segments, and prints the result after that of state.
func verifyWithHistory(ctx context.Context, r *cli.Remote, c *api.Client, state api.Verification) error {
	files, err := c.VerifyHistory(ctx)
	both := struct {
		api.Verification
		History api.HistoryVerification `json:"history"`
	}{state, files}
	err = r.Show(both, err, func() {
		printVerification(&r.Output, state)
		printSegmentChecks(&r.Output, files)
	})
	switch {
	case err != nil:
		return err
	case !state.Agree():
		return errNodesDiffer
	case !files.Intact():
		return errors.New("history segments are damaged or missing, or not all nodes could be checked: the nodes repair segments automatically, so run this command again later")
	}
	return nil
}

func printSegmentChecks(out *cli.Output, v api.HistoryVerification) {
	fmt.Fprint(out.Out, "\nhistory segments\n\n")
	t := out.Table("NODE SEGMENTS RECORDS BYTES SECONDS RESULT")
	for _, n := range v.Nodes {
		result := "intact"
		switch {
		case n.Error != "":
			result = "not checked: " + n.Error
		case len(n.Damaged) > 0 || n.Missing > 0:
			result = fmt.Sprintf("%d damaged, %d missing", len(n.Damaged), n.Missing)
		case n.NoSpace > 0:
			result = fmt.Sprintf("intact, no disk space for %d more", n.NoSpace)
		}
		t.Row(n.Node, n.Segments, n.Records, cli.Bytes(n.Bytes), fmt.Sprintf("%.1f", n.Seconds), result)
	}
	t.Flush()
	for _, n := range v.Nodes {
		for _, name := range n.Damaged {
			fmt.Fprintf(out.Out, "\nnode %s: history/%s was damaged\n", n.Node, cli.Printable(name))
		}
	}
}
