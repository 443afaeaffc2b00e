package main

import (
	"testing"

	"github.com/mqcluster/mqcluster/internal/seqcheck"
)

// completeRecord is that of a run in which every subscriber got every message. Its inboxes are
// indexed by the number of the client, less that of the first subscriber.
func completeRecord(p *busyPlan, acknowledged uint32) *messageRecord {
	r := &messageRecord{Outboxes: map[stream]outbox{}}
	for n := range p.all() {
		for _, s := range p.publishes(n) {
			r.Outboxes[s] = outbox{Topic: p.topic(s), Acknowledged: acknowledged}
		}
		if in := p.inbox(n); in != nil {
			for _, a := range in.Streams {
				a.Flow = seqcheck.Flow{Next: acknowledged}
			}
			r.Inboxes = append(r.Inboxes, *in)
		}
	}
	return r
}

// A message is missed at the subscribers that are owed it, and at no others.
func TestFindLosses(t *testing.T) {
	p := testPlan(300)
	device, persistent, clean := p.number(deviceRole, 7), p.number(dashboardRole, 0), p.number(dashboardRole, p.areas())
	lose := func(client int, s stream, interrupted bool) func(*messageRecord) {
		return func(r *messageRecord) {
			in := &r.Inboxes[client-p.sensors()]
			in.Interrupted, in.Streams[s] = interrupted, new(arrivals)
		}
	}
	for _, tt := range []struct {
		name        string
		change      func(*messageRecord)
		lost, clean int
	}{
		{"nothing", func(*messageRecord) {}, 0, 15},
		{"a command", lose(device, commands(device), false), 3, 15},
		{"the last reading", func(r *messageRecord) { r.Outboxes[readings(0)] = outbox{Acknowledged: 4} }, watchers, 15},
		{"a state at an interrupted persistent session", lose(persistent, states(0), true), 3, 15},
		{"a state at a clean session", lose(clean, states(0), false), 3, 15},
		{"a state at an interrupted clean session", lose(clean, states(0), true), 0, 14},
		{"what was not acknowledged arrived", func(r *messageRecord) { r.Outboxes[readings(0)] = outbox{} }, 0, 15},
	} {
		t.Run(tt.name, func(t *testing.T) {
			r := completeRecord(p, 3)
			tt.change(r)
			if l := r.findLosses(); l.lost != tt.lost || len(l.examples) != tt.lost || l.persistent != 85 || l.clean != tt.clean {
				t.Errorf("got %+v, want %d lost and %d clean sessions", l, tt.lost, tt.clean)
			}
		})
	}
	if got, want := completeRecord(p, 3).findLosses().owed, 3*(2*200*watchers+80); got != want {
		t.Errorf("%d deliveries are owed, want %d", got, want)
	}
}

func FuzzParseHeader(f *testing.F) {
	f.Add(header{7, 1, 12345}.payload(busyPayloadSize))
	f.Add([]byte{})
	f.Add(make([]byte, busyPayloadSize))
	f.Fuzz(func(t *testing.T, b []byte) {
		h, ok := parseHeader(b, busyPayloadSize)
		if !ok {
			return
		}
		again, ok := parseHeader(h.payload(busyPayloadSize), busyPayloadSize)
		if !ok || again != h {
			t.Errorf("%+v became %+v, %t", h, again, ok)
		}
	})
}
