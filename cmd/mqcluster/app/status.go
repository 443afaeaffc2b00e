package app

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/mqcluster/mqcluster/alarm/prose"
	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/cmd/mqcluster/cli"
	"github.com/mqcluster/mqcluster/cmd/mqcluster/connectors"
)

func (a *App) statusCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "status",
		Short: "Show the cluster status as seen by this node",
		Long: `Shows the leader, the quorum state, active alarms with their remedies, and each
member's role, lease, applied index and client count.

The role serving means a non-voting node: either the cluster has enough voters, or the
node joined with --serving-only. The role non-voter means that the node will become a
voter once it has caught up.

With --check, the exit code is 1 unless this node is ready to serve clients. With
--watch, the output refreshes until you interrupt it.`,
		Example: `  mqcluster status
  mqcluster status -o json | jq .leader
  mqcluster status --check
  mqcluster status --watch=2s`,
	}
	r := a.RemoteFlags(cmd)
	check := cmd.Flags().Bool("check", false, "exit with code 1 unless this node is ready to serve clients")
	var watch time.Duration
	cli.DurationVar(cmd.Flags(), &watch, "watch", 0, "refresh the output at this interval")
	cmd.Flags().Lookup("watch").NoOptDefVal = "2s"
	show := func(cmd *cobra.Command) error {
		return r.Call(cmd, func(ctx context.Context, c *api.Client) error {
			status, err := c.Status(ctx)
			if status.Members == nil {
				status.Members = []api.Member{}
			}
			err = r.Show(status, err, func() {
				if watch > 0 {
					fmt.Fprint(a.RawOut(), clearScreen)
				}
				printStatus(r, status)
			})
			if err == nil && *check && !status.Ready() {
				err = fmt.Errorf("node %s is not ready: %s", status.Node, strings.Join(status.Reasons, "; "))
			}
			return err
		})
	}
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		if watch == 0 {
			return show(cmd)
		}
		if watch < 100*time.Millisecond || *check {
			return cli.Usagef("--watch must be at least 100ms and cannot be combined with --check")
		}
		shown := false
		return a.repeat(cmd, watch, 0, func() error {
			err := show(cmd)
			if err != nil && shown && cmd.Context().Err() == nil {
				// The node may be restarting, so keep watching until it returns.
				fmt.Fprintln(a.Err, "mqcluster:", cli.Explain(err))
				return nil
			}
			shown = true
			return err
		})
	}
	return cmd
}

func printStatus(r *cli.Remote, s api.Status) {
	leader, quorum, ready := cmp.Or(s.Leader, "none known"), quorumText(s), "yes"
	if !s.Ready() {
		ready = "no: " + strings.Join(s.Reasons, "; ")
	}
	if s.Draining {
		ready += " (" + drainPhaseText(s.DrainPhase) + ")"
	}
	fmt.Fprintf(r.Out, "cluster  %s (%s)\nnode     %s, version %s\nleader   %s\nquorum   %s\nready    %s\nlog      term %d, last %d, committed %d, applied %d, feature level %s\n",
		s.ClusterID, cli.Printable(s.ClusterName), s.Node, s.Version, leader, quorum, ready,
		s.Term, s.LastIndex, s.CommitIndex, s.AppliedIndex, featureLevelText(s))
	if s.Endpoint != nil {
		fmt.Fprintf(r.Out, "endpoint %s\n", cli.Printable(endpointText(s.Endpoint)))
	}
	fmt.Fprintln(r.Out)
	for _, a := range api.CausesFirst(s.Alarms) {
		since := ""
		if !a.Since.IsZero() {
			since = " since " + r.TimeText(a.Since)
		}
		if a.Acknowledged != nil {
			since += ", acknowledged by " + cli.Printable(a.Acknowledged.By)
		}
		if a.CausedBy != "" {
			since += ", probably caused by " + cli.Printable(a.CausedBy)
		}
		fmt.Fprintf(r.Out, "%s%s: %s\n", strings.ToUpper(a.Level), since, cli.Printable(prose.FormatTimes(a.Text, r.TimeText)))
		fmt.Fprintf(r.Out, "  Runbook: %s (mqcluster runbook %s)\n", cli.Printable(a.Runbook), cli.Printable(a.Kind))
	}
	if len(s.Alarms) > 0 {
		fmt.Fprintln(r.Out)
	}
	for _, note := range s.Notes {
		fmt.Fprintf(r.Out, "Note: %s.\n\n", note)
	}
	printMembers(r, s.Members)
	printSlowMembers(r, s.Members)
	if len(s.Connectors) > 0 {
		fmt.Fprintln(r.Out)
		connectors.PrintTable(r, s.Connectors)
	}
}

// featureLevelText returns the feature level that the cluster uses, which during an upgrade is that of its oldest member.
func featureLevelText(s api.Status) string {
	level := s.Level
	for _, m := range s.Members {
		level = min(level, cmp.Or(m.Level, s.ReachedLevel, level)) // The level of a member may be unknown.
	}
	if level = max(level, s.ReachedLevel); level >= s.Level {
		return fmt.Sprint(s.Level)
	}
	return fmt.Sprintf("%d (%d once all nodes are upgraded)", level, s.Level)
}

func printMembers(r *cli.Remote, members []api.Member) {
	header := "NODE ROLE UP LEASE APPLIED CLIENTS VERSION ADDRESS"
	hasZones := slices.ContainsFunc(members, func(m api.Member) bool { return m.Zone != "" })
	if hasZones {
		header += " ZONE"
	}
	t := r.Table(header)
	for _, m := range members {
		up, lease := "down", "?"
		if m.Up {
			up = "up"
		}
		if m.Lease >= 0 {
			lease = fmt.Sprintf("%.1fs", float64(m.Lease)/1000)
		}
		if m.Up && m.Disk != "" && m.Disk != "ok" {
			up = "disk " + m.Disk
		}
		if m.LostEntries != nil {
			up = "stopped"
		}
		cells := []any{m.Node, m.Role, up, lease, m.Applied, m.Clients, m.Version, m.Address}
		if m.Witness {
			m.Zone += " (witness)"
		}
		if hasZones {
			cells = append(cells, m.Zone)
		}
		t.Row(cells...)
	}
	t.Flush()
}

// printSlowMembers says which nodes take no clients because they are slow, and when that ends.
func printSlowMembers(r *cli.Remote, members []api.Member) {
	for _, m := range members {
		switch wait := time.Duration(m.ReturnsIn) * time.Millisecond; {
		case m.Late != "":
			fmt.Fprintf(r.Out, "\n%s is late (%s): it keeps its clients, and takes new ones as soon as it has caught up.\n", m.Node, cli.Printable(m.Late))
		case m.Excluded != "" && wait > 0:
			fmt.Fprintf(r.Out, "\n%s is excluded (%s): it serves again in %v if it keeps up.\n", m.Node, cli.Printable(m.Excluded), max(wait.Round(time.Second), time.Second))
		}
	}
}

// endpointText returns the floating address, and the state of each host that shares it.
func endpointText(e *api.FloatingAddress) string {
	var hosts []string
	for _, h := range e.Hosts {
		hosts = append(hosts, h.Node+" "+h.State)
	}
	return e.Address + ": " + strings.Join(hosts, ", ")
}

// quorumText says whether the cluster has a quorum, and how many more voters can fail.
func quorumText(s api.Status) string {
	switch h := s.Health; {
	case h.Quorum == api.QuorumRemoved:
		return "no: this node is no longer a cluster member"
	case h.Quorum == api.QuorumCutOff:
		return "no: this node has no contact with the leader, but other nodes have"
	case h.MissingVoters() != "":
		return "no: bring back " + h.MissingVoters()
	case h.Quorum != api.QuorumOK:
		return "no: there is no leader"
	case h.Tolerated == 0 && len(s.BrokenLinks()) > 0:
		return "yes: but some nodes cannot reach each other"
	case h.Tolerated == 0:
		return "yes: cannot tolerate a voter failure"
	case h.VotersUp < h.Voters:
		return fmt.Sprintf("yes: further voter failures tolerated: %d", h.Tolerated)
	case h.Tolerated == 1:
		return "yes: can tolerate 1 voter failure"
	default:
		return fmt.Sprintf("yes: can tolerate %d voter failures", h.Tolerated)
	}
}
