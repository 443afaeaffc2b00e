//go:build linux

package interop

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/internal/localcluster"
	"github.com/mqcluster/mqcluster/internal/poll"
	"github.com/mqcluster/mqcluster/internal/process"
	"github.com/mqcluster/mqcluster/test/support/rawmqtt"
	"github.com/mqcluster/mqcluster/test/support/setup"
)

// broker is one that is asked: mosquitto, or mqcluster of one node or of three. Anybody
// may do everything there.
type broker struct {
	name  string
	nodes []*node
}

// node is one process of a broker.
type node struct {
	t       *testing.T
	tcp     string // address for clients
	ws, wss string // for those that come over WebSocket, which startMosquitto does not set up

	ours      *localcluster.Node // nil for mosquitto, which has the fields below
	dir       string
	mosquitto *process.Process
}

// names are those of the brokers, the judge first.
var names = []string{"mosquitto", "one", "three"}

// start starts a broker, which ends with the test.
func start(t *testing.T, name string) *broker {
	t.Helper()
	switch name {
	case "one":
		return startNodes(t, name, 1)
	case "three":
		return startNodes(t, name, 3)
	}
	return startMosquitto(t)
}

// atEach runs a test at a broker of its own each, all at once.
func atEach(t *testing.T, test func(t *testing.T, b *broker)) {
	for _, name := range names {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			test(t, start(t, name))
		})
	}
}

// ours reports whether the broker is mqcluster.
func (b *broker) ours() bool { return b.name != "mosquitto" }

func startMosquitto(t *testing.T, more ...string) *broker {
	t.Helper()
	n := &node{t: t, dir: t.TempDir(), tcp: setup.FreeAddress(t)}
	host, port, _ := strings.Cut(n.tcp, ":")
	conf := filepath.Join(n.dir, "mosquitto.conf")
	// As root it would become a user who may not write here.
	lines := append([]string{"listener " + port + " " + host, "allow_anonymous true", "persistence true",
		"persistence_location " + n.dir + "/", "set_tcp_nodelay true", "user root"}, more...)
	setup.Must(t, os.WriteFile(conf, []byte(strings.Join(lines, "\n")+"\n"), 0o600))
	n.start()
	return &broker{name: "mosquitto", nodes: []*node{n}}
}

// startNodes makes a cluster and returns when all its nodes vote.
func startNodes(t *testing.T, name string, count int, flags ...string) *broker {
	t.Helper()
	b := &broker{name: name}
	c := setup.Cluster(t, program)
	setup.Must(t, c.Launch(t.Context(), count, func(ours *localcluster.Node) []string {
		n := &node{t: t, ours: ours, tcp: ours.Clients, ws: setup.FreeAddress(t), wss: setup.FreeAddress(t)}
		b.nodes = append(b.nodes, n)
		return append(slices.Clip(flags), "--drain.delay", "0s", "--limits.topic-alias-maximum", "10",
			"--listener", "tcp,allow_plaintext=true,allow_anonymous=true,address="+n.tcp,
			"--listener", "ws,allow_plaintext=true,allow_anonymous=true,address="+n.ws,
			"--listener", "wss,allow_anonymous=true,address="+n.wss)
	}))
	_, err := c.Nodes[0].RunCommand(t.Context(), "", "acl", "set", "*", "allow both #", "allow subscribe $SYS/#")
	setup.Must(t, err)
	// The one user that the cases know by name.
	_, err = c.Nodes[0].RunCommand(t.Context(), "secret\n", "user", "add", "device", "--stdin")
	setup.Must(t, err)
	return b
}

// start starts the process and returns when it serves clients.
func (n *node) start() {
	n.t.Helper()
	if n.ours != nil {
		setup.Must(n.t, n.ours.Start())
		setup.Must(n.t, n.ours.AwaitReady(n.t.Context()))
		return
	}
	var err error
	n.mosquitto, err = process.Start(n.dir+"/log", nil, "mosquitto", "-c", filepath.Join(n.dir, "mosquitto.conf"))
	setup.Must(n.t, err)
	n.t.Cleanup(n.mosquitto.Kill)
	await(n.t, func() bool {
		c, err := rawmqtt.Dial(n.t.Context(), n.tcp, nil, 4)
		return err == nil && c.Close() == nil
	}, func() string { return "mosquitto serves nobody:\n" + n.log() })
}

// log is the end of mosquitto's.
func (n *node) log() string {
	text, err := os.ReadFile(n.dir + "/log")
	if err != nil {
		return err.Error()
	}
	return string(text[max(0, len(text)-3000):])
}

// await waits until something is so; after patience the test fails with what says says.
func await(t *testing.T, is func() bool, says func() string) {
	t.Helper()
	if !within(patience, is) {
		t.Fatalf("after %v: %s", patience, says())
	}
}

// within polls until something is so, and reports whether it was in time.
func within(limit time.Duration, is func() bool) bool {
	return poll.Until(limit, 20*time.Millisecond, is)
}
