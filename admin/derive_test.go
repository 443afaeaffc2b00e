package admin

import (
	"context"
	"strings"
	"testing"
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
