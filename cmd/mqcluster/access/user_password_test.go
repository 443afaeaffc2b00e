package access

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/cmd/mqcluster/cli"
	"github.com/mqcluster/mqcluster/internal/fault"
)

func TestGeneratedPasswordIsPrintedUnlessRefused(t *testing.T) {
	for _, tt := range []struct {
		err     error
		printed bool
	}{
		{nil, true},
		{fault.OutcomeUnknown.New(), true},
		{fault.Errorf(fault.Unavailable, "the node did not respond in time"), true},
		{context.Canceled, true},
		{api.ErrNoNode, false},
		{fault.UserExists.New("a"), false},
		{fault.Errorf(fault.Denied, "the token is read-only"), false},
	} {
		var out, messages strings.Builder
		r := &cli.Remote{Output: cli.Output{Console: &cli.Console{Out: &out, Err: &messages}}, Timeout: time.Minute}
		c, sent := new(api.Client), ""
		c.ShowUser = func(context.Context, string) (api.UserDetail, error) {
			return api.UserDetail{}, fault.UserNotFound.New("a")
		}
		c.AddUser = func(_ context.Context, q api.UserAdd) (api.Change, error) {
			sent = string(q.Password)
			return api.Change{}, tt.err
		}
		err := addWithGeneratedPassword(t.Context(), r, c, api.UserAdd{Name: "a"})
		want := ""
		if tt.printed {
			want = sent + "\n"
		}
		if (err == nil) != (tt.err == nil) || sent == "" || out.String() != want || strings.Contains(messages.String(), sent) {
			t.Errorf("after %v: printed %q and %q, want %q; error %v", tt.err, &out, &messages, want, err)
		}
	}
}

func TestUserAddSaysWhenTheUserExpires(t *testing.T) {
	for expires, want := range map[string]string{
		"":                     "user a is added;",
		"never":                "user a is added;",
		"2999-06-15T12:00:00Z": "user a is added and expires at 2999-06-1",
		"2001-06-15T12:00:00Z": "user a is added and expired at 2001-06-1",
	} {
		var out, messages strings.Builder
		r := &cli.Remote{Output: cli.Output{Console: &cli.Console{Out: &out, Err: &messages}}, Timeout: time.Minute}
		c := new(api.Client)
		c.ShowUser = func(context.Context, string) (api.UserDetail, error) {
			return api.UserDetail{}, fault.UserNotFound.New("a")
		}
		c.AddUser = func(context.Context, api.UserAdd) (api.Change, error) { return api.Change{}, nil }
		err := addWithGeneratedPassword(t.Context(), r, c, api.UserAdd{Name: "a", Expires: expires})
		if err != nil || !strings.HasPrefix(messages.String(), want) || len(strings.Fields(out.String())) != 1 {
			t.Errorf("%q: printed %q and %q, want %q; error %v", expires, &out, &messages, want, err)
		}
	}
}
