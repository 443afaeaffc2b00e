//go:build linux

package interop

import (
	"errors"
	"fmt"
	"slices"
	"testing"

	"github.com/mqcluster/mqcluster/test/support/rawmqtt"
)

// bridge has a mosquitto at the edge with the shortest section that its manual shows for a
// bridge: every message arrives once, either way, and stays retained. Its clients are at
// another node than the bridge.
func bridge(t *testing.T, b *broker) error {
	at, from := b.nodes[0], b.nodes[len(b.nodes)-1]
	author := login(t, from, "author")
	say(t, author, rawmqtt.Publish{Topic: "edge/before", QoS: 1, Retain: true, Payload: []byte("hq")})
	edge := startMosquitto(t, "connection cloud", "address "+at.tcp, "topic edge/# both 1").nodes[0]
	near, far, state := login(t, edge, "watch"), login(t, from, "watch"), login(t, from, "state")
	for _, c := range []*rawmqtt.Client{near, far} {
		if _, err := c.Subscribe(1, rawmqtt.Sub("edge/#", 1)); err != nil {
			return err
		}
		// The edge has it when the bridge is there.
		if err := hears(c, "edge/before hq"); err != nil {
			return fmt.Errorf("%w; the edge says:\n%s", err, edge.log())
		}
	}
	if _, err := state.Subscribe(1, rawmqtt.Sub("$SYS/broker/connection/+/state", 1)); err != nil {
		return err
	}
	local := login(t, edge, "author")
	all := []string{"edge/before hq"}
	// What came back in the first round would come before the second.
	for _, round := range []string{"1", "2"} {
		say(t, local, rawmqtt.Publish{Topic: "edge/up" + round, QoS: 1, Retain: true, Payload: []byte("edge")})
		say(t, author, rawmqtt.Publish{Topic: "edge/down" + round, QoS: 1, Retain: true, Payload: []byte("hq")})
		both := []string{"edge/up" + round + " edge", "edge/down" + round + " hq"}
		if err := errors.Join(hears(near, both...), hears(far, both...)); err != nil {
			return err
		}
		all = append(all, both...)
	}
	// Either side keeps what the other one sent.
	for _, n := range []*node{edge, from} {
		late := login(t, n, "late")
		if _, err := late.Subscribe(1, rawmqtt.Sub("edge/#", 1)); err != nil {
			return err
		}
		if err := hears(late, all...); err != nil {
			return fmt.Errorf("retained: %w", err)
		}
	}
	edge.mosquitto.Kill()
	return tells(state, "1", "0")
}

// tells reads what the bridge says of itself: whether it is connected.
func tells(c *rawmqtt.Client, want ...string) error {
	for _, state := range want {
		p, err := c.Await(rawmqtt.PUBLISH, 0)
		if err != nil || string(p.Payload) != state {
			return fmt.Errorf("the bridge's state should be %s, and is %v: %w", state, p, err)
		}
	}
	return nil
}

// hears reads until every message has come, and fails if another one came, or one twice.
func hears(c *rawmqtt.Client, want ...string) error {
	var got []string
	for len(got) < len(want) {
		p, err := c.Read(answerIn)
		if err != nil {
			return fmt.Errorf("%q should come, and %q did: %w", want, got, err)
		}
		if p.Type == rawmqtt.PUBLISH {
			got = append(got, p.Topic+" "+string(p.Payload))
		}
	}
	slices.Sort(got)
	if slices.Sort(want); !slices.Equal(got, want) {
		return fmt.Errorf("%q should come, and %q did", want, got)
	}
	return nil
}
