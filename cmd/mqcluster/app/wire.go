package app

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"syscall"

	"github.com/spf13/cobra"

	"github.com/mqcluster/mqcluster/bootstrap"
	"github.com/mqcluster/mqcluster/cmd/mqcluster/benchmark"
	"github.com/mqcluster/mqcluster/cmd/mqcluster/cli"
	"github.com/mqcluster/mqcluster/cmd/mqcluster/demo"
	"github.com/mqcluster/mqcluster/config"
	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/node"
)

// New returns the command line with its real dependencies. open is OpenNode, or a test's wrapper of it.
func New(console *cli.Console, build Build, open func(context.Context, config.Config, node.Deps) (Node, error)) *App {
	app := &App{Console: console, Build: build, NotifyReload: notifyHangups}
	app.Build.Level = fsm.Level
	app.Init = func(ctx context.Context, config config.Config) (bootstrap.InitResult, error) {
		return bootstrap.Init(ctx, config, app.errorLogger())
	}
	app.Join = func(ctx context.Context, config config.Config, options bootstrap.JoinOptions) (bootstrap.JoinResult, error) {
		return bootstrap.Join(ctx, config, options, app.errorLogger())
	}
	app.Open = func(ctx context.Context, config *config.Loaded, logger *slog.Logger, level *slog.LevelVar) (Node, error) {
		return open(ctx, config.Config, node.Deps{
			Logger: logger, Level: level, Version: app.Build.Version, Reread: config.Again,
			Fatal: func(err error) { exitOrRestart(ctx, logger, err) },
			Attend: func(wait func(report func([]string)) error) error {
				return app.serveProbesWhile(ctx, &config.Config, logger.With("node", config.Node.ID), awaitingRebuild, wait)
			},
		})
	}
	app.Extra = append(app.Extra, func() *cobra.Command { return benchmark.Command() }, demo.Command)
	return app
}

// OpenNode is node.Open with an interface as its result. A package that mentions a node.Node compiles the generic
// types of all its components again, so only this one does, and the function is not inlined into its callers.
//
//go:noinline
func OpenNode(ctx context.Context, cfg config.Config, deps node.Deps) (Node, error) {
	n, err := node.Open(ctx, cfg, deps)
	if err != nil {
		return nil, err
	}
	return n, nil
}

// errorLogger logs only errors, to standard error, for commands that work on a stopped node.
func (a *App) errorLogger() *slog.Logger {
	return slog.New(slog.NewTextHandler(a.Err, &slog.HandlerOptions{Level: slog.LevelError}))
}

// exitOrRestart ends the process after a fatal node error. A node that must be rebuilt restarts under the
// same process ID instead, so that it needs no supervisor, unless a signal has already asked it to stop.
func exitOrRestart(ctx context.Context, logger *slog.Logger, err error) {
	logger.Error("exiting to protect acknowledged data", "err", err)
	if errors.Is(err, node.ErrRebuild) && ctx.Err() == nil {
		err = fmt.Errorf("%w; automatic restart failed (%w): start the node manually", err, execSelf())
	}
	fmt.Fprintln(os.Stderr, "mqcluster:", err)
	os.Exit(1)
}

// execSelf replaces the process with a new run of the same command line. It returns only if it fails.
func execSelf() error {
	program, err := os.Executable()
	if err != nil {
		return err
	}
	return syscall.Exec(program, os.Args, os.Environ()) //nolint:gosec // this program, with its own arguments
}
