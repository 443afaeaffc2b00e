//go:build linux

// Package machine boots a real systemd in namespaces, for tests of what runs as a service. It needs root, and changes no
// setting of the real machine.
package machine

import (
	"bytes"
	"cmp"
	"context"
	"crypto/rand"
	_ "embed"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/mqcluster/mqcluster/internal/poll"
)

//go:embed boot.sh
var bootScript []byte

// These only guard against a hang.
const (
	bootTimeout    = 2 * time.Minute
	commandTimeout = 3 * time.Minute
)

// Config describes a machine. boot.sh explains Dir and Image.
type Config struct {
	Dir, Image string
	Name       string // the host name
	// Network is a command that runs its arguments in the machine's network namespace. Without it, the machine shares the caller's.
	Network []string
	// Target is the unit to boot into, and Await the one that is active when Boot returns. Both default to multi-user.target.
	Target, Await string
	// Env is added to the environment of Run.
	Env []string
}

// Machine is a systemd that runs, or has run.
type Machine struct {
	cfg    Config
	group  string
	boot   *exec.Cmd
	ended  chan struct{}
	output bytes.Buffer // of boot.sh, readable once it has ended
	kill   func() error
}

// Boot starts a machine. Unless it returns an error, the caller must call Kill.
func Boot(cfg Config) (*Machine, error) {
	const multiUser = "multi-user.target"
	m := &Machine{cfg: cfg, group: "mqcluster-test-" + cfg.Name + "-" + rand.Text(), ended: make(chan struct{})}
	m.kill = sync.OnceValue(m.killOnce)
	script := filepath.Join(cfg.Dir, "boot.sh")
	if err := errors.Join(os.MkdirAll(cfg.Dir, 0o755), os.WriteFile(script, bootScript, 0o644)); err != nil {
		return nil, err
	}
	command := slices.Concat(cfg.Network, []string{"unshare", "--mount", "sh", script, cfg.Dir, cfg.Name, m.group, cfg.Image, cmp.Or(cfg.Target, multiUser)})
	m.boot = exec.Command(command[0], command[1:]...)
	m.boot.Stdout, m.boot.Stderr = &m.output, &m.output
	m.boot.SysProcAttr = &syscall.SysProcAttr{Setpgid: true, Pdeathsig: syscall.SIGKILL}
	if err := m.boot.Start(); err != nil {
		return nil, fmt.Errorf("boot %s: %w", cfg.Name, err)
	}
	go func() { _ = m.boot.Wait(); close(m.ended) }()
	var err error
	poll.Until(bootTimeout, 50*time.Millisecond, func() bool {
		_, err = m.Run("systemctl", "is-active", cmp.Or(cfg.Await, multiUser))
		return err == nil || !m.Running()
	})
	if err != nil {
		return nil, fmt.Errorf("%s does not boot: %w: %s", cfg.Name, errors.Join(err, m.Kill()), &m.output)
	}
	return m, nil
}

// Running reports whether the machine has not ended.
func (m *Machine) Running() bool {
	select {
	case <-m.ended:
		return false
	default:
		return true
	}
}

// PID returns the process ID of the machine's systemd.
func (m *Machine) PID() (int, error) {
	children, err := os.ReadFile(fmt.Sprintf("/proc/%d/task/%[1]d/children", m.boot.Process.Pid))
	if err != nil {
		return 0, err
	}
	child := strings.TrimSpace(string(children))
	// Until it is systemd, the child is something that the script runs.
	if name, _ := os.ReadFile("/proc/" + child + "/comm"); string(name) != "systemd\n" {
		return 0, errors.New("the machine has no systemd yet")
	}
	return strconv.Atoi(child)
}

// Run runs a command on the machine as root, and returns its trimmed output. The error quotes its standard error.
func (m *Machine) Run(command ...string) (string, error) {
	pid, err := m.PID()
	if err != nil {
		return "", err
	}
	ctx, cancel := context.WithTimeout(context.Background(), commandTimeout)
	defer cancel()
	var stderr bytes.Buffer
	cmd := exec.CommandContext(ctx, "nsenter", slices.Concat([]string{
		"--target", strconv.Itoa(pid), "--all", "--root", "--wd", "env", "-i", "HOME=/root", "LC_ALL=C.UTF-8",
		"DEBIAN_FRONTEND=noninteractive", "PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin",
	}, m.cfg.Env, command)...)
	cmd.Stderr, cmd.WaitDelay = &stderr, time.Second
	out, err := cmd.Output()
	if err != nil {
		err = fmt.Errorf("%s: %w: %s", strings.Join(command, " "), err, strings.TrimSpace(stderr.String()))
	}
	return strings.TrimSpace(string(out)), err
}

// Kill ends every process of the machine at once, as a power cut does, and returns when they are gone. It can be repeated.
func (m *Machine) Kill() error { return m.kill() }

func (m *Machine) killOnce() error {
	_ = m.boot.Process.Kill() // It may have ended. --kill-child takes systemd along.
	const removeGroup = `mkdir -p "$1" && mount --make-rprivate / && mount -t cgroup2 cgroup2 "$1" && cd "$1" && [ ! -d "$2" ] || {
		echo 1 >"$2/cgroup.kill" && while grep -q 'populated 1' "$2/cgroup.events"; do sleep 0.05; done
		find "$2" -depth -type d -exec rmdir {} +; }`
	out, err := exec.Command("unshare", "--mount", "sh", "-c", removeGroup, "sh", filepath.Join(m.cfg.Dir, "groups"), m.group).CombinedOutput()
	<-m.ended
	if err != nil {
		return fmt.Errorf("remove the control groups of %s: %w: %s", m.cfg.Name, err, out)
	}
	return nil
}

// InstallDebian installs the Debian release of this machine's apt into a new directory. options are those of mmdebstrap.
func InstallDebian(dir string, options ...string) error {
	out, err := exec.Command("apt-get", "indextargets", "--format", "$(ORIGIN) $(CODENAME) $(COMPONENT) $(REPO_URI)", "Created-By: Packages").Output()
	if err != nil {
		return fmt.Errorf("ask apt for its mirrors: %w", err)
	}
	for line := range strings.Lines(string(out)) {
		if f := strings.Fields(line); len(f) == 4 && f[0] == "Debian" && f[2] == "main" && !strings.Contains(f[1], "-") {
			args := slices.Concat([]string{"--mount", "mmdebstrap", "--quiet", "--mode=root", "--dpkgopt=force-unsafe-io"}, options, []string{f[1], dir, f[3]})
			if out, err := exec.Command("unshare", args...).CombinedOutput(); err != nil {
				return fmt.Errorf("install Debian: %w\n%s", err, out)
			}
			return nil
		}
	}
	return fmt.Errorf("apt knows no Debian mirror, run apt-get update:\n%s", out)
}
