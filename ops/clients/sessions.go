package clients

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"time"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/internal/fault"
	"github.com/mqcluster/mqcluster/mqtt/session"
	"github.com/mqcluster/mqcluster/mqtt/topics"
	"github.com/mqcluster/mqcluster/ops/listing"
)

// maxQueueCount is the number of messages at which counting one session's queue stops.
const maxQueueCount = 100_000

// ShowSession returns the details of a session, including its subscriptions, will and queue size.
func (s *Service) ShowSession(ctx context.Context, client string) (out api.SessionDetail, err error) {
	sess := s.Store.Session(client)
	if sess == nil {
		return out, fault.SessionNotFound.New(client)
	}
	out.SessionState = s.SessionState(fsm.SessionBrief{
		Client: sess.Client, User: sess.User, Node: sess.Owner, Address: sess.Address, Protocol: sess.Protocol, Expiry: sess.Expiry,
		Since: sess.Since, ExpiresAt: sess.ExpiresAt, Subscriptions: len(sess.Subscriptions),
	})
	out.SinceMS, out.Inflight = sess.Since, len(sess.Inflight)
	if sess.Owner == "" {
		out.ExpiresAt = sess.ExpiresAt
	}
	if sess.Will != nil {
		out.WillTopic, out.WillDelay = sess.Will.Topic, sess.Will.Delay
	}
	out.Subs = []api.SessionSubscription{}
	for _, stored := range sess.Subscriptions {
		if !fsm.IsDeposit(stored.Subscription.Filter) {
			out.Subs = append(out.Subs, toAPISubscription(stored))
		}
	}
	if sess.Owner != "" && sess.Expiry == 0 {
		// Of a clean session's subscriptions, only the shared ones are replicated, so its node is asked.
		if subs, err := s.subscriptionsRPC.CallMember(ctx, sess.Owner, client); err != nil {
			out.SubsUnknown = true
		} else if len(subs) > 0 {
			out.Subs = subs
		}
	}
	out.Filters, out.Subscriptions = out.Subs, len(out.Subs)
	out.Sending, out.Receiving = s.Store.UnderWay(client)
	some := []api.SessionState{out.SessionState}
	if err := s.fillStoredQueues(ctx, some); err != nil {
		return out, err
	}
	state := &some[0]
	if state.Queued, state.QueuedBytes, err = s.Store.Waiting(client, maxQueueCount); err != nil {
		return out, err
	}
	state.Waiting, state.More = min(state.Queued, api.MaxWaiting), state.Queued == maxQueueCount
	err = s.omitAllExpired(some, true)
	out.SessionState = *state
	return out, err
}

func toAPISubscription(stored *logpb.SessionSubscription) api.SessionSubscription {
	f := stored.Subscription
	out := api.SessionSubscription{Filter: f.Filter, QoS: int(f.Qos), NoLocal: f.NoLocal, RetainAsPublished: f.RetainAsPublished, ID: f.Id}
	if stored.Playback != nil {
		out.Cursor = fsm.Offset{Pos: session.Pos(stored.Playback.After)}.String()
	}
	return out
}

// handleSubscriptions returns the subscriptions of a client that is connected to this node.
func (s *Service) handleSubscriptions(_ context.Context, client string) ([]api.SessionSubscription, error) {
	out, cursors := []api.SessionSubscription{}, s.Broker.ReplayCursors(client)
	for _, sub := range s.Broker.Subscriptions(client) {
		out = append(out, api.SessionSubscription{
			Filter: sub.Filter, QoS: int(sub.QoS), NoLocal: sub.NoLocal, RetainAsPublished: sub.RetainAsPublished, ID: sub.ID,
		})
		if at, ok := cursors[sub.Filter]; ok {
			out[len(out)-1].Cursor = fsm.Offset{Pos: at.After}.String()
		}
	}
	return out, nil
}

// requireAdminIfInternal returns an error if the session belongs to a connector or an import and the
// caller is not an admin. The queue of messages that a connector's target has rejected is exempt.
func (s *Service) requireAdminIfInternal(ctx context.Context, client string) error {
	for _, sess := range s.Store.Briefs([]string{client}) {
		rejected := strings.HasSuffix(strings.TrimPrefix(client, fsm.ConnectorClient("")), "/refused")
		if sess.IsInternal() && !rejected {
			return api.PrincipalFrom(ctx).Require(api.RoleAdmin, "changing the session of a connector or an import")
		}
	}
	return nil
}

// isWorker reports whether sess is that of a client with a shared subscription.
func isWorker(sess *logpb.Session) bool {
	brief := fsm.SessionBrief{Client: sess.Client, User: sess.User, Address: sess.Address}
	return !brief.IsInternal() && slices.ContainsFunc(sess.Subscriptions, func(sub *logpb.SessionSubscription) bool {
		_, _, isShared := topics.SplitShared(sub.Subscription.Filter)
		return isShared && !fsm.IsDeposit(sub.Subscription.Filter)
	})
}

// PurgeSession discards all queued messages of a session, and keeps its subscriptions. From fsm.LevelV070, the jobs that it
// holds return to their share groups.
func (s *Service) PurgeSession(ctx context.Context, client string) (out api.SessionPurged, err error) {
	sess := s.Store.Session(client)
	if sess == nil {
		return out, fault.SessionNotFound.New(client)
	}
	if err := s.requireAdminIfInternal(ctx, client); err != nil {
		return out, err
	}
	if out.JobsKept = s.Store.Reached() >= fsm.LevelV070 && isWorker(sess); out.JobsKept {
		out.Purged, err = s.Store.CountOwnQueues([]string{client})
	} else {
		out.Purged, _, err = s.Store.Waiting(client, maxQueueCount)
	}
	if err != nil {
		return out, err
	}
	count := out.Purged
	out.Purged, out.More = min(count, maxQueueCount), count >= maxQueueCount
	if out.More && !out.JobsKept {
		// This is fast for any length, but counts a message once for each filter that it matches.
		backlogs, err := s.Store.Backlogs(s.Store.WaitsWith(client))
		if err != nil {
			return out, err
		}
		count = 0
		for _, b := range backlogs {
			count += int(b.Messages)
		}
	}
	api.AuditCount(ctx, count)
	// Apply limits a trim to the entries before its own, so the largest position means everything queued so far.
	trim := &logpb.Trim{Dropped: uint64(count)}
	for _, name := range s.Store.WaitsWith(client) {
		if sess := s.Store.Session(name); sess != nil {
			trim.Sessions = append(trim.Sessions, &logpb.SessionTrim{Client: name, Incarnation: sess.Incarnation, To: 1<<63 - 1})
		}
	}
	out.Change, err = s.Changes.Commit(ctx, &logpb.Item{Kind: &logpb.Item_Trim{Trim: trim}})
	return out, err
}

// InternalSessions returns the sessions of connectors and imports, without scanning all sessions.
func (s *Service) InternalSessions() []fsm.SessionBrief {
	var names []string
	for name := range s.Store.Connectors() {
		names = append(names, fsm.ConnectorClient(name), fsm.RefusedClient(name))
	}
	for _, m := range s.Store.Members() {
		names = append(names, fsm.ImportClientPrefix+m.Node)
	}
	return slices.DeleteFunc(s.Store.Briefs(names), func(sess fsm.SessionBrief) bool { return !sess.IsInternal() })
}

// Counts returns the cluster's totals. Clients and ClientSessions exclude the given internal sessions.
func (s *Service) Counts(internal []fsm.SessionBrief) api.Counts {
	all := s.Store.Counts()
	clients := all.Connected
	for _, sess := range internal {
		if sess.Node != "" {
			clients--
		}
	}
	// The state can change between the two reads.
	return api.Counts{
		Sessions: all.Sessions, Connected: all.Connected, Subscriptions: all.Subscriptions,
		Clients: max(clients, 0), ClientSessions: max(all.Sessions-len(internal), 0),
	}
}

// SessionPage returns a page of the clients' sessions with their queue sizes, by client ID or in q.Sort order.
func (s *Service) SessionPage(ctx context.Context, q api.SessionQuery) (api.Page[api.SessionState], error) {
	away, err := listing.ParseAge("away_for", q.AwayFor)
	if err = cmp.Or(listing.CheckChoice("state", q.State, api.SessionConnected, api.SessionAway), err); err != nil {
		return api.Page[api.SessionState]{}, err
	}
	part, now := strings.ToLower(q.Search), s.Changes.ClusterTime()
	keep := func(sess fsm.SessionBrief) (api.SessionState, bool) {
		state := s.SessionState(sess)
		id, listed := listing.Client(ctx, sess.Client)
		listed = listed && !sess.IsInternal() && (q.AwayFor == "" || sess.IsAwayFor(away, now))
		return state, listed && (q.State == "" || state.State == q.State) && (q.User == "" || sess.User == q.User) &&
			(listing.ContainsFold(id, part) || listing.ContainsFold(sess.User, part))
	}
	if q.Sort != "" {
		return s.pageByQueue(ctx, q, func(sess fsm.SessionBrief) bool { _, ok := keep(sess); return ok })
	}
	page, err := pageSessions(ctx, s, q.Cursor, q.Limit, keep)
	if err != nil {
		return page, err
	}
	return page, s.FillQueues(ctx, page.Items)
}

// SessionState converts a stored session to its API form, without the queue, which FillQueues adds.
func (s *Service) SessionState(sess fsm.SessionBrief) api.SessionState {
	out := api.SessionState{
		Session: api.Session{
			Client: sess.Client, User: sess.User, Node: sess.Node, Address: sess.Address, Protocol: int(sess.Protocol),
			Subscriptions: sess.Subscriptions - sess.Deposits, Expiry: sess.Expiry,
		},
		State: api.SessionAway, Since: s.Store.Wall(sess.Since), Ends: s.Store.Wall(sess.ExpiresAt),
	}
	if sess.Node != "" {
		out.State, out.Ends = api.SessionConnected, time.Time{}
	}
	return out
}
