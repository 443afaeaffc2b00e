package app

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"os"
	"strconv"
	"strings"
	"time"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/cmd/mqcluster/cli"
	"github.com/mqcluster/mqcluster/internal/units"
)

const (
	readinessPollInterval = 200 * time.Millisecond
	// A node that is waiting for its cluster is not stuck, so every extendInterval it asks systemd to allow
	// startExtension more time for the start.
	extendInterval = 10 * time.Second
	startExtension = time.Minute
)

// systemdNotifier sends a node's state to systemd: READY=1 once it is ready, WATCHDOG=1 while it responds,
// and STATUS= with the reasons why it is not ready. Without systemd it sends nothing.
type systemdNotifier struct {
	socket   string // $NOTIFY_SOCKET; empty without systemd
	log      *slog.Logger
	watchdog time.Duration // the interval between pings; 0 without a watchdog

	ready      bool
	status     string
	extendedAt time.Time
}

func newSystemdNotifier(env []string, log *slog.Logger) *systemdNotifier {
	return &systemdNotifier{socket: cli.Getenv(env, "NOTIFY_SOCKET"), log: log, watchdog: watchdogInterval(env)}
}

// notifyUntilStop keeps systemd informed until ctx ends, the node leaves the cluster, or it is told to stop.
func (s *systemdNotifier) notifyUntilStop(ctx context.Context, running Node) {
	pings := time.Tick(s.watchdog) // nil without a watchdog
	var probes <-chan time.Time
	if s.socket != "" {
		probes = time.Tick(readinessPollInterval)
		s.reportReadiness(running)
	}
	for {
		select {
		case <-ctx.Done():
			if !errors.Is(context.Cause(ctx), errRemoved) {
				s.log.Info("stopping on a signal")
			}
			return
		case <-running.Left():
			s.log.Info("stopping: this node has left the cluster")
			return
		case <-running.Asked():
			s.log.Info("stopping: requested by drain --stop")
			return
		case <-probes:
			s.reportReadiness(running)
		case <-pings:
			s.pingWatchdog(running)
		}
	}
}

// readinessReporter is a running Node or a pendingNode.
type readinessReporter interface{ Ready() api.Readiness }

// notifyWhilePending keeps systemd informed about a node that is not running yet, until done is closed.
func (s *systemdNotifier) notifyWhilePending(done <-chan struct{}, waiting readinessReporter) {
	if s.socket == "" {
		return
	}
	pings, probes := time.Tick(s.watchdog), time.Tick(readinessPollInterval)
	for {
		select {
		case <-done:
			return
		case <-probes:
			s.reportReadiness(waiting)
		case <-pings:
			s.pingWatchdog(waiting)
		}
	}
}

// reportReadiness sends readiness changes to systemd, and extends the start timeout until the node is ready.
func (s *systemdNotifier) reportReadiness(running readinessReporter) {
	var lines []string
	readiness := running.Ready()
	status := "serving"
	if !readiness.Ready() {
		status = "not ready: " + strings.Join(readiness.Reasons, "; ")
	}
	if readiness.Ready() && !s.ready {
		s.ready = true
		lines = append(lines, "READY=1")
	}
	if !s.ready && time.Since(s.extendedAt) >= extendInterval {
		s.extendedAt = time.Now()
		lines = append(lines, extendTimeoutMessage(startExtension))
	}
	if status != s.status {
		s.status = status
		lines = append(lines, "STATUS="+status)
	}
	if len(lines) > 0 {
		s.send(strings.Join(lines, "\n"))
	}
}

// pingWatchdog sends WATCHDOG=1 if the node is live. A deadlocked node never returns from Ready, so the ping
// is not sent and systemd kills the process.
func (s *systemdNotifier) pingWatchdog(running readinessReporter) {
	running.Ready()
	s.send("WATCHDOG=1")
}

// closeNode closes the node, and asks systemd to wait for up to limit. After that it returns an error and
// leaves the rest to the exit of the process, which loses no acknowledged data.
func (s *systemdNotifier) closeNode(running Node, limit time.Duration) error {
	s.send("STOPPING=1\nSTATUS=disconnecting clients\n" + extendTimeoutMessage(limit))
	closed := make(chan error, 1)
	go func() { closed <- running.Close() }()
	pings, timeout := time.Tick(s.watchdog), time.After(limit)
	for {
		select {
		case err := <-closed:
			return err
		case <-pings: // limit has replaced the liveness check.
			s.send("WATCHDOG=1")
		case <-timeout:
			return fmt.Errorf("the node did not stop within %s and was terminated; no acknowledged data is lost", units.FormatDuration(limit))
		}
	}
}

// extendTimeoutMessage returns the message that asks systemd to allow d from now for a start or stop.
func extendTimeoutMessage(d time.Duration) string {
	return fmt.Sprintf("EXTEND_TIMEOUT_USEC=%d", d.Microseconds())
}

func (s *systemdNotifier) send(state string) {
	if err := sdNotify(s.socket, state); err != nil {
		s.log.Warn("failed to notify systemd", "err", err)
	}
}

// sdNotify sends state to systemd's $NOTIFY_SOCKET, as sd_notify(3) does. It does nothing if socket is empty.
func sdNotify(socket, state string) error {
	if socket == "" {
		return nil
	}
	// A leading @ means an abstract socket, both to systemd and to package net.
	conn, err := net.DialUnix("unixgram", nil, &net.UnixAddr{Name: socket, Net: "unixgram"})
	if err != nil {
		return fmt.Errorf("notify systemd: %w", err)
	}
	defer conn.Close()
	if _, err := conn.Write([]byte(state)); err != nil {
		return fmt.Errorf("notify systemd: %w", err)
	}
	return nil
}

// watchdogInterval returns half of systemd's watchdog timeout, or 0 if this process has no watchdog.
func watchdogInterval(env []string) time.Duration {
	if pid := cli.Getenv(env, "WATCHDOG_PID"); pid != "" && pid != strconv.Itoa(os.Getpid()) {
		return 0
	}
	micros, err := strconv.ParseInt(cli.Getenv(env, "WATCHDOG_USEC"), 10, 64)
	if err != nil || micros <= 0 {
		return 0
	}
	return time.Duration(micros) * time.Microsecond / 2
}
