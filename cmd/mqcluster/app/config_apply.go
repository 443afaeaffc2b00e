package app

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"path/filepath"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/cmd/mqcluster/cli"
	"github.com/mqcluster/mqcluster/config"
	"github.com/mqcluster/mqcluster/internal/textfile"
)

func (a *App) configApplyCommand() *cobra.Command {
	var dry, yes bool
	cmd := &cobra.Command{
		Use:   "apply [FILE]",
		Short: "Reload the configuration of the running node without a restart",
		Long: `Reloads the configuration of the local node, either from the sources it was started
with or from FILE. Listeners, limits, the log level and other keys can change at
runtime; mqcluster config keys -o json marks them as "live".

The output lists each changed key, the effect of the change, and the number of clients
it disconnects. Only clients of listeners that close or change address are
disconnected. Keys that require a restart are listed and keep their old values. If the
configuration is invalid, all errors are reported and nothing changes.

It also lists the devices that could no longer log in, among those that are connected to
the cluster or were in the last 35 days. If there are any, it asks first on a terminal.

The exit code is 1 if a listener fails to open. The node then keeps the old listeners,
and retries automatically. SIGHUP and systemctl reload mqcluster are equivalent to this
command with --yes and without FILE.`,
		Example: `  mqcluster config apply --dry-run
  mqcluster config apply`,
	}
	r := a.RemoteFlags(cmd)
	cmd.Flags().BoolVar(&dry, "dry-run", false, "show the changes without applying them")
	cmd.Flags().BoolVar(&yes, "yes", false, "do not ask before locking devices out")
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if keys := r.FlagKeys(); len(keys) > 0 {
			return cli.Usagef("%s cannot be set on this command line: add it to the node's configuration file", keys[0])
		}
		file := r.File
		if len(args) == 1 {
			file = args[0]
		}
		request, err := newConfigRequest(file)
		if err != nil {
			return err
		}
		if !dry && !yes && a.CanAsk() {
			if err := confirmLockouts(cmd, r, request); err != nil {
				return err
			}
		}
		return r.Call(cmd, func(ctx context.Context, c *api.Client) error {
			do := c.ApplyConfig
			if dry {
				do = c.PlanConfig
			}
			result, err := do(ctx, request)
			if err := r.Show(result, err, func() { printConfigChanges(r, &result, dry) }); err != nil {
				return err
			}
			for _, c := range result.Changes {
				if c.Problem != "" {
					return fmt.Errorf("a listener failed to open: %s", c.Problem)
				}
			}
			return nil
		})
	}
	return cmd
}

// confirmLockouts returns an error if the request would lock devices out, and the operator does not agree to that.
func confirmLockouts(cmd *cobra.Command, r *cli.Remote, request api.ConfigRequest) error {
	plan, err := cli.Fetch(cmd, r, func(ctx context.Context, c *api.Client) (api.ConfigResult, error) {
		return c.PlanConfig(ctx, request)
	})
	if err != nil || len(plan.Devices.Lockouts) == 0 {
		return err
	}
	printLockouts(r.Err, &plan.Devices)
	fmt.Fprint(r.Err, "Apply the configuration anyway? Type yes to continue: ")
	if line, _ := bufio.NewReader(r.In).ReadString('\n'); strings.TrimSpace(line) != "yes" {
		return errors.New("nothing was changed: correct the configuration, because the node also reads it when it restarts")
	}
	return nil
}

func printLockouts(w io.Writer, report *api.LockoutReport) {
	for _, l := range report.Lockouts {
		fmt.Fprintln(w, cli.Printable(l.String()))
	}
	switch {
	case report.Error != "":
		fmt.Fprintln(w, "The devices could not be checked:", cli.Printable(report.Error))
	case report.Checked > 0 && len(report.Lockouts) == 0:
		fmt.Fprintf(w, "The change locks out no connected or recently seen device (%d checked).\n", report.Checked)
	}
	if report.Unrecorded > 0 {
		fmt.Fprintf(w, "%d of the devices have not logged in since their import or an upgrade: they were judged by the old configuration.\n", report.Unrecorded)
	}
}

// newConfigRequest includes the file's content in the request, because the node may be unable to read it.
func newConfigRequest(file string) (q api.ConfigRequest, err error) {
	if file == "" {
		return q, nil
	}
	if q.Text, err = textfile.Read(file, 16<<20); err != nil {
		return q, fmt.Errorf("cannot read the configuration: %w", err)
	}
	if q.File, err = filepath.Abs(file); err != nil {
		return q, fmt.Errorf("cannot determine the working directory: %w", err)
	}
	return q, nil
}

func printConfigChanges(r *cli.Remote, result *api.ConfigResult, dry bool) {
	r.Warn(result.Warnings...)
	for _, l := range result.Devices.Existing {
		fmt.Fprintln(r.Err, "warning: with the files and settings already in effect,", cli.Printable(l.String()))
	}
	if len(result.Changes) == 0 {
		fmt.Fprintln(r.Out, "no changes: the node already uses this configuration")
		return
	}
	for _, c := range result.Changes {
		key, effect := c.Key, c.Effect
		if c.Listener != "" {
			key = "listener " + c.Listener
		}
		if c.Clients > 0 {
			effect += fmt.Sprintf("; disconnects %d clients", c.Clients)
		}
		if c.Problem != "" {
			effect += ", but not yet in effect: " + c.Problem
		}
		what := cmp.Or(c.Old, "none") + " -> " + cmp.Or(c.New, "none")
		if c.Listener != "" && c.Old != "" && c.New != "" {
			what = cmp.Or(strings.Join(config.ListenerDifferences(c.Old, c.New), ", "), "the same settings, with its files read again")
		}
		fmt.Fprintln(r.Out, cli.Printable(fmt.Sprintf("%s: %s; %s", key, what, effect)))
	}
	// Nothing is known of a listener whose files cannot be read, so there is no all-clear then.
	if len(result.Devices.Lockouts) > 0 || !slices.ContainsFunc(result.Changes, func(c api.ConfigChange) bool { return c.Problem != "" }) {
		printLockouts(r.Out, &result.Devices)
	}
	if dry {
		fmt.Fprintln(r.Out, "\nNothing was changed.")
	} else if len(result.Devices.Lockouts) > 0 {
		fmt.Fprintln(r.Out, "\nThe configuration was applied anyway. To undo that, restore the previous one and apply it.")
	}
}
