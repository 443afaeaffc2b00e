//go:build linux

package harness

import (
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"testing"

	"github.com/mqcluster/mqcluster/test/support/inprocess"
	"github.com/mqcluster/mqcluster/test/support/rawmqtt"
	"github.com/mqcluster/mqcluster/test/support/setup"
)

// Sized picks the size of a test: the short one, or with E2E_LONG the one that the guarantees name.
func Sized[T any](short, full T) T {
	if Long() {
		return full
	}
	return short
}

// ConnectorState is what connector show says.
type ConnectorState struct {
	Node, State, Problem       string
	Backlog, Refused, Unqueued int
}

// File writes one beside the cluster's, and returns its path.
func (c *Cluster) File(name, text string) string {
	c.T.Helper()
	path := filepath.Join(c.Files("given"), name)
	setup.Must(c.T, os.WriteFile(path, []byte(text), 0o600))
	return path
}

// Ask runs a verb at a node that is up and reads its JSON.
func (c *Cluster) Ask(into any, args ...string) {
	c.T.Helper()
	setup.Must(c.T, json.Unmarshal([]byte(c.Running()[0].CLI(append(args, "-o", "json")...)), into))
}

// SetConnector sets one and waits until it runs.
func (c *Cluster) SetConnector(name, format string, args ...any) {
	c.T.Helper()
	c.Running()[0].CLI("connector", "set", c.File(name+".yaml", "name: "+name+"\n"+fmt.Sprintf(format, args...)))
	c.ConnectorNode(name)
}

func (c *Cluster) AwaitConnector(name string, is func(ConnectorState) bool) (s ConnectorState) {
	c.T.Helper()
	Await(c.T, 3*Patience, func() bool {
		s = ConnectorState{}
		c.Ask(&s, "connector", "show", name)
		return is(s)
	}, func() string { return fmt.Sprintf("connector %s is %+v", name, s) })
	return s
}

// ConnectorNode waits until a connector runs and returns its node.
func (c *Cluster) ConnectorNode(name string) *Node {
	c.T.Helper()
	return c.Node(c.AwaitConnector(name, func(s ConnectorState) bool { return s.State == "running" }).Node)
}

func (c *Cluster) AwaitDrained(name string) ConnectorState {
	c.T.Helper()
	return c.AwaitConnector(name, func(s ConnectorState) bool { return s.State == "running" && s.Backlog == 0 })
}

type RefusedMessage struct {
	Topic, Reason string
	Payload       []byte
}

func (c *Cluster) RefusedMessages(name string) (all []RefusedMessage) {
	c.T.Helper()
	c.Ask(&all, "connector", "refused", name, "--limit", "10000")
	return all
}

// ServerCertificate issues one for 127.0.0.1, for a server beside the cluster.
func (c *Cluster) ServerCertificate() (certFile, keyFile, caFile string) {
	c.T.Helper()
	dir := c.Files("server")
	c.Running()[0].CLI("cert", "issue", "127.0.0.1", "--server", "--force", "--dir", dir)
	return filepath.Join(dir, "127.0.0.1.pem"), filepath.Join(dir, "127.0.0.1.key"), filepath.Join(dir, "ca.pem")
}

// PubMany publishes messages from..to at QoS 1, a hundred at a time, and waits for all PUBACKs.
func (c *Client) PubMany(from, to int, message func(i int) (topic, payload string)) {
	c.T.Helper()
	for from < to {
		var b []byte
		n := min(100, to-from)
		for i := range n {
			topic, payload := message(from + i)
			b = append(b, rawmqtt.Publish{Topic: topic, QoS: 1, ID: uint16(i + 1), Payload: []byte(payload)}.Packet(c.Version)...)
		}
		setup.Must(c.T, c.Send(b))
		for range n {
			if p, err := c.Read(Patience); err != nil || p.Type != rawmqtt.PUBACK || p.Reason >= 0x80 {
				c.T.Fatalf("no PUBACK: %v %v", p, err)
			}
		}
		from += n
	}
}

// BridgeServer calls serve for each connection until the test ends, and returns its address.
func BridgeServer(t *testing.T, serve func(net.Conn)) string {
	t.Helper()
	l := inprocess.Listen(t)
	go func() {
		for conn, err := l.Accept(); err == nil; conn, err = l.Accept() {
			go func() { defer conn.Close(); serve(conn) }()
		}
	}()
	return l.Addr().String()
}

func (c *Cluster) AwaitThrottled(name string) {
	c.T.Helper()
	var shown string
	Await(c.T, Patience, func() bool {
		shown = c.Running()[0].CLI("connector", "show", name)
		return strings.Contains(shown, "holding messages back") && strings.Contains(shown, "running on node")
	}, func() string { return shown })
}

// SequenceCheck takes messages whose payloads count from 0 for each topic. One may come again; none may
// be passed over.
type SequenceCheck struct {
	T *testing.T

	Mu         sync.Mutex
	Next       map[string]int
	All, Again int
}

func (c *SequenceCheck) Take(topic string, payload []byte) {
	c.Mu.Lock()
	defer c.Mu.Unlock()
	switch n, err := strconv.Atoi(string(payload)); {
	case err != nil || n > c.Next[topic]:
		c.T.Errorf("%s: %.20q came where %d was due", topic, payload, c.Next[topic])
		c.Next[topic] = n + 1
	case n < c.Next[topic]:
		c.Again++
	default:
		c.Next[topic]++
		c.All++
	}
}

func (c *SequenceCheck) Count() int {
	c.Mu.Lock()
	defer c.Mu.Unlock()
	return c.All
}

func (c *SequenceCheck) Await(n int) {
	c.T.Helper()
	Await(c.T, 4*Patience, func() bool { return c.Count() >= n }, func() string { return fmt.Sprintf("%d of %d messages have come", c.Count(), n) })
}

func TenTopics(i int) (topic, payload string) {
	return fmt.Sprintf("plant/%d/telemetry", i%10), strconv.Itoa(i / 10)
}

// StartHook takes what fails does not answer itself.
func StartHook(t *testing.T, fails func(http.ResponseWriter, *http.Request) bool) (url string, got *SequenceCheck) {
	got = &SequenceCheck{T: t, Next: map[string]int{}}
	s := StartHTTPServer(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if body, err := io.ReadAll(r.Body); err == nil && !fails(w, r) {
			got.Take(r.Header.Get("Mqtt-Topic"), body)
		}
	}))
	return s.URL, got
}
