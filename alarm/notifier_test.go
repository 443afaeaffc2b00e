package alarm

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/alarm/webhook"
	"github.com/mqcluster/mqcluster/api"
)

func TestNextSenderContinues(t *testing.T) {
	inWorld(t, func(w *world) {
		w.nodes["a"].hookErr = errors.New("down")
		w.nodes["b"].config.URLFile, w.nodes["c"].config.URLFile = "", ""
		w.setDisk("low")
		w.run(time.Minute)
		w.setDisk("ok")
		w.run(time.Minute)
		if got := w.nodes["a"].Status().Error; got != "down" {
			t.Errorf("the node reports %q", got)
		}
		w.nodes["a"].hookErr, w.nodes["b"].config.URLFile = nil, "url"
		w.elect("b")
		w.run(time.Minute)
		w.elect("a")
		w.run(time.Hour)
		w.wantCalls("b: started disk_low/c, ended disk_low/c")
	})
}

func TestAnotherNodeSendsAfterAFailure(t *testing.T) {
	inWorld(t, func(w *world) {
		a := w.nodes["a"]
		a.hookErr = errors.New("firewall")
		w.setDisk("low")
		w.run(time.Minute)
		w.wantCalls("b: started disk_low/c")
		w.setDisk("ok")
		w.run(time.Minute)
		w.wantCalls("b: ended disk_low/c")

		// The next event shows that the leader's webhook works again.
		a.hookErr = nil
		w.run(time.Hour)
		w.setDisk("full")
		w.run(time.Hour)
		w.wantCalls("a: started disk_full/c")
		if failure := a.Status().Error; failure != "" {
			t.Errorf("the node still reports %q", failure)
		}
	})
}

func TestNodesTakeTurnsWhileAllFail(t *testing.T) {
	inWorld(t, func(w *world) {
		w.hookErr = errors.New("down")
		w.nodes["a"].hookErr, w.nodes["b"].hookErr = w.hookErr, w.hookErr
		w.setDisk("low")
		w.run(20 * time.Minute)
		w.hookErr = nil
		w.run(10 * time.Minute)
		w.wantCalls("c: started disk_low/c")
	})
}

func TestPauseHoldsForAllNodes(t *testing.T) {
	if got := chooseSender(healthy(time.Now()), []WebhookStatus{{Format: "json", Error: "429", RetryAt: 1, Busy: true}, {Format: "json"}, {}}); got != "" {
		t.Errorf("node %s sends", got)
	}
}

func TestAnotherNodeReportsAnOutageAfterAFailure(t *testing.T) {
	inWorld(t, func(w *world) {
		w.nodes["a"].hookErr = errors.New("firewall")
		w.elect("")
		w.run(10 * time.Minute)
		w.wantCalls("b: started no_leader/b")
	})
}

func TestLeaderWithoutWebhook(t *testing.T) {
	inWorld(t, func(w *world) {
		w.nodes["a"].config.URLFile = ""
		w.nodes["b"].config.MinLevel = api.AlarmCritical
		for _, state := range []string{"low", "full"} {
			w.setDisk(state)
			w.run(time.Minute)
		}
		w.wantCalls("b: started disk_full/c")
	})
}

func TestRetriesAreBounded(t *testing.T) {
	inWorld(t, func(w *world) {
		w.hookErr = errors.New("down")
		w.setDisk("low")
		w.run(5 * time.Hour)
		if each := w.attempts / len(w.nodes); each < 10 || each > 20 {
			t.Errorf("%d attempts", w.attempts)
		}
		w.hookErr = nil
		w.run(time.Hour)
		w.wantCalls()
	})
}

func TestManyAlarmsShareCalls(t *testing.T) {
	inWorld(t, func(w *world) {
		w.facts.Nodes[0].SourcesDown = map[string]string{}
		for i := range 5 * webhook.MaxEvents {
			w.facts.Nodes[0].SourcesDown[fmt.Sprint(i)] = "down"
		}
		if w.run(time.Hour); len(w.published) != 5*webhook.MaxEvents || len(w.calls) != 5 {
			t.Errorf("%d messages and %d calls", len(w.published), len(w.calls))
		}
	})
}

func TestOutageIsReportedDirectly(t *testing.T) {
	inWorld(t, func(w *world) {
		w.elect("")
		w.run(3 * PollInterval) // a slow election
		w.elect("a")
		w.run(time.Minute)
		w.wantCalls()

		began := time.Now()
		delete(w.nodes, "a")
		w.elect("")
		w.run(10 * time.Minute)
		w.start("a") // it would be the one to report, but knows that b has
		w.run(10 * time.Minute)
		w.wantCalls("b: started no_leader/b")
		w.wantPublished()

		w.elect("c")
		w.run(time.Hour)
		w.wantCalls("c: ended no_leader/b")
		w.wantPublished("started no_leader/b", "ended no_leader/b")
		if a := FromRecord(w.store.Alarms()[0]); a.Since.Sub(began) > PollInterval || a.Ended.Sub(a.Since) < 20*time.Minute {
			t.Errorf("recorded %+v", a)
		}
	})
}

func TestOutageThatCouldNotBeSent(t *testing.T) {
	inWorld(t, func(w *world) {
		w.hookErr = errors.New("no network")
		w.nodes["b"].config.URLFile, w.nodes["c"].config.URLFile = "", ""
		w.elect("")
		w.run(10 * time.Minute)
		w.hookErr, w.nodes["a"].config.URLFile, w.nodes["b"].config.URLFile = nil, "", "url"
		w.elect("b")
		w.run(time.Hour)
		w.wantCalls("b: started no_leader/a", "b: ended no_leader/a")
	})
}

func TestHalting(t *testing.T) {
	inWorld(t, func(w *world) {
		n, cause := w.nodes["a"], errors.New("input/output error")
		n.ReportHalt(t.Context(), cause, time.Second) // it may fail at every start
		n.ReportHalt(t.Context(), cause, time.Hour)
		w.wantCalls("a: started node_halted/a")

		release := make(chan struct{})
		defer close(release)
		n.Send = func(context.Context, webhook.Config, []api.AlarmEvent) error { <-release; return nil }
		n.ReportHalt(t.Context(), cause, time.Hour) // synctest reports a deadlock unless it returns
	})
}

func TestDiskFailuresAreReportedDirectly(t *testing.T) {
	for want, fail := range map[string]func(*world){
		"a: started log_stalled/a": func(w *world) { w.frozen = true; w.setDisk("low") },
		"b: started log_stalled/b": func(w *world) { w.nodes["b"].stuck = true },
		"a: started disk_full/a": func(w *world) {
			w.elect("")
			w.spoil = func(o *api.Overview) { o.Nodes[0].Disk = "full" }
		},
	} {
		inWorld(t, func(w *world) {
			w.run(time.Minute)
			fail(w)
			w.run(10 * time.Minute)
			w.wantCalls(want)
		})
	}
}

func TestEventsThatDoNotFitFollowInTheNextCall(t *testing.T) {
	inWorld(t, func(w *world) {
		w.nodes["a"].config.Format = webhook.WeCom
		for i := range w.facts.Nodes {
			w.facts.Nodes[i].ApplyFailed = strings.Repeat("x", 500) // Two such messages fit into a call, and three do not.
		}
		w.run(time.Minute)
		w.wantCalls("a: started apply_failed/a, started apply_failed/b", "a: started apply_failed/c")
	})
}
