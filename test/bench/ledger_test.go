package main

import (
	"fmt"
	"io"
	"os"
	"strings"
	"testing"
	"time"
)

func TestLedgerAccountsForReadings(t *testing.T) {
	l, now := newLedger(1, readingSize), time.Now()
	first, second := l.publishTo(0, "first"), l.publishTo(1, "second")
	in := &inbox{Persistent: true, Streams: map[stream]*arrivals{0: {}, 1: {}}}
	l.subscribe(in)
	early := l.newMessage(first, now) // arrives before its PUBACK, and twice
	l.receive(in, "first", early, now.Add(time.Second))
	l.acknowledge(first)
	l.receive(in, "first", early, now)
	l.newMessage(first, now) // is lost, although a later one arrives
	l.acknowledge(first)
	late := l.newMessage(first, now)
	l.acknowledge(first)
	l.receive(in, "first", late, now.Add(2*time.Second))
	l.newMessage(second, now) // is never acknowledged, so nothing was promised
	l.receive(in, "first", []byte("offline"), now)
	l.receive(in, "first", []byte(strings.Repeat("x", readingSize)), now)
	l.stop()
	if l.newMessage(second, now) != nil {
		t.Error("a reading was taken after stop")
	}
	got := addUpdates(l.take())
	want := counts{Sent: 4, Acknowledged: 3, Received: 2, Missing: 1, Duplicates: 1, Stray: 2}
	if got.Counts != want || len(got.Timings) != 2 || got.Timings[0].Took != time.Second || got.Timings[1].Took != 2*time.Second {
		t.Errorf("got %+v and %v, want %+v", got.Counts, got.Timings, want)
	}
}

func TestLedgerFindsDisorderAndStrayMessages(t *testing.T) {
	l, now := newLedger(1, readingSize), time.Now()
	out, other := l.publishTo(0, "topic"), l.publishTo(1, "topic")
	in := &inbox{Streams: map[stream]*arrivals{0: {topic: "topic"}}}
	first, second := l.newMessage(out, now), l.newMessage(out, now)
	l.receive(in, "topic", second, now)
	l.receive(in, "topic", first, now)
	l.receive(in, "another topic", first, now)
	l.receive(nil, "topic", first, now) // at a client that expects nothing
	l.receive(in, "topic", l.newMessage(other, now), now)
	l.receive(in, "topic", header{sequence: 2, sent: 1}.payload(readingSize), now) // was not sent
	if got, want := l.take().Counts, (counts{Sent: 3, Received: 2, Disorder: 1, Stray: 4}); got != want {
		t.Errorf("got %+v, want %+v", got, want)
	}
}

func TestLedgerDoesNotCountAKillAsDroppedConnections(t *testing.T) {
	l := newLedger(2, 0)
	killed, slow := l.attempt(0, false), l.attempt(0, false)
	kept, dropped, collector := l.attempt(1, false), l.attempt(1, false), l.attempt(1, true)
	for _, a := range []attempt{killed, kept, dropped, collector} {
		l.connect(a)
	}
	l.forget([]int{0})
	l.connect(slow) // its CONNACK was sent before the kill
	if got := l.take().Counts; got.Online != 2 {
		t.Errorf("%d devices are online after the kill, want 2", got.Online)
	}
	l.connect(l.attempt(0, false))
	for _, a := range []attempt{killed, slow, dropped} {
		l.disconnect(a, nil, io.EOF)
	}
	l.countAttempt()
	l.fail(io.EOF)
	l.countAttempt()
	l.fail(os.ErrDeadlineExceeded)
	want := counts{Online: 2, Collectors: 1, Attempts: 2, Refused: 1, TimedOut: 1, Dropped: 1}
	if got := l.take().Counts; got != want {
		t.Errorf("got %+v, want %+v", got, want)
	}
}

func TestJudge(t *testing.T) {
	for _, tt := range []struct {
		counts counts
		stores bool
		want   string
	}{
		{counts{Online: 5, Acknowledged: 9, Duplicates: 3, Refused: 7}, true, ""},
		{counts{Online: 5, Acknowledged: 9, Missing: 1}, true, "1 of 9 acknowledged readings were lost"},
		{counts{Online: 5, Acknowledged: 9, SessionsLost: 2}, true, "2 sessions were not present"},
		{counts{Online: 5, Acknowledged: 9, Stray: 1}, true, "no device had sent"},
		{counts{Online: 5}, true, "no reading was acknowledged"},
		{counts{Online: 4, Acknowledged: 9}, false, "1 of 5 devices are not online"},
		{counts{Online: 5, Acknowledged: 9, Missing: 1, SessionsLost: 5}, false, ""},
	} {
		err := tt.counts.judge(5, tt.stores)
		if (err == nil) != (tt.want == "") || !strings.Contains(fmt.Sprint(err), tt.want) {
			t.Errorf("%+v: got %v, want %q", tt.counts, err, tt.want)
		}
	}
}

func TestLargestFallExcludesKills(t *testing.T) {
	var r onlineRecord
	for _, online := range []int{10, 50, 48, 43, 100} {
		r.observe(online)
	}
	r.excuse()
	for _, online := range []int{0, 30, 28, 100} {
		r.observe(online)
	}
	if r.largestFall != 7 {
		t.Errorf("the largest fall is %d, want 7", r.largestFall)
	}
}

func TestLostLeasesExcludeKilledNodes(t *testing.T) {
	killed := lastIncarnation(`level=INFO msg="node incarnation" node=b incarnation=5
level=INFO msg="node incarnation" node=b incarnation=7
level=INFO msg="node incarnation" node=b incarnation=0`)
	const down = `level=WARN msg="node down: its lease was not renewed" node=a member=%s incarnation=%d` + "\n"
	logs := fmt.Sprintf(strings.Repeat(down, 4), "b", 7, "b", 9, "b", 9, "c", 6)
	if got := countLostLeases(logs, []incarnation{killed}); got != 2 {
		t.Errorf("%d leases were lost, want 2", got)
	}
}

func TestBalanceUsesEveryPairOfNodesEqually(t *testing.T) {
	publishers, subscribers := balance([]string{"a", "b", "c"})
	pairs := map[string]int{}
	for i := range 18 {
		pairs[publishers[i%len(publishers)]+subscribers[i%len(subscribers)]]++
	}
	if got := fmt.Sprint(pairs); got != "map[aa:2 ab:2 ac:2 ba:2 bb:2 bc:2 ca:2 cb:2 cc:2]" || subscribers[0] != "c" {
		t.Errorf("the pairs are %s, and the first subscriber is on %s", got, subscribers[0])
	}
}
