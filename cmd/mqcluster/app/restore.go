package app

import (
	"cmp"
	"fmt"
	"io"
	"time"

	"github.com/spf13/cobra"

	"github.com/mqcluster/mqcluster/bootstrap"
	"github.com/mqcluster/mqcluster/cmd/mqcluster/cli"
	"github.com/mqcluster/mqcluster/history"
	"github.com/mqcluster/mqcluster/internal/datadir"
)

// defaultWillGrace is how long clients have to reconnect after a restore before their last wills are
// published. It is long enough for an operator to start the cluster and point the load balancer at it.
const defaultWillGrace = 10 * time.Minute

func (a *App) restoreCommand() *cobra.Command {
	var (
		out     cli.Output
		opener  backupOpener
		dry     bool
		ifEmpty bool
		options bootstrap.RestoreOptions
		part    partialFlags
	)
	cmd := &cobra.Command{
		Use:   "restore FILE",
		Short: "Restore a backup as a new cluster, or restore parts of it into a running one",
		Long: `Creates the first node of a new cluster from a backup, in an empty data directory, and
prints the command for joining other machines. FILE is a file written by mqcluster
backup, or - for standard input. Run with --dry-run first to verify the whole file and
show its contents without changing anything.

FILE and --history may be s3://BUCKET/PATH. For a directory, the error lists its newest
backups. docs/operations/backups.md says what a restore brings back, and what you must
do afterwards.

Older history is restored from the directory of segments beside FILE, if there is one:
NAME-history for NAME.mqb or NAME-TIME.mqb. Name another with --history, or none with
--history "".

Clients that were connected are treated as disconnected. Their last wills are
published unless they reconnect within --will-grace, measured on the cluster clock
from the first start. The backup cannot record whether the old cluster later published
a will, or whether a client later disconnected cleanly; use --drop-wills to discard
these wills. Will delays that were already running continue.

Two clusters with the state of the same backup must not serve the same devices. Shut
down the old cluster permanently, including any unreachable nodes.

With --if-empty, the command succeeds without reading the backup if the data directory
already contains a node, so it can run before every start of a single node. Do not use
it that way in a cluster, where a node that loses its disk would create a second
cluster: set bootstrap.restore_file instead.

With --only, no cluster is created. Instead, the selected users, ACLs or retained
messages are restored into the cluster of the local node, and other data is left
unchanged. Existing records that differ from the backup are listed and kept, unless
you specify --overwrite. Records created after the backup are always kept. A user gets
its password, roles and expiry date back, but not its limits or its certificates, and
a device must be removed and enrol again before it can renew by EST.
Users of LDAP and HTTP backends are left out, because their next login creates them.

--tenant and --user narrow the selection. With a tenant, --filter has the topics that its
devices use. The command, and its dry run, name every user and subject that comes back,
including any that were removed on purpose.` + cli.KeysHint,
		Example: `  mqcluster restore cluster.mqb --key-file backup.key --dry-run
  mqcluster restore cluster.mqb --key-file backup.key --data-dir /var/lib/mqcluster --node a
  mqcluster run --data-dir /var/lib/mqcluster
  mqcluster restore cluster.mqb --key-file backup.key --only users,acls --tenant acme
  mqcluster restore cluster.mqb --key-file backup.key --only retained --filter 'plant/#' --overwrite`,
		Annotations: map[string]string{cli.BackupPaths: "FILE --history"},
	}
	s := a.ConfigFlags(cmd, cli.IsMainKey)
	out.AddFlag(a.Console, cmd)
	part.addFlags(cmd)
	opener.addFlags(cmd)
	opener.storage = storageOf(cmd, s)
	options.Grace = defaultWillGrace
	cmd.Flags().StringVar(&opener.historyDir, "history", "", "directory with the backed-up history segments")
	_ = cmd.MarkFlagDirname("history")
	cmd.Flags().BoolVar(&dry, "dry-run", false, "verify the whole backup and show its contents without changing anything")
	cmd.Flags().BoolVar(&ifEmpty, "if-empty", false, "do nothing if the data directory already contains a node")
	cmd.Flags().Var(cli.DurationFlag(&options.Grace), "will-grace", "time that previously connected clients have to reconnect before their last wills are published")
	cmd.Flags().BoolVar(&options.DropWills, "drop-wills", false, "discard the last wills of previously connected clients")
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if err := cli.Exclusive(cmd, true, "key-file", "passphrase-file"); err != nil {
			return err
		}
		if err := cmp.Or(cli.NotEmpty(cmd, "key-file", "passphrase-file"), part.parse(cmd)); err != nil {
			return err
		}
		if err := cli.Exclusive(cmd, false, "history", "only"); err != nil {
			return err
		}
		if ifEmpty {
			if skip, err := skipIfInitialised(cmd, s, &out); skip || err != nil {
				return err
			}
		}
		r := &cli.Remote{Configuration: s, Timeout: importBatchTimeout, Output: out}
		if len(part.only) > 0 && !dry {
			return restorePartial(cmd, r, args[0], &opener, part.parts)
		}
		if options.Grace < 0 || options.Grace%time.Second != 0 {
			return cli.Usagef("--will-grace must be a whole number of seconds")
		}
		if args[0] == "-" && opener.passphraseFile == "-" {
			return cli.Usagef("the backup and the passphrase cannot both come from standard input: pass one of them as a file")
		}
		opener.findsHistory = args[0] != "-" && !cmd.Flags().Changed("history")
		in, err := opener.open(a.Console, args[0])
		if err != nil {
			return err
		}
		defer in.Close()
		if dry && len(part.only) > 0 {
			return a.previewPartial(cmd, r, args[0], &opener, in, part.parts)
		}
		if dry {
			return a.checkBackup(cmd, &out, in, opener.openSegment)
		}
		options.Segments = opener.openSegment
		return a.restoreNewCluster(cmd, s, &out, in, options)
	}
	return cmd
}

// checkBackup verifies a whole backup and its history segments, and prints a summary. It restores nothing.
func (a *App) checkBackup(cmd *cobra.Command, out *cli.Output, in io.Reader, segments history.SegmentSource) error {
	checked, err := bootstrap.CheckBackup(cmd.Context(), in, segments)
	return out.Show(checked, err, func() {
		printBackupSummary(a.Console, a.Out, checked.Summary)
		printRestoredSegments(a.Out, checked.History)
		printNotRestored(a.Out, checked.Losses)
		if checked.History.Missing > 0 {
			fmt.Fprintln(a.Out, "\nThe backup file is intact, but its history is incomplete. Nothing was changed.")
			return
		}
		fmt.Fprintln(a.Out, "\nThe backup is intact. Nothing was changed.")
	})
}

func printRestoredSegments(w io.Writer, r history.RestoreResult) {
	if r.Segments+r.Missing == 0 {
		return
	}
	fmt.Fprintf(w, "segments     %d of %d, with %s\n", r.Segments, r.Segments+r.Missing, cli.SizeText(r.Bytes))
	if r.Missing > 0 {
		fmt.Fprintf(w, "             the other %d become gaps in the history, unless you restore with a --history directory that has them\n", r.Missing)
	}
}

func printNotRestored(w io.Writer, losses []string) {
	if len(losses) > 0 {
		fmt.Fprintln(w, "\nWhat the restore does not bring back:")
	}
	for _, loss := range losses {
		fmt.Fprintln(w, "  -", loss)
	}
}

// skipIfInitialised implements --if-empty: if the data directory has a node, it says so and returns true.
func skipIfInitialised(cmd *cobra.Command, s *cli.Configuration, out *cli.Output) (bool, error) {
	if err := cli.Exclusive(cmd, false, "if-empty", "only", "dry-run"); err != nil {
		return false, err
	}
	config, err := s.Load()
	switch {
	case err != nil:
		return false, err
	case config.Bootstraps():
		return false, cli.Usagef("--if-empty would create a second cluster whenever this node loses its disk: set bootstrap.restore_file instead")
	case !datadir.Dir(config.DataDir).Initialised():
		return false, nil
	}
	return true, printSkipped(out, "the data directory "+config.DataDir+" already contains a node")
}

// printSkipped prints why an idempotent command had nothing to do.
func printSkipped(out *cli.Output, why string) error {
	return out.Show(map[string]string{"skipped": why}, nil, func() { fmt.Fprintln(out.Out, "Nothing was changed:", cli.Printable(why)) })
}

func (a *App) restoreNewCluster(cmd *cobra.Command, s *cli.Configuration, out *cli.Output, in io.Reader, options bootstrap.RestoreOptions) error {
	config, err := s.LoadNewNode()
	if err != nil {
		return err
	}
	result, err := bootstrap.Restore(cmd.Context(), config.Config, in, options, a.errorLogger())
	if err != nil {
		return err
	}
	if config.File == "" {
		if _, err := config.WriteFile(); err != nil {
			return err
		}
	}
	if out.JSON() {
		return out.PrintJSON(result)
	}
	printBackupSummary(a.Console, a.Out, result.Backup)
	printRestoredSegments(a.Out, result.History)
	printNotRestored(a.Out, result.Losses)
	fmt.Fprintf(a.Out, "\nnew cluster  %s (%s)\nnode         %s\nmesh         %s\nca           %s\n",
		result.ClusterID, cli.Printable(result.ClusterName), result.Node, result.MeshAddress, result.CAFile)
	fmt.Fprintf(a.Out, "\nStart it:\n  %s\n", startCommandLine(config))
	fmt.Fprintf(a.Out, "\nTo add a node, run this on another machine before %s (cluster clock):\n  %s\n", a.TimeText(result.TokenUntil), result.JoinCommand)
	return nil
}
