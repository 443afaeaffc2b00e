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
	"strings"
	"testing"

	"github.com/mqcluster/mqcluster/test/inprocess"
)

// command runs a command with the node's program.
func (n *Node) command(stdin string, args ...string) (string, error) {
	return runProgram(context.Background(), n.t, cmp.Or(n.Program, n.cluster.local.Program), n.cluster.local.Env, stdin, args...)
}

// command runs a command that belongs to no node.
func command(t *testing.T, stdin string, args ...string) (string, error) {
	return runProgram(context.Background(), t, program, nil, stdin, args...)
}

// commandBoth runs a command, and returns its standard output and standard error together.
func commandBoth(t *testing.T, args ...string) (string, error) {
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	var out bytes.Buffer
	err := execute(ctx, t, program, nil, "", &out, &out, args)
	if err != nil {
		err = fmt.Errorf("%w: %s", err, &out)
	}
	return out.String(), err
}

// runProgram returns a command's standard output. The error has the exit status and all of standard error.
func runProgram(ctx context.Context, t *testing.T, program string, env []string, stdin string, args ...string) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	var stdout, stderr bytes.Buffer
	err := execute(ctx, t, program, env, stdin, &stdout, &stderr, args)
	if err != nil {
		err = fmt.Errorf("%w: %s", err, bytes.TrimSpace(stderr.Bytes()))
	}
	return stdout.String(), err
}

// socketActor is how the audit log names the caller of a command. Only the kernel can tell its user.
func socketActor(t *testing.T) string {
	if inprocess.Of(t) != nil {
		return "unknown"
	}
	return fmt.Sprintf("uid %d", os.Getuid())
}

// execute runs a command until ctx ends: as a function call under inprocess.Test, and otherwise as a process.
func execute(ctx context.Context, t *testing.T, program string, env []string, stdin string, stdout, stderr io.Writer, args []string) error {
	env = append(os.Environ(), env...)
	if inprocess.Of(t) != nil {
		return inprocess.Command(onNetworkOf(ctx, t), env, strings.NewReader(stdin), stdout, stderr, args...)
	}
	cmd := exec.CommandContext(ctx, program, args...)
	cmd.Env, cmd.Stdin, cmd.Stdout, cmd.Stderr = env, strings.NewReader(stdin), stdout, stderr
	return cmd.Run()
}
