package login

import (
	"errors"
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/auth"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/login/backend"
)

func TestLastAnswers(t *testing.T) {
	u := &logpb.User{CheckedAt: 90, Passwords: []*logpb.Password{{Id: 2, Hash: "new", CheckedAt: 50}, {Id: 1, Hash: "old", CheckedAt: 20}}}
	login := &backend.Login{}
	for name, c := range map[string]struct {
		authResult
		asked, vouched int64
	}{
		"a certificate goes by the account":          {authResult{}, 90, 90},
		"the account keeps the newest one usable":    {authResult{passwordID: 2, login: login}, 50, 90},
		"but not an older one":                       {authResult{passwordID: 1, login: login}, 20, 20},
		"a connection may know better":               {authResult{passwordID: 1, login: login, confirmed: time.UnixMilli(70)}, 70, 70},
		"only it knows a password that has made way": {authResult{passwordID: 9, login: login, confirmed: time.UnixMilli(10)}, 10, 10},
	} {
		if asked, vouched := lastConfirmations(u, c.authResult, time.UnixMilli); asked.UnixMilli() != c.asked || vouched.UnixMilli() != c.vouched {
			t.Errorf("%s: %d and %d, want %d and %d", name, asked.UnixMilli(), vouched.UnixMilli(), c.asked, c.vouched)
		}
	}
}

func TestRecheckIsDueOnceForEachPause(t *testing.T) {
	var s connRegistry
	now := time.Now()
	if err := s.logIn(1, "", func() accessState { return factsOf(now) }); err != nil {
		t.Fatal(err)
	}
	due := func(after time.Duration) map[*connRecord]authResult {
		at := now.Add(after)
		return s.startRechecks(at.Add(-time.Hour), at.Add(-recheckRetryDelay), at)
	}
	first := due(0)
	if len(first) != 1 || len(due(recheckRetryDelay/2)) != 0 || len(due(2*recheckRetryDelay)) != 1 {
		t.Fatal("a recheck without an answer is not repeated after the pause, or before it")
	}
	for p := range first {
		if _, end := s.finishRecheck(p, now, nil); end || len(due(time.Hour-time.Second)) != 0 || len(due(time.Hour+time.Second)) != 1 {
			t.Error("a confirmed connection is not left alone for an hour")
		}
		_, end := s.finishRecheck(p, now, auth.ErrSource)
		if _, again := s.finishRecheck(p, now, auth.ErrSource); !end || again || len(due(9*time.Hour)) != 0 {
			t.Error("a refused connection is not ended exactly once")
		}
	}
}

func TestSpellingsShareAHomeNode(t *testing.T) {
	for _, name := range []string{"anna", "Anna@example.org", `EXAMPLE\ANNA`} {
		if got := bareUserName(name); got != "anna" {
			t.Errorf("%s counts as %s", name, got)
		}
	}
}

func TestRefusalKeepsItsKindBetweenNodes(t *testing.T) {
	for want, v := range map[error]loginResponse{
		backend.ErrDenied: {Denied: true}, auth.ErrBusy: {Busy: true}, auth.ErrWithheld: {Busy: true, Withheld: true}, auth.ErrUnavailable: {},
		auth.ErrAnswer: {Denied: true, Unusable: true},
	} {
		if err := refusalError(v); !errors.Is(err, want) || errors.Is(err, auth.ErrWithheld) != v.Withheld {
			t.Errorf("%+v is not %v", v, want)
		}
	}
}
