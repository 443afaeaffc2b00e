package broker

import (
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/internal/problems"
)

func TestPeriodOfSlowAcknowledgements(t *testing.T) {
	b := new(Broker)
	pass := func(d time.Duration) { b.tick.Add(int64(d)) }
	ack := func(took time.Duration) { pass(took); b.ackDelays.note(b.tick.Load()-int64(took), b.tick.Load()) }
	want := func(when string, period time.Duration) {
		t.Helper()
		if got := b.SlowAcksFor(); got != period {
			t.Errorf("%s: slow for %v, want %v", when, got, period)
		}
	}
	ack(SlowAck)
	want("after a quick one", 0)
	for range 31 {
		ack(2 * time.Second)
		ack(0)
	}
	want("while every second one is slow", time.Minute)
	pass(slowAckPause)
	ack(time.Millisecond)
	want("once they are quick again", 0)

	ack(2 * time.Second)
	pass(time.Minute)
	ack(2 * time.Second)
	want("with rare messages", 62*time.Second)
	pass(problems.QuietTimeout + time.Second)
	want("without messages", 0)
}
