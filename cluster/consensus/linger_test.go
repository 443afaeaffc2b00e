package consensus

import (
	"cmp"
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mqcluster/mqcluster/fsm/logpb"
)

const testPause = 4 * time.Millisecond

func publishOf(client int) *logpb.Item {
	return &logpb.Item{Kind: &logpb.Item_Publish{Publish: &logpb.Publish{Client: fmt.Sprint(client)}}}
}

func TestWhoGathers(t *testing.T) {
	among := func(clients int) func(int) *logpb.Item {
		return func(i int) *logpb.Item { return publishOf(i % clients) }
	}
	// Clients that share a slot of the policy's table may count as frequent publishers.
	table, seen, client := newLingerPolicy(0), map[*publisher]bool{}, 0
	inOwnSlot := func(int) *logpb.Item {
		for seen[table.findPublisher(fmt.Sprint(client), time.Time{})] {
			client++
		}
		seen[table.lastPublisher] = true
		return publishOf(client)
	}
	claim := func(int) *logpb.Item { return &logpb.Item{Kind: &logpb.Item_Claim{}} }
	for _, tt := range []struct {
		name         string
		pause, apart time.Duration
		item         func(int) *logpb.Item
		want         bool
	}{
		{"1,000 devices a second", testPause, time.Millisecond, among(1000), true},
		{"the same, turned off", 0, time.Millisecond, among(1000), false},
		{"100 devices ten times a second", testPause, 10 * time.Millisecond, among(10), false},
		{"200 quiet devices a second", testPause, 5 * time.Millisecond, inOwnSlot, true},
		{"50 quiet devices a second", testPause, 20 * time.Millisecond, among(1000), false},
		{"one that waits for each acknowledgement", testPause, time.Millisecond, among(1), false},
		{"ten of them", testPause, time.Millisecond / 2, among(10), false},
		{"clients that connect one after another", testPause, time.Millisecond, claim, false},
		{"a storm of connections", testPause, time.Millisecond / 4, claim, true},
	} {
		g, now := newLingerPolicy(tt.pause), time.Now()
		for i := range 400 {
			now = now.Add(tt.apart)
			pk := &batch{createdAt: now}
			noError(t, pk.add(publishOf(i), nil))
			g.recordCommand(pk, tt.item(i))
			if got := g.shouldLinger(pk); i > 300 && got != tt.want {
				t.Fatalf("%s: pack %d gathers: %v", tt.name, i, got)
			}
			g.recordSend(pk, now)
			g.alignWithPeers(1, false, now)
		}
	}
}

// Among devices that wait, a client that goes on as soon as it is acknowledged does not.
func TestHurryInACrowd(t *testing.T) {
	g, now := newLingerPolicy(testPause), time.Now()
	for i := range 1000 {
		now = now.Add(time.Millisecond)
		pk, item, quick := &batch{createdAt: now}, publishOf(i), i%6 == 0
		if quick {
			item = publishOf(-1)
		}
		noError(t, pk.add(item, nil))
		if g.recordCommand(pk, item); quick && i > 6*minSyncStreak && g.shouldLinger(pk) || i == 999 && !g.shouldLinger(pk) {
			t.Fatalf("pack %d gathers: %v", i, g.shouldLinger(pk))
		}
		g.recordSend(pk, now)
		g.alignWithPeers(1, false, now)
	}
}

// On a busy machine devices wait longer. Clients that may wait for each acknowledgement do not,
// and gather as on any other.
func TestBusyMachineGathersLonger(t *testing.T) {
	for _, tt := range []struct {
		name    string
		busy    bool
		clients int // each publishes again after so many milliseconds
		times   int
	}{
		{"devices, time to spare", false, 1000, 1},
		{"devices", true, 1000, busyFactor},
		{"clients that are back after a long pause and a commit", true, 15, 1},
	} {
		g, now := newLingerPolicy(testPause), time.Now()
		g.busy.Store(tt.busy)
		var pk *batch
		for i := range 200 + tt.times*lingerCommands {
			if now = now.Add(time.Millisecond); i <= 200 {
				pk = &batch{}
			}
			pk.createdAt = now
			noError(t, pk.add(publishOf(i), nil))
			if g.recordCommand(pk, publishOf(i%tt.clients)); i < 200 {
				g.recordSend(pk, now)
				g.recordApplied(1, now)
				g.alignWithPeers(1, false, now)
				continue
			}
			waits := !g.lingerUntil(pk).IsZero()
			if want := len(pk.dones) < tt.times*lingerCommands; waits != want {
				t.Fatalf("%s: a pack of %d waits: %v", tt.name, len(pk.dones), waits)
			}
		}
		if got, want := g.nextSendAt.Sub(g.sentAt), time.Duration(tt.times)*testPause; got != want {
			t.Errorf("%s: the pause is %v, want %v", tt.name, got, want)
		}
	}
}

func TestSlowCommitNeedsNoPause(t *testing.T) {
	for took, want := range map[time.Duration]time.Duration{0: testPause, 3 * time.Millisecond: testPause / 2, 20 * time.Millisecond: 0} {
		g := newLingerPolicy(testPause)
		g.sentAt = time.Now()
		now := g.sentAt.Add(took)
		if g.recordApplied(1, now); max(g.nextSendAt.Sub(now), 0) != want {
			t.Errorf("after a commit of %v the pause is %v, want %v", took, g.nextSendAt.Sub(now), want)
		}
	}
}

// Three nodes send at any times. Those that come within groupCommit's wait are committed together.
func TestNodesFallInStep(t *testing.T) {
	const commit = 1500 * time.Microsecond
	for _, busy := range []bool{false, true} {
		for apart := time.Duration(0); apart < testPause; apart += testPause / 16 {
			var all []*lingerPolicy
			now := time.Now()
			for i := range time.Duration(3) {
				all = append(all, &lingerPolicy{delay: testPause, remaining: testPause, nextSendAt: now.Add(i * apart)})
			}
			for round := range 40 {
				slices.SortFunc(all, func(a, b *lingerPolicy) int { return a.nextSendAt.Compare(b.nextSendAt) })
				leaves := all[0].nextSendAt.Add(testPause / 4)
				together := slices.IndexFunc(all, func(g *lingerPolicy) bool { return g.nextSendAt.After(leaves) })
				if together < 0 {
					together, leaves = len(all), all[2].nextSendAt
				} else if round > 20 {
					t.Fatalf("begun %v apart, busy %v: %d in round %d", apart, busy, together, round)
				}
				now = leaves.Add(commit)
				for i, g := range all {
					if i < together {
						g.sentAt = g.nextSendAt
						g.recordApplied(1, now)
					}
					before, waiting := g.nextSendAt, busy || round%3 != 0 || g.nextSendAt.Before(now)
					if g.alignWithPeers(together, waiting, now); waiting && g.nextSendAt.After(before) {
						t.Fatalf("a pack is held %v longer", g.nextSendAt.Sub(before))
					}
				}
			}
		}
	}
}

func TestStormLingersLonger(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g, claim := newLingerPolicy(testPause), &logpb.Item{Kind: &logpb.Item_Claim{}}
		start := time.Now()
		g.nextSendAt = start.Add(testPause)
		b := &batch{createdAt: start}
		for i, want := range []time.Duration{0, testPause / 2, testPause, 3 * testPause / 2, 2 * testPause, 2 * testPause} {
			noError(t, b.add(publishOf(i), nil))
			if g.recordCommand(b, claim); g.extraDelay(b) != want {
				t.Errorf("after %d claims the batch waits %v longer, want %v", i+1, g.extraDelay(b), want)
			}
			time.Sleep(testPause / 2) // of synctest
		}
		for range 2 {
			g.recordCommand(b, publishOf(1))
		}
		if extra := g.extraDelay(b); extra != 0 {
			t.Errorf("a client that publishes often waits %v longer", extra)
		}
	})
}

func TestSlowStorm(t *testing.T) {
	claim := &logpb.Item{Kind: &logpb.Item_Claim{Claim: &logpb.Claim{}}}
	release := func(will bool) *logpb.Item {
		return &logpb.Item{Kind: &logpb.Item_Release{Release: &logpb.Release{Will: will}}}
	}
	for _, tt := range []struct {
		name       string
		apart      time.Duration // the commands of the cluster
		sinceApply time.Duration // when the second claim arrives
		first      func(*lingerPolicy, *batch)
		later      time.Duration // when the last batch begins
		also       *logpb.Item   // in that batch
		want       bool
	}{
		{name: "claims overlap", want: true},
		{name: "a client disconnects", also: release(false), want: true},
		{name: "a will", also: release(true)},
		{name: "a message", also: publishOf(1)},
		{name: "an urgent command", also: &logpb.Item{Kind: &logpb.Item_Rel{}}},
		{name: "the storm is over", later: stormDelays * testPause},
		{name: "two devices in a quiet cluster", apart: 2 * testPause},
		{name: "a fast storm has its own rule", apart: testPause / 10, first: func(g *lingerPolicy, b *batch) { g.recordSend(b, time.Now()); g.interval = 0 }},
		{name: "a reaction to the last commit", sinceApply: testPause / 4},
		{name: "one client after another", first: func(g *lingerPolicy, b *batch) { g.recordSend(b, time.Now()); g.recordCommit(b, time.Now()) }},
		{name: "a reaction to a lingered entry", first: func(g *lingerPolicy, b *batch) { b.grouped = true; g.recordSend(b, time.Now()) }},
	} {
		synctest.Test(t, func(t *testing.T) {
			g := newLingerPolicy(testPause)
			g.cluster = clusterRate{time.Now().Add(-cmp.Or(tt.sinceApply, testPause)), cmp.Or(tt.apart, testPause/2).Seconds(), 1}
			batchOf := func(items ...*logpb.Item) *batch {
				b := &batch{createdAt: time.Now()}
				for _, item := range items {
					noError(t, b.add(publishOf(0), nil))
					g.recordCommand(b, item)
				}
				return b
			}
			if b := batchOf(claim); tt.first == nil {
				g.recordSend(b, time.Now())
			} else {
				tt.first(g, b)
			}
			batchOf(claim)
			time.Sleep(tt.later) // virtual time, between the last claim and the batch that is examined
			g.nextSendAt = time.Now().Add(testPause)
			want := time.Time{}
			if tt.want {
				want = time.Now().Add(busyFactor * testPause)
			}
			if got := g.lingerUntil(batchOf(release(false), cmp.Or(tt.also, release(false)))); !got.Equal(want) {
				t.Errorf("%s: the batch lingers until %v, want %v", tt.name, got, want)
			}
		})
	}
}

func TestFrequentPublishersInOneSlotAreNotQuiet(t *testing.T) {
	g, now := newLingerPolicy(testPause), time.Now()
	other := 1
	for slot := g.findPublisher("0", now); g.findPublisher(fmt.Sprint(other), now) != slot; {
		other++
	}
	for i := range 10 {
		now = now.Add(25 * time.Millisecond)
		b := &batch{createdAt: now}
		if g.recordCommand(b, publishOf(i%2*other)); b.frequent != (i > 0) {
			t.Errorf("message %d is of a frequent publisher: %v", i, b.frequent)
		}
	}
}
