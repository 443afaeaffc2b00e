//go:build linux

package dashboard

import (
	"errors"
	"os"
	"regexp"
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/internal/localcluster"
	"github.com/mqcluster/mqcluster/internal/poll"
	"github.com/mqcluster/mqcluster/test/support/setup"
)

// patience is how long a test waits for what has to come.
const patience = 60 * time.Second

// node is one process.
type node struct {
	*localcluster.Node
	web string
}

// cluster is a running cluster, as one test uses it.
type cluster struct {
	*localcluster.Cluster
	t      *testing.T
	nodes  []*node
	tokens map[string]string // by role
}

// program is what is tested.
func program(t *testing.T) string {
	t.Helper()
	bin := os.Getenv("MQCLUSTER_BIN")
	if bin == "" {
		t.Fatal("MQCLUSTER_BIN does not say where the program lies: use make dashboard")
	}
	return bin
}

// startCluster starts three nodes that belong to one test. The flags go into their configuration.
func startCluster(t *testing.T, flags ...string) *cluster {
	t.Helper()
	return startNodes(t, 3, flags...)
}

// startNodes returns when every node is ready.
func startNodes(t *testing.T, count int, flags ...string) *cluster {
	t.Helper()
	c := &cluster{t: t, Cluster: setup.Cluster(t, program(t))}
	c.launch(t, count, flags)
	return c
}

// launch starts the nodes, on ports that are reserved until owner ends.
func (c *cluster) launch(owner testing.TB, count int, flags []string) {
	c.t.Helper()
	c.tokens = map[string]string{}
	c.FreeAddress = func() string { return setup.FreeAddress(owner) }
	setup.Must(c.t, c.Launch(c.t.Context(), count, func(local *localcluster.Node) []string {
		n := &node{Node: local, web: c.FreeAddress()}
		c.nodes = append(c.nodes, n)
		return append([]string{"--api.listen", n.web, "--cluster.name", "plant-east",
			"--listener", "tcp,address=" + n.Clients + ",allow_plaintext=true,allow_anonymous=true"}, flags...)
	}))
}

// markup is text that adds elements to a page that does not treat it as text.
// It is valid in a client ID and in a topic level.
const markup = "<marquee>&lt;<img>'x"

var sharedCluster *cluster

// shared returns the cluster that all tests share. A test must not stop its nodes or change what
// other tests rely on, and gives the names that it creates a prefix of its own.
func shared(t *testing.T) *cluster {
	t.Helper()
	if sharedCluster == nil {
		sharedCluster = startShared(t)
	}
	c := *sharedCluster
	c.t = t
	t.Cleanup(func() {
		if t.Failed() {
			t.Logf("the last lines of node n1:\n%s", c.nodes[0].Tail(10))
		}
	})
	return &c
}

func startShared(t *testing.T) *cluster {
	t.Helper()
	dir, err := os.MkdirTemp("", "e2e-") // short enough for the path of a Unix socket
	setup.Must(t, err)
	c := &cluster{t: t, Cluster: &localcluster.Cluster{Program: program(t), Dir: dir}}
	afterAll = append(afterAll, func() error {
		c.Kill()
		var errs []error
		for _, n := range c.Nodes {
			errs = append(errs, n.CheckLog())
		}
		return errors.Join(append(errs, os.RemoveAll(dir))...)
	})
	c.launch(lasting{t}, 3, nil)
	c.cli(c.nodes[0], "acl", "set", "*", "allow both #")
	d, err := connect(c.nodes[0].Clients, markup, false)
	setup.Must(t, err)
	setup.Must(t, errors.Join(d.subscribe("markup/"+markup), d.publish("markup/"+markup, markup, true)))
	return c
}

var tokenPattern = regexp.MustCompile(`MQA1\.\S+`)

// token returns an API token with the role. That of the admin is named duty, the others as their role.
func (c *cluster) token(role string) string {
	c.t.Helper()
	if c.tokens[role] == "" {
		name := role
		if role == "admin" {
			name = "duty"
		}
		c.tokens[role] = tokenPattern.FindString(c.cli(c.nodes[0], "api-token", "create", "--name", name, "--role", role))
	}
	return c.tokens[role]
}

// open returns a browser that is logged in to the first node as an admin.
func (c *cluster) open(t *testing.T) *browser {
	t.Helper()
	return c.openAs(t, "admin")
}

func (c *cluster) openAs(t *testing.T, role string) *browser {
	t.Helper()
	b := openBrowser(t)
	b.login(c.nodes[0], c.token(role))
	return b
}

// start runs a node and waits until it is ready.
func (c *cluster) start(n *node) {
	c.t.Helper()
	setup.Must(c.t, n.Start())
	setup.Must(c.t, n.AwaitReady(c.t.Context()))
}

// run runs a verb that has to work.
func (c *cluster) run(stdin string, args ...string) string {
	c.t.Helper()
	out, err := c.RunCommand(c.t.Context(), stdin, args...)
	setup.Must(c.t, err)
	return out
}

// cli runs a verb at a node.
func (c *cluster) cli(n *node, args ...string) string {
	c.t.Helper()
	return c.run("", append(args, "--data-dir", n.Dir)...)
}

// await waits for something that is looked at again and again.
func await(t *testing.T, what string, ok func() bool) {
	t.Helper()
	if !poll.Until(patience, 50*time.Millisecond, ok) {
		t.Fatalf("waited %v for %s", patience, what)
	}
}
