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
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/mqcluster/mqcluster/alarm"
	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/cmd/mqcluster/cli"
	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/internal/textfile"
)

func (a *App) upgradeCommand() *cobra.Command {
	var (
		check    bool
		node, to string
	)
	cmd := &cobra.Command{
		Use:   "upgrade --check",
		Short: "Check whether a node is safe to upgrade",
		Long: `Checks whether it is safe to stop a node (this one, or the one named by --of) and
restart it with another version: the other nodes must keep a quorum and take its clients,
and the node must be able to read its configuration and its files. Prints one line per
check, with a remedy for each failure. The exit code is 1 if any check fails. The command
changes nothing.

--to names the new binary, or a file containing the output of its version -o json. A
newer binary uses only the features that all members support. So a node can go back to
the previous version until the last member is upgraded. After that, the cluster refuses
the previous version, and this check fails for it.

A rolling upgrade starts from version ` + fsm.MinRelease + `. The check fails for an older cluster, if
you run it with the new binary.

To perform a rolling upgrade, follow these steps on one node at a time:

  1. Run NEW-BINARY upgrade --check --to NEW-BINARY, and continue only if it succeeds.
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
		var q api.StopQuery
		if to != "" {
			build, err := readTargetBuild(cmd.Context(), to)
			if err != nil {
				return err
			}
			q.Level, q.Version = int(build.Level), build.Version
		}
		return r.Call(cmd, func(ctx context.Context, c *api.Client) error {
			status, err := c.Status(ctx)
			if err != nil {
				return err
			}
			q.Node = cmp.Or(node, status.Node)
			// The nodes of a cluster that is too old cannot know that, so this binary judges it.
			if path := alarm.CheckUpgradePath(&status); !path.OK && (to == "" || q.Level > fsm.MinLevel) {
				return reportUpgrade(r, q.Node, []api.StopCheck{path})
			}
			verdict, err := c.CheckStop(ctx, q)
			if err != nil {
				return err
			}
			return reportUpgrade(r, verdict.Node, verdict.Checks)
		})
	}
	return cmd
}

func reportUpgrade(r *cli.Remote, node string, checks []api.StopCheck) error {
	err := cli.List(&r.Output, checks, nil, "CHECK OK FOUND REMEDY", func(c api.StopCheck) []any {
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
