//go:build linux

package e2e

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/mqcluster/mqcluster/test/harness"
	"github.com/mqcluster/mqcluster/test/support/setup"
)

// A desk is a working directory of a user who is not root, with bin/mqcluster and the Makefile
// in it. It uses the default ports, so it belongs in a test that is inOwnNetwork.
type desk struct {
	t    *testing.T
	dir  string
	temp string // TMPDIR
	env  []string
	user *syscall.Credential // nil: the one who runs the tests
}

func newDesk(t *testing.T, name string) *desk {
	t.Helper()
	// Not t.TempDir, whose parent only this user can enter.
	top, err := os.MkdirTemp("", "desk-")
	setup.Must(t, err)
	t.Cleanup(func() { _ = os.RemoveAll(top) })
	d := &desk{t: t, dir: filepath.Join(top, name), temp: top}
	// GO=true: make has nothing to build.
	d.env = []string{"PATH=" + os.Getenv("PATH"), "HOME=" + top, "TMPDIR=" + top, "GO=true"}
	d.check(os.MkdirAll(d.path("bin"), 0o755))
	d.check(os.WriteFile(d.path("bin/mqcluster"), []byte(d.read(absolute(t, harness.Program))), 0o755))
	d.check(os.WriteFile(d.path("Makefile"), []byte(d.read(absolute(t, "../../Makefile"))), 0o644))
	// A namespace with one user ID was created by a user who is not root.
	if ids := strings.Fields(d.read("/proc/self/uid_map")); ids[2] != "1" {
		d.user = &syscall.Credential{Uid: 65534, Gid: 65534}
		if out, err := harness.Shell(t, harness.Patience, "chown", "-R", "65534:65534", top); err != nil {
			t.Fatal(err, out)
		}
	}
	return d
}

func (d *desk) check(err error) {
	d.t.Helper()
	setup.Must(d.t, err)
}

func (d *desk) path(name string) string {
	if filepath.IsAbs(name) {
		return name
	}
	return filepath.Join(d.dir, name)
}

func (d *desk) read(name string) string {
	d.t.Helper()
	text := harness.FileContent(d.t, d.path(name))
	return string(text)
}

// A terminal is a shell that runs a command line.
type terminal struct {
	*desk
	line, screen string
	cmd          *exec.Cmd
	ended        chan struct{}
}

// start types a command line into a new terminal whose working directory is dir.
func (d *desk) start(dir, line string) *terminal {
	d.t.Helper()
	screen, err := os.CreateTemp(d.temp, "screen")
	d.check(err)
	defer screen.Close()
	// As in a terminal, no signal is ignored, even if the tests run under nohup.
	shell := exec.Command("env", "--default-signal", "bash", "-ec", line)
	term := &terminal{desk: d, line: line, screen: screen.Name(), cmd: shell, ended: make(chan struct{})}
	term.cmd.Dir, term.cmd.Env, term.cmd.Stdout, term.cmd.Stderr = dir, d.env, screen, screen
	term.cmd.SysProcAttr = &syscall.SysProcAttr{Credential: d.user, Setpgid: true}
	d.check(term.cmd.Start())
	go func() {
		defer close(term.ended)
		_ = term.cmd.Wait() // see ProcessState
	}()
	d.t.Cleanup(func() { term.end(syscall.SIGKILL) })
	return term
}

func (term *terminal) running() bool {
	select {
	case <-term.ended:
		return false
	default:
		return true
	}
}

func (term *terminal) text() string { return term.read(term.screen) }

// wait returns the exit code.
func (term *terminal) wait() int {
	term.t.Helper()
	harness.Await(term.t, 2*harness.Patience, func() bool { return !term.running() }, func() string { return term.line + " does not end:\n" + term.text() })
	return term.cmd.ProcessState.ExitCode()
}

// end signals the process group, as a terminal does, and returns the exit code.
func (term *terminal) end(signal syscall.Signal) int {
	term.t.Helper()
	if term.running() {
		_ = syscall.Kill(-term.cmd.Process.Pid, signal) // it may end at the same time
	}
	return term.wait()
}

func (term *terminal) awaitText(words string) string {
	term.t.Helper()
	harness.Await(term.t, 2*harness.Patience, func() bool { return !term.running() || strings.Contains(term.text(), words) }, term.text)
	text := term.text()
	if !strings.Contains(text, words) {
		term.t.Fatalf("%s ended without printing %q:\n%s", term.line, words, text)
	}
	return text
}

// run runs a command line that must succeed, and returns what it printed.
func (d *desk) run(dir, line string) string {
	d.t.Helper()
	term := d.start(dir, line)
	if code := term.wait(); code != 0 {
		d.t.Fatalf("%s: exit code %d:\n%s", line, code, term.text())
	}
	return term.text()
}

// refused runs a command line that must fail with these words.
func (d *desk) refused(line, words string) {
	d.t.Helper()
	term := d.start(d.dir, line)
	if code := term.wait(); code == 0 || !strings.Contains(term.text(), words) {
		d.t.Errorf("%s: exit code %d, want a failure with %q:\n%s", line, code, words, term.text())
	}
}

// deliver repeats a publish command until the subscriber, which may still be connecting, prints the words.
func (term *terminal) deliver(dir, publish, words string) {
	term.t.Helper()
	harness.Await(term.t, 2*harness.Patience, func() bool {
		term.run(dir, publish)
		return !term.running() || strings.Contains(term.text(), words)
	}, term.text)
	term.awaitText(words)
}
