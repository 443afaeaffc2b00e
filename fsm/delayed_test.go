package fsm

import (
	"errors"
	"fmt"
	"slices"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"google.golang.org/protobuf/proto"

	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/mqtt/session"
	"github.com/mqcluster/mqcluster/test/support/require"
)

// delayedPut is a QoS 2 message of the client "p" to the topic "d", or of the API for epoch 0.
func delayedPut(epoch uint64, seconds uint32, payload string) *logpb.Item {
	return &logpb.Item{Kind: &logpb.Item_DelayedPut{DelayedPut: &logpb.DelayedPut{
		Message:    &logpb.Delayed{Topic: "d", Payload: []byte(payload), Qos: 2, Client: "p", FromApi: epoch == 0},
		ReceivedAt: 1_000_000, // where a tape begins
		Seconds:    seconds, Epoch: epoch, PacketId: uint32(len(payload)),
	}}}
}

func delayedCancel(pos session.Pos) *logpb.Item {
	return &logpb.Item{Kind: &logpb.Item_DelayedCancel{DelayedCancel: &logpb.DelayedCancel{Pos: uint64(pos)}}}
}

func (r *tape) putSetting(key, value string) {
	r.admin("a", &logpb.Item{Kind: &logpb.Item_SettingPut{SettingPut: &logpb.SettingPut{Key: key, Value: value}}})
}

// releasedAfter lets cluster time pass, records a wall time offset if one is given, and returns the published payloads.
func (r *tape) releasedAfter(ms int64, ahead *int64) (payloads []string) {
	r.stamp, r.events = r.stamp+ms, nil
	r.apply(&logpb.Entry{Command: &logpb.Entry_Tick{Tick: &logpb.Tick{Ahead: ahead}}})
	for _, e := range r.events {
		if e.Kind == EventMessage {
			payloads = append(payloads, string(e.Message.Payload))
		}
	}
	return payloads
}

// checkReplay applies the log again in one batch, and again with a restart after every few entries.
func (r *tape) checkReplay(entries int) {
	r.t.Helper()
	batched, fs := r.open(vfs.NewMem()), vfs.NewMem()
	batched.ApplyBatch(r.logs)
	same(r.t, "in one batch", dump(r.t, r.store), dump(r.t, batched))
	for logs := range slices.Chunk(r.logs, entries) {
		s := r.open(fs)
		s.ApplyBatch(logs)
		require.NoError(r.t, s.Close())
	}
	same(r.t, "with restarts", dump(r.t, r.store), dump(r.t, r.open(fs)))
}

// goldenDelayed has a delayed message that is cancelled, and one that still waits.
func goldenDelayed(r *tape) {
	r.admin("a", delayedCancel(r.admin("a", delayedPut(0, 60, "cancelled")).Pos))
	r.admin("a", delayedPut(0, 4_000_000, "waits"))
	if r.store.Reached() >= LevelV070 {
		r.admin("a", delayedPublish("", 1))
	}
}

func TestDelayedIsPublishedOnceWhenDue(t *testing.T) {
	r := newTape(t)
	_, epoch := r.connect("a", &logpb.Claim{Client: "p"})
	r.subscribe("a", "p", epoch, 2, "d")
	r.admin("a", delayedPut(epoch, 9, "second"))
	first := delayedPut(epoch, 5, "first")
	d := first.GetDelayedPut().Message
	d.Retain, d.Expiry, d.Properties = true, new(uint32(7)), []byte{1, 1}
	pos := r.admin("a", first).Pos
	if !r.admin("a", first).Duplicate || !errors.Is(r.admin("a", delayedPut(epoch+1, 1, "x")).Err, ErrStale) {
		t.Fatal("a retransmission, or a message of a replaced connection, was accepted")
	}
	require.NoError(t, r.admin("a", delayedCancel(r.admin("a", delayedPut(0, 1, "cancelled")).Pos)).Err)
	if due, _ := r.store.Due(); due != r.stamp+5001 {
		t.Errorf("the next tick is due in %d ms", due-r.stamp)
	}
	equal(t, "before", r.releasedAfter(5000, nil), nil)
	equal(t, "when due", r.releasedAfter(1, nil), []string{"first"})
	if m := r.events[0].Message; m.QoS != 2 || !m.Retain || m.Publisher != "p" || m.ExpiresAt != r.stamp+7000 || len(m.Properties) != 2 {
		t.Errorf("published %+v", m)
	}
	if err := r.admin("a", delayedCancel(pos)).Err; !errors.Is(err, ErrRefused) {
		t.Errorf("cancelling a published message: %v", err)
	}
	equal(t, "later", r.releasedAfter(60_000, nil), []string{"second"})
	r.checkReplay(1)
}

func TestDelayedFollowsWallTime(t *testing.T) {
	const hour = 3_600_000
	for maxLate, want := range map[string][]string{"5m": {"late"}, "0": {"too late", "late"}} {
		r := newTape(t)
		r.putSetting("delayed.max_late", maxLate)
		r.admin("a", delayedPut(0, 60, "too late"))
		r.admin("a", delayedPut(0, 3500, "late"))
		r.admin("a", delayedPut(0, 3610, "on time"))
		equal(t, "a new leader with a wrong clock", r.releasedAfter(1, new(int64(1000*hour))), nil)
		equal(t, "corrected to an outage of an hour", r.releasedAfter(0, new(int64(hour))), nil)
		equal(t, "overdue", r.releasedAfter(wallJumpHold, nil), want)
		if aside := r.count(EventDelayedOverdue); aside != 2-len(want) {
			t.Errorf("max_late %s: %d messages are reported as overdue", maxLate, aside)
		}
		// The recorded offset can be a second too large.
		equal(t, "possibly early", r.releasedAfter(11_000-wallJumpHold, nil), nil)
		equal(t, "certainly due", r.releasedAfter(200, nil), []string{"on time"})
		r.checkReplay(1)
	}
}

func TestDelayedSurvivesTheWrongClockOfALeader(t *testing.T) {
	for _, wrong := range []int64{3_600_000, -3_600_000} {
		r := newTape(t)
		r.admin("a", delayedPut(0, 5, "before"))
		equal(t, "with the wrong clock", r.releasedAfter(1, &wrong), nil)
		r.admin("a", delayedPut(0, 6, "meanwhile"))
		equal(t, "at the correction", r.releasedAfter(999, new(int64(0))), nil)
		equal(t, "after 6 s", r.releasedAfter(5000, nil), []string{"before"})
		equal(t, "after 9 s", r.releasedAfter(3000, nil), []string{"meanwhile"})
		r.checkReplay(1)
	}
}

func TestDelayCountsFromAPlausibleClock(t *testing.T) {
	r := newTape(t)
	for skew, want := range map[int64]int64{-60_000: maxWallError, -3000: 0, 700: 700, 60_000: maxWallError} {
		if got := r.store.state.delayed.dueTime(&logpb.DelayedPut{Seconds: 1, ReceivedAt: r.stamp + skew}) - r.stamp; got != 1001+want {
			t.Errorf("with a clock that is %d ms ahead, it is due in %d ms", skew, got)
		}
	}
}

func TestDelayedNeedsAccessWhenDue(t *testing.T) {
	user := func(u *logpb.UserPut) *logpb.Item { return &logpb.Item{Kind: &logpb.Item_UserPut{UserPut: u}} }
	for name, change := range map[string]*logpb.Item{
		"removed":     {Kind: &logpb.Item_UserRemove{UserRemove: &logpb.UserRemove{Name: "u"}}},
		"disabled":    user(&logpb.UserPut{Name: "u", Disabled: new(true)}),
		"expired":     user(&logpb.UserPut{Name: "u", ExpiresAt: new(int64(1_000_500))}),
		"user banned": {Kind: &logpb.Item_BanPut{BanPut: &logpb.BanPut{Kind: "user", Value: "u"}}},
		"no rule":     {Kind: &logpb.Item_AclPut{AclPut: &logpb.AclPut{Subject: "*"}}},
	} {
		r := newTape(t)
		r.admin("a", user(&logpb.UserPut{Name: "u"}))
		_, epoch := r.connect("a", &logpb.Claim{Client: "p", User: "u"})
		r.admin("a", delayedPut(epoch, 1, "client"))
		r.admin("a", delayedPut(0, 1, "api"))

		// This user has no record, and its JWT has the rule.
		_, epoch = r.connect("a", &logpb.Claim{Client: "j", User: "jwt"})
		put := delayedPut(epoch, 1, "jwt")
		d := put.GetDelayedPut().Message
		d.Client = "j"
		d.Bearer, _ = proto.Marshal(&logpb.Bearer{Rules: []*logpb.Rule{{Allow: true, Action: 3, Filter: "d"}}})
		r.admin("a", put)

		r.admin("a", change)
		equal(t, name, r.releasedAfter(2000, nil), []string{"api", "jwt"})
		if r.count(EventDelayedDenied) != 1 {
			t.Errorf("%s: the drop is not reported", name)
		}
	}
}

func TestDelayedLimits(t *testing.T) {
	for key, value := range map[string]string{"delayed.max_messages": "1", "delayed.max_bytes": "1KiB"} {
		r := newTape(t)
		r.putSetting(key, value)
		_, epoch := r.connect("a", &logpb.Claim{Client: "p"})
		first, second := delayedPut(epoch, 1, fmt.Sprintf("%600d", 1)), delayedPut(epoch, 1, fmt.Sprintf("%601d", 2))
		r.admin("a", first)
		if got := r.admin("a", first); got.Err != nil || !got.Duplicate {
			t.Errorf("%s: a retransmission at the limit: %+v", key, got)
		}
		if err := r.admin("a", second).Err; !errors.Is(err, ErrRefused) {
			t.Errorf("%s: beyond the limit: %v", key, err)
		}
		r.releasedAfter(2000, nil)
		if got := r.admin("a", second); got.Err != nil || got.Duplicate {
			t.Errorf("%s: the refused message again: %+v", key, got)
		}
		r.checkReplay(1)
	}
}

func TestDelayedWaitsForOlderMembersAndTakesSteps(t *testing.T) {
	r := newTape(t)
	r.apply(r.pack("a", slices.Repeat([]*logpb.Item{delayedPut(0, 1, "x")}, maxReleases+1)...))
	r.level = levelV040 - 1
	r.up("b")
	equal(t, "with an older member", r.releasedAfter(2000, nil), nil)
	if due, ok := r.store.Due(); ok && due <= r.stamp {
		t.Error("the leader would add ticks")
	}
	r.level = Level
	r.up("b")
	equal(t, "steps", []int{len(r.releasedAfter(0, nil)), len(r.releasedAfter(0, nil))}, []int{maxReleases, 1})
}
