package bridge

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/connector/spec"
	"github.com/mqcluster/mqcluster/internal/ratelimit"
	"github.com/mqcluster/mqcluster/mqtt/codec"
	"github.com/mqcluster/mqcluster/test/support/rawmqtt"
)

// TestRetainedResendKeepsTheRate uses an interval that is longer than the keep alive and the stall timeout.
func TestRetainedResendKeepsTheRate(t *testing.T) {
	rigged(t, "topics: [a/# out 1, b/# in 1]", func(r *rig) {
		forwarded := 0
		r.Pacer = ratelimit.NewPacer(1, time.Minute)
		r.OnForwarded = func(spec.Direction, string) { r.with(func() { forwarded++ }) }
		r.mustConnect()
		r.cut()
		for i := range 3 {
			r.publish(fmt.Sprint("a/", i), "v", 0, true)
		}
		r.mustConnect()
		r.far.out <- rawmqtt.Publish{Topic: "b/1", Payload: []byte("v"), QoS: 1, ID: 1}.Packet(5)
		r.saw("in b/1=v")
		for i := range 3 {
			if err := r.after(time.Minute); err != nil {
				t.Fatal(err)
			}
			r.saw(fmt.Sprintf("out a/%d=v retained", i))
			r.mustConnect()
		}
		r.with(func() {
			if forwarded != 4 {
				t.Errorf("%d messages were counted, want 4", forwarded)
			}
		})
	})
}

// TestQuotaExceededRepeatsNoEarlierMessage has the refusal arrive in one read with earlier acknowledgements.
func TestQuotaExceededRepeatsNoEarlierMessage(t *testing.T) {
	for _, disconnects := range []bool{false, true} {
		rigged(t, "topics: [a/# out 1]", func(r *rig) {
			var acks []byte
			r.behave(on(rawmqtt.PUBLISH, func(e *end, p *rawmqtt.Packet) bool {
				switch {
				case p.Topic != "a/3":
					acks = append(acks, rawmqtt.AckPacket(5, rawmqtt.PUBACK, p.ID, 0)...)
				case disconnects:
					e.out <- slices.Concat(acks, rawmqtt.Frame(rawmqtt.DISCONNECT<<4, []byte{codec.ReasonQuotaExceeded}))
				default:
					e.out <- slices.Concat(acks, rawmqtt.AckPacket(5, rawmqtt.PUBACK, p.ID, codec.ReasonQuotaExceeded))
				}
				return true
			}))
			for i := range 4 {
				r.publish(fmt.Sprint("a/", i), "v", 1, false)
			}
			r.says(r.connect(), map[bool]string{false: "set mqtt.rate", true: "closed the connection"}[disconnects])
			r.behave(nil)
			r.mustConnect()
			r.saw("out a/3=v")
		})
	}
}
