package app

import (
	"bytes"
	"context"
	"encoding/json"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/cmd/mqcluster/cli"
	"github.com/mqcluster/mqcluster/config"
	"github.com/mqcluster/mqcluster/internal/poll"
	"github.com/mqcluster/mqcluster/test/support/require"
)

// stubNode is a Node without a network.
type stubNode struct {
	left  chan struct{}
	asked chan struct{}
	hang  chan struct{} // Close waits for it, if there is one
	ready atomic.Bool
	// applied is how often it was to read its configuration again.
	applied atomic.Int32
}

func (s *stubNode) Left() <-chan struct{}  { return s.left }
func (s *stubNode) Asked() <-chan struct{} { return s.asked }
func (s *stubNode) Config() *config.Config {
	c := config.Defaults()
	return &c
}
func (s *stubNode) ApplyConfig(context.Context, api.ConfigRequest) (api.ConfigResult, error) {
	s.applied.Add(1)
	return api.ConfigResult{}, nil
}
func (s *stubNode) Ready() api.Readiness {
	if !s.ready.Load() {
		return api.Readiness{Serving: true, Reasons: []string{"no lease"}}
	}
	return api.Readiness{Lease: true, CaughtUp: true, Serving: true}
}
func (s *stubNode) Close() error {
	if s.hang != nil {
		<-s.hang
	}
	return nil
}

// What systemd hears of a node from its start to its end.
func TestNotify(t *testing.T) {
	socket := filepath.Join(t.TempDir(), "n")
	systemd, err := net.ListenUnixgram("unixgram", &net.UnixAddr{Name: socket, Net: "unixgram"})
	require.NoError(t, err)
	defer systemd.Close()
	stub := &stubNode{left: make(chan struct{}), hang: make(chan struct{})}
	app := fakeApp()
	app.Env = []string{"NOTIFY_SOCKET=" + socket, "WATCHDOG_USEC=2000", "MQCLUSTER_NODE_ID=a", "MQCLUSTER_MESH_LISTEN=127.0.0.1:7883"}
	app.Err = &bytes.Buffer{}
	app.Open = func(context.Context, *config.Loaded, *slog.Logger, *slog.LevelVar) (Node, error) {
		return stub, nil
	}
	ended := make(chan int, 1)
	go func() { ended <- app.Main(t.Context(), []string{"run"}) }()
	hear := func() string {
		t.Helper()
		require.NoError(t, systemd.SetReadDeadline(time.Now().Add(10*time.Second)))
		text := make([]byte, 100)
		n, err := systemd.Read(text)
		require.NoError(t, err)
		return string(text[:n])
	}
	if got, want := hear(), "EXTEND_TIMEOUT_USEC=60000000\nSTATUS=not ready: no lease"; got != want {
		t.Errorf("first %q, want %q", got, want)
	}
	// It is alive, and not ready as long as /readyz does not say so.
	if got := hear(); got != "WATCHDOG=1" {
		t.Errorf("before it is ready %q", got)
	}
	stub.ready.Store(true)
	after := func(want string) {
		t.Helper()
		got := hear()
		for got == "WATCHDOG=1" {
			got = hear()
		}
		if got != want {
			t.Errorf("%q, want %q", got, want)
		}
	}
	after("READY=1\nSTATUS=serving")
	if got := hear(); got != "WATCHDOG=1" {
		t.Errorf("then %q", got)
	}
	// It is started once, whatever comes later.
	stub.ready.Store(false)
	after("STATUS=not ready: no lease")
	stub.ready.Store(true)
	after("STATUS=serving")
	close(stub.left)
	// As long as the drain may take, and what is left over for the rest.
	after("STOPPING=1\nSTATUS=disconnecting clients\nEXTEND_TIMEOUT_USEC=35000000")
	// A drain that takes longer than the watchdog's time is not the end.
	if got := hear(); got != "WATCHDOG=1" {
		t.Errorf("while it stops %q", got)
	}
	close(stub.hang)
	if code := <-ended; code != 0 {
		t.Errorf("exit code %d", code)
	}
}

func TestExitCodeWithoutANode(t *testing.T) {
	for socket, want := range map[string]int{"": 1, "@systemd": 78} {
		app := fakeApp()
		app.Env = []string{"MQCLUSTER_NODE_ID=a", "MQCLUSTER_MESH_LISTEN=127.0.0.1:7883", "NOTIFY_SOCKET=" + socket}
		app.Err = &bytes.Buffer{}
		if code := app.Main(t.Context(), []string{"run", "--data-dir", t.TempDir()}); code != want {
			t.Errorf("NOTIFY_SOCKET=%s: exit code %d, want %d: %s", socket, code, want, app.Err)
		}
	}
}

func TestHangup(t *testing.T) {
	stub := &stubNode{left: make(chan struct{})}
	app := fakeApp()
	app.Env = []string{"MQCLUSTER_NODE_ID=a", "MQCLUSTER_MESH_LISTEN=127.0.0.1:7883"}
	app.Err = &bytes.Buffer{}
	app.Open = func(context.Context, *config.Loaded, *slog.Logger, *slog.LevelVar) (Node, error) {
		return stub, syscall.Kill(os.Getpid(), syscall.SIGHUP) // one that comes early counts, too
	}
	ended := make(chan int, 1)
	go func() { ended <- app.Main(t.Context(), []string{"run"}) }()
	if !poll.Until(10*time.Second, time.Millisecond, func() bool { return stub.applied.Load() != 0 }) {
		t.Fatal("the configuration is not read again")
	}
	close(stub.left)
	if code := <-ended; code != 0 {
		t.Errorf("exit code %d", code)
	}
}

func TestWatchdogInterval(t *testing.T) {
	for _, test := range []struct {
		env  []string
		want time.Duration
	}{
		{nil, 0},
		{[]string{"WATCHDOG_USEC=3000000"}, 1500 * time.Millisecond},
		{[]string{"WATCHDOG_USEC=3000000", "WATCHDOG_PID=1"}, 0},
		{[]string{"WATCHDOG_USEC=x"}, 0},
	} {
		if got := watchdogInterval(test.env); got != test.want {
			t.Errorf("%v: %s", test.env, got)
		}
	}
}

// readyFunc is a node that is asked only whether it is ready.
type readyFunc func() api.Readiness

func (f readyFunc) Ready() api.Readiness { return f() }

// A deadlocked node is not kept alive by its command line, because a ping follows only after the node has answered.
func TestWatchdogStopsWithTheNode(t *testing.T) {
	path := filepath.Join(t.TempDir(), "notify")
	systemd, err := net.ListenPacket("unixgram", path)
	require.NoError(t, err)
	defer systemd.Close()
	s := newSystemdNotifier([]string{"NOTIFY_SOCKET=" + path}, slog.New(slog.DiscardHandler))
	s.pingWatchdog(readyFunc(func() api.Readiness {
		s.send("the node answers")
		return api.Readiness{}
	}))
	require.NoError(t, systemd.SetReadDeadline(time.Now().Add(time.Minute)))
	for _, want := range []string{"the node answers", "WATCHDOG=1"} {
		buf := make([]byte, 100)
		if n, _, err := systemd.ReadFrom(buf); err != nil || string(buf[:n]) != want {
			t.Errorf("got %q (%v), want %q", buf[:n], err, want)
		}
	}
}

func TestCloseIsBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		stub := &stubNode{hang: make(chan struct{})}
		before := time.Now()
		err := newSystemdNotifier(nil, slog.New(slog.DiscardHandler)).closeNode(stub, 30*time.Second)
		if err == nil || !strings.Contains(err.Error(), "did not stop within 30s") || time.Since(before) != 30*time.Second {
			t.Errorf("%v after %s", err, time.Since(before))
		}
		close(stub.hang)
	})
}

func TestLog(t *testing.T) {
	for _, test := range []struct {
		name   string
		config config.Log
		env    []string
		check  func(line string) bool
	}{
		{"text", config.Log{Format: "text", Level: "info", Output: "stderr"}, nil, func(line string) bool {
			return strings.HasPrefix(line, "time=") && strings.HasSuffix(line, "level=WARN msg=hello node=a g.k=v\n")
		}},
		{"json", config.Log{Format: "json", Level: "info", Output: "stderr"}, nil, func(line string) bool {
			var record struct{ Time, Level, Msg, Node string }
			return json.Unmarshal([]byte(line), &record) == nil && record.Level == "WARN" && record.Msg == "hello" && record.Node == "a" && record.Time != ""
		}},
		{"journald", config.Log{Format: "text", Level: "info", Output: "journald"}, nil, func(line string) bool {
			return line == "<4>level=WARN msg=hello node=a g.k=v\n"
		}},
		{"under systemd", config.Log{Format: "text", Level: "info", Output: "stderr"}, []string{"JOURNAL_STREAM=8:1"}, func(line string) bool {
			return line == "<4>level=WARN msg=hello node=a g.k=v\n"
		}},
	} {
		t.Run(test.name, func(t *testing.T) {
			var out bytes.Buffer
			app := &App{Console: &cli.Console{Err: &out, Env: test.env}}
			logger, done, err := app.openLog(test.config, new(slog.LevelVar))
			require.NoError(t, err)
			defer done()
			logger.Debug("not this")
			logger.With("node", "a").WithGroup("g").Warn("hello", "k", "v")
			if !test.check(out.String()) {
				t.Errorf("%q", out.String())
			}
		})
	}
}

// A token is read whatever program saved it.
func TestSavedToken(t *testing.T) {
	path := filepath.Join(t.TempDir(), "file")
	for _, text := range []string{"token\n", "\xef\xbb\xbftoken\r\n", "\xff\xfet\x00o\x00k\x00e\x00n\x00\n\x00"} {
		require.NoError(t, os.WriteFile(path, []byte(text), 0o600))
		if got, err := (&App{}).readJoinToken("", path); got != "token" || err != nil {
			t.Errorf("%q: %q, %v", text, got, err)
		}
	}
	require.NoError(t, os.WriteFile(path, []byte("#\n\xe4"), 0o600))
	if got, err := (&App{}).readJoinToken("", path); err == nil || !strings.Contains(err.Error(), "is not UTF-8: see line 2") {
		t.Errorf("a token in an old code page: %q, %v", got, err)
	}
}
