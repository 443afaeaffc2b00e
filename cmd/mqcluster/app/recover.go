package app

import (
	"bufio"
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/mqcluster/mqcluster/bootstrap"
	"github.com/mqcluster/mqcluster/cmd/mqcluster/cli"
	"github.com/mqcluster/mqcluster/config"
	"github.com/mqcluster/mqcluster/fsm"
)

func (a *App) recoverCommand() *cobra.Command {
	var (
		out                 cli.Output
		yes, inspect, force bool
		ticket              string
		before              uint64
	)
	cmd := &cobra.Command{
		Use:   "recover",
		Short: "Recover the cluster from this node after a permanent loss of quorum",
		Long: `Use this command only when at least half of the voters are permanently lost, for example
because their disks or machines were destroyed. If they might return, wait for them.
To replace a single lost node, use join --replace instead. The command also continues
from a node that reports entries_lost, and repairs an only node whose Raft log, node.json
or certificate is damaged.

Run recover --inspect on each surviving node; this is read-only and also works while
the node is running. Then stop the survivors and run recover on the one with the highest
Raft log position. It shows which data may be lost, asks you to type the cluster name,
and makes this node the only member. Every entry in its Raft log is kept. Anything that
the lost nodes acknowledged after its last entry is lost, and their clients' sessions
can be resumed on other nodes. If the cluster records histories, copy history/*.sst from
the other survivors to this node now, because it may lack some. Start the node with run.
Then empty the data directories of all other nodes, including survivors, and add them
with join.

If a bug makes every node stop at the same Raft log entry, --before INDEX continues from
the entry before that one. It lists what it discards, which no node has acknowledged,
and first copies the data directory. Stop the client that the error names, or it sends
the same again. With --inspect, it only shows the list.

Without a terminal, pass the ticket printed by --inspect to --ticket. A ticket names one
data directory at one position, so it works only once. The command can therefore run
before every start of every node, for example as an init container: if the ticket is
empty or does not apply, or the cluster is not lost, it changes nothing and succeeds.

The command first tries to contact the other nodes for three seconds. It refuses to
continue if a quorum is alive, or if a cluster is working without this node; --force
overrides this check. Nodes behind a network partition cannot respond, and would
continue to serve clients as a separate cluster (split brain). Make sure that they
cannot.

The recovered node rejects the other nodes of the old cluster, and they serve no clients
if they can reach it when they start. Unless node.id is set, the node's name is taken
from its data directory.` + cli.KeysHint,
		Example: `  mqcluster recover --inspect --data-dir /var/lib/mqcluster
  mqcluster recover --data-dir /var/lib/mqcluster
  mqcluster recover --yes
  mqcluster recover --before 1234
  mqcluster recover --ticket mq-0/1a2b3c4d/5.1234`,
	}
	s := a.ConfigFlags(cmd, cli.IsMainKey)
	out.AddFlag(a.Console, cmd)
	cmd.Flags().BoolVar(&yes, "yes", false, "skip the confirmation prompt")
	cmd.Flags().BoolVar(&force, "force", false, "continue even if other nodes respond")
	cmd.Flags().BoolVar(&inspect, "inspect", false, "show this node's state without changing anything")
	cmd.Flags().Uint64Var(&before, "before", 0, "discard the Raft log entries from this `index` on, because no node can apply that entry")
	cmd.Flags().StringVar(&ticket, "ticket", "", "recover without a prompt if this ticket from --inspect applies to the node; otherwise do nothing")
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		if err := cmp.Or(cli.Exclusive(cmd, false, "ticket", "inspect"), cli.Exclusive(cmd, false, "ticket", "before")); err != nil {
			return err
		}
		config, err := s.LoadNode()
		if err != nil {
			return err
		}
		if cmd.Flags().Changed("ticket") {
			return a.recoverByTicket(cmd.Context(), config, &out, ticket, force)
		}
		survivor, err := bootstrap.InspectSurvivor(cmd.Context(), config.Config)
		if err == nil && cmd.Flags().Changed("before") {
			err = survivor.PlanDiscard(config.Config, before)
		}
		if err != nil {
			return err
		}
		if inspect && out.JSON() {
			return out.PrintJSON(survivor)
		}
		if !out.JSON() {
			a.printSurvivor(survivor)
		}
		if inspect {
			return nil
		}
		if survivor.Running {
			return fmt.Errorf("node %s is running: stop it first", survivor.Node)
		}
		if err := checkRecovery(survivor, force); err != nil {
			return err
		}
		if !yes {
			if err := a.confirmClusterName(survivor.ClusterName); err != nil {
				return err
			}
		}
		return a.recoverNode(cmd.Context(), config, survivor, &out)
	}
	return cmd
}

// checkRecovery returns an error if there is nothing to recover from or, without force, if the cluster is alive.
func checkRecovery(s *bootstrap.Survivor, force bool) error {
	switch err := s.CheckQuorumLost(); {
	case err == nil:
	case s.IsSoleMember() && !s.Recovering:
		return err
	case !force:
		return fmt.Errorf("%w; --force overrides this check and creates a second cluster", err)
	}
	return nil
}

// recoverNode makes this stopped node the only member of its cluster, and prints how to start it.
func (a *App) recoverNode(ctx context.Context, cfg *config.Loaded, inspected *bootstrap.Survivor, out *cli.Output) error {
	own, flags := withStoredIdentity(cfg, inspected)
	var before uint64
	if inspected.Discard != nil {
		before = inspected.Discard.First
	}
	survivor, err := bootstrap.Recover(ctx, own, before, a.errorLogger())
	return out.Show(survivor, err, func() {
		if lost := survivor.LostPayloads; lost.Messages > 0 {
			fmt.Fprintf(a.Out, "\nQueued messages that were deleted, as listed above: %d (%s)\n", lost.Messages, cli.SizeText(lost.Bytes))
		}
		fmt.Fprintf(a.Out, "\nnode %s is now the only member. Start it:\n  %s\n", survivor.Node, startCommandLine(cfg))
		if flags {
			fmt.Fprintf(a.Out, "Use the flags and environment variables that it had before, including node.id %s.\n", survivor.Node)
		}
	})
}

// withStoredIdentity returns cfg with a default node ID and mesh address replaced by the data directory's,
// because recover may lack the flags that the node ran with. renamed reports whether the ID changed.
func withStoredIdentity(cfg *config.Loaded, s *bootstrap.Survivor) (own config.Config, renamed bool) {
	own = cfg.Config
	if cfg.Derived("node.id") {
		own.Node.ID = s.Node
	}
	for _, server := range s.Servers {
		if server.Node == s.Node && cfg.Derived("mesh.advertise") && cfg.Derived("mesh.listen") {
			own.Mesh.Advertise = server.Address
		}
	}
	return own, own.Node.ID != cfg.Node.ID
}

// recoverByTicket recovers without a prompt if the ticket from --inspect matches this node. Otherwise it
// succeeds without a change, because a failing init container would block a node that the quorum may need.
func (a *App) recoverByTicket(ctx context.Context, cfg *config.Loaded, out *cli.Output, ticket string, force bool) error {
	survivor, skip, err := bootstrap.CheckTicket(ctx, cfg.Config, ticket, force)
	if err != nil {
		return err
	}
	if skip != "" {
		return printSkipped(out, skip)
	}
	if !out.JSON() {
		a.printSurvivor(survivor)
	}
	return a.recoverNode(ctx, cfg, survivor, out)
}

// printSurvivor prints a surviving node's Raft position, the other members, and what a recovery may lose.
func (a *App) printSurvivor(s *bootstrap.Survivor) {
	fmt.Fprintf(a.Out, "cluster      %s (%s)\nnode         %s\n", s.ClusterID, cli.Printable(s.ClusterName), s.Node)
	fmt.Fprintf(a.Out, "position     %s (term.index of the last entry; recover the survivor with the highest position)\n", s.Position())
	fmt.Fprintf(a.Out, "ticket       %s\n", s.Ticket)
	switch {
	case s.Running:
		fmt.Fprintf(a.Out, "applied      %d (the node is running)\n", s.AppliedIndex)
	case s.Damage != "":
		fmt.Fprintf(a.Out, "applied      %d\nlast entry   %s by the cluster clock\n", s.AppliedIndex, a.TimeText(s.LastEntry))
	default:
		fmt.Fprintf(a.Out, "applied      %d (later Raft log entries are applied when the node starts)\nlast entry   %s by the cluster clock\nlast write   %s\n",
			s.AppliedIndex, a.TimeText(s.LastEntry), a.TimeText(s.Written.Truncate(time.Second)))
	}
	voters := 0
	for _, server := range s.Lost {
		role := "non-voter"
		if server.Voter {
			role = "voter"
			voters++
		}
		if slices.ContainsFunc(s.Alive, func(m bootstrap.LiveMember) bool { return m.Node == server.Node }) {
			role += ", responding"
		}
		fmt.Fprintf(a.Out, "other        %s at %s, %s\n", server.Node, server.Address, role)
	}
	fmt.Fprintln(a.Out)
	switch {
	case s.Discard != nil:
		a.printDiscard(s.Discard)
		return
	case s.Damage != "":
		fmt.Fprintf(a.Out, "This node's Raft log is damaged: %s.\nA recovery continues from entry %d and loses anything that was acknowledged later.\n"+
			"If the node was stopped cleanly, that is nothing.\n", cli.Printable(s.Damage), s.LastIndex)
		a.printLostPayloads(s.LostPayloads)
	case s.LostEntries != nil:
		fmt.Fprintf(a.Out, "The other nodes have lost the committed entries %d to %d, which this node has. A recovery keeps\n"+
			"them, and loses everything that the other nodes have acknowledged since. Their positions\ncannot be compared with this one.\n", s.LostEntries.First, s.LostEntries.Last)
		return
	case s.IdentityDamage != "":
		fmt.Fprintf(a.Out, "This node cannot start: %s. A recovery creates that again, and keeps the node's data.\n", cli.Printable(s.IdentityDamage))
	case s.IsSoleMember():
		fmt.Fprintln(a.Out, "This node is the only member of its cluster: there is nothing to recover.")
		return
	case !s.Voter:
		fmt.Fprintln(a.Out, "This node was never a voter, so it may be missing acknowledged data.")
	case voters > 1:
		fmt.Fprintf(a.Out, "The %d other voters may have acknowledged messages without this node. Anything they\nacknowledged after position %s will be lost, including changes to users, ACLs,\nsessions, revocations and bans.\n", voters, s.Position())
	default:
		fmt.Fprintln(a.Out, "Every acknowledgement required this node, so no acknowledged data is lost.")
	}
	if !s.CA {
		fmt.Fprintln(a.Out, "This node does not have the CA key, so no other node will be able to join it.")
	}
	if len(s.Lost) > 0 {
		fmt.Fprintln(a.Out, "Compare the positions of all survivors (recover --inspect) before you continue.")
	}
}

// printLostPayloads lists the queued messages that a recovery deletes, if there are any.
func (a *App) printLostPayloads(lost fsm.LostPayloads) {
	if lost.Messages == 0 {
		return
	}
	fmt.Fprintf(a.Out, "It also deletes queued messages whose payloads were only in the Raft log: %d (%s)\n", lost.Messages, cli.SizeText(lost.Bytes))
	for _, m := range lost.Oldest {
		queues := strings.Join(m.Queues, ", ")
		if m.MoreQueues {
			queues += " and others"
		}
		fmt.Fprintf(a.Out, "  %s  %s  %s, queued for %s\n", m.Position, cli.Printable(m.Topic), cli.SizeText(uint64(m.Bytes)), cli.Printable(queues))
	}
	if more := lost.Messages - len(lost.Oldest); more > 0 {
		fmt.Fprintf(a.Out, "  and %d more, which the recovery logs as it deletes them\n", more)
	}
}

// maxDiscardClients is how many clients printDiscard names.
const maxDiscardClients = 20

// printDiscard says what a recovery before an index deletes.
func (a *App) printDiscard(d *bootstrap.Discard) {
	fmt.Fprintf(a.Out, "The recovery discards the Raft log entries %d to %d. Their commands are:\n", d.First, d.Last)
	for _, kind := range slices.Sorted(maps.Keys(d.Commands)) {
		fmt.Fprintf(a.Out, "  %d %s\n", d.Commands[kind], kind)
	}
	if len(d.Commands) == 0 {
		fmt.Fprintln(a.Out, "  none")
	}
	if n := len(d.Clients); n > 0 {
		fmt.Fprintf(a.Out, "Clients with a command in entry %d (%d): %s\n", d.First, n, cli.Printable(strings.Join(d.Clients[:min(n, maxDiscardClients)], ", ")))
	}
	fmt.Fprintf(a.Out, "If every node stopped at entry %d, none of this was acknowledged. Otherwise it is lost.\n"+
		"The data directory is first copied to %s.\n", d.First, d.Copy)
}

// confirmClusterName prompts the operator, and returns an error unless the cluster's name is typed.
func (a *App) confirmClusterName(name string) error {
	fmt.Fprintf(a.Out, "\nThe other nodes will be removed and must not be restarted. Type the cluster name (%s) to continue: ", cli.Printable(name))
	line, err := bufio.NewReader(a.In).ReadString('\n')
	if err != nil && line == "" {
		return cli.Usagef("no confirmation was entered, so nothing was changed: use --yes in scripts")
	}
	if strings.TrimSpace(line) != name {
		return cli.Usagef("the cluster name does not match: nothing was changed")
	}
	return nil
}
