package clients

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"github.com/mqcluster/mqcluster/alarm/prose"
	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/internal/fault"
	"github.com/mqcluster/mqcluster/ops/listing"
)

// One command of EndSessions is limited by these, so that it does not delay other commands.
const (
	maxEndedSessions      = 256
	maxEndedSubscriptions = 4096
	maxEndedNameBytes     = 256 << 10
)

// EndSession deletes a session with its subscriptions and queue, and closes its connection.
func (s *Service) EndSession(ctx context.Context, client string) (api.Change, error) {
	if err := s.requireAdminIfInternal(ctx, client); err != nil {
		return api.Change{}, err
	}
	for _, sess := range s.Store.Briefs([]string{client}) {
		if sess.IsInternal() && sess.User != fsm.ConnectorUser { // Apply refuses those of connectors, and names the remedy.
			return api.Change{}, fault.Errorf(fault.Conflict, "session %q belongs to an import or a share group, and ends with it", client)
		}
	}
	groups, _, err := s.shareGroupsOf([]string{client})
	if err != nil {
		return api.Change{}, err
	}
	out, err := s.Changes.Commit(ctx, &logpb.Item{Kind: &logpb.Item_SessionEnd{SessionEnd: &logpb.SessionEnd{Client: client}}})
	out.Warn(s.shareWarnings(ctx, groups, s.hasEnded)...)
	return out, err
}

// EndSessions deletes the offline sessions that q selects, in batches. Apply checks each of them again, so a client that
// returns meanwhile keeps its session.
func (s *Service) EndSessions(ctx context.Context, q api.SessionSelection) (out api.SessionsEnded, err error) {
	out.NotApplied = []string{}
	away, err := listing.ParseAge("away_for", q.AwayFor)
	if err != nil {
		return out, err
	}
	if q.User == "" && q.AwayFor == "" {
		return out, fault.Errorf(fault.Invalid, "no sessions are selected: specify user, away_for or both")
	}
	end := func(clients []string) (fsm.Result, error) {
		c := &logpb.SessionsEnd{Clients: clients, User: q.User, AwayMs: away}
		return s.Cluster.ProposeResult(ctx, &logpb.Item{Kind: &logpb.Item_SessionsEnd{SessionsEnd: c}})
	}
	// An empty command brings this node's state and cluster time up to date, and fails while a member is too old.
	if _, err := end(nil); err != nil {
		return out, err
	}
	batches, kept := s.selectSessions(ctx, &logpb.SessionsEnd{User: q.User, AwayMs: away})
	if out.Kept = kept; len(batches) == 0 {
		return out, cmp.Or(ctx.Err(), s.checkUserExists(ctx, q.User, kept))
	}
	defer func() {
		api.AuditSteps(ctx, prose.Count(out.Ended, "session")+", "+prose.Count(out.Messages, "queued message"))
	}()
	groups, lostJobs, err := s.shareGroupsOf(slices.Concat(batches...))
	if err != nil {
		return out, err
	}
	if q.DryRun {
		out.Messages = lostJobs
		out.Warn(s.shareWarnings(ctx, groups, func(g affectedGroup) bool { return g.losesAllMembers })...)
		return out, s.countBatches(ctx, batches, &out)
	}
	var last uint64
	for _, clients := range batches {
		r, err := end(clients)
		if err != nil {
			return out, fmt.Errorf("only %d sessions were ended; run the command again: %w", out.Ended, err)
		}
		last, out.Messages = r.Pos.Index(), out.Messages+r.Count
		for _, ended := range r.Found {
			if ended {
				out.Ended++
			} else {
				out.Kept++
			}
		}
	}
	out.Change, err = s.Changes.AwaitApplied(ctx, last)
	out.Warn(s.shareWarnings(ctx, groups, s.hasEnded)...)
	return out, err
}

// selectSessions returns the client IDs of the sessions that meet the conditions of c, in batches for one command each.
// kept counts the other sessions of its user, or of all users if it names none.
func (s *Service) selectSessions(ctx context.Context, c *logpb.SessionsEnd) (batches [][]string, kept int) {
	now, subscriptions, nameBytes := s.Store.Stamp(), 0, 0
	s.Store.EachSession(listing.UntilCancelled(ctx, func(sess fsm.SessionBrief) bool {
		if _, listed := listing.Client(ctx, sess.Client); !listed || sess.IsInternal() || c.User != "" && sess.User != c.User {
			return true
		}
		if !sess.IsSelectedBy(c, now) {
			kept++
			return true
		}
		if len(batches) == 0 || len(batches[len(batches)-1]) == maxEndedSessions ||
			subscriptions >= maxEndedSubscriptions || nameBytes >= maxEndedNameBytes {
			batches, subscriptions, nameBytes = append(batches, nil), 0, 0
		}
		batches[len(batches)-1] = append(batches[len(batches)-1], sess.Client)
		subscriptions, nameBytes = subscriptions+sess.Subscriptions, nameBytes+len(sess.Client)
		return true
	}))
	return batches, kept
}

// checkUserExists returns an error if a name has neither sessions nor an account, and so is probably mistyped.
func (s *Service) checkUserExists(ctx context.Context, name string, sessions int) error {
	if u, exists := s.Store.Policy().User(name); name == "" || sessions > 0 || exists && listing.Includes(ctx, u.Tenant) {
		return nil
	}
	return fault.Errorf(fault.NotFound, "there is no user %.80q, and no session has that user: see mqcluster session list", name)
}

// countBatches adds to out what ending these sessions would delete.
func (s *Service) countBatches(ctx context.Context, batches [][]string, out *api.SessionsEnded) error {
	for _, clients := range batches {
		messages, err := s.Store.CountOwnQueues(clients)
		if err = cmp.Or(err, ctx.Err()); err != nil {
			return err
		}
		out.Ended, out.Messages = out.Ended+len(clients), out.Messages+messages
	}
	return nil
}
