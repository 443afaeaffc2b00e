//go:build linux

package harness

import (
	"encoding/json"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/test/support/inprocess"
	"github.com/mqcluster/mqcluster/test/support/rawmqtt"
	"github.com/mqcluster/mqcluster/test/support/setup"
	"github.com/mqcluster/mqcluster/test/support/transcript"
	"github.com/mqcluster/mqcluster/test/support/transcript/judge"
)

// Token makes a join token.
func (n *Node) Token(uses int) string {
	n.T.Helper()
	return strings.TrimSpace(n.CLI("token", "create", "--uses", fmt.Sprint(uses), "--quiet"))
}

// Grow adds count nodes at once.
func (c *Cluster) Grow(count int) (added []*Node) {
	c.T.Helper()
	token := c.Leader().Token(count)
	for range count {
		n := c.Add()
		setup.Must(c.T, c.Join(n, token))
		n.Start()
		added = append(added, n)
	}
	return added
}

// AwaitVoters waits until exactly so many of so many members vote, by the word of
// the leader.
func (c *Cluster) AwaitVoters(voting, members int) {
	c.T.Helper()
	var last string
	Await(c.T, Patience, func() bool {
		s, err := c.Leader().Status()
		n := 0
		for _, m := range s.Members {
			if m.Votes() {
				n++
			}
		}
		last = fmt.Sprintf("%d of %d vote: %+v %v", n, len(s.Members), s.Members, err)
		return err == nil && n == voting && len(s.Members) == members
	}, func() string { return fmt.Sprintf("not %d voters of %d members: %s", voting, members, last) })
}

// Launch starts a command with the node's configuration as flags, and returns at once.
func (n *Node) Launch(args ...string) {
	n.T.Helper()
	setup.Must(n.T, n.StartWith(slices.Concat(args, n.AllFlags(nil))...))
}

func (n *Node) LoseVolume() {
	n.T.Helper()
	n.Kill()
	setup.Must(n.T, os.RemoveAll(n.Dir))
}

// NewSecret writes a new secret to a file of the cluster, replacing the old one.
func (c *Cluster) NewSecret(name string) string {
	c.T.Helper()
	path := filepath.Join(c.Dir, name)
	_, err := Command(c.T, "", "secret", "--out", path+".new")
	setup.Must(c.T, err)
	setup.Must(c.T, os.Rename(path+".new", path))
	return path
}

// SameCommand is the command line that starts every node.
func SameCommand(secret string, initial []*Node, more ...string) []string {
	var peers []string
	for _, n := range initial {
		peers = append(peers, n.Advertise)
	}
	return append([]string{"run", "--bootstrap.secret-file", secret, "--bootstrap.peers", strings.Join(peers, ",")}, more...)
}

// KillAll kills every node, as a power cut would.
func (c *Cluster) KillAll() {
	c.T.Helper()
	for _, n := range c.Nodes {
		n.Kill()
	}
}

// StartAll starts every node, and does not wait until they are ready.
func (c *Cluster) StartAll() {
	c.T.Helper()
	for _, n := range c.Nodes {
		n.Start()
	}
}

// CheckReady passes if /readyz says that the node accepts clients.
func (n *Node) CheckReady() error {
	if code, body := n.Ready(); code != http.StatusOK {
		return fmt.Errorf("/readyz of node %s says %d %s", n.ID, code, body)
	}
	return nil
}

// StatusAlarm is the part of an alarm in status -o json that the tests read.
type StatusAlarm struct{ Level, Kind, Node, Text string }

// alarmStatus is a Status with its alarms.
type alarmStatus struct {
	Status
	Alarms []StatusAlarm
}

func (n *Node) SocketStatus() (status alarmStatus, err error) {
	err = n.DecodeStatus(inprocess.Context(n.T), &status)
	return status, err
}

// CheckAllVote passes if every node that has been added is ready and votes.
func (c *Cluster) CheckAllVote() error {
	for _, n := range c.Nodes {
		if err := n.CheckReady(); err != nil {
			return err
		}
	}
	status, err := c.Nodes[0].SocketStatus()
	if err != nil {
		return fmt.Errorf("ask for the status: %w", err)
	}
	if status.Voters() != len(c.Nodes) {
		return fmt.Errorf("not all nodes vote: %+v", status)
	}
	return nil
}

// workingAgain is how long after its reconnect a client may wait until it works.
const workingAgain = 3 * time.Second

// KillUnderLoad runs the load, kills the victim in its midst and judges.
func KillUnderLoad(t *testing.T, c *Cluster, victim, publisher, subscriber *Node, qos byte, count int) {
	const rate = 1000
	run := c.Record(t)
	sub := run.Subscribe(transcript.SubscriberConfig{Endpoint: c.Endpoint(subscriber), Name: t.Name() + "-sub", Expiry: 3600,
		Subscriptions: []rawmqtt.Subscription{rawmqtt.Sub("load/#", qos)}})
	pub := run.Publish(transcript.PublisherConfig{Endpoint: c.Endpoint(publisher), Name: t.Name() + "-pub", Expiry: 3600, QoS: qos,
		Topics: []string{"load/a", "load/b", "load/c"}, Rate: rate, Window: 200, Size: 128, Count: count})
	AwaitAcked(t, pub, count/3, time.Duration(count/rate)*time.Second+Patience)
	t.Logf("kill %s", victim.ID)
	run.KillNode(victim)
	run.Wait(pub, time.Duration(count/rate)*time.Second+Patience)
	run.Finish(sub)
	run.Judge(judge.Options{MinAcked: count - count/22, MinOwed: count - count/22})
	kill := run.fault(transcript.Killed)
	for _, who := range []struct {
		name string
		kind transcript.Kind
	}{{t.Name() + "-pub", transcript.PublishAcked}, {t.Name() + "-sub", transcript.Received}} {
		outage, again := run.Gap(who.name, kill, who.kind)
		t.Logf("%s: at most %v without %q around the kill", who.name, outage.Round(time.Millisecond), who.kind)
		CheckDuration(t, who.name+" works again after reconnecting", again, workingAgain)
	}
	victim.Restart()
	c.WaitWhole()
}

// Outsider is a node that belongs to no cluster; it is not among c.Nodes.
func (c *Cluster) Outsider(id string) *Node {
	c.T.Helper()
	n := c.Add()
	c.Nodes = c.Nodes[:len(c.Nodes)-1]
	n.Rename(id)
	n.Dir = filepath.Join(c.Dir, id)
	return n
}

// Move gives a node that does not run another address, by which its old one is dead.
func (n *Node) Move() {
	n.T.Helper()
	before := n.Mesh
	n.Mesh = FreeAddress(n.T)
	n.Advertise = n.Mesh
	n.Configure(func(text string) string {
		text = strings.ReplaceAll(text, before, n.Mesh)
		return regexp.MustCompile(`advertise: \S+`).ReplaceAllLiteralString(text, "advertise: "+n.Mesh)
	})
}

// Configure changes a node's configuration file.
func (n *Node) Configure(change func(text string) string) {
	n.T.Helper()
	file := n.Path("mqcluster.yaml")
	text := FileContent(n.T, file)
	setup.Must(n.T, os.WriteFile(file, []byte(change(string(text))), 0o600))
}

// AwaitAddresses waits until the cluster has every node at its own address, and up.
func (c *Cluster) AwaitAddresses() {
	c.T.Helper()
	var last string
	Await(c.T, Patience, func() bool {
		s, err := c.Leader().Status()
		last = fmt.Sprintf("%+v %v", s.Members, err)
		for _, m := range s.Members {
			if !m.Up || m.Address != c.Node(m.Node).Advertise {
				return false
			}
		}
		return err == nil && len(s.Members) == len(c.Nodes)
	}, func() string { return "the cluster has other addresses: " + last })
	c.WaitWhole()
}

// Survivor is the part of recover --inspect -o json that the tests read.
type Survivor struct {
	Node      string `json:"node"`
	LastIndex uint64 `json:"last_index"`
	LastTerm  uint64 `json:"last_term"`
	Applied   uint64 `json:"applied_index"`
	Lost      []struct {
		Node  string `json:"node"`
		Voter bool   `json:"voter"`
	} `json:"lost"`
}

func (n *Node) Inspect() (s Survivor) {
	n.T.Helper()
	setup.Must(n.T, json.Unmarshal([]byte(n.CLI("recover", "--inspect", "-o", "json")), &s))
	return s
}

// Wipe takes a node's disk away; the next start needs a join.
func (n *Node) Wipe() {
	n.T.Helper()
	setup.Must(n.T, os.RemoveAll(n.Dir))
}

// AwaitCA waits until a voter holds the CA key, which it fetches once it votes.
func (n *Node) AwaitCA() {
	n.T.Helper()
	Await(n.T, Patience, func() bool { _, err := os.Stat(n.Path("ca", "ca.crt")); return err == nil },
		func() string { return "node " + n.ID + " never gets the CA key" })
}

// AwaitLog waits for a line in a node's log.
func AwaitLog(t *testing.T, n *Node, want string) {
	t.Helper()
	Await(t, Patience, func() bool { return strings.Contains(n.Log(), want) },
		func() string { return fmt.Sprintf("node %s never logs %q", n.ID, want) })
}

func (c *Cluster) CommittedIndex() float64 {
	c.T.Helper()
	s, err := c.Leader().Status()
	setup.Must(c.T, err)
	return float64(s.CommitIndex)
}
