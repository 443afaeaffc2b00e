package main

import (
	"context"
	"io"
	"log/slog"
	"os"

	"github.com/mqcluster/mqcluster/bench"
	"github.com/mqcluster/mqcluster/configuration"
	"github.com/mqcluster/mqcluster/demo"
	"github.com/mqcluster/mqcluster/founding"
	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/node"
	"github.com/spf13/cobra"
)

// wire plugs package node and the other commands of the house into app.
func wire(app *App) {
	app.Build.Level = fsm.Level
	terse := slog.New(slog.NewTextHandler(os.Stderr, &slog.HandlerOptions{Level: slog.LevelError}))
	app.Init = func(ctx context.Context, config configuration.Config) (founding.InitResult, error) {
		return founding.Init(ctx, config, terse)
	}
	app.Join = func(ctx context.Context, config configuration.Config, options founding.JoinOptions) (founding.JoinResult, error) {
		return founding.Join(ctx, config, options, terse)
	}
	app.Inspect = founding.InspectSurvivor
	app.Recover = func(ctx context.Context, config configuration.Config) (*founding.Survivor, error) {
		return founding.Recover(ctx, config, terse)
	}
	app.Restore = func(ctx context.Context, config configuration.Config, in io.Reader, options founding.RestoreOptions) (founding.RestoreResult, error) {
		return founding.Restore(ctx, config, in, options, terse)
	}
	app.Open = func(ctx context.Context, config *configuration.Loaded, logger *slog.Logger, level *slog.LevelVar) (Node, error) {
		return node.Open(ctx, config.Config, node.Deps{
			Logger: logger, Level: level, Version: app.Build.Version, Reread: config.Again,
			Fatal: func(err error) { fatal(ctx, logger, err) },
		})
	}
	app.Extra = append(app.Extra, func() *cobra.Command { return bench.Command() }, demo.Command)
}
