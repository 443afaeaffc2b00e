package connector

import (
	"strings"
	"testing"

	"github.com/mqcluster/mqcluster/connector/spec"
	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/fsm/logpb"
)

func limitedSink(queue string) string {
	return "from: [a]\nqueue: {" + queue + "}\nwebhook: {url: 'http://127.0.0.1:1'}"
}

func (d *desk) fill(n int) {
	for range n {
		d.publish("a", "x", false)
	}
}

// crowded has 80 rejected messages, and as many waiting ones as asked for.
func crowded(t *testing.T, queue string, waiting int) *desk {
	d := newDesk(t, limitedSink(queue))
	d.fill(80)
	d.take(d.SkipStep(d.rec(), 80, everything))
	d.fill(waiting)
	return d
}

func TestMovesStopAtTheMessageLimit(t *testing.T) {
	d := crowded(t, "max_messages: 100", 80)
	for _, want := range []int{10, 0} {
		step := d.take(d.RetryStep(d.rec(), everything))
		if s := d.show(); step.Moved != want || (step.Command == nil) != (want == 0) || !strings.Contains(step.Full, "max_messages") || s.Backlog != 90 || s.Refused != 70 {
			t.Errorf("a retry of %d (%s) leaves %+v", step.Moved, step.Full, s)
		}
	}
	for _, want := range []int{30, 0} {
		step := d.take(d.SkipStep(d.rec(), 1000, everything))
		if s := d.show(); step.Moved != want || (step.Command == nil) != (want == 0) || !strings.Contains(step.Full, "max_messages") || s.Backlog != 60 || s.Refused != 100 {
			t.Errorf("a skip of %d (%s) leaves %+v", step.Moved, step.Full, s)
		}
	}
}

func TestMovesStopAtTheByteLimit(t *testing.T) {
	d := newDesk(t, limitedSink("max_bytes: 4KiB"))
	d.fill(50) // they grow when they are set aside
	step := d.take(d.SkipStep(d.rec(), 50, everything))
	kept, err := d.Store.Backlogs([]string{fsm.RefusedClient("k")})
	if err != nil || !strings.Contains(step.Full, "max_bytes") || kept[0].Bytes > 4096 || kept[0].Bytes < 3600 || d.show().Backlog != int64(50-step.Moved) {
		t.Errorf("a skip of %d (%s) leaves %+v, %v", step.Moved, step.Full, kept, err)
	}
}

// beforeV070 is a store whose cluster still has a member of release 0.6.0.
type beforeV070 struct{ State }

func (beforeV070) Reached() uint32 { return fsm.LevelV070 - 1 }

func TestMovesAtTheTotalLimit(t *testing.T) {
	d := crowded(t, "", 20)
	d.apply(&logpb.Item{Kind: &logpb.Item_SettingPut{SettingPut: &logpb.SettingPut{Key: "queue.total_messages", Value: "1"}}})
	d.Store = beforeV070{d.store}
	if step := d.take(d.SkipStep(d.rec(), 20, everything)); step.Moved > 1 || !strings.Contains(step.Full, "queue.total_messages") {
		t.Errorf("during an upgrade, a skip moves %d (%s)", step.Moved, step.Full)
	}
	d.Store = d.store
	if step := d.take(d.SkipStep(d.rec(), 10, everything)); step.Moved != 10 || step.Full != "" {
		t.Errorf("a skip moves %d (%s)", step.Moved, step.Full)
	}
	if step := d.take(d.RetryStep(d.rec(), everything)); step.Moved < 10 || step.Full != "" {
		t.Errorf("a retry moves %d (%s)", step.Moved, step.Full)
	}
}

func TestEditThatLowersALimit(t *testing.T) {
	d := crowded(t, "max_messages: 100", 120)
	for queue, want := range map[string]string{
		"":                  "",
		"max_messages: 100": "", // the edit is not what drops them
		"max_messages: 90":  "120 waiting",
		"max_messages: 79":  "80 rejected",
		"max_bytes: 1KiB":   "bytes of waiting",
		"max_bytes: 10KiB":  "bytes of rejected",
		"max_bytes: 1MiB":   "",
	} {
		s, err := spec.Parse([]byte("name: k\n" + limitedSink(queue)))
		if err != nil {
			t.Fatal(err)
		}
		if got, err := d.describeEditLoss(s); err != nil || !strings.Contains(got, want) || (got == "") != (want == "") {
			t.Errorf("%s: %q, %v, want %q", queue, got, err, want)
		}
	}
}
