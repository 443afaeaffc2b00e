package sink

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mqcluster/mqcluster/mqtt/session"
)

func TestRequestThatTimesOutBehindASlowWriteIsDropped(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, 10, func([]Message) error { time.Sleep(5 * time.Second); return nil })
		request := func(payload string, wait time.Duration) session.Message {
			return session.Message{Topic: "t", Payload: []byte(payload), Deadline: time.Now().Add(wait).UnixMilli()}
		}
		r.publish("slow")
		r.run()
		r.add(request("in time", time.Minute), request("late", time.Second))
		r.publish("after")
		time.Sleep(time.Minute)
		r.want([]string{"slow", "in time", "after"}, nil, 4)
		if !slices.Equal(r.expired, []uint16{3}) {
			t.Errorf("the packet IDs %v count as expired", r.expired)
		}
	})
}
