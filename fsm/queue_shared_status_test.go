package fsm

import (
	"errors"
	"maps"
	"strings"
	"testing"

	"github.com/mqcluster/mqcluster/fsm/logpb"
)

// goldenShares has a strategy that stays, one that is reset, and one that a file owns.
func goldenShares(r *tape) {
	r.admin("a", sharePut("kept", ShareTopic))
	r.admin("a", sharePut("reset", ShareClient))
	r.admin("a", sharePut("reset", ""))
	r.admin("a", applyItem("team", creation(KindShare, "declared", sharePut("declared", ShareFirst))))
}

func TestStrategiesSurviveARestore(t *testing.T) {
	r := newTape(t)
	goldenShares(r)
	got := restoreTape(t, r.backup(), 1, 0).store.Objects()
	want := map[string]ShareStrategy{"kept": ShareTopic, "declared": ShareFirst}
	if !maps.Equal(got.Shares, want) || got.Owners[Object{KindShare, "declared"}] != "team" {
		t.Errorf("the strategies are %v, and the owners %v", got.Shares, got.Owners)
	}
}

func TestOfflineGroupCountsItsBacklogOnce(t *testing.T) {
	for _, strategy := range ShareStrategies() {
		p := newPool(t, strategy, 1, 2, "m1", "m2")
		p.goes("m1", "m2")
		p.send(10, 1)
		if g := p.status(); g.Waiting != 10 || g.Oldest == 0 {
			t.Errorf("%s: %+v", strategy, g)
		}
	}
}

func TestBacklogOfMembersBelowTheLevel(t *testing.T) {
	p := &pool{crew: newCrew(t, 1, "m1", "m2")}
	p.send(20, 1)
	g := p.status()
	if g.Members[0].Held+g.Members[1].Held != 20 || g.Waiting != 0 || g.Oldest == 0 || g.Members[0].Window != 0 {
		t.Errorf("%+v", g)
	}
}

func TestListingsOmitWhatIsAcknowledgedOutOfOrder(t *testing.T) {
	p := newPool(t, ShareSpread, 1, 2, "m")
	p.send(10, 1)
	for range 5 {
		p.report(&logpb.SessionProgress{Client: "m", Acknowledged: []uint64{uint64(p.held("m")[1].Pos)}})
	}
	listed, err := p.store.Backlogs([]string{"m"})
	if g := p.status(); err != nil || listed[0].Messages != 2 || g.Members[0].Held != 2 || g.Waiting != 3 {
		t.Errorf("the session has %+v (%v), and the group %+v", listed, err, g)
	}
}

// Purging a session trims all that WaitsWith names, which must not include a group that it has left.
func TestLeavingMemberDoesNotWaitWithItsGroup(t *testing.T) {
	p := &pool{crew: &crew{tape: newTapeAt(t, levelV060), epochs: map[string]uint64{}}, qos: 1, window: 2}
	p.begin(1)
	p.join("leaves", "offline")
	p.goes("offline")
	p.send(10, 1)
	p.unsubscribe("leaves")
	if got := p.store.WaitsWith("leaves"); len(got) != 1 || len(p.store.WaitsWith("offline")) != 2 {
		t.Errorf("it waits with %q", got)
	}
}

func TestPurgeOfAMemberKeepsItsJobs(t *testing.T) {
	for _, isOffline := range []bool{false, true} {
		p := newPool(t, ShareTopic, 1, 2, "m")
		if p.send(10, 1); isOffline {
			p.goes("m")
		}
		equal(t, "the sessions to purge", p.store.WaitsWith("m"), []string{"m"})
		if listed, err := p.store.Backlogs([]string{"m"}); err != nil || (listed[0].Messages == 0) != isOffline {
			t.Errorf("offline: %t, listed: %+v, %v", isOffline, listed, err)
		}
		v := p.store.ListingView()
		shown, err := v.Queue(nil, "m", 0, 10)
		counted, _, err2 := p.store.Waiting("m", 10)
		if err = errors.Join(err, err2, v.Close()); err != nil || len(shown) != counted || (counted == 0) != isOffline {
			t.Errorf("offline: %t, %d shown, %d counted, %v", isOffline, len(shown), counted, err)
		}
		p.purge("m")
		if g := p.status(); int(g.Waiting)+g.Members[0].Held != 10 {
			t.Errorf("offline: %t, the group: %+v", isOffline, g)
		}
	}
}

func TestFullQueueNamesItsGroup(t *testing.T) {
	p := newPool(t, ShareTopic, 1, 2, "m")
	p.mustApply(&logpb.Item{Kind: &logpb.Item_SettingPut{SettingPut: &logpb.SettingPut{Key: "queue.max_messages", Value: "5"}}})
	if p.send(3, 1); p.status().Full {
		t.Error("a queue with one message is full")
	}
	p.send(10, 1)
	trims, err := p.store.NewTrimmer().Plan(p.stamp)
	if err != nil || len(trims) != 1 || !p.status().Full {
		t.Fatalf("%v, %v, %+v", trims, err, p.status())
	}
	id := trims[0].Sessions[0].Client
	if !strings.HasPrefix(id, "\x00topic/") || p.store.ShareFilterOf(id) != jobs || p.store.ShareFilterOf("m") != "" {
		t.Errorf("the queue %q belongs to %q", id, p.store.ShareFilterOf(id))
	}
}
