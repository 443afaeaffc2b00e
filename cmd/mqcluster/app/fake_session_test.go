package app

import (
	"context"
	"fmt"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/internal/fault"
)

// fakeSessions has as many sessions as are asked for, each of a client that means ill.
type fakeSessions struct{ *fakeNode }

// hostile begins with what clears a screen, in two ways, and goes on with a line of its own.
const hostile = "\x1b[2J\u009b2J\x7f\r\ndone\t\u202e"

func (fakeSessions) SessionPage(_ context.Context, q api.SessionQuery) (page api.Page[api.SessionState], _ error) {
	for i := range q.Limit {
		page.Items = append(page.Items, api.SessionState{Client: fmt.Sprint(hostile, i), User: hostile, Address: hostile})
	}
	return page, nil
}

func (f fakeSessions) EndSession(_ context.Context, client string) (api.Change, error) {
	if client == "nobody" {
		return api.Change{}, fault.SessionNotFound.New(client)
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.change(client)
}

func (fakeSessions) ShowSession(_ context.Context, client string) (api.SessionDetail, error) {
	return api.SessionDetail{SessionState: api.SessionState{Session: api.Session{Client: client, User: hostile, Node: "a", Address: hostile}}, WillTopic: hostile, Filters: []api.SessionSubscription{{Filter: hostile}}}, nil
}

func (fakeSessions) KickClient(_ context.Context, client string) (api.Kicked, error) {
	if client == "nobody"+hostile {
		return api.Kicked{}, fault.Errorf(fault.NotFound, "it is not connected")
	}
	return api.Kicked{Node: "a"}, nil
}

func (fakeSessions) PurgeSession(_ context.Context, client string) (api.SessionPurged, error) {
	if client == "nobody"+hostile {
		return api.SessionPurged{}, fault.Errorf(fault.NotFound, "client %q has no session", client)
	}
	return api.SessionPurged{Purged: 1}, nil
}
