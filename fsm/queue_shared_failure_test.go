package fsm

import (
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"
	"testing"

	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/mqtt/session"
)

// job publishes a job whose payload is its key, which is also its topic, followed by a dot and anything.
func (p *pool) job(payloads ...string) {
	for _, payload := range payloads {
		key, _, _ := strings.Cut(payload, ".")
		p.publish("b", "pub", p.publisher, "job/"+key, payload, 1)
	}
}

// workUntilFailure has a member do its jobs in order, and returns those that succeed. At the first that fails, its
// connection ends with rel, and it connects again.
func (p *pool) workUntilFailure(member string, fails func(payload string) bool, rel *logpb.Release) (done []string, failed bool) {
	r := &logpb.SessionProgress{Client: member, Window: p.window}
	for _, q := range p.held(member) {
		if failed = fails(string(q.Message.Payload)); failed {
			end := &logpb.Release{
				Client: member, Epoch: p.epochs[member], Will: true, Reason: rel.Reason, Grace: rel.Grace,
				Cursor: r.Cursor, LastJob: r.LastJob, UnfinishedJob: uint64(q.Pos),
			}
			p.admin("a", &logpb.Item{Kind: &logpb.Item_Release{Release: end}})
			_, p.epochs[member] = p.connect("a", &logpb.Claim{Client: member, Expiry: session.Never, Window: p.window})
			return done, true
		}
		done, r.Cursor, r.LastJob = append(done, string(q.Message.Payload)), uint64(q.Pos), uint64(q.Pos)
	}
	p.report(r)
	return done, false
}

// workFor lets two members work for some seconds, and calls each before every second.
func (p *pool) workFor(seconds int, fails func(string) bool, each func(second int)) (done []string, failures int) {
	for second := range seconds {
		each(second)
		p.stamp += 1000
		for _, m := range []string{"m1", "m2", "m1", "m2"} {
			more, failed := p.workUntilFailure(m, fails, &logpb.Release{Reason: uint32(ReasonClosed)})
			if done = append(done, more...); failed {
				failures++
			}
		}
	}
	return done, failures
}

// failed returns the messages that are refused or wait for another attempt.
func (p *pool) failed() (all []Queued) {
	for _, queue := range slices.Sorted(maps.Keys(p.store.FailureQueues("g"))) {
		all = append(all, p.held(queue)...)
	}
	return all
}

func (p *pool) settle(from, to session.Pos, retry bool) int {
	return p.admin("a", &logpb.Item{Kind: &logpb.Item_ShareSettle{ShareSettle: &logpb.ShareSettle{
		Name: "g", From: uint64(from), To: uint64(to), Retry: retry,
	}}}).Count
}

func wantValue[T comparable](t *testing.T, got, want T) {
	t.Helper()
	if got != want {
		t.Fatalf("got %v, want %v", got, want)
	}
}

func isPoison(payload string) bool { return strings.HasSuffix(payload, "poison") }

func never(string) bool { return false }

// wantKeysInOrder requires that the jobs of each key, which are numbered, were done in order.
func wantKeysInOrder(t *testing.T, done []string) {
	t.Helper()
	last := map[string]string{}
	for _, payload := range done {
		key, _, _ := strings.Cut(payload, ".")
		if payload < last[key] {
			t.Errorf("%s was done after %s", payload, last[key])
		}
		last[key] = payload
	}
}

func TestPoisonIsSetAside(t *testing.T) {
	for _, strategy := range ShareStrategies() {
		t.Run(string(strategy), func(t *testing.T) {
			p := newPool(t, strategy, 1, 5, "m1", "m2")
			p.job("a.poison")
			done, failures := p.workFor(90, isPoison, func(i int) { p.job(fmt.Sprintf("a.%02d", i), fmt.Sprintf("b.%02d", i)) })
			aside := p.failed()
			if g := p.status(); len(done) != 180 || failures > 6 || g.Refused != 1 || g.Waiting != 0 || g.Oldest != 0 || len(aside) != 1 {
				t.Fatalf("%d jobs were done with %d failures; %+v", len(done), failures, g)
			}
			if f := aside[0].Failure; int(f.Attempts) != failures || !isPoison(string(aside[0].Message.Payload)) {
				t.Errorf("set aside: %s with %v", aside[0].Message.Payload, f)
			}
			if strategy != ShareSpread {
				wantKeysInOrder(t, done)
			}
			p.same()
			wantValue(t, p.settle(0, math.MaxInt64, true), 1)
			done, _ = p.workFor(1, never, func(int) {})
			equal(t, "after the retry", done, []string{"a.poison"})
			wantValue(t, p.status().Refused, 0)
		})
	}
}

func TestOutageOfWorkersNeedsNoOperator(t *testing.T) {
	for _, strategy := range ShareStrategies() {
		t.Run(string(strategy), func(t *testing.T) {
			p, sent, down := newPool(t, strategy, 1, 5, "m1", "m2"), 0, false
			done, _ := p.workFor(380, func(string) bool { return down }, func(i int) {
				if down = 10 <= i && i < 310; i < 320 && i%5 == 0 {
					p.job(fmt.Sprintf("a.%03d", i), fmt.Sprintf("b.%03d", i), fmt.Sprintf("c.%03d", i))
					sent += 3
				}
			})
			if len(done) != sent || len(p.failed()) > 0 {
				t.Errorf("%d of %d jobs were done; %+v", len(done), sent, p.status())
			}
			if strategy == ShareTopic {
				wantKeysInOrder(t, done)
			}
			p.same()
		})
	}
}

func TestManyPoisonsDoNotStarveGoodJobs(t *testing.T) {
	p := newPool(t, ShareSpread, 1, 5, "m1", "m2")
	for i := range 300 {
		p.job(fmt.Sprint("a.", i, "poison"))
	}
	p.job("a.good")
	done, _ := p.workFor(200, isPoison, func(int) {})
	equal(t, "done", done, []string{"a.good"})
}

func TestOnlyTheWorkersFaultIsAnAttempt(t *testing.T) {
	for _, rel := range []*logpb.Release{
		{Reason: uint32(ReasonDrained), Grace: 60}, {Reason: uint32(ReasonClosed), Grace: 60}, {Reason: uint32(ReasonKicked)},
		{Reason: uint32(ReasonNodeUnavailable)}, {Reason: uint32(ReasonTakenOver)},
	} {
		p := newPool(t, ShareSpread, 1, 5, "m1")
		p.job("a.poison")
		for range 5 {
			p.workUntilFailure("m1", isPoison, rel)
			p.down("a")
			p.up("a")
			p.join("m1")
		}
		if held := p.held("m1"); len(held) != 1 || held[0].Failure != nil || p.store.Session("m1").Failure != nil {
			t.Errorf("after %v, the member holds %v", rel, held)
		}
	}
}

func TestRefusedMessagesAreSettledOneByOne(t *testing.T) {
	p := newPool(t, ShareSpread, 1, 5, "m1", "m2")
	p.job("a.poison", "b.poison", "c.poison")
	p.workFor(90, isPoison, func(i int) { p.job(fmt.Sprint("d.", i), fmt.Sprint("e.", i)) })
	aside := p.failed()
	wantValue(t, p.status().Refused, 3)
	for _, want := range []int{1, 0} { // The second command finds nothing.
		wantValue(t, p.settle(aside[1].Pos, aside[1].Pos, false), want)
		wantValue(t, p.status().Refused, 2)
	}
	wantValue(t, p.settle(aside[2].Pos, aside[2].Pos, true), 1)
	done, _ := p.workFor(1, never, func(int) {})
	equal(t, "retried", done, []string{string(aside[2].Message.Payload)})
	wantValue(t, p.settle(0, math.MaxInt64, false), 1)
	if len(p.store.FailureQueues("g")) > 0 {
		t.Error("an empty queue remains")
	}
	p.same()
}

func TestReturnedMessagesKeepTheirOrder(t *testing.T) {
	for _, strategy := range ShareStrategies() {
		p := newPool(t, strategy, 1, 1, "m1")
		p.report(&logpb.SessionProgress{Client: "m1", Window: 1, Prefetch: 9})
		sent := p.send(20, 1)
		held := p.held("m1")
		wantValue(t, len(held), 10)
		r := p.admin("a", &logpb.Item{Kind: &logpb.Item_ShareReturn{ShareReturn: &logpb.ShareReturn{Client: "m1", Epoch: p.epochs["m1"], After: uint64(held[0].Pos)}}})
		wantValue(t, r.Matched, true)
		p.has("m1", sent[0])
		equal(t, "done", p.finishAll("m1")["m1"], sent)
		p.same()
	}
}

func TestFirstHasOneActiveMemberForAllFilters(t *testing.T) {
	const other = "$share/g/other/#"
	p := newPool(t, ShareFirst, 1, 5, "m1", "m2")
	p.subscribe("a", "m2", p.epochs["m2"], 1, other)
	p.subscribe("a", "m1", p.epochs["m1"], 1, other)
	p.job("a.1")
	p.publish("b", "pub", p.publisher, "other/x", "2", 1)
	p.has("m1", "a.1", "2")
}

// leave ends a member's connection while all that it holds is in flight, and connects it again.
func (p *pool) leave(member string, reason DisconnectReason) {
	held := p.held(member)
	p.admin("a", &logpb.Item{Kind: &logpb.Item_Release{Release: &logpb.Release{
		Client: member, Epoch: p.epochs[member], Reason: uint32(reason), UnfinishedJob: uint64(held[0].Pos), NewestJob: uint64(held[len(held)-1].Pos),
	}}})
	_, p.epochs[member] = p.connect("a", &logpb.Claim{Client: member, Expiry: session.Never, Window: p.window})
}

func TestCrashAmongSeveralJobsBlamesNone(t *testing.T) {
	for _, strategy := range ShareStrategies() {
		p := newPool(t, strategy, 1, 3, "m1")
		p.job("a.1", "a.2", "a.3", "a.4")
		for crashes := range 3 {
			p.leave("m1", ReasonClosed)
			p.has("m1", "a.1", "a.2", "a.3")
			for _, q := range p.held("m1") {
				if left := q.Failure.GetAloneUntil() - p.stamp; q.Failure.GetAttempts() != 0 || left > firstIsolation<<crashes || left < firstIsolation<<crashes-1000 {
					t.Errorf("%s, after %d crashes: %v", strategy, crashes+1, q.Failure)
				}
			}
		}
		p.same()
		equal(t, "done", p.finishAll("m1")["m1"], []string{"a.1", "a.2", "a.3", "a.4"})
	}
}

func TestNormalDisconnectsOnlyDelayAJob(t *testing.T) {
	p := newPool(t, ShareFirst, 1, 1, "m1")
	p.job("a.1", "a.2")
	for disconnects := 1; disconnects <= 2*maxOrderedAttempts; disconnects++ {
		p.has("m1", "a.1")
		p.leave("m1", ReasonDisconnect)
		wantValue(t, len(p.failed()) == 1, disconnects >= minSuspiciousDisconnects+immediateAttempts)
		p.stamp += maxRetryDelay
		p.job(fmt.Sprint("a.later", disconnects))
	}
	wantValue(t, p.status().Refused, 0)
	p.same()
}
