//go:build linux

package e2e

import (
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/internal/localcluster"
	"github.com/mqcluster/mqcluster/test/support/inprocess"
	"github.com/mqcluster/mqcluster/test/support/setup"
)

// The user that every cluster has; it may do everything.
const (
	user     = "device"
	password = "correct horse battery staple"
)

// Options are how a Cluster differs from the usual one.
type Options struct {
	// Nodes is how many there are; 0 means 3.
	Nodes int
	// Program is the first Node.Program of every node.
	Program string
	// Proxy puts a proxy before the mesh port of each real process, so that links can be cut. Nodes inside
	// the test need none.
	Proxy bool
	// Rebuilds allows nodes to rebuild themselves. In any other test that would hide a divergence.
	Rebuilds bool
	// Flags are further flags of every node, given to init and join.
	Flags []string
	// Disks gives every node a small file system of its own (root only); Wall a
	// wall clock of its own. At first it is ahead by Ahead, as is that of commands.
	Disks, Wall bool
	Ahead       time.Duration
	// RealDisk keeps the nodes' files on the machine's disk, as E2E_LONG does. Otherwise they are in memory if
	// possible, so that the syncs of one test do not delay the others.
	RealDisk bool
	// DiskSize is the size of each of the Disks; 0 means diskSize.
	DiskSize int64
	// TLS are further keys of the TLS listeners, Listeners further listeners of a node.
	TLS       string
	Listeners func(n *Node) []string
}

// Cluster is a number of nodes that joined each other.
type Cluster struct {
	Nodes []*Node
	// Token is the one that init printed.
	Token string
	// ClientTLS trusts the cluster's CA.
	ClientTLS *tls.Config
	// Links cuts links between the nodes. Real processes need Options.Proxy for that.
	Links links

	t       *testing.T
	local   *localcluster.Cluster
	dir     string
	options Options
	proxy   *meshProxy   // with Options.Proxy
	unmount func() error // of Options.Disks
}

// NewCluster starts a cluster and returns when every node is ready and votes.
// Everything ends with the test.
func NewCluster(t *testing.T, o Options) *Cluster {
	t.Helper()
	if o.Nodes == 0 {
		o.Nodes = 3
	}
	start := time.Now()
	c := emptyCluster(t, o)
	c.launch(o.Nodes, func(n *Node) []string { return n.settings(o.Flags) })
	c.prepare()
	t.Logf("%d nodes are up after %v", o.Nodes, time.Since(start).Round(time.Millisecond))
	return c
}

// emptyCluster is a cluster without nodes.
func emptyCluster(t *testing.T, o Options) *Cluster {
	t.Helper()
	var forbidden []string
	if !o.Rebuilds {
		forbidden = []string{"restarting to be rebuilt"}
	}
	parent := setup.MemoryDir()
	if o.RealDisk || o.Disks || long() && inprocess.Of(t) == nil {
		parent = ""
	}
	local := setup.ClusterIn(t, parent, program, forbidden...)
	c := &Cluster{t: t, local: local, dir: local.Dir, options: o}
	if bubble := inprocess.Of(t); bubble != nil {
		c.local.Runner, c.local.FreeAddress = bubble, bubble.FreeAddress
		c.Links = links{c, func(l link, cut bool) { bubble.Network.Link(l.from, l.to).SetCut(cut) }}
	}
	if o.Proxy {
		c.proxy = newMeshProxy(t) // It ends after the nodes, so that they log no errors about it.
		c.Links = links{c, c.proxy.setCut}
	}
	t.Cleanup(c.close)
	if o.Disks {
		c.janitor()
	}
	if o.Wall {
		c.local.Program = shiftedProgram(t)
		c.shiftCommands(o.Ahead)
	}
	return c
}

// launch starts the first nodes, and returns when all are ready and as many vote as should.
func (c *Cluster) launch(count int, flags func(n *Node) []string) {
	c.t.Helper()
	for i := range count {
		n := c.add()
		setup.Must(c.t, c.local.InitOrJoin(c.t.Context(), n.Node, flags(n)...))
		if i == 0 {
			n.WaitReady(patience)
		}
	}
	c.Token = c.local.Token
	c.WaitWhole()
}

// prepare makes the user and the clients' TLS configuration.
func (c *Cluster) prepare() {
	c.t.Helper()
	first := c.Nodes[0]
	if _, err := first.TryCLI(password+"\n", "user", "add", user, "--stdin"); err != nil {
		c.t.Fatalf("user add: %v", err)
	}
	first.CLI("acl", "set", "*", "allow both #")
	c.trust()
	if inprocess.Of(c.t) != nil {
		time.Sleep(startupWork)
	}
}

// startupWork is how long new nodes take to get the CA key and to replace their first keys. On virtual time the
// commands of a test take no time, so its first fault would always come before that.
const startupWork = 3 * time.Second

// trust makes the clients' TLS configuration, with the cluster's CA.
func (c *Cluster) trust() {
	c.t.Helper()
	pem, err := os.ReadFile(c.Nodes[0].path("tls", "ca.crt"))
	if err != nil {
		c.t.Fatal(err)
	}
	pool := x509.NewCertPool()
	if !pool.AppendCertsFromPEM(pem) {
		c.t.Fatal("tls/ca.crt has no certificate")
	}
	c.ClientTLS = &tls.Config{RootCAs: pool}
}

// add makes a Node without a process.
func (c *Cluster) add() *Node {
	c.t.Helper()
	local, err := c.local.Add(fmt.Sprintf("n%d", len(c.Nodes)+1))
	setup.Must(c.t, err)
	local.Program = c.options.Program
	n := &Node{Node: local, ID: local.Name, TLS: local.Clients, Plain: freeAddress(c.t), t: c.t, cluster: c}
	if c.options.Disks {
		c.newDisk(n)
	}
	if c.options.Wall {
		n.wall = filepath.Join(c.dir, n.ID+".wall")
		n.Env = wallClock(c.t, n.wall, c.options.Ahead)
	}
	if c.proxy != nil {
		n.Advertise = c.proxy.before(n)
	}
	c.Nodes = append(c.Nodes, n)
	return n
}

// Join runs join for a node at the first other node that runs.
func (c *Cluster) Join(n *Node, token string) error {
	c.t.Helper()
	for _, other := range c.Nodes {
		if other != n && other.Running() {
			_, err := n.command("", append([]string{"join", other.Advertise, "--token", token}, n.flags(c.options.Flags)...)...)
			return err
		}
	}
	c.t.Fatal("no node runs that could be joined")
	return nil
}

// In makes t, a subtest, the one that fails and logs until it ends.
func (c *Cluster) In(t *testing.T) {
	outer := c.t
	set := func(t *testing.T) {
		c.t = t
		for _, n := range c.Nodes {
			n.t = t
		}
	}
	set(t)
	t.Cleanup(func() { set(outer) })
}

// Bubble returns the virtual network and disks of a cluster under inprocess.Test.
func (c *Cluster) Bubble() *inprocess.Bubble { return inprocess.Of(c.t) }

// Running are the nodes whose process runs.
func (c *Cluster) Running() (up []*Node) {
	for _, n := range c.Nodes {
		if n.Running() && !n.paused {
			up = append(up, n)
		}
	}
	return up
}

// Node returns the one with the id.
func (c *Cluster) Node(id string) *Node {
	for _, n := range c.Nodes {
		if n.ID == id {
			return n
		}
	}
	c.t.Fatalf("there is no node %q", id)
	return nil
}

// Leader waits until all that run name the same leader, and returns it.
func (c *Cluster) Leader() *Node {
	c.t.Helper()
	var leader *localcluster.Node
	var err error
	await(c.t, patience, func() bool {
		var ask []*localcluster.Node
		for _, n := range c.Running() {
			ask = append(ask, n.Node)
		}
		leader, err = c.local.Leader(inprocess.Context(c.t), ask...)
		return err == nil
	}, func() string { return err.Error() })
	return c.Node(leader.Name)
}

// Followers are the running nodes but the leader.
func (c *Cluster) Followers() (out []*Node) {
	c.t.Helper()
	leader := c.Leader()
	for _, n := range c.Running() {
		if n != leader {
			out = append(out, n)
		}
	}
	return out
}

// WaitWhole waits until every node that runs is ready, all agree on the leader
// and as many vote as should.
func (c *Cluster) WaitWhole() time.Duration {
	c.t.Helper()
	start := time.Now()
	for _, n := range c.Running() {
		n.WaitReady(patience)
	}
	var last string
	await(c.t, patience, func() bool {
		s, err := c.Leader().Status()
		voting := s.Voters()
		last = fmt.Sprintf("%d voters of %+v %v", voting, s, err)
		want := len(c.Running())
		if want > 2 && want%2 == 0 {
			want-- // an even one is promoted with the next, or stays after a leave
		}
		return err == nil && voting >= want
	}, func() string { return "the cluster is not whole: " + last })
	return time.Since(start)
}

// Addresses are those of the nodes' TLS listeners, the given nodes first.
func (c *Cluster) Addresses(first ...*Node) (out []string) {
	seen := map[*Node]bool{}
	for _, n := range append(first, c.Nodes...) {
		if !seen[n] {
			seen[n] = true
			out = append(out, n.TLS)
		}
	}
	return out
}

// close ends every process and unmounts the disks. The logs are checked afterwards, by
// setup.Cluster.
func (c *Cluster) close() {
	for _, n := range c.Nodes {
		if n.Disk != nil {
			n.Disk.Thaw() // a process whose write hangs cannot end
		}
	}
	c.local.Kill()
	if c.unmount != nil {
		if err := c.unmount(); err != nil {
			c.t.Errorf("unmount the disks: %v", err)
		}
	}
}

// freeAddress returns an address of 127.0.0.1 that is the test's until it ends.
func freeAddress(t *testing.T) string {
	if bubble := inprocess.Of(t); bubble != nil {
		return bubble.FreeAddress()
	}
	return setup.FreeAddress(t)
}
