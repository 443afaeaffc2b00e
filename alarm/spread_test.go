package alarm

import (
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/internal/problems"
)

func troubleOf(reason string, devices int) problems.Trouble {
	t := problems.Trouble{Count: 100 * int64(devices)}
	t.Kind, t.Reason, t.What, t.Remedy = problems.Explain(reason, "")
	for i := range devices {
		t.Whom = append(t.Whom, uint32(i))
	}
	return t
}

// acknowledge acknowledges the only alarm.
func (w *world) acknowledge() {
	w.t.Helper()
	if err := w.propose(w.t.Context(), &logpb.Item{Kind: &logpb.Item_AlarmAck{AlarmAck: &logpb.AlarmAck{Id: 1}}}); err != nil {
		w.t.Fatal(err)
	}
}

func TestSpreadingAlarmLosesItsAcknowledgement(t *testing.T) {
	troubled := func(reason string) func(*Inputs, int) {
		return func(f *Inputs, n int) { f.Nodes[0].Troubles = []problems.Trouble{troubleOf(reason, n)} }
	}
	for name, affect := range map[string]func(*Inputs, int){
		"refused logins":   troubled(problems.WrongPassword),
		"dropped messages": troubled(problems.QueueFull),
		"duplicate IDs":    troubled(problems.DuplicateID),
		"another cause with the same reason": func(f *Inputs, n int) {
			stray, fleet := troubleOf(problems.WrongPassword, 1), troubleOf(problems.WrongPassword, n)
			fleet.What = "another cause"
			f.Nodes[0].Troubles = []problems.Trouble{stray, fleet}
		},
		"expiring certificates": func(f *Inputs, n int) {
			f.Fleet = dueCerts(n, time.Now().Add(time.Hour))
		},
	} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, func(w *world) {
				affect(&w.facts, 1)
				w.run(time.Minute)
				for _, step := range []struct {
					devices   int
					lasts     time.Duration
					escalates bool
				}{
					{1, time.Minute, false},
					{201, PollInterval, true}, // without waiting for minEscalationInterval
					{240, time.Hour, false},
					{300, PollInterval, true},
					{400, time.Minute, false},
					{400, minEscalationInterval, true},
					{1, time.Hour, false},
					{3, time.Hour, false},
					{201, PollInterval, true}, // the fault is back, although below the recorded count
				} {
					w.acknowledge()
					before := w.store.Alarms()[0].Revision
					affect(&w.facts, step.devices)
					w.run(step.lasts)
					all := w.store.Alarms()
					escalated := all[0].Revision == before+1 && all[0].AcknowledgedAt == 0 && int(all[0].Count) == step.devices
					unchanged := all[0].Revision == before && all[0].AcknowledgedAt != 0
					if len(all) != 1 || step.escalates && !escalated || !step.escalates && !unchanged {
						t.Fatalf("after %+v: %v", step, all)
					}
				}
			})
		})
	}
}

func TestChangingCountDoesNotFlood(t *testing.T) {
	inWorld(t, func(w *world) {
		for i := range int(time.Hour / PollInterval) {
			w.facts.Nodes[0].Troubles = []problems.Trouble{troubleOf(problems.WrongPassword, 1+i%2*200)}
			w.run(PollInterval)
		}
		if n := len(w.published); n < 2 || n > 2+int(time.Hour/minEscalationInterval) {
			t.Errorf("a count that changes with every poll for an hour published %q", w.published)
		}
	})
}

func TestRecordOfAnEarlierReleaseStaysAcknowledged(t *testing.T) {
	inWorld(t, func(w *world) {
		w.facts.Nodes[0].Troubles = []problems.Trouble{troubleOf(problems.WrongPassword, 20)}
		old := toRecord(&clientAlarms(w.facts.Nodes, nil)[0], time.Now())
		old.Id, old.Count = 1, 0
		if err := w.propose(t.Context(), PutCommand("site", old)); err != nil {
			t.Fatal(err)
		}
		w.acknowledge()
		w.run(time.Hour)
		if all := w.store.Alarms(); len(all) != 1 || all[0].Revision != 1 || all[0].AcknowledgedAt == 0 {
			t.Errorf("got %v", all)
		}
	})
}
