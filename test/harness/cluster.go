//go:build linux

package harness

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
	User     = "device"
	Password = "correct horse battery staple"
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
	// DiskSize is the size of each of the Disks; 0 means DefaultDiskSize.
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
	Links Links

	T       *testing.T
	Local   *localcluster.Cluster
	Dir     string
	Options Options
	Proxy   *MeshProxy   // with Options.Proxy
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
	c := EmptyCluster(t, o)
	c.Launch(o.Nodes, func(n *Node) []string { return n.Settings(o.Flags) })
	c.Prepare()
	t.Logf("%d nodes are up after %v", o.Nodes, time.Since(start).Round(time.Millisecond))
	return c
}

// EmptyCluster is a cluster without nodes.
func EmptyCluster(t *testing.T, o Options) *Cluster {
	t.Helper()
	if Program == "" && inprocess.Of(t) == nil {
		t.Fatal("this package has no binary to run: put the test's body inside inprocess.Test, or move it to test/e2e")
	}
	var forbidden []string
	if !o.Rebuilds {
		forbidden = []string{"restarting to be rebuilt"}
	}
	parent := setup.MemoryDir()
	if o.RealDisk || o.Disks || Long() && inprocess.Of(t) == nil {
		parent = ""
	}
	local := setup.ClusterIn(t, parent, Program, forbidden...)
	c := &Cluster{T: t, Local: local, Dir: local.Dir, Options: o}
	if bubble := inprocess.Of(t); bubble != nil {
		c.Local.Runner, c.Local.FreeAddress = bubble, bubble.FreeAddress
		c.Links = Links{c, func(l Link, cut bool) { bubble.Network.Link(l.From, l.To).SetCut(cut) }}
	}
	if o.Proxy {
		c.Proxy = newMeshProxy(t) // It ends after the nodes, so that they log no errors about it.
		c.Links = Links{c, c.Proxy.setCut}
	}
	t.Cleanup(c.close)
	if o.Disks {
		c.janitor()
	}
	if o.Wall {
		c.Local.Program = shiftedProgram(t)
		c.ShiftCommands(o.Ahead)
	}
	return c
}

// Launch starts the first nodes, and returns when all are ready and as many vote as should.
func (c *Cluster) Launch(count int, flags func(n *Node) []string) {
	c.T.Helper()
	for i := range count {
		n := c.Add()
		setup.Must(c.T, c.Local.InitOrJoin(c.T.Context(), n.Node, flags(n)...))
		if i == 0 {
			n.WaitReady(Patience)
		}
	}
	c.Token = c.Local.Token
	c.WaitWhole()
}

// Prepare makes the user and the clients' TLS configuration.
func (c *Cluster) Prepare() {
	c.T.Helper()
	first := c.Nodes[0]
	if _, err := first.TryCLI(Password+"\n", "user", "add", User, "--stdin"); err != nil {
		c.T.Fatalf("user add: %v", err)
	}
	first.CLI("acl", "set", "*", "allow both #")
	c.Trust()
	if inprocess.Of(c.T) != nil {
		time.Sleep(startupWork)
	}
}

// startupWork is how long new nodes take to get the CA key and to replace their first keys. On virtual time the
// commands of a test take no time, so its first fault would always come before that.
const startupWork = 3 * time.Second

// Trust makes the clients' TLS configuration, with the cluster's CA.
func (c *Cluster) Trust() {
	c.T.Helper()
	pem, err := os.ReadFile(c.Nodes[0].Path("tls", "ca.crt"))
	if err != nil {
		c.T.Fatal(err)
	}
	pool := x509.NewCertPool()
	if !pool.AppendCertsFromPEM(pem) {
		c.T.Fatal("tls/ca.crt has no certificate")
	}
	c.ClientTLS = &tls.Config{RootCAs: pool}
}

// Add makes a Node without a process.
func (c *Cluster) Add() *Node {
	c.T.Helper()
	local, err := c.Local.Add(fmt.Sprintf("n%d", len(c.Nodes)+1))
	setup.Must(c.T, err)
	local.Program = c.Options.Program
	n := &Node{Node: local, ID: local.Name, TLS: local.Clients, Plain: FreeAddress(c.T), T: c.T, Cluster: c}
	if c.Options.Disks {
		c.newDisk(n)
	}
	if c.Options.Wall {
		n.wall = filepath.Join(c.Dir, n.ID+".wall")
		n.Env = wallClock(c.T, n.wall, c.Options.Ahead)
	}
	if c.Proxy != nil {
		n.Advertise = c.Proxy.before(n)
	}
	c.Nodes = append(c.Nodes, n)
	return n
}

// Join runs join for a node at the first other node that runs.
func (c *Cluster) Join(n *Node, token string) error {
	c.T.Helper()
	for _, other := range c.Nodes {
		if other != n && other.Running() {
			_, err := n.Command("", append([]string{"join", other.Advertise, "--token", token}, n.AllFlags(c.Options.Flags)...)...)
			return err
		}
	}
	c.T.Fatal("no node runs that could be joined")
	return nil
}

// In makes t, a subtest, the one that fails and logs until it ends.
func (c *Cluster) In(t *testing.T) {
	outer := c.T
	set := func(t *testing.T) {
		c.T = t
		for _, n := range c.Nodes {
			n.T = t
		}
	}
	set(t)
	t.Cleanup(func() { set(outer) })
}

// Bubble returns the virtual network and disks of a cluster under inprocess.Test.
func (c *Cluster) Bubble() *inprocess.Bubble { return inprocess.Of(c.T) }

// Running are the nodes whose process runs.
func (c *Cluster) Running() (up []*Node) {
	for _, n := range c.Nodes {
		if n.Running() && !n.Paused {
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
	c.T.Fatalf("there is no node %q", id)
	return nil
}

// Leader waits until all that run name the same leader, and returns it.
func (c *Cluster) Leader() *Node {
	c.T.Helper()
	var leader *localcluster.Node
	var err error
	Await(c.T, Patience, func() bool {
		var ask []*localcluster.Node
		for _, n := range c.Running() {
			ask = append(ask, n.Node)
		}
		leader, err = c.Local.Leader(inprocess.Context(c.T), ask...)
		return err == nil
	}, func() string { return err.Error() })
	return c.Node(leader.Name)
}

// Followers are the running nodes but the leader.
func (c *Cluster) Followers() (out []*Node) {
	c.T.Helper()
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
	c.T.Helper()
	start := time.Now()
	for _, n := range c.Running() {
		n.WaitReady(Patience)
	}
	var last string
	Await(c.T, Patience, func() bool {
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
	c.Local.Kill()
	if c.unmount != nil {
		if err := c.unmount(); err != nil {
			c.T.Errorf("unmount the disks: %v", err)
		}
	}
}

// FreeAddress returns an address of 127.0.0.1 that is the test's until it ends.
func FreeAddress(t *testing.T) string {
	if bubble := inprocess.Of(t); bubble != nil {
		return bubble.FreeAddress()
	}
	return setup.FreeAddress(t)
}
