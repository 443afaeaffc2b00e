package main

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/mqcluster/mqcluster/test/support/require"
)

func TestProgress(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var out strings.Builder
		p := startProgress(&out, 3)
		time.Sleep(progressInterval + time.Second)
		for _, e := range []event{
			{Action: "start", Package: module + "fsm"},
			{Action: "start", Package: module + "auth"},
			{Action: "pass", Package: module + "fsm", Test: "TestA/case"},
			{Action: "pass", Package: module + "fsm", Test: "TestA"},
			{Action: "fail", Package: module + "auth", Test: "TestB"},
			{Action: "fail", Package: module + "auth", Elapsed: 1.5},
		} {
			p.take(e)
		}
		time.Sleep(progressInterval + time.Second)
		p.take(event{Action: "pass", Package: module + "fsm", Elapsed: 16})
		p.take(event{Action: "output", Package: module + "tls", Output: "ok  \t" + module + "tls\t(cached)\n"})
		p.take(event{Action: "pass", Package: module + "tls"})
		p.stop()
		time.Sleep(time.Hour)
		want := `[0:15 0/3] compiling
[0:16 0/3] fail auth TestB
[0:16 1/3] fail auth (1.5 s)
[0:31 1/3] running fsm (1 tests done)
[0:32 2/3] pass fsm (16.0 s)
[0:32 3/3] pass tls (cached)
`
		if diff := cmp.Diff(want, out.String()); diff != "" {
			t.Errorf("the progress differs (-want +got):\n%s", diff)
		}
	})
}

func TestFollowingARunCountsItsFailures(t *testing.T) {
	var out strings.Builder
	s := newSummary()
	require.NoError(t, s.follow(strings.NewReader(lines("start p", "run p A", "fail p A", "fail p")), &out, 1))
	if s.verdict() == nil || !strings.Contains(out.String(), "1/1] fail p (") {
		t.Errorf("the verdict is %v, after:\n%s", s.verdict(), &out)
	}
}
