//go:build linux

package harness

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"os/exec"
	"slices"
	"strings"
	"testing"

	"github.com/mqcluster/mqcluster/test/support/inprocess"
	"github.com/mqcluster/mqcluster/test/support/setup"
)

// Command runs a command with the node's program.
func (n *Node) Command(stdin string, args ...string) (string, error) {
	return RunProgram(context.Background(), n.T, n.commandProgram(), n.Cluster.Local.Env, stdin, args...)
}

// commandProgram returns the binary that runs the node's commands, or "" for this source's own.
func (n *Node) commandProgram() string {
	if other := n.Cluster.Local.Program; n.Program == "" && other != Program {
		return other
	}
	return n.Program
}

// Command runs a command that belongs to no node.
func Command(t *testing.T, stdin string, args ...string) (string, error) {
	return RunProgram(context.Background(), t, "", nil, stdin, args...)
}

// CommandBoth runs a command, and returns its standard output and standard error together.
func CommandBoth(t *testing.T, args ...string) (string, error) {
	ctx, cancel := context.WithTimeout(context.Background(), Patience)
	defer cancel()
	var out bytes.Buffer
	err := Execute(ctx, t, "", nil, "", &out, &out, args)
	if err != nil {
		err = fmt.Errorf("%w: %s", err, &out)
	}
	return out.String(), err
}

// RunProgram returns a command's standard output. The error has the exit status and all of standard error.
func RunProgram(ctx context.Context, t *testing.T, binary string, env []string, stdin string, args ...string) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, Patience)
	defer cancel()
	var stdout, stderr bytes.Buffer
	err := Execute(ctx, t, binary, env, stdin, &stdout, &stderr, args)
	if err != nil {
		err = fmt.Errorf("%w: %s", err, bytes.TrimSpace(stderr.Bytes()))
	}
	return stdout.String(), err
}

// RefusesCLI requires a command to fail with these words.
func (n *Node) RefusesCLI(args []string, words ...string) {
	n.T.Helper()
	out, err := n.TryCLI("", args...)
	if err == nil {
		n.T.Errorf("%q was not refused: %s", args, out)
	}
	Says(n.T, fmt.Sprint(err), words...)
}

// SocketActor is how the audit log names the caller of a command. Only the kernel can tell its user.
func SocketActor(t *testing.T) string {
	if inprocess.Of(t) != nil {
		return "unknown"
	}
	return fmt.Sprintf("uid %d", os.Getuid())
}

// needsProcess lists the commands that depend on their process: on its version, its signals or its memory limit.
var needsProcess = []string{"debug", "dev", "doctor", "import", "run", "upgrade", "version"}

// Execute runs a command until ctx ends. Unless a binary is named, it is a function call where that makes no
// difference, because starting a process costs several times as much CPU time as most commands.
func Execute(ctx context.Context, t *testing.T, binary string, env []string, stdin string, stdout, stderr io.Writer, args []string) error {
	isCall := inprocess.Of(t) != nil || binary == "" && len(env) == 0 && !slices.Contains(needsProcess, args[0])
	env = append(os.Environ(), env...)
	if isCall {
		return inprocess.Command(onNetworkOf(ctx, t), env, strings.NewReader(stdin), stdout, stderr, args...)
	}
	cmd := exec.CommandContext(ctx, cmp.Or(binary, Program), args...)
	cmd.Env, cmd.Stdin, cmd.Stdout, cmd.Stderr = env, strings.NewReader(stdin), stdout, stderr
	return cmd.Run()
}

func DecodeJSON(t *testing.T, text string, v any) {
	t.Helper()
	if err := json.Unmarshal([]byte(text), v); err != nil {
		t.Fatalf("%v in %q", err, text)
	}
}

func FileContent(t *testing.T, path string) []byte {
	t.Helper()
	data, err := os.ReadFile(path)
	setup.Must(t, err)
	return data
}

// ReportCase is a command, with | between its arguments, and a part of what it must print to either stream.
type ReportCase struct {
	Command string
	Fails   bool
	Want    string
}

func (n *Node) CheckReports(t *testing.T, cases []ReportCase) {
	t.Helper()
	for _, tt := range cases {
		out, err := CommandBoth(t, append(strings.Split(tt.Command, "|"), "--data-dir", n.Dir)...)
		if (err != nil) != tt.Fails || strings.Count(out, tt.Want) != 1 {
			t.Errorf("%s: want failure %v and %q once, got %v:\n%s", tt.Command, tt.Fails, tt.Want, err, out)
		}
	}
}
