// Command mqcluster runs a node and administers a cluster. Package app has its subcommands.
package main

import (
	"os"

	"github.com/mqcluster/mqcluster/cmd/mqcluster/app"
	"github.com/mqcluster/mqcluster/cmd/mqcluster/cli"
)

func main() {
	console := &cli.Console{In: os.Stdin, Out: os.Stdout, Err: os.Stderr, Env: os.Environ()}
	ctx, stop := app.SignalContext()
	code := app.New(console, readBuild(), app.OpenNode).Main(ctx, os.Args[1:])
	stop()
	os.Exit(code)
}
