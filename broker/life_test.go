package broker

import (
	"context"
	"errors"
	"fmt"
	"testing"

	"github.com/mochi-mqtt/server/v2/packets"

	"github.com/mqcluster/mqcluster/mqtt/codec"
)

// Whatever state its clients are in, Close ends all goroutines. synctest fails a test that leaves any.
func TestCloseLeavesNothing(t *testing.T) { onVirtualTime(t, testCloseLeavesNothing) }
func testCloseLeavesNothing(t *testing.T) {
	c := newCluster(t, 2, Config{})
	n := c.nodes[0]
	p := connect(t, n, 5, "p")
	for i := range 600 {
		p.publish(fmt.Sprint("r/", i), "x", byte(i%3), true)
	}
	dial(t, n, 4)
	half := dial(t, n, 4)
	half.write([]byte{0x10, 0x80})
	connect(t, n, 5, "s", persistent, receiveMaximum(1)).subscribe(sub("r/#", 2)) // more retained messages than it takes
	dialRaw(t, n, "raw")
	connect(t, c.nodes[1], 4, "t", persistent).subscribe(sub("#", 1))
	p.publish("x", "y", 2, false)
	c.close() // while the clients are connected
}

func TestPanicEndsOneConnection(t *testing.T) { onVirtualTime(t, testPanicEndsOneConnection) }
func testPanicEndsOneConnection(t *testing.T) {
	n := newCluster(t, 1, Config{}).nodes[0]
	w := connect(t, n, 5, "w").subscribe(sub("#", 1))
	p := connect(t, n, 5, "p", withWill("will", "gone", 1, false))
	n.deny(func(publish bool, topic string) bool {
		if publish && topic == "panic" {
			panic("of a test")
		}
		return false
	})
	p.write(p.frame("panic", "x", codec.PublishOptions{}))
	p.closed(0)
	w.wantMessages("will", "gone")
	if got := counterValue(t, n.broker.m.panics); got != 1 {
		t.Errorf("%v panics counted", got)
	}
}

// A release that did not get through is made up for.
func TestReleaseIsRetried(t *testing.T) { onVirtualTime(t, testReleaseIsRetried) }
func testReleaseIsRetried(t *testing.T) {
	c := newCluster(t, 2, Config{})
	w := connect(t, c.nodes[1], 5, "w").subscribe(sub("will", 1))
	p := connect(t, c.nodes[0], 5, "p", withWill("will", "gone", 1, false))
	c.nodes[0].unleased.Store(true)
	p.conn.Close()
	until(t, func() bool { w.quiet(); return c.nodes[0].broker.findClient("p") == nil }, "the connection does not end")
	c.nodes[0].unleased.Store(false)
	w.wantMessages("will", "gone")
	w.quiet()
}

// A client may leave a node and come to another before the log has heard of its end:
// that one asks how it ended. The will of who left does not fire; that of who did not
// fires before the client is in.
func TestWillOfTheOvertaken(t *testing.T) {
	for _, test := range []struct {
		name string
		end  func(*peer)
		want bool
	}{
		{"DISCONNECT", (*peer).disconnect, false},
		{"lost", func(p *peer) { p.conn.Close() }, true},
	} {
		runOnVirtualTime(t, test.name, func(t *testing.T) {
			c := newCluster(t, 2, Config{})
			w := connect(t, c.nodes[1], 5, "w").subscribe(sub("will", 1))
			p := connect(t, c.nodes[0], 5, "p", withWill("will", "gone", 1, false))
			c.nodes[0].unleased.Store(true) // what it submits waits
			test.end(p)
			until(t, func() bool { w.quiet(); return c.nodes[0].broker.findClient("p") == nil }, "the connection does not end")
			connect(t, c.nodes[1], 5, "p")
			if test.want {
				w.wantMessages("will", "gone")
			}
			w.quiet()
			c.nodes[0].unleased.Store(false)
			until(t, func() bool { w.quiet(); return c.nodes[0].broker.progress.waiting() == 0 }, "the release is not retried")
			w.quiet()
		})
	}
	runOnVirtualTime(t, "connected", func(t *testing.T) {
		c := newCluster(t, 2, Config{})
		w := connect(t, c.nodes[1], 5, "w").subscribe(sub("will", 1))
		p := connect(t, c.nodes[0], 5, "p", withWill("will", "gone", 1, false))
		connect(t, c.nodes[1], 5, "p")
		p.closed(codec.ReasonSessionTakenOver)
		w.wantMessages("will", "gone")
		w.quiet()
	})
}

type challenge struct{}

func (challenge) Begin(Credentials) AuthExchange { return new(exchange) }

type exchange struct{ asked bool }

func (e *exchange) Next(_ context.Context, data []byte) ([]byte, string, bool, error) {
	switch {
	case !e.asked:
		e.asked = true
		return []byte("who?"), "", false, nil
	case string(data) == "bad":
		return nil, "", false, errors.New("bad answer")
	}
	return []byte("hello"), string(data), true, nil
}

func TestEnhancedAuthentication(t *testing.T) { onVirtualTime(t, testEnhancedAuthentication) }
func testEnhancedAuthentication(t *testing.T) {
	n := newCluster(t, 1, Config{}).nodes[0]
	auth := func(p *peer, reason byte, data string) {
		a := &packets.Packet{FixedHeader: packets.FixedHeader{Type: packets.Auth}, ReasonCode: reason}
		a.Properties.AuthenticationMethod, a.Properties.AuthenticationData = "ask", []byte(data)
		p.send(a)
	}
	method := func(p *packets.Packet) { p.Properties.AuthenticationMethod = "ask" }
	p := connectRaw(t, n, 5, "a", method)
	if a := p.expect(packets.Auth); a.ReasonCode != codec.ReasonContinueAuthentication || string(a.Properties.AuthenticationData) != "who?" {
		t.Fatalf("AUTH 0x%02X %q", a.ReasonCode, a.Properties.AuthenticationData)
	}
	if n.credentialsSeen.Load() != 0 {
		t.Error("who has not answered yet keeps its place")
	}
	auth(p, codec.ReasonContinueAuthentication, "me")
	if a := p.expect(packets.Connack); a.ReasonCode != 0 || string(a.Properties.AuthenticationData) != "hello" || a.Properties.AuthenticationMethod != "ask" {
		t.Fatalf("CONNACK 0x%02X %+v", a.ReasonCode, a.Properties)
	}
	if n.credentialsSeen.Load() != 1 {
		t.Error("who has answered may lose its place")
	}
	auth(p, codec.ReasonReauthenticate, "")
	p.expect(packets.Auth)
	auth(p, codec.ReasonContinueAuthentication, "me")
	if a := p.expect(packets.Auth); a.ReasonCode != 0 {
		t.Fatalf("AUTH 0x%02X", a.ReasonCode)
	}
	auth(p, codec.ReasonReauthenticate, "")
	p.expect(packets.Auth)
	auth(p, codec.ReasonContinueAuthentication, "somebody else")
	p.closed(codec.ReasonNotAuthorized)
	p = connectRaw(t, n, 5, "b", method)
	p.expect(packets.Auth)
	auth(p, codec.ReasonContinueAuthentication, "bad")
	p.wantConnack(codec.ReasonNotAuthorized)
}

// waiting is how many releases wait to be submitted again.
func (p *progressQueue) waiting() int {
	p.mu.Lock()
	defer p.mu.Unlock()
	return len(p.retries)
}
