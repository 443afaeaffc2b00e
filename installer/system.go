package installer

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"time"

	"github.com/mqcluster/mqcluster/internal/atomicfile"
	"github.com/mqcluster/mqcluster/internal/backoff"
)

// marker begins every file that this package writes. A file without it is the administrator's.
const marker = "Written by mqcluster"

// savedSuffix is added to the name of an administrator's file when it is replaced.
const savedSuffix = ".before-mqcluster"

// run runs a program and returns its standard output. The error quotes its standard error.
func run(ctx context.Context, args ...string) (string, error) { return runWithInput(ctx, "", args...) }

func runWithInput(ctx context.Context, input string, args ...string) (string, error) {
	var stderr bytes.Buffer
	cmd := exec.CommandContext(ctx, args[0], args[1:]...) //nolint:gosec // The callers name the programs, and no shell is involved.
	cmd.Dir, cmd.Stdin, cmd.Stderr, cmd.WaitDelay = "/", strings.NewReader(input), &stderr, time.Second
	cmd.Env = append(os.Environ(), "DEBIAN_FRONTEND=noninteractive")
	out, err := cmd.Output()
	if err != nil && !errors.Is(err, exec.ErrWaitDelay) {
		return string(out), fmt.Errorf("%s failed (%w): %s", strings.Join(args, " "), err, strings.TrimSpace(stderr.String()))
	}
	return strings.TrimSpace(string(out)), nil
}

func isInstalled(program string) bool {
	_, err := exec.LookPath(program)
	return err == nil
}

// systemctl runs systemctl for its effect or its exit code.
func systemctl(ctx context.Context, args ...string) error {
	_, err := run(ctx, append([]string{"systemctl", "--quiet"}, args...)...)
	return err
}

func isActive(ctx context.Context, unit string) bool { return systemctl(ctx, "is-active", unit) == nil }

func isEnabled(ctx context.Context, unit string) bool {
	return systemctl(ctx, "is-enabled", unit) == nil
}

// unitProperty returns a property of a unit, or "" if systemd does not answer.
func unitProperty(ctx context.Context, unit, name string) string {
	value, _ := run(ctx, "systemctl", "show", "--value", "--property="+name, unit)
	return value
}

// withJournal adds the last lines that a unit has logged to an error.
func withJournal(ctx context.Context, unit string, err error) error {
	lines, _ := run(ctx, "journalctl", "--no-pager", "--output=cat", "--lines=12", "--unit="+unit)
	return fmt.Errorf("%w\nThe journal of %s ends with:\n%s", err, unit, lines)
}

// file is the wanted content of a file.
type file struct {
	path, text string
	mode       fs.FileMode
}

func (f file) isCurrent() bool {
	text, err := os.ReadFile(f.path)
	return err == nil && string(text) == f.text
}

// write replaces the file atomically and durably, unless it is current.
func (f file) write() error {
	if f.isCurrent() {
		return nil
	}
	if err := os.MkdirAll(filepath.Dir(f.path), 0o755); err != nil { //nolint:gosec // Services of other users read these directories.
		return err
	}
	return atomicfile.Write(f.path, f.mode, []byte(f.text))
}

// replace is like write, but keeps an administrator's file beside the new one. undo brings the previous content back.
func (f file) replace() (undo func() error, err error) {
	previous, err := os.ReadFile(f.path)
	if errors.Is(err, fs.ErrNotExist) {
		return func() error { return os.Remove(f.path) }, f.write()
	}
	if err == nil && !isOurs(f.path) {
		err = file{f.path + savedSuffix, string(previous), 0o600}.write()
	}
	if err != nil {
		return nil, err
	}
	return file{f.path, string(previous), f.mode}.write, f.write()
}

// isOurs reports whether the file exists and was written by this package.
func isOurs(path string) bool {
	text, _ := os.ReadFile(path)
	return bytes.HasPrefix(text, []byte("# "+marker))
}

// haveSameContent reports whether two files can be read and are equal.
func haveSameContent(a, b string) bool {
	first, errA := os.ReadFile(a)
	second, errB := os.ReadFile(b)
	return errA == nil && errB == nil && bytes.Equal(first, second)
}

// permanent is an error after which await does not try again.
type permanent struct{ error }

const (
	pollInterval     = 500 * time.Millisecond
	progressInterval = 10 * time.Second
)

// await calls try until it succeeds, fails permanently, or the limit has passed. Meanwhile it prints why it waits.
func await(ctx context.Context, progress io.Writer, limit time.Duration, try func() error) error {
	start := time.Now()
	for printed := start; ; {
		err := try()
		if err == nil || errors.As(err, new(permanent)) || time.Since(start) > limit {
			return err
		}
		if time.Since(printed) >= progressInterval {
			printed = time.Now()
			fmt.Fprintf(progress, "still waiting after %v: %v\n", time.Since(start).Round(time.Second), err)
		}
		if !backoff.Sleep(ctx, pollInterval) {
			return errors.Join(ctx.Err(), err)
		}
	}
}
