package bridge

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/connector/sink"
	"github.com/mqcluster/mqcluster/internal/fault"
	"github.com/mqcluster/mqcluster/mqtt/topics"
	"github.com/mqcluster/mqcluster/test/support/rawmqtt"
)

// on returns a quirk for the packets of one type.
func on(kind byte, f func(*end, *rawmqtt.Packet) bool) func(*end, *rawmqtt.Packet) bool {
	return func(e *end, p *rawmqtt.Packet) bool { return p.Type == kind && f(e, p) }
}

func (r *rig) behave(quirk func(*end, *rawmqtt.Packet) bool) { r.with(func() { r.quirk = quirk }) }

func (e *end) retained(topic, payload string, id uint16) {
	e.out <- rawmqtt.Publish{Topic: topic, Payload: []byte(payload), QoS: 1, ID: id, Retain: true}.Packet(e.Version)
}

// replays makes the other broker answer each SUBSCRIBE with retained messages, given as topic and payload.
func (r *rig) replays(values ...string) {
	r.behave(on(rawmqtt.SUBSCRIBE, func(e *end, p *rawmqtt.Packet) bool {
		e.answer(p)
		for i := 0; i < len(values); i += 2 {
			if topics.Match(p.Subscriptions[0].Filter, values[i]) {
				e.retained(values[i], values[i+1], uint16(i+1))
			}
		}
		return true
	}))
}

func TestUnacknowledgedMessageEndsTheConnection(t *testing.T) {
	rigged(t, "topics: [a/# out 1]", func(r *rig) {
		r.behave(on(rawmqtt.PUBLISH, func(_ *end, p *rawmqtt.Packet) bool { return p.Topic == "a/ignored" }))
		r.mustConnect()
		r.publish("a/ignored", "1", 1, false)
		r.publish("a/later", "2", 1, false)
		if err := r.after(stallTimeout - time.Second); err != nil {
			r.t.Fatal("too early: ", err)
		}
		r.says(r.after(5*time.Second), "did not acknowledge a message with QoS 1 on a/ignored")
		r.behave(nil)
		r.mustConnect()
		r.saw("out a/later=2", "out a/ignored=1")
	})
}

func TestSlowLinkIsNotStuck(t *testing.T) {
	rigged(t, "keep_alive: 5m, topics: [a/# out 1]", func(r *rig) {
		r.mustConnect()
		var underWay []*rawmqtt.Packet
		r.behave(func(_ *end, p *rawmqtt.Packet) bool { underWay = append(underWay, p); return true })
		r.publish("a/large", "1", 1, false)
		_ = r.after(4 * stallTimeout)
		r.with(func() {
			for r.quirk = nil; len(underWay) > 0; underWay = underWay[1:] {
				r.far.answer(underWay[0])
			}
		})
		if err := r.after(4 * stallTimeout); err != nil || len(r.queue) > 0 {
			r.t.Errorf("%v, and %d messages wait", err, len(r.queue))
		}
	})
}

func TestSilentBroker(t *testing.T) {
	rigged(t, "keep_alive: 10s, topics: [a/# out 1]", func(r *rig) {
		r.mustConnect()
		if err := r.after(time.Minute); err != nil {
			r.t.Fatal("an idle link: ", err)
		}
		r.behave(func(*end, *rawmqtt.Packet) bool { return true })
		r.says(r.after(16*time.Second), "stopped responding")
	})
}

// RabbitMQ 3 answers QoS 2 with PUBACK.
func TestQoS2AnsweredAsQoS1(t *testing.T) {
	rigged(t, "version: 3.1.1, topics: [a/# out 2]", func(r *rig) {
		r.mustConnect()
		r.behave(func(e *end, p *rawmqtt.Packet) bool {
			if p.QoS = min(p.QoS, 1); p.Type == rawmqtt.PUBREL {
				e.hangUp()
			}
			return false
		})
		for range 5 * defaultWindowV3 {
			r.publish("a/b", "1", 2, false)
		}
		if err := r.after(time.Minute); err != nil || len(r.queue) > 0 || len(r.seen) != 5*defaultWindowV3 {
			r.t.Errorf("%v; %d messages wait, %d have crossed", err, len(r.queue), len(r.seen))
		}
		r.says(r.problem, "treats QoS 2 as QoS 1")
	})
}

func TestBrokerWithoutQoS2RefusesNothing(t *testing.T) {
	rigged(t, "version: 3.1.1, topics: [a/# out 2]", func(r *rig) {
		r.behave(on(rawmqtt.PUBREL, func(e *end, _ *rawmqtt.Packet) bool { e.hangUp(); return true }))
		r.publish("a/b", "1", 2, false)
		for range 2 * strikesToReject {
			r.says(r.connect(), "use QoS 1")
		}
		r.saw()
	})
}

func TestBacklogFollowsALoweredQoS(t *testing.T) {
	rigged(t, "version: 3.1.1, topics: [a/# out 1]", func(r *rig) {
		r.behave(func(e *end, p *rawmqtt.Packet) bool {
			if p.QoS == 2 || p.Type == rawmqtt.PUBREL {
				e.hangUp()
			}
			return p.QoS == 2 || p.Type == rawmqtt.PUBREL
		})
		r.publish("a/b", "1", 2, false)
		r.mustConnect()
		if r.saw("out a/b=1"); len(r.queue) > 0 || r.problem != nil {
			r.t.Errorf("%d messages wait: %v", len(r.queue), r.problem)
		}
		// A connection that is cut at the wrong moment leaves the engine with a PUBREL to repeat.
		for try := range strikesToIsolate + 1 {
			r.mustConnect()
			r.near.ack(rawmqtt.PUBREL, 1)
			if err := r.after(time.Second); (err == nil) != (try == strikesToIsolate) {
				r.t.Errorf("PUBREL %d: %v", try, err)
			}
		}
	})
}

// AWS IoT does not answer a SUBSCRIBE of QoS 2.
func TestIgnoredSubscribe(t *testing.T) {
	for _, version := range []string{"5", "3.1.1"} {
		rigged(t, "version: "+version+", topics: [a/# out 1, b/# in 2]", func(r *rig) {
			r.behave(func(e *end, p *rawmqtt.Packet) bool {
				if p.Type == rawmqtt.CONNECT {
					e.out <- rawmqtt.ConnackPacket(e.Version, false, 0, rawmqtt.Int(rawmqtt.MaximumQoS, 1))
					return true
				}
				return p.Type == rawmqtt.SUBSCRIBE && p.Subscriptions[0].Options&3 == 2
			})
			r.publish("a/b", "1", 1, false)
			r.mustConnect()
			_ = r.after(qos2SubackTimeout)
			r.saw("out a/b=1")
			r.says(r.problem, "granted QoS 1 for b/# instead of 2")
		})
	}
}

func TestHangingUpOnEveryMessage(t *testing.T) {
	rigged(t, "version: 3.1.1, topics: [a/# out 1]", func(r *rig) {
		r.behave(on(rawmqtt.PUBLISH, func(e *end, _ *rawmqtt.Packet) bool { e.hangUp(); return true }))
		var want []string
		for i := range sink.StallThreshold + 2 {
			r.publish(fmt.Sprint("a/", i), "1", 1, false)
			want = append(want, fmt.Sprint("refused a/", i))
		}
		for range 2 * sink.StallThreshold * strikesToReject {
			_ = r.connect()
		}
		r.says(r.connect(), "on each of the last 10 messages")
		r.saw(want[:sink.StallThreshold]...)
		r.behave(nil)
		r.mustConnect()
		r.saw("out a/10=1", "out a/11=1")
	})
}

func TestRefusedSubscriptions(t *testing.T) {
	refusing := func(r *rig, filters ...string) {
		r.behave(func(e *end, p *rawmqtt.Packet) bool {
			if p.Type != rawmqtt.SUBSCRIBE && p.Type != rawmqtt.UNSUBSCRIBE {
				return false
			}
			filter := p.Subscriptions[0].Filter
			if r.note("%s %s", rawmqtt.TypeName(p.Type), filter); !slices.Contains(filters, filter) {
				return false
			}
			e.out <- rawmqtt.SubackPacket(e.Version, rawmqtt.SUBACK, p.ID, 0x87)
			return true
		})
	}
	rigged(t, "topics: [a/+/t in 1, a/1/+ in 1]", func(r *rig) {
		refusing(r, "a/+/+")
		r.mustConnect()
		r.saw("SUBSCRIBE a/+/+", "SUBSCRIBE a/+/t", "SUBSCRIBE a/1/+")
		r.says(r.problem, "may now arrive twice")
		refusing(r)
		r.mustConnect()
		r.saw("SUBSCRIBE a/+/+", "UNSUBSCRIBE a/+/t", "UNSUBSCRIBE a/1/+")
	})
	rigged(t, "topics: [a/# in 1]", func(r *rig) {
		refusing(r, "a/#")
		r.says(r.connect(), "refused the subscription to a/#")
	})
}

func TestConnectProperties(t *testing.T) {
	for _, c := range []struct {
		set    *bool
		reason byte
		logins int
		works  bool
	}{{nil, 0x83, 2, true}, {nil, 0x86, 1, false}, {new(true), 0x83, 1, false}, {new(false), 0x83, 1, true}} {
		rigged(t, "topics: [a out 1]", func(r *rig) {
			logins := 0
			r.Spec.ConnectProperties = c.set
			r.behave(on(rawmqtt.CONNECT, func(e *end, p *rawmqtt.Packet) bool {
				_, has := rawmqtt.Find(p.Connect.Properties, rawmqtt.UserProperty)
				if logins++; has {
					e.out <- rawmqtt.ConnackPacket(5, false, c.reason)
				}
				return has
			}))
			if err := r.connect(); (err == nil) != c.works || logins != c.logins || err != nil && !errors.Is(err, errLogin) {
				r.t.Errorf("%+v: %d logins, %v", c, logins, err)
			}
		})
	}
}

func TestReplayIsNoNews(t *testing.T) {
	rigged(t, "version: 3.1.1, topics: [a/# both 1]", func(r *rig) {
		r.replays("a/same", "1", "a/set", "old", "a/deleted", "old", "a/theirs", "old")
		r.mustConnect()
		r.saw("in a/same=1 retained", "in a/set=old retained", "in a/deleted=old retained", "in a/theirs=old retained")
		r.cut()
		r.publish("a/set", "new", 1, true)
		r.publish("a/deleted", "", 1, true)
		r.replays("a/same", "1", "a/set", "old", "a/deleted", "old", "a/theirs", "new")
		r.mustConnect()
		r.saw("in a/theirs=new retained", "out a/set=new retained", "out a/deleted= retained")
		r.far.retained("a/same", "1", 99)
		r.saw("in a/same=1 retained") // now somebody has published it
	})
}

func TestCrossingValues(t *testing.T) {
	rigged(t, "topics: [a/# both 1]", func(r *rig) {
		r.mustConnect()
		r.behave(on(rawmqtt.PUBLISH, func(e *end, _ *rawmqtt.Packet) bool { e.retained("a/b", "theirs", 1); return false }))
		r.publish("a/b", "ours", 1, true)
		r.saw("out a/b=ours retained", "in a/b=theirs")
		r.far.retained("a/b", "later", 2)
		r.saw("in a/b=later retained")
	})
}

func TestValuesOfQoS0(t *testing.T) {
	rigged(t, "topics: [a/# out 1]", func(r *rig) {
		r.retains()
		r.mustConnect()
		r.publish("a/live", "1", 0, true)
		r.saw("out a/live=1 retained")
		_ = r.after(2 * saveInterval)
		r.cut()
		r.publish("a/b", "queued", 1, true)
		r.publish("a/b", "newer", 0, true)
		r.progress = resendProgress{} // another node takes over
		r.mustConnect()
		r.saw("out a/b=newer retained", "out a/b=queued")
		r.mustConnect()
		r.saw()
	})
}

func TestRestoreOutlastsTheNode(t *testing.T) {
	rigged(t, "topics: [a/# both 1, b/# in 1]", func(r *rig) {
		r.replays("a/kept", "1", "a/theirs", "2", "b/theirs", "3")
		r.mustConnect()
		r.cut()
		r.seen, r.present = nil, false
		r.behave(on(rawmqtt.PUBLISH, func(e *end, _ *rawmqtt.Packet) bool { e.hangUp(); return true }))
		r.says(r.connect(), "closed the connection")
		r.progress = resendProgress{}
		r.behave(nil)
		r.mustConnect()
		r.saw("lost", "out a/kept=1 retained", "out a/theirs=2 retained")

		// Only the session has expired, and the other broker has a newer value.
		r.cut()
		r.present = false
		r.replays("a/kept", "newer")
		r.mustConnect()
		r.saw("lost", "in a/kept=newer retained", "out a/theirs=2 retained")
	})
}

// A broker that keeps no session is owed all values with each connection. One that it hangs up on must
// not block the queue.
func TestRestoreSkipsUnfitValue(t *testing.T) {
	rigged(t, "version: 3.1.1, topics: [a/# out 1]", func(r *rig) {
		r.behave(func(e *end, p *rawmqtt.Packet) bool {
			if r.present = false; p.Topic == "a/2" {
				e.hangUp()
			}
			return p.Topic == "a/2"
		})
		for _, topic := range []string{"a/1", "a/2", "a/3"} {
			r.publish(topic, "x", 0, true)
		}
		r.publish("a/queued", "y", 1, false)
		for tries := 0; r.connect() != nil; tries++ {
			if tries > 3*strikesToReject {
				r.t.Fatal("the bridge stays blocked")
			}
		}
		if !slices.Contains(r.seen, "out a/3=x retained") || r.seen[len(r.seen)-1] != "out a/queued=y" {
			r.t.Errorf("saw %q", r.seen)
		}
		r.says(r.problem, "a/2 is missing")
	})
}

func TestRetainOff(t *testing.T) {
	rigged(t, "retain: false, topics: [a/# out 1]", func(r *rig) {
		r.publish("a/zero", "0", 0, true)
		r.publish("a/b", "1", 1, true)
		r.mustConnect()
		r.cut()
		r.present = false
		r.mustConnect()
		r.saw("out a/b=1", "lost")
	})
}

func TestTrialNamesRefusedSubscription(t *testing.T) {
	rigged(t, "topics: [a/# in 1]", func(r *rig) {
		r.behave(on(rawmqtt.SUBSCRIBE, func(e *end, p *rawmqtt.Packet) bool {
			e.out <- rawmqtt.SubackPacket(5, rawmqtt.SUBACK, p.ID, 0x87)
			return true
		}))
		const want = "logged in with MQTT 5; the remote broker refused the subscription to a/#: not authorized (0x87)"
		if found, err := r.DryRun(r.t.Context()); strings.Join(fault.Texts(found), "; ") != want || err != nil {
			r.t.Errorf("%q, %v", found, err)
		}
	})
}
