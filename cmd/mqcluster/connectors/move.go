package connectors

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/api/connector"
	"github.com/mqcluster/mqcluster/auth"
	"github.com/mqcluster/mqcluster/cmd/mqcluster/cli"
	"github.com/mqcluster/mqcluster/connector/spec"
	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/internal/fault"
)

// MoveCommand returns the move command, which migrates clients from another broker without downtime.
func MoveCommand(a *cli.Console) *cobra.Command {
	return a.RemoteGroup("move", "Migrate from another broker without downtime",
		`Messages that are published during a migration reach both brokers, and devices can log in
to this cluster with their passwords from the old broker. You can therefore switch devices
over one group at a time, and switch them back if necessary. Retained messages that were
set or deleted in this cluster while no migration ran are not sent to the old broker.`,
		"  mqcluster move start tls://old.example.org --user bridge --password-file bridge.password\n  mqcluster move status",
		moveStartCommand, moveStatusCommand, moveFinishCommand)
}

func moveStartCommand(r *cli.Remote) *cobra.Command {
	var m spec.MQTT
	var filters []string
	var sessions bool
	cmd := &cobra.Command{
		Use:   "start URL",
		Short: "Start a live migration",
		Long: `Connects to the old broker and creates a connector named "move", a two-way bridge at
QoS 2. The bridge's user on the old broker needs permission to publish and subscribe to
all bridged topics. The command fails unless a test message reaches the old broker and
comes back. It then waits until the old broker's retained messages have been copied, and
warns if any are missing. Repeat the command to fetch those. Only the first start replaces
retained messages that were set in this cluster; a later one keeps them, and does not bring
back deleted ones. A paused migration, such as one restored from a backup, is resumed.

When a user with no password in this cluster first logs in, its password is verified
against the old broker and then stored. When a client logs in to this cluster, its session
is imported from the old broker using the client's credentials. A later migration does not
do this for clients that already had a session in this cluster when it began.`,
		Example: "  mqcluster move start tls://old.example.org:8883 --old-ca-file old-ca.pem \\\n    --user bridge --password-file bridge.password",
		RunE: func(cmd *cobra.Command, args []string) error {
			m.Address, m.LeaveSessions = args[0], !sessions
			for _, f := range filters {
				m.Topics = append(m.Topics, spec.Rule{Pattern: f, Direction: spec.Both, QoS: 2})
			}
			return r.Call(cmd, func(ctx context.Context, c *api.Client) error {
				before, noMove := c.ShowConnector(ctx, fsm.MoveConnector)
				change, proof, err := startMove(ctx, c, &m)
				if err != nil {
					return err
				}
				if noMove == nil {
					fmt.Fprintf(r.Err, "warning: a migration was already in progress, and its settings have been replaced. Only %s is bridged now.\n", cli.Printable(strings.Join(filters, ", ")))
				}
				if before.State == connector.Paused {
					fmt.Fprintln(r.Err, "warning: the migration was paused and has been resumed. Messages that were waiting for the bridge are delivered now.")
				}
				retained, err := awaitRetainedCheck(cmd, r)
				if err != nil {
					return fmt.Errorf("the bridge is running, but it is not known whether the retained messages were copied: %w", err)
				}
				change.Warnings = append(change.Warnings, retainedWarnings(retained)...)
				done := "the bridge is running: point the first devices at this cluster, and monitor mqcluster move status"
				if len(proof.Untested) > 0 {
					done += "; a filter without a wildcard cannot be tested, so check these manually: " + joinNames(proof.Untested)
				}
				return r.ShowChange(change, nil, done)
			})
		},
	}
	f := cmd.Flags()
	f.StringVar(&m.CAFile, "old-ca-file", "", "PEM file with the old broker's CA certificates (default: the system CAs)")
	f.StringVar(&m.CertFile, "cert-file", "", "client certificate to present to the old broker")
	f.StringVar(&m.KeyFile, "key-file", "", "private key of the client certificate")
	f.StringVar(&m.User, "user", "", "user name of the bridge on the old broker")
	f.StringVar(&m.PasswordFile, "password-file", "", "file with the bridge's password")
	f.StringArrayVar(&filters, "topic", []string{"#"}, "topic filter to bridge between the two brokers (repeatable)")
	f.BoolVar(&m.Passwords, "passwords", true, "verify the passwords of unknown users against the old broker")
	f.BoolVar(&sessions, "sessions", true, "import client sessions from the old broker, using each client's credentials")
	return cmd
}

// startMove creates the migration bridge and waits until it has carried a test message both ways: a device
// that switched earlier would miss messages. A dry run comes first, so missing permissions change nothing.
func startMove(ctx context.Context, c *api.Client, m *spec.MQTT) (change api.Change, proof api.Proof, err error) {
	text, err := (&spec.Spec{Name: fsm.MoveConnector, MQTT: m}).EncodeYAML()
	if err != nil {
		return change, proof, err
	}
	q, err := LoadRequest(text, ".")
	if err == nil {
		_, err = c.TryConnector(ctx, connector.TrialRequest{Name: q.Name, Request: q})
	}
	if err == nil {
		change, err = c.SetConnector(ctx, q)
	}
	if err == nil {
		err = skipRetryDelay(ctx, c)
	}
	// The API has no stream of a connector's state, so poll until --timeout cancels ctx.
	for s := (connector.State{}); err == nil && s.State != connector.Running; time.Sleep(100 * time.Millisecond) {
		if s, err = c.ShowConnector(ctx, q.Name); s.Problem != "" {
			err = fmt.Errorf("the bridge is configured, but %s: fix the problem, or choose other filters with --topic", s.Problem)
		} else if s.State == connector.Paused {
			_, err = c.ResumeConnector(ctx, q.Name)
		}
	}
	if err == nil {
		if proof, err = c.ProveMove(ctx); err != nil {
			err = fmt.Errorf("the bridge is configured, but %w", err)
		}
	}
	if err != nil || !m.Passwords {
		return change, proof, err
	}
	answers, err := c.TestSources(ctx, api.SourceTest{})
	for _, a := range answers {
		if a.Source == auth.FromBroker && a.InForce && a.Result == api.Fails {
			err = fmt.Errorf("the bridge is running, but passwords cannot be verified against the old broker (%s): fix the problem, or start again with --passwords=false", a.Detail)
		}
	}
	return change, proof, err
}

// skipRetryDelay pauses a bridge that is waiting to reconnect, so that startMove resumes it at once. With
// unchanged settings it would otherwise still report a problem that has been fixed.
func skipRetryDelay(ctx context.Context, c *api.Client) error {
	s, err := c.ShowConnector(ctx, fsm.MoveConnector)
	if err == nil && s.State == connector.Waiting {
		_, err = c.PauseConnector(ctx, fsm.MoveConnector)
	}
	return err
}

func moveStatusCommand(r *cli.Remote) *cobra.Command {
	var users string
	cmd := &cobra.Command{
		Use:   "status",
		Short: "Show the progress of the migration",
		Long: `Shows which users have migrated and which have not, the last check of the retained
messages, which broker each topic is published on, and which requests this cluster has
refused. -o wide shows all names, and -o json all counts.`,
		Example: "  mqcluster move status --users all-users.txt",
		RunE: r.RunE(func(ctx context.Context, c *api.Client, _ []string) error {
			report, err := fetchMoveReport(ctx, r, c, users)
			if errors.Is(err, fault.ErrNotFound) {
				return errors.New("no migration is in progress: start one with mqcluster move start")
			}
			return r.Show(report, err, func() { report.print(r) })
		}),
	}
	cmd.Flags().StringVar(&users, "users", "", "file listing the users to migrate, one per line (default: the users known to this cluster)")
	return cmd
}

func moveFinishCommand(r *cli.Remote) *cobra.Command {
	var users string
	var force bool
	quiet := time.Minute
	cmd := &cobra.Command{
		Use:   "finish",
		Short: "Finish a live migration",
		Long: `Removes the bridge, ends its session on the old broker, stops verifying passwords there,
and reports anything that has not been migrated. The command refuses to finish while the
bridge is down, has a backlog or fails to carry a test message, while a retained message
of the old broker may be missing or outdated here, while clients still publish to the old
broker, while a queue is being fetched, or while a user listed in --users has not connected.
Clients that only subscribe on the old broker cannot be detected from this cluster.

If the old broker is already gone, use --force.`,
		Example: "  mqcluster move finish --users all-users.txt",
		RunE: func(cmd *cobra.Command, _ []string) error {
			var report moveReport
			var why string
			err := r.Call(cmd, func(ctx context.Context, c *api.Client) (err error) {
				if report, err = fetchMoveReport(ctx, r, c, users); err != nil {
					return err
				}
				if why = report.whyUnfinished(quiet); why == "" {
					why = report.whyUnverified(c.ProveMove(ctx))
				}
				return nil
			})
			if err == nil && why == "" {
				report.Retained, err = awaitRetainedCheck(cmd, r)
				why = retainedProblem(report.Retained)
			}
			if err != nil {
				return r.ShowChange(api.Change{}, err, "", "no migration is in progress: nothing to do")
			}
			if users != "" && len(report.NotSeen) > 0 {
				why = strings.TrimSuffix(fmt.Sprintf("%d users have not migrated (%s); %s", len(report.NotSeen), joinNames(report.NotSeen), why), "; ")
			}
			if why != "" && !force {
				return fmt.Errorf("%s: see mqcluster move status, or use --force", why)
			}
			return r.Call(cmd, func(ctx context.Context, c *api.Client) error {
				change, err := c.RemoveConnector(ctx, fsm.MoveConnector)
				r.Warn(change.Warnings...)
				return cmp.Or(r.Show(report, err, func() { report.printFinished(r, why) }), cli.CheckApplied(change))
			})
		},
	}
	cmd.Flags().StringVar(&users, "users", "", "file listing the users that must have connected, one per line (default: none; users that have not connected are only reported)")
	cmd.Flags().BoolVar(&force, "force", false, "finish even if the checks fail")
	cmd.Flags().Var(cli.DurationFlag(&quiet), "quiet", "required time without any message published on the old broker")
	return cmd
}
