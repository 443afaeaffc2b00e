package admin

import (
	"context"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mqcluster/mqcluster/admin/bounded"
)

// A listing has no cursor, so its length must not depend on that of the pages.
func TestListRetainedJoinsPages(t *testing.T) {
	megabyte := strings.Repeat("x", 1<<20)
	for name, tt := range map[string]struct {
		each               RetainedMessage
		there, limit, want int
	}{
		"all":            {RetainedMessage{Topic: "t"}, 50, 100, 50},
		"its limit":      {RetainedMessage{Topic: "t"}, 50, 20, 20},
		"large payloads": {RetainedMessage{Payload: []byte(megabyte)}, 50, 100, 8},
		"long topics":    {RetainedMessage{Topic: megabyte}, 50, 100, 8},
		"long ids":       {RetainedMessage{Publisher: megabyte}, 50, 100, 8},
	} {
		o := Messages{Retained: func(context.Context, RetainedQuery) (Page[RetainedMessage], error) {
			page := Page[RetainedMessage]{Items: []RetainedMessage{tt.each}}
			if tt.there--; tt.there > 0 {
				page.Next = "more"
			}
			return page, nil
		}}
		if got, err := o.listRetained(t.Context(), RetainedRequest{Limit: tt.limit}); len(got) != tt.want || err != nil {
			t.Errorf("%s: %d, want %d: %v", name, len(got), tt.want, err)
		}
	}
}

func TestLongListingsTakeTurns(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &secureAPI{bodies: bounded.NewPlaces[string](largeBodies)}
		list := func(by string, pages int) (*boundedBody, error) {
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			defer cancel()
			o := Messages{Retained: func(context.Context, RetainedQuery) (Page[RetainedMessage], error) {
				pages--
				return Page[RetainedMessage]{Items: []RetainedMessage{{}}, Next: strings.Repeat("x", pages)}, nil
			}}
			b := &boundedBody{ctx: ctx, by: by, s: s}
			_, err := o.listRetained(context.WithValue(ctx, bodyKey{}, b), RetainedRequest{})
			return b, err
		}
		var first *boundedBody
		for i, tt := range []struct {
			by    string
			pages int
			waits bool
		}{{"a", 5, false}, {"a", 5, false}, {"a", 2, true}, {"a", 1, false}, {"b", 5, false}} {
			b, err := list(tt.by, tt.pages)
			if (err != nil) != tt.waits {
				t.Errorf("listing %d, %+v: %v", i, tt, err)
			}
			if i == 0 {
				first = b
			}
		}
		first.leave()
		if _, err := list("a", 2); err != nil {
			t.Errorf("after an answer was read: %v", err)
		}
	})
}
