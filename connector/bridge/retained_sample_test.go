package bridge

import (
	"maps"
	"slices"
	"testing"

	"github.com/mqcluster/mqcluster/connector/spec"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/mqtt/topics"
	"github.com/mqcluster/mqcluster/test/support/rawmqtt"
)

// retains makes the other broker keep retained messages in the returned map.
func (r *rig) retains() map[string]string {
	there := map[string]string{}
	r.behave(func(e *end, p *rawmqtt.Packet) bool {
		if p.Type == rawmqtt.PUBLISH && p.Retain {
			if there[p.Topic] = string(p.Payload); len(p.Payload) == 0 {
				delete(there, p.Topic)
			}
		}
		if p.Type != rawmqtt.SUBSCRIBE {
			return false
		}
		e.answer(p)
		for i, topic := range slices.Sorted(maps.Keys(there)) {
			if s := p.Subscriptions[0]; topics.Match(s.Filter, topic) && s.Options>>4 == 0 {
				e.retained(topic, there[topic], uint16(i+1))
			}
		}
		return true
	})
	return there
}

func (r *rig) agrees(there, want map[string]string) {
	r.t.Helper()
	r.with(func() {
		here := map[string]string{}
		for topic, v := range r.values {
			here[topic] = string(v.Payload)
		}
		if r.seen = nil; !maps.Equal(here, want) || !maps.Equal(there, want) {
			r.t.Errorf("here %v, there %v, want %v", here, there, want)
		}
	})
}

// eachLine runs a test on a connected bridge whose two sides have a/set=old.
func eachLine(t *testing.T, lines []string, test func(r *rig, there map[string]string)) {
	t.Helper()
	for _, version := range []string{"5", "3.1.1"} {
		for _, line := range lines {
			t.Run(version+" "+line, func(t *testing.T) {
				rigged(t, "version: "+version+", topics: ["+line+"]", func(r *rig) {
					there := r.retains()
					r.private = true
					r.mustConnect()
					r.publish("a/set", "old", 1, true)
					r.saw("out a/set=old retained")
					test(r, there)
				})
			})
		}
	}
}

func TestBrokerStartsFromOlderSave(t *testing.T) {
	eachLine(t, []string{"a/# out 1", "a/# both 1", "a/set both 1"}, func(r *rig, there map[string]string) {
		r.publish("a/set", "new", 1, true)
		r.saw("out a/set=new retained")
		r.mustConnect()
		r.saw() // an ordinary reconnect repeats nothing
		for range 2 {
			r.cut()
			r.with(func() { there["a/set"] = "old" })
			r.mustConnect()
			r.saw("out a/set=new retained")
		}
		r.cut()
		r.with(func() { clear(there) })
		r.progress, r.backlog, r.History = resendProgress{}, retainedBacklog{}, new(RetainedHistory) // another node takes over
		r.mustConnect()
		r.agrees(there, map[string]string{"a/set": "new"})
	})
}

func TestOlderSaveHasDeletedValue(t *testing.T) {
	eachLine(t, []string{"a/# out 1", "a/# both 1"}, func(r *rig, there map[string]string) {
		r.publish("a/set", "", 1, true)
		r.saw("out a/set= retained")
		r.mustConnect()
		r.saw()
		r.cut()
		r.with(func() { there["a/set"] = "old" })
		r.mustConnect()
		r.saw("out a/set= retained")
	})
}

func TestNewValueThereIsNoRollback(t *testing.T) {
	eachLine(t, []string{"a/# both 1"}, func(r *rig, there map[string]string) {
		r.cut()
		r.with(func() { there["a/set"] = "theirs" }) // at QoS 0, so nothing waits
		r.mustConnect()
		r.saw("in a/set=theirs retained")
	})
}

// A limit and connector skip both take messages out of the queue.
func TestValuesThatLeftTheQueue(t *testing.T) {
	eachLine(t, []string{"a/# out 1", "a/# both 1"}, func(r *rig, there map[string]string) {
		r.publish("a/deleted", "old", 1, true)
		r.saw("out a/deleted=old retained")
		r.cut()
		r.publish("a/set", "new", 1, true)
		r.publish("a/added", "new", 1, true)
		r.publish("a/deleted", "", 1, true)
		r.queue = nil
		r.mustConnect()
		r.agrees(there, map[string]string{"a/set": "new", "a/added": "new"})
		r.mustConnect()
		r.saw()
	})
}

func TestEditKeepsValueOfQoS0(t *testing.T) {
	eachLine(t, []string{"a/# both 1"}, func(r *rig, there map[string]string) {
		r.cut()
		r.publish("a/set", "new", 0, true)
		r.DefinedAt, r.remote = r.pos+1, &logpb.Remote{Filters: []string{"a/+"}}
		r.progress, r.backlog, r.History = resendProgress{}, retainedBacklog{}, new(RetainedHistory)
		r.mustConnect()
		r.agrees(there, map[string]string{"a/set": "new"})
	})
}

func TestBrokerThatCannotBeRead(t *testing.T) {
	eachLine(t, []string{"a/# out 1"}, func(r *rig, _ map[string]string) {
		r.behave(nil) // it grants the subscription and sends nothing
		r.mustConnect()
		r.saw("out a/set=old retained")
		r.publish("a/set", "new", 1, true)
		r.saw("out a/set=new retained")
		r.mustConnect()
		r.saw()
	})
	eachLine(t, []string{"a/# out 1"}, func(r *rig, _ map[string]string) {
		r.behave(on(rawmqtt.SUBSCRIBE, func(e *end, _ *rawmqtt.Packet) bool { e.hangUp(); return true }))
		for range maxSampleFailures {
			r.says(r.connect(), "was asked for a retained message")
		}
		r.mustConnect()
		r.saw()
	})
}

func TestHistoryHoldsForTheSameTopics(t *testing.T) {
	h := (*RetainedHistory)(nil).ReuseFor(&spec.MQTT{Address: "a", Topics: spec.Rules{{Pattern: "#", QoS: 1}}})
	for m, kept := range map[*spec.MQTT]bool{
		{Address: "a", Topics: spec.Rules{{Pattern: "#", QoS: 2}}, Window: 5}:    true,
		{Address: "b", Topics: spec.Rules{{Pattern: "#", QoS: 1}}}:               false,
		{Address: "a", Topics: spec.Rules{{Pattern: "#", QoS: 1, Remote: "x/"}}}: false,
	} {
		if (h.ReuseFor(m) == h) != kept {
			t.Errorf("%+v: want kept %v", m, kept)
		}
	}
}
