//go:build linux

package harness

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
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

// Need skips a test whose program is not installed; in CI that is a failure.
func Need(t *testing.T, programs ...string) {
	t.Helper()
	for _, p := range programs {
		if _, err := exec.LookPath(p); err != nil {
			if os.Getenv("CI") != "" {
				t.Fatalf("%v: install it", err)
			}
			t.Skipf("%v", err)
		}
	}
}

// NewListening starts a cluster as NewCluster does, whose nodes have the flags
// that flags returns in place of the usual listeners.
func NewListening(t *testing.T, nodes int, flags func(n *Node) []string) *Cluster {
	t.Helper()
	c := NewUntouched(t, nodes, flags)
	c.Prepare()
	return c
}

// NewUntouched is NewListening for a cluster as init and join leave it: without a user, and
// with the rules that init wrote.
func NewUntouched(t *testing.T, nodes int, flags func(n *Node) []string) *Cluster {
	t.Helper()
	c := EmptyCluster(t, Options{})
	c.Launch(nodes, flags)
	return c
}

// Files is a directory of the cluster for what a test writes.
func (c *Cluster) Files(name string) string {
	c.T.Helper()
	dir := filepath.Join(c.Dir, name)
	setup.Must(c.T, os.MkdirAll(dir, 0o700))
	return dir
}

// Certificate issues a client certificate and returns its files and itself.
func (c *Cluster) Certificate(name string) (certFile, keyFile string, pair tls.Certificate) {
	c.T.Helper()
	dir := c.Files("certs")
	c.Running()[0].CLI("cert", "issue", name, "--dir", dir)
	return c.LoadCertificate(filepath.Join(dir, name+".pem"), filepath.Join(dir, name+".key"))
}

func (c *Cluster) LoadCertificate(certFile, keyFile string) (string, string, tls.Certificate) {
	c.T.Helper()
	pair, err := tls.LoadX509KeyPair(certFile, keyFile)
	setup.Must(c.T, err)
	pair.Leaf, err = x509.ParseCertificate(pair.Certificate[0])
	setup.Must(c.T, err)
	return certFile, keyFile, pair
}

// AddUser adds a user with a password.
func (c *Cluster) AddUser(name, secret string) {
	c.T.Helper()
	if _, err := c.Running()[0].TryCLI(secret+"\n", "user", "add", name, "--stdin"); err != nil {
		c.T.Fatalf("user add %s: %v", name, err)
	}
}

// Login is a way to connect: where, by what, as whom.
type Login struct {
	Address    string
	TLS        *tls.Config
	User, Pass string // no user name if empty
}

// Connect opens a connection and sends CONNECT; the CONNACK may refuse.
func (l Login) Connect(t *testing.T, o rawmqtt.Connect) (*Client, *rawmqtt.Packet, error) {
	t.Helper()
	if o.Version == 0 {
		o.Version = 5
	}
	raw, err := rawmqtt.Dial(inprocess.Context(t), l.Address, l.TLS, o.Version)
	if err != nil {
		return nil, nil, err
	}
	t.Cleanup(func() { raw.Close() })
	raw.AutoAck = true
	if l.User != "" {
		o.Username = &l.User
	}
	if l.Pass != "" {
		o.Password = &l.Pass
	}
	ack, err := raw.Connect(o)
	if err != nil {
		raw.Close()
		return nil, nil, err
	}
	return &Client{Client: raw, Present: ack.SessionPresent, T: t}, ack, nil
}

// Must connects and fails unless the CONNACK accepts.
func (l Login) Must(t *testing.T, o rawmqtt.Connect) *Client {
	t.Helper()
	c, ack, err := l.Connect(t, o)
	if err != nil || ack.Reason != 0 {
		t.Fatalf("%s as %q at %s: %v %v", o.ClientID, l.User, l.Address, ack, err)
	}
	return c
}

// Pair is a publisher and a subscriber that go on while something else happens,
// to show that it disturbs nobody.
type Pair struct {
	*Run
	Pub *transcript.Publisher
	sub *transcript.Subscriber
}

// StartPair starts them, at QoS 1 and rate messages a second.
func (c *Cluster) StartPair(t *testing.T, pub, sub *Node, rate float64) *Pair {
	t.Helper()
	run := c.Record(t)
	topic := "pair/" + strings.ReplaceAll(t.Name(), "/", "-")
	p := &Pair{Run: run}
	p.sub = run.Subscribe(transcript.SubscriberConfig{Endpoint: c.Endpoint(sub), Name: topic + "-sub", Expiry: 3600,
		Subscriptions: []rawmqtt.Subscription{rawmqtt.Sub(topic, 1)}})
	p.Pub = run.Publish(transcript.PublisherConfig{Endpoint: c.Endpoint(pub), Name: topic + "-pub", Expiry: 3600, QoS: 1,
		Topics: []string{topic}, Rate: rate, Window: 200, Size: 64})
	AwaitAcked(t, p.Pub, 1, Patience)
	return p
}

// Verify ends them: at least that many messages were acknowledged, all arrived,
// and neither lost its connection.
func (p *Pair) Verify(atLeast int) {
	p.T.Helper()
	AwaitAcked(p.T, p.Pub, atLeast, Patience)
	ctx, cancel := context.WithTimeout(context.Background(), Patience)
	defer cancel()
	if err := p.Pub.Stop(ctx); err != nil {
		p.T.Error(err)
	}
	p.Finish(p.sub)
	p.Judge(judge.Options{MinAcked: atLeast, MinOwed: atLeast})
	for _, e := range p.Events() {
		if e.Kind == transcript.Lost {
			p.T.Errorf("%s lost its connection after %v: %s", e.Transcript, e.At, e.Note)
		}
	}
}

// AwaitClosed fails unless whoever is at the other end closes within limit, and
// returns what it said before, and when.
func AwaitClosed(t *testing.T, conn net.Conn, limit time.Duration) (said []byte, after time.Duration) {
	t.Helper()
	start := time.Now()
	setup.Must(t, conn.SetReadDeadline(start.Add(limit)))
	buf := make([]byte, 4096)
	for {
		n, err := conn.Read(buf)
		said = append(said, buf[:n]...)
		if err == nil {
			continue
		}
		if after = time.Since(start); after >= limit {
			t.Errorf("the connection is still open after %v, having said %q", after, said)
		}
		return said, after
	}
}

// Shell runs a program of the system and returns what it printed.
func Shell(t *testing.T, limit time.Duration, name string, args ...string) (string, error) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), limit)
	defer cancel()
	out, err := exec.CommandContext(ctx, name, args...).CombinedOutput()
	if err != nil {
		err = fmt.Errorf("%s: %w: %s", name, err, strings.TrimSpace(string(out)))
	}
	return string(out), err
}

// listedSession is one of session list -o json.
type listedSession struct {
	Client  string `json:"client"`
	User    string `json:"user"`
	Node    string `json:"node"`
	Address string `json:"address"`
}

// SessionOf is the session of a client as session list shows it.
func SessionOf(t *testing.T, n *Node, client string) listedSession {
	t.Helper()
	var all []listedSession
	i := -1
	// A node answers from its own state, and may apply a connection to another node after that one has sent CONNACK.
	Await(t, Patience, func() bool {
		all = nil
		setup.Must(t, json.Unmarshal([]byte(n.CLI("session", "list", "--prefix", client, "-o", "json")), &all))
		i = slices.IndexFunc(all, func(s listedSession) bool { return s.Client == client })
		return i >= 0
	}, func() string { return fmt.Sprintf("session list has no %q", client) })
	return all[i]
}
