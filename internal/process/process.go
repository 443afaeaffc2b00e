// Package process runs child processes that log to files and die with their parent, and finds free ports for
// them.
package process

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"os"
	"os/exec"
	"runtime"
	"strings"
	"sync/atomic"
	"syscall"
	"time"
)

// Process is a child process that was started. A nil Process counts as not running.
type Process struct {
	name, logFile string
	pid           int
	signal        func(syscall.Signal) error
	exited        chan struct{}
	// These are set before exited is closed.
	exitCode int
	state    string
}

// Simulate returns a Process without a PID for a program that runs inside this process. The program has
// ended when run returns its exit code, which is -1 if it was killed.
func Simulate(name, logFile string, signal func(syscall.Signal) error, run func() int) *Process {
	p := &Process{name: name, logFile: logFile, signal: signal, exited: make(chan struct{})}
	go func() {
		defer close(p.exited)
		p.exitCode = run()
		p.state = fmt.Sprintf("exit status %d", p.exitCode)
	}()
	return p
}

// Start starts a program with the environment env, or with that of this process if env is nil. Its output is
// appended to logFile. The terminal's Ctrl-C does not reach it.
func Start(logFile string, env []string, program string, args ...string) (*Process, error) {
	out, err := os.OpenFile(logFile, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	if err != nil {
		return nil, err
	}
	defer out.Close()
	cmd := exec.Command(program, args...)
	p := &Process{name: cmd.Path, logFile: logFile, exited: make(chan struct{})}
	p.signal = func(s syscall.Signal) error { return cmd.Process.Signal(s) }
	cmd.Stdout, cmd.Stderr, cmd.Env, cmd.SysProcAttr = out, out, env, attributes()
	started := make(chan error, 1)
	go func() {
		// Linux sends Pdeathsig when the thread that started the child exits, so that thread must outlive it.
		runtime.LockOSThread()
		defer runtime.UnlockOSThread()
		defer close(p.exited)
		if err := cmd.Start(); err != nil {
			started <- err
			return
		}
		p.pid = cmd.Process.Pid
		started <- nil
		_ = cmd.Wait() // Its error repeats the exit status.
		p.exitCode, p.state = cmd.ProcessState.ExitCode(), cmd.ProcessState.String()
	}()
	return p, <-started
}

// PID returns the process ID, or 0 if the process is not running.
func (p *Process) PID() int {
	if !p.Running() {
		return 0
	}
	return p.pid
}

// Exited returns a channel that is closed when the process has exited.
func (p *Process) Exited() <-chan struct{} { return p.exited }

// State waits until the process has exited, and describes how, such as "exit status 1".
func (p *Process) State() string {
	<-p.exited
	return p.state
}

// ExitCode waits until the process has exited, and returns its exit code, or -1 if a signal ended it.
func (p *Process) ExitCode() int {
	<-p.exited
	return p.exitCode
}

// Running reports whether the process has not exited. One that is paused by a signal counts as running.
func (p *Process) Running() bool {
	if p == nil {
		return false
	}
	select {
	case <-p.exited:
		return false
	default:
		return true
	}
}

// ExitError returns nil while the process runs, and afterwards an error with its exit status and last line of
// output. The error has no subject, so that the caller can put a name before it.
func (p *Process) ExitError() error {
	if p == nil || p.Running() {
		return nil
	}
	text, _ := os.ReadFile(p.logFile) // the exit status is reported even if this fails
	return fmt.Errorf("ended by itself (%s): %s; its log is %s", p.State(), lastLine(text), p.logFile)
}

// Signal sends s to the process.
func (p *Process) Signal(s syscall.Signal) error { return p.signal(s) }

// Kill sends SIGKILL if the process is running, and waits until it has exited.
func (p *Process) Kill() {
	if p.Running() {
		_ = p.signal(syscall.SIGKILL) // it may end at the same time
		<-p.exited
	}
}

// Stop sends SIGTERM to all processes and waits. It kills those that exceed the timeout, and returns an
// error.
func Stop(timeout time.Duration, all ...*Process) error {
	for _, p := range all {
		if p.Running() {
			_ = p.Signal(syscall.SIGTERM) // it may end at the same time
			_ = p.Signal(syscall.SIGCONT) // a paused process cannot handle SIGTERM
		}
	}
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	var errs []error
	for _, p := range all {
		if !p.Running() {
			continue
		}
		select {
		case <-p.exited:
		case <-ctx.Done():
			p.Kill()
			errs = append(errs, fmt.Errorf("%s did not end in %v and was killed: see %s", p.name, timeout, p.logFile))
		}
	}
	return errors.Join(errs...)
}

// Find returns the path of a program in PATH or in /usr/sbin, where Debian installs servers.
func Find(program string) (string, error) {
	path, err := exec.LookPath(program)
	if err != nil {
		path, err = exec.LookPath("/usr/sbin/" + program)
	}
	if err != nil {
		err = fmt.Errorf("%s is not installed (apt-get install %s): %w", program, program, err)
	}
	return path, err
}

// Output runs a program to completion and returns its standard output. If the program fails, the error is the
// last line of its standard error, if there is any.
func Output(ctx context.Context, env []string, stdin, program string, args ...string) (string, error) {
	cmd := exec.CommandContext(ctx, program, args...)
	var out, stderr bytes.Buffer
	cmd.Env, cmd.Stdin, cmd.Stdout, cmd.Stderr = env, strings.NewReader(stdin), &out, &stderr
	cmd.SysProcAttr = attributes()
	err := cmd.Run()
	if text := lastLine(stderr.Bytes()); err != nil && text != "" {
		err = errors.New(text)
	}
	return out.String(), err
}

func lastLine(text []byte) string {
	text = bytes.TrimSpace(text)
	return string(text[bytes.LastIndexByte(text, '\n')+1:])
}

// FreeAddresses uses portCount ports from firstPort. They are below the ephemeral range, so no outgoing
// connection can take a program's port while it restarts.
const firstPort, portCount = 10000, 22000

// nextPort cycles through the range, so that a port which was just returned is not returned again.
var nextPort atomic.Uint32

func init() { nextPort.Store(rand.Uint32N(portCount)) }

// FreeAddresses returns n loopback addresses (host:port) on which nothing is listening.
func FreeAddresses(n int) (all []string, err error) {
	for range portCount {
		if len(all) == n {
			return all, nil
		}
		address := fmt.Sprintf("127.0.0.1:%d", firstPort+nextPort.Add(1)%portCount)
		if l, err := net.Listen("tcp", address); err == nil {
			l.Close()
			all = append(all, address)
		}
	}
	return nil, fmt.Errorf("no port of 127.0.0.1 between %d and %d is free: stop what uses them", firstPort, firstPort+portCount)
}
