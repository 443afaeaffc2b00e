package app

import (
	"context"
	"fmt"
	"strconv"
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/cmd/mqcluster/cli"
)

// shortPage returns the two items from a cursor on, as a node does whose items are large.
func shortPage[T any](all []T, cursor string, limit int) api.Page[T] {
	from, _ := strconv.Atoi(cursor)
	to := min(from+min(limit, 2), len(all))
	page := api.Page[T]{Items: all[from:to]}
	if to < len(all) {
		page.Next = strconv.Itoa(to)
	}
	return page
}

func TestListSessionsKeepsOnlyThePrefix(t *testing.T) {
	c, r := new(api.Client), &cli.Remote{Timeout: time.Minute}
	found := []api.SessionState{{Client: "DEV1"}, {Client: "a-dev"}, {Client: "dev1"}, {Client: "dev2"}, {Client: "dev3"}, {Client: "x", User: "dev"}}
	c.SessionPage = func(_ context.Context, q api.SessionQuery) (api.Page[api.SessionState], error) {
		return shortPage(found, q.Cursor, q.Limit), nil
	}
	for limit, want := range map[int]string{1: "dev1 ", 3: "dev1 dev2 dev3 ", 5000: "dev1 dev2 dev3 "} {
		sessions, err := listSessions(t.Context(), r, c, api.SessionQuery{Limit: limit}, "dev")
		got := ""
		for _, s := range sessions {
			got += s.Client + " "
		}
		if got != want || err != nil {
			t.Errorf("limit %d: %q, want %q: %v", limit, got, want, err)
		}
	}
}

func TestListRetainedJoinsPages(t *testing.T) {
	c, r := new(api.Client), &cli.Remote{Timeout: time.Minute}
	c.Retained = func(_ context.Context, q api.RetainedQuery) (page api.Page[api.RetainedMessage], _ error) {
		if q.Limit > api.MaxPageSize {
			return page, fmt.Errorf("the limit is %d", q.Limit)
		}
		return shortPage(make([]api.RetainedMessage, 5), q.Cursor, q.Limit), nil
	}
	for limit, want := range map[int]int{1: 1, 3: 3, 5000: 5} {
		if got, err := listRetained(t.Context(), r, c, api.RetainedQuery{Limit: limit}); len(got) != want || err != nil {
			t.Errorf("limit %d: %d messages, want %d: %v", limit, len(got), want, err)
		}
	}
}
