package alarm

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/fsm/logpb"
)

func inWorld(t *testing.T, test func(w *world)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) { test(newWorld(t)) })
}

func TestOneStartAndOneEndAcrossLeaders(t *testing.T) {
	inWorld(t, func(w *world) {
		began := time.Now().Add(PollInterval)
		delete(w.nodes, "c")
		w.run(time.Minute)
		for _, leader := range []string{"b", "a", "b"} {
			w.start(leader)
			w.elect(leader)
			w.run(time.Minute)
		}
		w.wantPublished("started node_down/c")

		ended := time.Now().Add(PollInterval)
		w.start("c")
		w.spoil = func(o *api.Overview) { o.Nodes[2].Ready = false } // as while it starts
		w.run(20 * time.Second)
		w.setDisk("ok")
		w.run(time.Hour)
		w.wantPublished("ended node_down/c")
		w.wantCalls("a: started node_down/c", "b: ended node_down/c")
		if a := FromRecord(w.store.Alarms()[0]); !a.Since.Equal(began) || !a.Ended.Equal(ended) {
			t.Errorf("from %v to %v, want %v to %v", a.Since, a.Ended, began, ended)
		}
	})
}

func TestBriefConditionIsNoAlarm(t *testing.T) {
	inWorld(t, func(w *world) {
		for range 10 {
			w.setDisk("low")
			w.run(2 * PollInterval)
			w.setDisk("ok")
			w.run(time.Minute)
		}
		w.wantPublished()
	})
}

func TestFlappingDoesNotFlood(t *testing.T) {
	for _, period := range []time.Duration{PollInterval, 20 * time.Second, 2 * time.Minute, 10 * time.Minute} {
		inWorld(t, func(w *world) {
			for range 3 * time.Hour / period {
				w.setDisk("low")
				w.run(period)
				w.setDisk("ok")
				w.run(period)
			}
			w.run(time.Hour)
			if n := len(w.published); n < 2 || n > 8 || len(w.store.Alarms().Active()) > 0 {
				t.Errorf("a condition that changes every %v for six hours published %q", period, w.published)
			}
		})
	}
}

func TestNewLeaderContinuesTheWaitForAnEnd(t *testing.T) {
	for _, returns := range []bool{false, true} {
		inWorld(t, func(w *world) {
			for _, pause := range []time.Duration{time.Minute, 2 * time.Minute, 3 * time.Minute} { // The third alarm needs four minutes.
				w.published = nil
				w.setDisk("low")
				w.run(time.Minute)
				w.setDisk("ok")
				w.run(pause)
			}
			w.wantPublished("started disk_low/c")
			if returns {
				w.setDisk("low")
				w.run(PollInterval)
				w.setDisk("ok")
			}
			w.elect("b")
			if w.run(time.Minute + PollInterval); returns {
				w.wantPublished()
				w.run(3 * time.Minute)
			}
			w.wantPublished("ended disk_low/c")
		})
	}
}

func TestNoFalseEnd(t *testing.T) {
	t.Run("its node is down, then restarts", func(t *testing.T) {
		inWorld(t, func(w *world) {
			w.setSyncTime(time.Second)
			w.run(time.Minute)
			delete(w.nodes, "c")
			w.run(time.Hour)
			w.start("c")
			w.setSyncTime(0) // not measured yet
			w.run(time.Minute)
			w.setSyncTime(time.Second)
			w.run(time.Hour)
			w.wantPublished("started disk_slow/c", "started node_down/c", "ended node_down/c")
		})
	})
	t.Run("the node that differs is down", func(t *testing.T) {
		inWorld(t, func(w *world) {
			w.facts.Nodes = []NodeStatus{{Secret: "1"}, {Secret: "1"}, {Secret: "2"}}
			w.run(time.Minute)
			delete(w.nodes, "c")
			w.run(time.Hour)
			w.wantPublished("started secrets_differ", "started node_down/c")
		})
	})
	t.Run("a worse alarm replaces it", func(t *testing.T) {
		inWorld(t, func(w *world) {
			for _, state := range []string{"low", "full", "low"} {
				w.setDisk(state)
				w.run(time.Minute)
			}
			w.wantPublished("started disk_low/c", "started disk_full/c", "ended disk_full/c")
		})
	})
}

func TestAlarmsOfRemovedNodeEnd(t *testing.T) {
	inWorld(t, func(w *world) {
		delete(w.nodes, "c")
		w.run(time.Minute)
		w.spoil = func(o *api.Overview) {
			o.Nodes[2].Node, o.Nodes[2].Up, o.Nodes[2].Ready, o.Nodes[2].Lease = "d", true, true, 1
		}
		w.run(time.Minute)
		w.wantPublished("started node_down/c", "ended node_down/c")
	})
}

func TestEscalation(t *testing.T) {
	inWorld(t, func(w *world) {
		for _, left := range []time.Duration{100, 10, 100, 10} {
			w.facts.CAUntil = time.Now().Add(left * 24 * time.Hour)
			w.run(time.Minute)
		}
		w.wantPublished("started ca_certificate", "escalated ca_certificate")
	})
}

func TestListOfActiveAlarms(t *testing.T) {
	inWorld(t, func(w *world) {
		w.setDisk("low")
		w.run(time.Minute)
		_ = w.propose(t.Context(), &logpb.Item{Kind: &logpb.Item_AlarmAck{AlarmAck: &logpb.AlarmAck{Id: 1, Note: "soon"}}})
		o, _ := w.overview("b")
		AttachRecords(o.Alarms, w.store.Alarms())
		if all := WithClearing(o.Alarms, w.store.Alarms(), nil, o.At); len(all) != 1 || all[0].ID != "1" || all[0].Clearing || all[0].Acknowledged == nil || all[0].Acknowledged.Note != "soon" {
			t.Errorf("while it persists: %+v", all)
		}
		silences := &logpb.AlarmOptions{Silences: []*logpb.Silence{{Kind: "disk_low"}}}
		if all := WithClearing(nil, w.store.Alarms(), silences, o.At); len(all) != 1 || !all[0].Clearing || !all[0].Silenced {
			t.Errorf("when it is not observed: %+v", all)
		}
	})
}

func TestRecordsAreValidAndBounded(t *testing.T) {
	inWorld(t, func(w *world) {
		w.facts.Nodes[0].ApplyFailed = "\xff" + strings.Repeat("错", 10_000)
		w.run(time.Minute)
		if all := w.store.Alarms(); len(all) != 1 || len(all[0].Text) > maxTextBytes || len(all[0].TextZh) > maxTextBytes {
			t.Errorf("recorded %v", all)
		}
	})
}
