package alarm

import (
	"strings"
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/test/support/require"
)

func TestAlarmLastsWhileDelayedMessagesAreOverdue(t *testing.T) {
	inWorld(t, func(w *world) {
		run := func(d time.Duration) {
			w.facts.Fleet = w.wantOverdue(0)
			w.run(d)
		}
		for _, seconds := range []uint32{1, 2, 1_000_000} {
			w.mustPropose(&logpb.Item{Kind: &logpb.Item_DelayedPut{DelayedPut: &logpb.DelayedPut{
				Message: &logpb.Delayed{Topic: "lamp", Qos: 1, FromApi: true}, Seconds: seconds, ReceivedAt: time.Now().UnixMilli(),
			}}})
		}
		run(time.Minute)
		w.wantPublished()

		time.Sleep(2 * time.Hour)         // advances synctest's clock
		w.mustPropose(PutCommand("site")) // Any entry sets the messages aside.
		run(time.Minute)
		w.wantPublished("started delayed_overdue")
		if all := w.store.Alarms(); len(all) != 1 || !strings.Contains(all[0].Text, "set aside 2 messages") || !strings.HasPrefix(all[0].TextZh, "2 条消息") {
			t.Errorf("got %v", all)
		}

		w.elect("b")
		w.facts.Fleet, w.facts.Records = nil, w.store.Alarms()
		w.run(time.Minute)
		run(10 * time.Minute)
		w.wantPublished()

		require.NoError(t, w.store.EachDelayed(0, 0, func(d *logpb.Delayed) bool {
			if d.Overdue {
				w.mustPropose(&logpb.Item{Kind: &logpb.Item_DelayedCancel{DelayedCancel: &logpb.DelayedCancel{Pos: d.Pos}}})
			}
			return true
		}))
		run(time.Minute)
		w.wantPublished("ended delayed_overdue")
	})
}
