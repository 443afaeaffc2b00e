package app

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"os"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/spf13/cobra"
	"golang.org/x/time/rate"

	"github.com/mqcluster/mqcluster/admin"
	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/bootstrap"
	"github.com/mqcluster/mqcluster/cmd/mqcluster/cli"
	"github.com/mqcluster/mqcluster/config"
	"github.com/mqcluster/mqcluster/fsm/backup"
	"github.com/mqcluster/mqcluster/internal/atomicfile"
	"github.com/mqcluster/mqcluster/ops/s3store"
	mtls "github.com/mqcluster/mqcluster/tls"
)

// removalCheckInterval is how often a node that has never had a lease asks its peers if it was removed.
const removalCheckInterval = 2 * time.Second

// A waiting node logs its reasons when they change, at most every minLogInterval, and repeats unchanged ones.
const (
	minLogInterval = 5 * time.Second
	maxLogInterval = time.Minute
)

// These are the conditions of a pendingNode. Each completes the sentence "this node is".
const (
	notAMember      = "not a member of a cluster yet"
	awaitingRebuild = "waiting to be rebuilt"
)

// pendingNode answers health checks while a node waits to join or to be rebuilt. It is live but not ready.
type pendingNode struct {
	log       *slog.Logger
	condition string

	mu       sync.Mutex
	reasons  []string
	logged   []string
	loggedAt time.Time
}

func (n *pendingNode) Ready() api.Readiness {
	n.mu.Lock()
	defer n.mu.Unlock()
	return api.Readiness{Reasons: append([]string{"this node is " + n.condition}, n.reasons...)}
}

// setReasons records why the node is still waiting, for /readyz, and logs that at a limited rate.
func (n *pendingNode) setReasons(reasons []string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.reasons = reasons
	if age := time.Since(n.loggedAt); age >= maxLogInterval || age >= minLogInterval && !slices.Equal(reasons, n.logged) {
		n.logged, n.loggedAt = reasons, time.Now()
		n.log.Info(n.condition, "reason", strings.Join(reasons, "; "))
	}
}

// serveProbesWhile calls join, and answers health probes and notifies systemd until it returns. join calls
// report with the reasons why it is still waiting.
func (a *App) serveProbesWhile(ctx context.Context, cfg *config.Config, log *slog.Logger, condition string, join func(report func([]string)) error) error {
	n := &pendingNode{log: log, condition: condition}
	probes, err := admin.Open(ctx, admin.Config{Node: cfg.Node.ID, HealthListen: cfg.Health.Listen}, admin.Deps{Health: n, Logger: log})
	if err != nil {
		log.Warn("health checks are not answered until the node has joined", "err", err)
	} else {
		defer probes.Close()
	}
	stop := cli.RunInBackground(context.WithoutCancel(ctx), func(ctx context.Context) {
		newSystemdNotifier(a.Env, log).notifyWhilePending(ctx.Done(), n)
	})
	defer stop()
	return join(n.setReasons)
}

// joinOrCreateCluster joins the cluster of bootstrap.peers, or creates it, optionally from a backup.
func (a *App) joinOrCreateCluster(ctx context.Context, cfg *config.Config, log *slog.Logger) error {
	keys := cfg.Bootstrap
	opener := backupOpener{keyFile: keys.RestoreKeyFile, passphraseFile: keys.RestorePassphraseFile}
	opener.historyDir, opener.findsHistory = keys.RestoreHistory, keys.RestoreHistory == ""
	opener.storage = func(path string) (backup.Storage, error) { return s3store.For(ctx, cfg.Backup.S3, path), nil }
	return a.serveProbesWhile(ctx, cfg, log, notAMember, func(report func([]string)) error {
		return bootstrap.JoinOrCreate(ctx, *cfg, bootstrap.AutoOptions{
			Report: report, Restore: bootstrap.RestoreOptions{Grace: defaultWillGrace, Segments: opener.openSegment},
			OpenBackup: func() (io.ReadCloser, error) { return opener.open(a.Console, keys.RestoreFile) },
		}, log)
	})
}

// watchForRemoval returns true once the peers confirm that the node was removed before it started, so that it
// should rejoin, and false when the node stops. A node that is removed after it has had a lease stays out,
// because an operator did that. The exception is a node that a recovery left out: it may have got that lease
// from the other old nodes.
func watchForRemoval(ctx context.Context, running Node, log *slog.Logger) bool {
	warn := rate.Sometimes{Interval: maxLogInterval}
	removed := func(left bool) bool {
		confirmed, obstacle := bootstrap.ConfirmRemoved(ctx, *running.Config())
		if n, can := running.(interface{ CannotRejoin(error) }); can {
			n.CannotRejoin(obstacle)
		}
		if obstacle != nil && (left || running.Ready().Removed) {
			warn.Do(func() {
				log.Warn("this node was removed from the cluster and cannot rejoin automatically", "err", obstacle)
			})
		}
		return confirmed
	}
	member, ok := running.(interface {
		HasServed() bool
		LeftOut() bool
	})
	for ok {
		select {
		case <-ctx.Done():
			return false
		case <-running.Left(): // The node has found its removal in its own Raft log.
			return !member.HasServed() && removed(true)
		case <-running.Asked():
			return false
		case <-time.After(removalCheckInterval):
			if (!member.HasServed() || member.LeftOut()) && removed(false) {
				return true
			}
		}
	}
	return false
}

func (a *App) secretCommand() *cobra.Command {
	var path string
	var ifMissing bool
	cmd := &cobra.Command{
		Use:   "secret",
		Short: "Generate the bootstrap secret for a cluster",
		Long: `Prints a random secret for bootstrap.secret_file. Give the same secret to every node.
Anyone who has it and can reach a mesh port can add a node, and so gain access to all
of the cluster's data.

--out writes the secret to a file that only its owner can read. An existing file is
never replaced: it is an error, unless --if-missing is given.`,
		Example: `  mqcluster secret --out bootstrap.secret
  mqcluster secret | kubectl create secret generic mq --from-file=secret=/dev/stdin`,
	}
	cmd.Flags().StringVar(&path, "out", "", "write the secret to this new file instead of printing it")
	cmd.Flags().BoolVar(&ifMissing, "if-missing", false, "succeed without a change if the file of --out exists, for scripts that run at every start")
	cmd.RunE = func(*cobra.Command, []string) error {
		if ifMissing && path == "" {
			return cli.Usagef("--if-missing requires --out")
		}
		if path == "" {
			_, err := fmt.Fprintln(a.Out, mtls.NewSecret())
			return err
		}
		if _, err := os.Lstat(path); err == nil {
			if ifMissing {
				return nil
			}
			return fmt.Errorf("%s already exists: choose another file, or delete it first", path)
		}
		if err := cli.PrepareFile(path); err != nil {
			return err
		}
		return atomicfile.Write(path, 0o600, []byte(mtls.NewSecret()+"\n"))
	}
	return cmd
}
