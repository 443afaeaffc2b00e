package bridge

import (
	"errors"
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/test/support/rawmqtt"
)

func TestStopFinishesWhatIsUnderWay(t *testing.T) {
	rigged(t, "topics: [a/# out 2]", func(r *rig) {
		stop := make(chan struct{})
		r.Stop = stop
		r.mustConnect()
		r.behave(on(rawmqtt.PUBREL, func(*end, *rawmqtt.Packet) bool { return true }))
		r.publish("a/begun", "1", 2, false)
		r.saw("out a/begun=1")
		close(stop)
		if err := r.after(time.Second); err != nil {
			r.t.Fatal("before PUBCOMP: ", err)
		}
		r.publish("a/later", "2", 2, false)
		r.far.ack(rawmqtt.PUBCOMP, uint16(r.queue[0].Pos))
		if err := r.after(time.Second); !errors.Is(err, errStopped) || len(r.queue) != 1 {
			r.t.Errorf("%v, and %d messages wait", err, len(r.queue))
		}
		r.saw()
	})
}
