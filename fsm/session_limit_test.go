package fsm

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/mqtt/session"
)

// leaveForGood leaves an offline session that never expires, and subscribes to plant/#.
func (r *tape) leaveForGood(client, user string) {
	r.t.Helper()
	_, epoch := r.connect("a", &logpb.Claim{Client: client, User: user, Expiry: session.Never})
	r.subscribe("a", client, epoch, 1, "plant/#")
	r.leave("a", client, epoch)
}

func (r *tape) publishToPlant(count int) {
	r.t.Helper()
	for range count {
		r.mustApply(&logpb.Item{Kind: &logpb.Item_AdminPublish{AdminPublish: &logpb.AdminPublish{Topic: "plant/a", Qos: 1}}})
	}
}

func (r *tape) wantClientSessions(want ...string) {
	r.t.Helper()
	var got []string
	for s := range r.store.EachSession {
		if !s.IsInternal() {
			got = append(got, s.Client)
		}
	}
	if !slices.Equal(got, want) {
		r.t.Fatalf("the sessions are %q, want %q", got, want)
	}
}

func (r *tape) droppedWithSessions() (messages uint64) {
	for _, e := range r.events {
		if e.Kind == EventSessionEnded {
			messages += e.Number
		}
	}
	return messages
}

func TestSessionLimitEndsStoredSessions(t *testing.T) {
	r := newTape(t)
	r.leaveForGood("old", "")
	r.leaveForGood("returns", "")
	r.away("short", "other") // Its own interval is 100 s.
	r.mustApply(&logpb.Item{Kind: &logpb.Item_SessionPut{SessionPut: &logpb.SessionPut{Client: "imported", Expiry: session.Never}}})
	r.mustApply(&logpb.Item{Kind: &logpb.Item_ConnectorPut{ConnectorPut: &logpb.ConnectorPut{Name: "sink"}}})
	_, epoch := r.connect("a", &logpb.Claim{Client: "online", Expiry: session.Never, Will: &logpb.Will{Topic: "gone", Delay: 86400}})
	r.publishToPlant(3)
	r.elapse(time.Minute)
	r.mustApply(SessionLimitItem(time.Hour))
	if got, want := r.store.Session("old").ExpiresAt, r.stamp+(59*time.Minute).Milliseconds(); got != want {
		t.Errorf("the session expires at %d, want %d", got, want)
	}

	r.elapse(59*time.Minute - time.Millisecond)
	r.connect("a", &logpb.Claim{Client: "returns", Expiry: session.Never})
	r.wantClientSessions("imported", "old", "online", "returns")
	r.reopen()
	r.elapse(time.Millisecond)
	r.wantClientSessions("online", "returns")
	if got := r.droppedWithSessions(); got != 3 {
		t.Errorf("%d dropped messages were reported, want 3", got)
	}
	r.wantTimeline("old", "connect", "subscribe plant/#", "disconnect "+r.disconnectReason("old").String(), "end 1 plant/#")

	r.admin("a", &logpb.Item{Kind: &logpb.Item_Release{Release: &logpb.Release{Client: "online", Epoch: epoch, Will: true}}})
	r.elapse(time.Hour)
	r.wantClientSessions("returns")
	if r.published("gone") != 1 {
		t.Error("the delayed will was not published when its session ended")
	}
	if r.store.Session(ConnectorClient("sink")) == nil || r.store.Session(RefusedClient("sink")) == nil {
		t.Error("a connector has lost a session")
	}
	r.checkReplay(3)
}

func TestRaisedSessionLimitRestoresTheExpiry(t *testing.T) {
	r := newTape(t)
	r.leaveForGood("forever", "")
	r.away("own", "other")
	r.mustApply(SessionLimitItem(10 * time.Second))
	r.reopen() // The state now has no timer for the session's own interval.
	r.mustApply(SessionLimitItem(0))
	r.elapse(99 * time.Second)
	r.wantClientSessions("forever", "own")
	r.elapse(time.Second)
	r.wantClientSessions("forever")
}

func TestSessionLimitTakesSteps(t *testing.T) {
	r := newTape(t)
	for i := range 2*stepSize + 1 {
		r.mustApply(&logpb.Item{Kind: &logpb.Item_SessionPut{SessionPut: &logpb.SessionPut{Client: fmt.Sprint(i), Expiry: session.Never}}})
	}
	r.elapse(time.Hour)
	r.mustApply(SessionLimitItem(time.Minute))
	visits := r.store.SessionVisits()
	if ticks := r.tickWhileDue(); ticks != 3 || r.store.SessionVisits() != visits {
		t.Errorf("it took %d ticks and %d visits, want 3 and none", ticks, r.store.SessionVisits()-visits)
	}
	r.wantClientSessions()
}

func sessionsEndItem(user string, away time.Duration, clients ...string) *logpb.Item {
	c := &logpb.SessionsEnd{Clients: clients, User: user, AwayMs: away.Milliseconds()}
	return &logpb.Item{Kind: &logpb.Item_SessionsEnd{SessionsEnd: c}}
}

func TestSessionsEndChecksEachSession(t *testing.T) {
	r := newTape(t)
	for _, client := range []string{"gone", "back", "visited"} {
		r.leaveForGood(client, "app")
	}
	r.leaveForGood("other", "meter")
	r.mustApply(&logpb.Item{Kind: &logpb.Item_ConnectorPut{ConnectorPut: &logpb.ConnectorPut{Name: "sink"}}})
	r.publishToPlant(5)
	r.elapse(time.Hour)
	r.connect("a", &logpb.Claim{Client: "back", User: "app", Expiry: 60})
	r.leaveForGood("visited", "app")

	got := r.admin("a", sessionsEndItem("app", time.Hour, "gone", "back", "visited", "other", "absent"))
	if !slices.Equal(got.Found, []bool{true, false, false, false, false}) || got.Count != 5 || r.droppedWithSessions() != 5 {
		t.Errorf("the result is %+v, and %d messages were reported", got, r.droppedWithSessions())
	}
	got = r.admin("a", sessionsEndItem("", 0, "back", "visited", ConnectorClient("sink"), RefusedClient("sink")))
	if !slices.Equal(got.Found, []bool{false, true, false, false}) {
		t.Errorf("without conditions, the result is %+v", got)
	}
	r.wantClientSessions("back", "other")
	r.checkReplay(3)
}

func (r *tape) retainVersion(topic string, expiry *uint32) *logpb.RetainedVersion {
	r.t.Helper()
	c := &logpb.AdminPublish{Topic: topic, Payload: []byte("1"), Retain: true, Expiry: expiry}
	return &logpb.RetainedVersion{Topic: topic, Pos: uint64(r.admin("a", &logpb.Item{Kind: &logpb.Item_AdminPublish{AdminPublish: c}}).Pos)}
}

func retainedDeleteItem(messages ...*logpb.RetainedVersion) *logpb.Item {
	return &logpb.Item{Kind: &logpb.Item_RetainedDelete{RetainedDelete: &logpb.RetainedDelete{Messages: messages}}}
}

func TestRetainedDeleteKeepsANewerMessage(t *testing.T) {
	r := newTape(t)
	old, replaced := r.retainVersion("old", new(uint32(60))), r.retainVersion("replaced", nil)
	r.retainVersion("replaced", nil)
	if got := r.admin("a", retainedDeleteItem(old, replaced, old, &logpb.RetainedVersion{Topic: "absent"})); got.Count != 1 || r.count(EventMessage) != 0 {
		t.Errorf("%d messages were deleted and %d published, want 1 and none", got.Count, r.count(EventMessage))
	}
	var left []string
	if err := r.store.RetainedLevels("", func(level string, _ *session.Message, _ bool) bool {
		left = append(left, level)
		return true
	}); err != nil || !slices.Equal(left, []string{"replaced"}) {
		t.Errorf("the retained topics are %q: %v", left, err)
	}
	r.checkReplay(2)
}

func TestRemovingLeftoversNeedsItsLevel(t *testing.T) {
	for _, item := range []*logpb.Item{SessionLimitItem(time.Hour), SessionLimitItem(0), sessionsEndItem("", 0), retainedDeleteItem()} {
		if got := LevelOf(item); got != LevelV070 {
			t.Errorf("%v needs level %d", item, got)
		}
	}
}

// goldenLeftovers has the commands that remove abandoned sessions and old retained messages.
func goldenLeftovers(r *tape) {
	r.leaveForGood("left-1", "")
	r.leaveForGood("left-2", "")
	r.mustApply(sessionsEndItem("", 0, "left-1"))
	r.mustApply(retainedDeleteItem(r.retainVersion("left/old", nil)))
	r.mustApply(SessionLimitItem(90 * 24 * time.Hour))
}
