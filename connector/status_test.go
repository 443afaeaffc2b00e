package connector

import (
	"errors"
	"io"
	"log/slog"
	"net/url"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mqcluster/mqcluster/api/connector"
	"github.com/mqcluster/mqcluster/connector/sink"
)

func TestStatus(t *testing.T) {
	s := &runStatus{log: slog.New(slog.DiscardHandler)}
	ambiguous := &sink.AmbiguousError{Err: errors.New("500")}
	for i, step := range []struct {
		do             func()
		state, problem string
	}{
		{func() { s.setClaimed("a") }, connector.Starting, ""},
		{func() { s.setFailed(errors.New("no\nroute"), time.Now()) }, connector.Waiting, "no route"},
		{func() { s.setConnected(nil, false) }, connector.Waiting, "no route"}, // it may fail at each message
		{func() { s.countWritten(1, 0) }, connector.Running, ""},
		{func() { s.setRejecting(errors.New("denied"), time.Now()) }, connector.Waiting, "every message is rejected: denied"},
		{func() { s.countWritten(1, 1); s.countRejected(1); s.setConnected(nil, false) }, connector.Waiting, "every message is rejected: denied"},
		{func() { s.setRejecting(nil, time.Time{}) }, connector.Running, ""},
		{func() { s.setRejecting(errors.New("denied"), time.Now()); s.setConnected(nil, true) }, connector.Running, ""}, // it was purged
		{func() { s.setChecking(ambiguous, 1, time.Now()); s.countWritten(1, 0) }, connector.Waiting, "500"},            // a probe
		{func() { s.setFailed(ambiguous, time.Now()); s.setConnected(nil, false); s.countWritten(1, 0) }, connector.Waiting, "500"},
		{func() { s.setChecking(nil, 0, time.Time{}) }, connector.Running, ""},
		{func() { s.setChecking(ambiguous, 0, time.Now()); s.setConnected(nil, true) }, connector.Running, ""},
		{func() { s.setChecking(ambiguous, 1, time.Now()); s.setFailed(errors.New("down"), time.Now()) }, connector.Waiting, "down"},
		{func() { s.setChecking(nil, 0, time.Time{}) }, connector.Waiting, "down"},
	} {
		if step.do(); s.run.State != step.state || s.run.Problem != step.problem || s.run.Checking != (step.problem == "500") {
			t.Fatalf("step %d: %+v", i, s.run)
		}
	}
}

func TestRateBeginsWithTheSecondSample(t *testing.T) {
	s, now := &runStatus{}, time.Now()
	for i, want := range []float64{0, 5} {
		s.run.Out += 10
		if s.updateRate(now.Add(time.Duration(i) * 2 * time.Second)); s.run.Rate != want {
			t.Errorf("sample %d gives the rate %g, want %g", i, s.run.Rate, want)
		}
	}
}

func TestBackOff(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := &runner{status: runStatus{log: slog.New(slog.DiscardHandler)}}
		for _, want := range []time.Duration{250, 500, 1000, 2000, 4000, 8000, 16_000, 30_000, 30_000} {
			if r.scheduleRetry(errors.New("down")); time.Until(r.retryAt) != want*time.Millisecond {
				t.Fatalf("the next try is in %v, want %d ms", time.Until(r.retryAt), want)
			}
		}
		for asked, want := range map[time.Duration]time.Duration{time.Second: maxRetryDelay, time.Minute: time.Minute, time.Hour: maxRequestedDelay} {
			if r.scheduleRetry(errors.Join(&sink.BusyError{Reason: errors.New("busy"), RetryAfter: asked})); time.Until(r.retryAt) != want {
				t.Errorf("asked for %v, the next try is in %v", asked, time.Until(r.retryAt))
			}
		}
	})
}

func TestStatusHidesTheQueryOfAURL(t *testing.T) {
	err := &url.Error{Op: "Post", URL: "https://127.0.0.1/token?key=hush", Err: io.EOF}
	if got, _ := describe(err); got != `Post "https://127.0.0.1/token?[hidden]": EOF` {
		t.Error(got)
	}
}
