package inprocess

import (
	"bytes"
	"context"
	"crypto"
	"fmt"
	"io"
	"os"
	"runtime"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/mqcluster/mqcluster/cmd/mqcluster/app"
	"github.com/mqcluster/mqcluster/cmd/mqcluster/cli"
	"github.com/mqcluster/mqcluster/config"
	"github.com/mqcluster/mqcluster/internal/sockets"
	"github.com/mqcluster/mqcluster/node"
	mtls "github.com/mqcluster/mqcluster/tls"
)

// build is the version that nodes and commands report.
var build = app.Build{Version: "v0.0.0-test", Go: runtime.Version()}

// ExitError is the error of a command whose exit code is not 0. It reads like exec.ExitError.
type ExitError int

func (e ExitError) Error() string { return fmt.Sprintf("exit status %d", int(e)) }

// ExitCode returns the command's exit code.
func (e ExitError) ExitCode() int { return int(e) }

// Command runs a command line as a function call, with the sockets of ctx. When ctx ends, the command is
// interrupted as by Ctrl-C. For a node that is meant to keep running, use Bubble.Start.
func Command(ctx context.Context, env []string, stdin io.Reader, stdout, stderr io.Writer, args ...string) error {
	console := &cli.Console{In: stdin, Out: stdout, Err: stderr, Env: env}
	program := app.New(console, build, openNode)
	program.NotifyReload = func(chan<- os.Signal) func() { return func() {} }
	if code := program.Main(ctx, args); code != 0 {
		return ExitError(code)
	}
	return nil
}

// openNode is app.OpenNode with leases that follow the virtual clock.
func openNode(ctx context.Context, cfg config.Config, deps node.Deps) (app.Node, error) {
	deps.Now = func() time.Duration { return time.Since(time.Unix(0, 0)) }
	deps.NewServerKeys = func() ([]crypto.Signer, error) {
		keys, _ := serverKeys.LoadOrStore(cfg.Node.ID, sync.OnceValues(mtls.NewServerKeys))
		shared, err := keys.(func() ([]crypto.Signer, error))()
		return slices.Clone(shared), err
	}
	return app.OpenNode(ctx, cfg, deps)
}

// serverKeys lets the nodes of all tests that have one ID share their first RSA key, which is costly to generate.
var serverKeys sync.Map

// Output implements localcluster.Runner.
func (b *Bubble) Output(ctx context.Context, env []string, stdin string, args ...string) (string, error) {
	var stdout, stderr bytes.Buffer
	err := Command(sockets.WithStack(ctx, b.client), env, strings.NewReader(stdin), &stdout, &stderr, args...)
	if err != nil {
		err = fmt.Errorf("%w: %s", err, bytes.TrimSpace(stderr.Bytes()))
	}
	return stdout.String(), err
}
