package alarm

import (
	"strings"
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/api/connector"
	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/fsm/logpb"
)

func (w *world) silence(s *logpb.Silence) {
	w.mustPropose(fsm.AlarmOptionsItem(&logpb.AlarmOptionsEdit{PutSilence: s}))
}

func inAnHour() int64 { return time.Now().Add(time.Hour).UnixMilli() }

func TestSilencedAlarmStartsWhenTheSilenceEnds(t *testing.T) {
	inWorld(t, func(w *world) {
		w.silence(&logpb.Silence{Node: "c", Until: inAnHour()})
		w.silence(&logpb.Silence{Device: "a"})
		w.spoil = func(o *api.Overview) { o.Nodes[1].Disk, o.Nodes[2].Disk = "low", "low" }
		w.run(59 * time.Minute)
		w.wantCalls("a: started disk_low/b")
		if o, _ := w.overview("a"); len(o.Alarms) != 2 || o.Alarms[0].Silenced || !o.Alarms[1].Silenced {
			t.Errorf("the list is %+v", o.Alarms)
		}
		w.run(2 * time.Minute)
		w.wantCalls("a: started disk_low/c")
	})
}

func TestSilenceHoldsBackAnEscalationButNotTheEnd(t *testing.T) {
	inWorld(t, func(w *world) {
		w.facts.Fleet = &FleetCount{Roles: w.countDevices(1, time.Now())[:1]}
		w.run(time.Minute)
		w.silence(&logpb.Silence{Kind: devicesOffline, About: "sensor", Until: inAnHour()})
		w.facts.Fleet.Roles = w.countDevices(200, time.Now())[:1]
		w.run(10 * time.Minute)
		w.facts.Fleet.Roles = nil
		w.run(time.Minute)
		w.wantPublished("started devices_offline//sensor", "ended devices_offline//sensor")
	})
}

func TestSilenceCoversAnOutage(t *testing.T) {
	inWorld(t, func(w *world) {
		w.silence(&logpb.Silence{Until: inAnHour()})
		w.elect("")
		w.run(59 * time.Minute)
		w.wantCalls()
		w.run(2 * time.Minute)
		w.wantCalls("a: started no_leader/a")
	})
}

func TestDowntime(t *testing.T) {
	now := time.Date(2026, 12, 29, 8, 15, 0, 0, time.UTC)
	pauses := []fsm.Pause{{From: now.Add(-110 * time.Second), To: now.Add(-10 * time.Second)}}
	restarted := func(uptimes ...int64) *api.Overview {
		o := healthy(now)
		for i, seconds := range uptimes {
			o.Nodes[i].Uptime = seconds
		}
		return o
	}
	got := Downtime(restarted(15, 12, 80), pauses, nil, nil)
	if len(got) != 2 || got[1].Ended-got[1].Since != 100_000 || got[0].Ended != 0 ||
		!strings.HasPrefix(got[0].Text, "The cluster was down for up to 100 seconds, from 2026-12-29T08:13:10Z to 2026-12-29T08:14:50Z") {
		t.Fatalf("got %v", got)
	}
	silences := func(until time.Time) *logpb.AlarmOptions {
		return &logpb.AlarmOptions{Silences: []*logpb.Silence{{Until: until.UnixMilli()}}}
	}
	restored := func(ago time.Duration) fsm.Alarms {
		return fsm.Alarms{{Kind: "cluster_restored", Since: now.Add(-ago).UnixMilli()}}
	}
	if Downtime(restarted(15, 12, 80), pauses, restored(time.Hour), nil) == nil {
		t.Error("no alarm for an outage after a restore")
	}
	for name, again := range map[string][]*logpb.Alarm{
		"it is recorded":        Downtime(restarted(15, 12, 80), pauses, got[1:], nil),
		"a node ran throughout": Downtime(restarted(15, 12, 200), pauses, nil, nil),
		"it ends in a restore":  Downtime(restarted(15, 12, 80), pauses, restored(20*time.Second), nil),
		"it was silenced":       Downtime(restarted(15, 12, 80), pauses, nil, silences(now)),
	} {
		if again != nil {
			t.Errorf("an alarm although %s", name)
		}
	}
	if Downtime(restarted(15, 12, 80), pauses, nil, silences(now.Add(-time.Minute))) == nil {
		t.Error("no alarm although the outage has outlasted its silence")
	}
}

func TestConnectorThatMovesRaisesNoSecondAlarm(t *testing.T) {
	inWorld(t, func(w *world) {
		state := connector.State{Name: "erp", Target: "192.0.2.1:5432", Backlog: 9, Oldest: time.Now().Add(-time.Hour)}
		state.Run = connector.Run{State: connector.Waiting, Since: state.Oldest, Problem: "dial tcp 192.0.2.1:5432: connect: connection refused"}
		w.spoil = func(o *api.Overview) { o.Connectors = []connector.State{state} }
		w.run(time.Minute)
		if a := w.store.Alarms()[0]; strings.Contains(a.Text+a.TextZh, "dial tcp") || !strings.Contains(a.TextZh, "拒绝连接") {
			t.Errorf("the cause is not in plain words: %v", a)
		}
		state.Run = connector.Run{}
		delete(w.nodes, "c")
		w.run(time.Minute)
		w.wantPublished("started connector_waiting//erp", "started node_down/c")
	})
}
