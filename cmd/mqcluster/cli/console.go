// Package cli has what the mqcluster commands share: input and output, flags and usage errors, tables,
// password input, and the connection to a node's API.
package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/mqcluster/mqcluster/internal/redact"
	"github.com/mqcluster/mqcluster/internal/sockets"
)

// Console holds a command's standard streams and environment, so that tests can run it in-process.
type Console struct {
	In       io.Reader
	Out, Err io.Writer
	Env      []string

	zone *time.Location // nil unless the user has chosen a time zone
	// flags holds the names of the long flags on the command line. It is nil outside of Run.
	flags map[pflag.NormalizedName]bool
}

// mayUseFlag reports whether the command line has a long flag, or is not known.
func (a *Console) mayUseFlag(name string) bool {
	return a.flags == nil || a.flags[pflag.NormalizedName(name)]
}

// Getenv returns the last value of a variable in env, or "" if there is none.
func Getenv(env []string, name string) string {
	value := ""
	for _, entry := range env {
		if text, found := strings.CutPrefix(entry, name+"="); found {
			value = text
		}
	}
	return value
}

// Run executes args on the command tree, prints any error, and returns the exit code: 0 for success, 2 for
// a UsageError, 3 for ErrDrift, 78 for a NoNodeError, and otherwise 1.
func (a *Console) Run(ctx context.Context, tree func() *cobra.Command, args []string) int {
	a.Out, a.Err = NewEscapingWriter(a.Out), NewEscapingWriter(a.Err)
	a.flags = map[pflag.NormalizedName]bool{}
	for _, arg := range args {
		if flag, long := strings.CutPrefix(arg, "--"); long {
			name, _, _ := strings.Cut(flag, "=")
			a.flags[NormalizeFlag(nil, name)] = true
		}
	}
	root := tree()
	a.flags = nil
	root.SetIn(a.In)
	root.SetOut(a.RawOut()) // The demo needs escape sequences to draw its screen.
	root.SetErr(a.Err)
	root.SetFlagErrorFunc(wrapFlagError)
	root.SilenceErrors, root.SilenceUsage = true, true
	root.SetArgs(args)
	if len(args) > 0 && strings.HasPrefix(args[0], cobra.ShellCompRequestCmd) {
		registerCompletions(root)
	}
	err := root.ExecuteContext(ctx)
	if failed := a.Out.(*escapingWriter).firstErr.Load(); err == nil && failed != nil {
		err = fmt.Errorf("cannot print the result: %w", *failed)
	}
	if err == nil {
		return 0
	}
	fmt.Fprintln(a.Err, "mqcluster:", redact.Text(Explain(err)))
	if errors.As(err, new(UsageError)) {
		return 2
	}
	if errors.Is(err, ErrDrift) {
		return 3
	}
	if errors.As(err, new(NoNodeError)) {
		return 78
	}
	return 1
}

// Explain returns the text of err for the user. For a failure to listen on an address, it adds the remedy.
func Explain(err error) string {
	return strings.TrimPrefix(sockets.Explain(err), "Error: ")
}
