package inprocess

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"runtime"
	"strings"

	"github.com/mqcluster/mqcluster/cmd/mqcluster/app"
	"github.com/mqcluster/mqcluster/cmd/mqcluster/cli"
	"github.com/mqcluster/mqcluster/internal/sockets"
)

// build is the version that nodes and commands report.
var build = app.Build{Version: "v0.0.0-test", Go: runtime.Version()}

// ExitError is the error of a command whose exit code is not 0. It reads like exec.ExitError.
type ExitError int

func (e ExitError) Error() string { return fmt.Sprintf("exit status %d", int(e)) }

// ExitCode returns the command's exit code.
func (e ExitError) ExitCode() int { return int(e) }

// Command runs a command line other than run as a function call. It uses the sockets of ctx, so it also works
// with real processes. When ctx ends, the command is interrupted as by Ctrl-C.
func Command(ctx context.Context, env []string, stdin io.Reader, stdout, stderr io.Writer, args ...string) error {
	console := &cli.Console{In: stdin, Out: stdout, Err: stderr, Env: env}
	if code := app.New(console, build, nil).Main(ctx, args); code != 0 {
		return ExitError(code)
	}
	return nil
}

// Output implements localcluster.Runner.
func (b *Bubble) Output(ctx context.Context, env []string, stdin string, args ...string) (string, error) {
	var stdout, stderr bytes.Buffer
	err := Command(sockets.WithStack(ctx, b.client), env, strings.NewReader(stdin), &stdout, &stderr, args...)
	if err != nil {
		err = fmt.Errorf("%w: %s", err, bytes.TrimSpace(stderr.Bytes()))
	}
	return stdout.String(), err
}
