package problems

import (
	"bytes"
	"fmt"
	"log/slog"
	"net/netip"
	"strings"
	"testing"
	"time"
)

// book returns one whose clock stands still, with what it logs.
func book() (b *Registry, now *time.Time, log *bytes.Buffer) {
	log = new(bytes.Buffer)
	b = New(slog.New(slog.NewTextHandler(log, nil)))
	at := time.Unix(1000, 0)
	b.now = func() time.Time { return at }
	return b, &at, log
}

func all(b *Registry) []Problem { return b.List("n1", Query{Limit: 1 << 20}).Items }

// However often something is refused, it is logged once in a period, and the next line
// says how many there were.
func TestLoggedOncePerPeriod(t *testing.T) {
	b, now, log := book()
	expect := func(what string, lines int, part string) {
		t.Helper()
		if got := log.String(); strings.Count(got, "\n") != lines || !strings.Contains(got, part) {
			t.Errorf("%s: want %d lines with %q, got:\n%s", what, lines, part, got)
		}
		log.Reset()
	}
	for range 1000 {
		b.Record(Report{Reason: "credentials", Source: "192.0.2.1", More: []any{"user", "x"}})
		b.Record(Report{Reason: "credentials", Source: "192.0.2.2"})
	}
	expect("two sources", 2, "msg=refused reason=credentials source=192.0.2.1 user=x")
	*now = now.Add(LogInterval)
	b.Record(Report{Reason: "credentials", Source: "192.0.2.1"})
	expect("a period later", 1, "more_before=999")
	b.Record(Report{Reason: "credentials", Source: "192.0.2.1"})
	b.Record(Report{Reason: "credentials", Cause: WrongPassword, Source: "192.0.2.1"})
	expect("another cause", 1, "")
	for range 2 {
		b.Record(Report{Reason: DuplicateID, Source: "192.0.2.1"})
	}
	expect("a device that was away twice", 0, "")
	b.Record(Report{Reason: DuplicateID, Source: "192.0.2.1"})
	expect("twins", 1, DuplicateID)
	for i := range 3 * maxLogLines {
		b.Record(Report{Reason: "r", Source: fmt.Sprint(i)})
	}
	if n := strings.Count(log.String(), "\n"); n > maxLogLines {
		t.Errorf("%d lines for a flood of sources", n)
	}
	(*Registry)(nil).Record(Report{Reason: "r"})
}

// What is the same is one entry, which says how often, since when and what to do.
func TestEntries(t *testing.T) {
	b, now, _ := book()
	begin := *now
	note := func(client string, detail ...any) {
		b.Record(Report{Reason: "credentials", Cause: WrongPassword, Client: client, User: "u", Source: "192.0.2.1", Detail: detail})
	}
	note("dev1", "err", "first")
	*now = now.Add(time.Second)
	note("dev1", "topic", "a/b", "err", "second")
	note("dev2")
	got := all(b)
	if len(got) != 2 || got[0].Client != "dev2" {
		t.Fatalf("not the newest first, or not merged: %+v", got)
	}
	one := got[1]
	if one.Count != 2 || one.Lately != 2 || !one.First.Equal(begin) || !one.Last.Equal(*now) || one.Detail != "topic a/b, second" ||
		one.Kind != KindLogin || one.Reason != WrongPassword || one.What != "wrong password" || !strings.Contains(one.Remedy, "mqcluster user passwd") {
		t.Errorf("%+v", one)
	}
	*now = now.Add(QuietTimeout + time.Second)
	note("dev1")
	if one = all(b)[0]; one.Client != "dev1" || one.Count != 3 || one.Lately != 1 || !one.Since.Equal(*now) || !one.First.Equal(begin) {
		t.Errorf("after a while: %+v", one)
	}
	for search, want := range map[string]int{"DEV1": 1, "u": 2, "192.0.2": 2, "nobody": 0} {
		if l := b.List("n1", Query{Search: search, Limit: 10}); l.Total != want || len(l.Items) != want {
			t.Errorf("%q finds %d", search, l.Total)
		}
	}
	for client, want := range map[string]int{"dev1": 1, "dev": 0, "DEV1": 0} {
		if l := b.List("n1", Query{Client: client, Limit: 10}); l.Total != want {
			t.Errorf("client %q has %d", client, l.Total)
		}
	}
	if l := b.List("n1", Query{Limit: 1}); l.Total != 2 || len(l.Items) != 1 {
		t.Errorf("a limit of 1: %+v", l)
	}
	if l := b.List("n1", Query{Kind: KindTLS, Limit: 1}); l.Total != 0 {
		t.Errorf("another kind: %+v", l)
	}
}

// One client with many ids pushes out what is its own, and none takes much memory.
func TestBounds(t *testing.T) {
	b, _, _ := book()
	for i := range 100 {
		b.Record(Report{Reason: "r", Client: "quiet", Source: fmt.Sprint("quiet", i)})
	}
	for i := range 3 * maxEntries {
		b.Record(Report{Reason: "r", Client: fmt.Sprint(i, strings.Repeat("x", 2_000)), Source: "loud", Detail: []any{"err", strings.Repeat("y", 2_000)}})
	}
	quiet := 0
	for _, p := range all(b) {
		if p.Client == "quiet" {
			quiet++
		}
	}
	if n := b.recent.Len(); quiet != 100 || n != 100+maxPerSource || b.bytes > maxBytes {
		t.Errorf("%d of 100 others are left, %d in all, %d bytes", quiet, n, b.bytes)
	}
	for i := range 3 * maxEntries {
		b.Record(Report{Reason: "r", Cause: strings.Repeat("z", 200), Source: fmt.Sprint(i)})
	}
	if n := b.recent.Len(); n > maxEntries || b.bytes > maxBytes || len(b.sources) > n {
		t.Errorf("%d entries, %d bytes, %d sources", n, b.bytes, len(b.sources))
	}
	for _, e := range b.recent.Keys() {
		b.removeEntry(e)
	}
	if b.bytes != 0 || len(b.sources) != 0 {
		t.Errorf("an empty book has %d bytes and %d sources", b.bytes, len(b.sources))
	}
}

func TestExplain(t *testing.T) {
	for _, tt := range []struct{ reason, cause, want string }{
		{"credentials", UnknownUser, "login unknown_user unknown user"},
		{"publish_denied", "", "right publish_denied not authorised to publish"},
		{"publish_denied", ReservedTopic, "right closed_topic reserved topic"},
		{"listener_tls", "the other side is too old: let it use TLS 1.2", "tls listener_tls the other side is too old"},
		{"of_a_newer_version", "", "protocol of_a_newer_version of a newer version"},
	} {
		kind, name, what, remedy := Explain(tt.reason, tt.cause)
		if got := kind + " " + name + " " + what; got != tt.want || remedy == "" {
			t.Errorf("%s, %s: %q, %q", tt.reason, tt.cause, got, remedy)
		}
	}
}

func TestSource(t *testing.T) {
	for in, want := range map[string]string{
		"192.0.2.1": "192.0.2.1", "::ffff:192.0.2.1": "192.0.2.1",
		"2001:db8:1:2:3:4:5:6": "2001:db8:1:2::", "2001:db8:1:2::9": "2001:db8:1:2::", "fe80::1%eth0": "fe80::",
	} {
		if got := Source(netip.MustParseAddr(in)); got.String() != want {
			t.Errorf("Source(%s) = %v, want %s", in, got, want)
		}
	}
}

func BenchmarkNote(b *testing.B) {
	book := New(slog.New(slog.DiscardHandler))
	b.ReportAllocs()
	for b.Loop() {
		book.Record(Report{Reason: "publish_denied", Client: "dev1", User: "u", Source: "192.0.2.1"})
	}
}

// Every viewer can list the problems.
func TestSecretsAreHidden(t *testing.T) {
	const secret = "MQA1.abcdefghij.0123456789abcdefghijklmnopqrstuvwxyzABCDEFG"
	b, _, _ := book()
	b.Record(Report{Reason: "credentials", Source: "192.0.2.1", Client: secret, User: secret, Detail: []any{"topic", secret}})
	if got := fmt.Sprint(all(b)); strings.Contains(got, "0123456789") || strings.Count(got, "[hidden]") < 3 {
		t.Errorf("the list has %s", got)
	}
}

func TestTakeoversFarApartAreNoProblem(t *testing.T) {
	b, now, _ := book()
	takeOver := func(times int, pause time.Duration) int {
		for range times {
			*now = now.Add(pause)
			b.Record(Report{Reason: DuplicateID, Client: "dev", Source: "192.0.2.1"})
		}
		return len(all(b)) + len(b.Troubles(byClientID))
	}
	if n := takeOver(10, QuietTimeout+time.Second); n != 0 {
		t.Errorf("takeovers far apart are listed %d times", n)
	}
	if n := takeOver(2, time.Second); n != 2 {
		t.Errorf("three takeovers in a row are listed %d times, want a problem and a trouble", n)
	}
}

// Alarms are made from Troubles, also by nodes that do not know the reason.
func TestWideSubscriptionIsListedWithoutAlarmAndLoggedHourly(t *testing.T) {
	b, now, log := book()
	for range 60 {
		*now = now.Add(time.Minute)
		b.Record(Report{Reason: QueueUnreadable, Client: "backend", Source: "192.0.2.1", Count: 10})
	}
	if listed, troubles := all(b), b.Troubles(byClientID); len(listed) != 1 || listed[0].Count != 600 || len(troubles) > 0 {
		t.Errorf("got the problems %+v and the troubles %+v", listed, troubles)
	}
	if strings.Count(log.String(), "\n") != 1 {
		t.Errorf("want one line in an hour, got:\n%s", log)
	}
}
