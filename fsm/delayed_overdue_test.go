package fsm

import (
	"errors"
	"slices"
	"testing"

	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/test/support/require"
)

func delayedPublish(tenant string, positions ...uint64) *logpb.Item {
	return &logpb.Item{Tenant: tenant, Kind: &logpb.Item_DelayedPublish{DelayedPublish: &logpb.DelayedPublish{Positions: positions}}}
}

// outageOfAnHour moves wall time, and applies the first entry that may release delayed messages.
func (r *tape) outageOfAnHour() {
	r.releasedAfter(1, new(int64(3_600_000)))
	equal(r.t, "published after the outage", r.releasedAfter(wallJumpHold, nil), nil)
}

func (r *tape) overduePayloads() (all []string) {
	require.NoError(r.t, r.store.EachDelayed(0, 0, func(d *logpb.Delayed) bool {
		if d.Overdue {
			all = append(all, string(d.Payload))
		}
		return true
	}))
	return all
}

func TestOverdueMessagesWaitForAnOperator(t *testing.T) {
	r := newTape(t)
	_, epoch := r.connect("a", &logpb.Claim{Client: "p", User: "u"})
	first, cancelled := r.admin("a", delayedPut(0, 1, "first")).Pos, r.admin("a", delayedPut(0, 2, "cancelled")).Pos
	banned, future := r.admin("a", delayedPut(epoch, 3, "banned")).Pos, r.admin("a", delayedPut(0, 100_000, "future")).Pos
	r.putSetting("delayed.max_messages", "4")
	r.outageOfAnHour()
	equal(t, "set aside and dropped", []int{r.count(EventDelayedOverdue), r.count(EventDelayedLate)}, []int{3, 0})
	if err := r.admin("a", delayedPut(0, 1, "fifth")).Err; !errors.Is(err, ErrRefused) {
		t.Errorf("beyond the limit: %v", err)
	}
	r.putSetting("delayed.max_late", "0")
	equal(t, "with a higher limit", r.releasedAfter(1000, nil), nil)

	r.admin("a", &logpb.Item{Kind: &logpb.Item_BanPut{BanPut: &logpb.BanPut{Kind: "user", Value: "u"}}})
	require.NoError(t, r.admin("a", delayedCancel(cancelled)).Err)
	equal(t, "cancellations", []int{r.count(EventDelayedCancelled)}, []int{1})
	all := []uint64{uint64(first), uint64(cancelled), uint64(banned), uint64(future)}
	var published []int
	for _, tenant := range []string{"other", "", ""} {
		published = append(published, r.admin("a", delayedPublish(tenant, all...)).Count, r.count(EventMessage))
	}
	equal(t, "counts and messages for another tenant, the park, and again", published, []int{0, 0, 1, 1, 0, 0})
	equal(t, "left", r.overduePayloads(), []string{"banned"})
	equal(t, "on time", r.releasedAfter(96_400_000, nil), []string{"future"})
	equal(t, "the next release", []int64{r.store.state.delayed.nextRelease()}, []int64{0})
	equal(t, "the level", []uint32{LevelOf(delayedPublish(""))}, []uint32{LevelV070})
	r.checkReplay(1)
}

func TestOverdueMessagesExpire(t *testing.T) {
	r := newTape(t)
	for payload, expiry := range map[string]uint32{"expired": 3000, "expires": 4000} {
		put := delayedPut(0, 1, payload)
		put.GetDelayedPut().Message.Expiry = &expiry
		r.admin("a", put)
	}
	r.outageOfAnHour()
	equal(t, "set aside and dropped", []int{r.count(EventDelayedOverdue), r.count(EventDelayedLate)}, []int{1, 1})
	r.releasedAfter(390_000, nil)
	equal(t, "before its expiry", r.overduePayloads(), []string{"expires"})
	r.putSetting("delayed.max_late", "0")
	equal(t, "published at its expiry", r.releasedAfter(20_000, nil), nil)
	equal(t, "dropped and left", []int{r.count(EventDelayedLate), len(r.overduePayloads())}, []int{1, 0})
	r.checkReplay(1)
}

// After the restore of an old backup, all messages are overdue.
func TestOverdueMessagesAreSetAsideInSteps(t *testing.T) {
	r := newTape(t)
	r.apply(r.pack("a", slices.Repeat([]*logpb.Item{delayedPut(0, 1, "x")}, maxReleases+1)...))
	r.outageOfAnHour()
	equal(t, "after one step", []int{len(r.overduePayloads())}, []int{maxReleases})
	r.releasedAfter(0, nil)
	equal(t, "after two", []int{len(r.overduePayloads())}, []int{maxReleases + 1})
	if due, ok := r.store.Due(); ok {
		t.Errorf("the leader would add a tick in %d ms", due-r.stamp)
	}
}

func TestOverdueMessagesAreDroppedInOlderLogs(t *testing.T) {
	r := newTapeAt(t, levelV060)
	r.admin("a", delayedPut(0, 1, "x"))
	r.outageOfAnHour()
	equal(t, "dropped and left", []int{r.count(EventDelayedLate), len(r.overduePayloads())}, []int{1, 0})
}
