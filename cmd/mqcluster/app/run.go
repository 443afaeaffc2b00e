package app

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"sync"
	"time"

	"github.com/spf13/cobra"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/bootstrap"
	"github.com/mqcluster/mqcluster/cmd/mqcluster/cli"
	"github.com/mqcluster/mqcluster/cmd/mqcluster/dev"
	"github.com/mqcluster/mqcluster/config"
	"github.com/mqcluster/mqcluster/node"
)

// shutdownMargin is the time that a shutdown may take in addition to the drain, to transfer leadership before
// it and to finish work in flight after it.
const shutdownMargin = 20 * time.Second

func (a *App) runCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "run",
		Short: "Start a node",
		Long: `Runs a node until it receives SIGTERM or SIGINT. A second signal stops it immediately.
SIGHUP reloads the configuration, like mqcluster config apply. Under systemd
(Type=notify), the node reports readiness (matching /readyz), liveness and shutdown,
and the exit code is 78 if there is no node to run.

With bootstrap.peers and bootstrap.secret_file, the same command starts every node, and
init and join are not needed. A node that has data runs. A node without data joins the
cluster of its peers, replacing a dead member of the same name, and retries until it
succeeds. A cluster is created only when all of bootstrap.peers answer that they are
empty. A node that was removed sets its old data aside and joins as a new node.

Only the mesh port and the admin socket are required for startup. If a listener cannot
open, for example because its port is in use or its certificate is expired or
unreadable, the node still participates in the cluster. It raises an alarm and retries
the listener automatically.` + cli.KeysHint,
		Example: `  mqcluster run --data-dir /var/lib/mqcluster
  mqcluster run --node a --bootstrap.secret-file bootstrap.secret \
    --bootstrap.peers 10.0.0.1:7883,10.0.0.2:7883,10.0.0.3:7883
  mqcluster run --config /etc/mqcluster/mqcluster.yaml --log.format json`,
	}
	s := a.ConfigFlags(cmd, cli.IsMainKey)
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		loaded, err := s.LoadNode()
		if errors.As(err, new(config.Problems)) {
			return fmt.Errorf("%w\nCorrect the configuration, and test it with mqcluster config check", err)
		}
		if err != nil {
			return err
		}
		return a.runNode(cmd.Context(), loaded)
	}
	return cmd
}

// runNode runs the node until ctx ends, it leaves the cluster, or it is told to stop. With the bootstrap
// keys, an empty node first joins or creates the cluster, and a removed one sets its data aside and rejoins.
func (a *App) runNode(ctx context.Context, config *config.Loaded) error {
	hangups := make(chan os.Signal, 1)
	defer a.NotifyReload(hangups)()
	warnings, err := config.CheckStart()
	if err != nil {
		return err
	}
	config.Warnings = append(config.Warnings, warnings...)
	level := new(slog.LevelVar)
	logger, closeLog, err := a.openLog(config.Log, level)
	if err != nil {
		return err
	}
	defer closeLog()
	nodeLog := logger.With("node", config.Node.ID) // The node adds this attribute to logger itself.
	if warning := node.DescriptorWarning(&config.Limits); warning != "" {
		config.Warnings = append(config.Warnings, warning)
	}
	for _, warning := range config.Warnings {
		nodeLog.Warn(warning)
	}
	for {
		if config.Bootstraps() && !bootstrap.HasJoined(config.Config) {
			if err := a.joinOrCreateCluster(ctx, &config.Config, nodeLog); err != nil {
				return ignoreIfCancelled(ctx, err)
			}
		}
		running, err := a.Open(ctx, config, logger, level)
		if err == nil {
			err = a.serve(ctx, running, hangups, nodeLog)
		} else if config.Bootstraps() {
			if removed, _ := bootstrap.ConfirmRemoved(ctx, config.Config); removed {
				err = errRemoved // Open may have failed because the removed node's certificate has expired.
			}
		} else if !bootstrap.HasJoined(config.Config) && cli.Getenv(a.Env, "NOTIFY_SOCKET") != "" {
			return cli.NoNodeError{Err: err}
		}
		if !errors.Is(err, errRemoved) {
			return err
		}
		if err := bootstrap.MoveDataAside(config.Config, nodeLog); err != nil {
			return err
		}
	}
}

// errRemoved means that the node was started with the data of a member that has been removed.
var errRemoved = errors.New("this node was removed from the cluster")

func ignoreIfCancelled(ctx context.Context, err error) error {
	if ctx.Err() != nil {
		return nil
	}
	return err
}

// serve keeps systemd informed and handles SIGHUP until the node must stop, and then closes it. It returns
// errRemoved if the node should rejoin with empty data.
func (a *App) serve(ctx context.Context, running Node, hangups <-chan os.Signal, log *slog.Logger) error {
	life, end := context.WithCancelCause(ctx)
	defer end(nil)
	var watcher sync.WaitGroup
	if running.Config().Bootstraps() {
		watcher.Go(func() {
			if watchForRemoval(life, running, log) {
				end(errRemoved)
			}
		})
	}
	systemd := newSystemdNotifier(a.Env, log)
	stopReloading := reloadOnSIGHUP(ctx, hangups, running, log)
	systemd.notifyUntilStop(life, running)
	watcher.Wait()
	stopReloading()
	drain := running.Config().Drain
	err := systemd.closeNode(running, drain.Delay+drain.Timeout+shutdownMargin)
	if err == nil && ctx.Err() == nil {
		return context.Cause(life)
	}
	return err
}

// reloadOnSIGHUP reloads the configuration at each signal, in a goroutine that runs until stop is called.
func reloadOnSIGHUP(ctx context.Context, hangups <-chan os.Signal, running Node, log *slog.Logger) (stop func()) {
	return cli.RunInBackground(context.WithoutCancel(ctx), func(ctx context.Context) {
		for {
			select {
			case <-ctx.Done():
				return
			case <-hangups:
			}
			if done, err := running.ApplyConfig(ctx, api.ConfigRequest{}); err != nil {
				log.Error("SIGHUP: failed to reload the configuration", "err", err)
			} else {
				log.Info("SIGHUP: configuration reloaded", "file", done.File, "changes", len(done.Changes))
			}
		}
	})
}

// startCommandLine returns the shell command that starts the node with this configuration.
func startCommandLine(cfg *config.Loaded) string {
	run := "mqcluster run --data-dir " + cli.ShellQuote(cfg.DataDir)
	switch cfg.File {
	case config.PackagedFile:
		return "systemctl start mqcluster"
	case "", filepath.Join(cfg.DataDir, config.FileName):
		return run
	}
	return run + " --config " + cli.ShellQuote(cfg.File)
}

func (a *App) devCommand() *cobra.Command {
	return dev.Command(a.Console, dev.Node{
		Init: func(ctx context.Context, cfg config.Config) error {
			_, err := a.Init(ctx, cfg)
			return err
		},
		Run: a.runNode,
	})
}
