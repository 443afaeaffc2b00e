//go:build linux

package e2e

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"io"
	"os"
	"os/exec"
	"slices"
	"strings"
	"testing"

	"github.com/mqcluster/mqcluster/test/support/inprocess"
)

// command runs a command with the node's program.
func (n *Node) command(stdin string, args ...string) (string, error) {
	return runProgram(context.Background(), n.t, n.commandProgram(), n.cluster.local.Env, stdin, args...)
}

// commandProgram returns the binary that runs the node's commands, or "" for this source's own.
func (n *Node) commandProgram() string {
	if other := n.cluster.local.Program; n.Program == "" && other != program {
		return other
	}
	return n.Program
}

// command runs a command that belongs to no node.
func command(t *testing.T, stdin string, args ...string) (string, error) {
	return runProgram(context.Background(), t, "", nil, stdin, args...)
}

// commandBoth runs a command, and returns its standard output and standard error together.
func commandBoth(t *testing.T, args ...string) (string, error) {
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	var out bytes.Buffer
	err := execute(ctx, t, "", nil, "", &out, &out, args)
	if err != nil {
		err = fmt.Errorf("%w: %s", err, &out)
	}
	return out.String(), err
}

// runProgram returns a command's standard output. The error has the exit status and all of standard error.
func runProgram(ctx context.Context, t *testing.T, binary string, env []string, stdin string, args ...string) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	var stdout, stderr bytes.Buffer
	err := execute(ctx, t, binary, env, stdin, &stdout, &stderr, args)
	if err != nil {
		err = fmt.Errorf("%w: %s", err, bytes.TrimSpace(stderr.Bytes()))
	}
	return stdout.String(), err
}

// refusesCLI requires a command to fail with these words.
func (n *Node) refusesCLI(args []string, words ...string) {
	n.t.Helper()
	out, err := n.TryCLI("", args...)
	if err == nil {
		n.t.Errorf("%q was not refused: %s", args, out)
	}
	says(n.t, fmt.Sprint(err), words...)
}

// socketActor is how the audit log names the caller of a command. Only the kernel can tell its user.
func socketActor(t *testing.T) string {
	if inprocess.Of(t) != nil {
		return "unknown"
	}
	return fmt.Sprintf("uid %d", os.Getuid())
}

// needsProcess lists the commands that depend on their process: on its version, its signals or its memory limit.
var needsProcess = []string{"debug", "dev", "doctor", "import", "run", "upgrade", "version"}

// execute runs a command until ctx ends. Unless a binary is named, it is a function call where that makes no
// difference, because starting a process costs several times as much CPU time as most commands.
func execute(ctx context.Context, t *testing.T, binary string, env []string, stdin string, stdout, stderr io.Writer, args []string) error {
	isCall := inprocess.Of(t) != nil || binary == "" && len(env) == 0 && !slices.Contains(needsProcess, args[0])
	env = append(os.Environ(), env...)
	if isCall {
		return inprocess.Command(onNetworkOf(ctx, t), env, strings.NewReader(stdin), stdout, stderr, args...)
	}
	cmd := exec.CommandContext(ctx, cmp.Or(binary, program), args...)
	cmd.Env, cmd.Stdin, cmd.Stdout, cmd.Stderr = env, strings.NewReader(stdin), stdout, stderr
	return cmd.Run()
}
