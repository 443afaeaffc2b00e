package shares

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/mqcluster/mqcluster/api"
	connectorapi "github.com/mqcluster/mqcluster/api/connector"
	"github.com/mqcluster/mqcluster/connector"
	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/internal/fault"
	"github.com/mqcluster/mqcluster/mqtt/session"
	"github.com/mqcluster/mqcluster/mqtt/topics"
)

// filtersOf returns the filters of a share group, or an error if it has no members, strategy or refused messages.
func (s *Service) filtersOf(name string) ([]string, error) {
	filters := s.Store.ShareFiltersOf(name)
	if len(filters) == 0 && s.objects().Shares[name] == "" {
		return nil, cmp.Or[error](api.CheckShareName(name), fault.ShareNotFound.New(name))
	}
	return filters, nil
}

// refusalReasons has the sentence for each cause.
var refusalReasons = map[fsm.RefusalCause]string{
	fsm.RefusedFailed:   "the workers keep failing on it",
	fsm.RefusedDenied:   "the ACL rules let no member read it",
	fsm.RefusedTooLarge: "it exceeds the Maximum Packet Size of every member that may read it",
	fsm.RefusedEnded:    "the last member left before it was done",
}

// ListShareRefused returns a page of the messages that are refused or wait for another attempt.
func (s *Service) ListShareRefused(ctx context.Context, q api.ShareRefusedQuery) (page api.Page[api.ShareRefused], err error) {
	if _, err := s.filtersOf(q.Name); err != nil {
		return page, err
	}
	queues := s.Store.FailureQueues(q.Name)
	view := s.Store.View()
	defer func() { err = errors.Join(err, view.Close()) }()
	query := connectorapi.RefusedQuery{Cursor: q.Cursor, Limit: cmp.Or(q.Limit, api.DefaultPageSize), Brief: q.Brief}
	page.Items = []api.ShareRefused{}
	page.Next, err = connector.PageOfRefused(ctx, view, slices.Collect(maps.Keys(queues)), query, func(queue string, q fsm.Queued, payload []byte) {
		m, f := q.Message, q.Failure
		cause := fsm.CauseOfRefusal(f)
		reason := refusalReasons[cause]
		if cause == fsm.RefusedFailed || queues[queue] != 0 {
			cause, reason = fsm.RefusedFailed, fmt.Sprintf("%d connections have ended without acknowledging it", f.GetAttempts())
		}
		page.Items = append(page.Items, api.ShareRefused{
			Refused: connectorapi.Refused{
				At: s.Store.Wall(cmp.Or(f.GetStamp(), m.Stamp)), Topic: m.Topic, Payload: payload, Size: len(m.Payload), Time: s.Store.Wall(m.Stamp),
				Position: uint64(q.Pos), Client: m.Publisher, QoS: m.QoS, Retain: m.Retain, Reason: reason,
			},
			Cause: string(cause), Filter: q.Subscriptions[0].Filter, Attempts: int(f.GetAttempts()), Member: f.GetClient(), RetryAt: s.Store.Wall(queues[queue]),
		})
	})
	return page, err
}

// RetryShareRefused returns refused messages to the backlog, with their attempts forgotten.
func (s *Service) RetryShareRefused(ctx context.Context, q api.ShareSelection) (connectorapi.Moved, error) {
	return s.settle(ctx, q, true)
}

// DiscardShareRefused deletes refused messages, or the waiting ones.
func (s *Service) DiscardShareRefused(ctx context.Context, q api.ShareSelection) (connectorapi.Moved, error) {
	return s.settle(ctx, q, false)
}

// purge discards the waiting messages of a group's filters. It ignores those that arrive after it has counted.
func (s *Service) purge(ctx context.Context, filters []string) (out connectorapi.Moved, err error) {
	defer func() { api.AuditSteps(ctx, fmt.Sprint(out.Messages)) }()
	for _, filter := range filters {
		trim, err := s.Store.PlanSharePurge(filter)
		if err == nil && len(trim.Sessions) > 0 {
			_, err = s.Changes.Cluster.ProposeResult(ctx, &logpb.Item{Kind: &logpb.Item_Trim{Trim: trim}})
		}
		if err != nil {
			return out, err
		}
		out.Messages += int(trim.Dropped)
	}
	out.UpTo = s.Store.AppliedIndex()
	_, err = s.Changes.AwaitApplied(ctx, out.UpTo)
	return out, err
}

// maxSettleTime is how long a request works before it responds that more messages may remain.
const maxSettleTime = 3 * time.Second

// settle retries or discards the selected messages. It ignores those that fail after it began, or it might never end.
func (s *Service) settle(ctx context.Context, q api.ShareSelection, retry bool) (out connectorapi.Moved, err error) {
	if q.Backlog && (retry || q.Position != 0 || q.UpTo != 0) {
		return out, fault.Errorf(fault.Invalid, "backlog can only be discarded as a whole: omit position and up_to, and do not retry it")
	}
	if err := s.Changes.CatchUp(ctx); err != nil {
		return out, err
	}
	filters, err := s.filtersOf(q.Name)
	if err != nil && q.UpTo != 0 && q.Position == 0 {
		return connectorapi.Moved{UpTo: q.UpTo}, nil // The previous request has discarded the last messages of an ended group.
	} else if err != nil {
		return out, err
	}
	if q.Backlog {
		return s.purge(ctx, filters)
	}
	applied := s.Store.AppliedIndex()
	out.UpTo = min(cmp.Or(q.UpTo, applied), applied)
	command := &logpb.ShareSettle{Name: q.Name, From: q.Position, To: cmp.Or(q.Position, uint64(session.At(out.UpTo+1, 0)-1)), Retry: retry}
	for began := time.Now(); ; {
		if retry {
			if out.Left, out.Full, err = s.checkRoom(filters); err != nil || out.Full != "" {
				break
			}
		}
		item := &logpb.Item{Kind: &logpb.Item_ShareSettle{ShareSettle: command}}
		var r fsm.Result
		if out.Messages == 0 {
			r, err = s.Changes.ProposeAudited(ctx, item)
		} else {
			r, err = s.Changes.Cluster.ProposeResult(ctx, item)
		}
		out.Messages, out.More = out.Messages+r.Count, r.Count > 0 && q.Position == 0
		if err != nil || !out.More || time.Since(began) > maxSettleTime {
			break
		}
	}
	if out.More = out.More && out.Full == ""; err != nil {
		return out, err
	}
	if isDone := !out.More && out.Full == ""; retry && isDone && (q.Position == 0 || out.Messages == 0) {
		if out.Left, out.Full, err = s.checkMembers(filters); err != nil {
			return out, err
		}
		out.NoMembers = out.Full != ""
	}
	if q.Position != 0 && out.Messages == 0 && out.Full == "" {
		return out, api.NoRefusedMessageError(q)
	}
	_, err = s.Changes.AwaitApplied(ctx, s.Store.AppliedIndex())
	return out, err
}

// checkMembers explains why a retry has left messages set aside if a filter has no members, and says how many those are.
func (s *Service) checkMembers(filters []string) (left int, why string, _ error) {
	for _, filter := range filters {
		g, err := s.Store.ShareGroup(filter)
		if err != nil {
			return 0, "", err
		}
		if g != nil && g.Refused > 0 && len(g.Members) == 0 {
			left, why = left+int(g.Refused), fmt.Sprintf("%.200q has no members: start a worker that subscribes to it, and retry", filter)
		}
	}
	return left, why, nil
}

// checkRoom explains why a retry must stop, if it could make a backlog drop messages, and says how many are left then.
func (s *Service) checkRoom(filters []string) (left int, full string, _ error) {
	limits := s.Store.Limits()
	for _, filter := range filters {
		g, err := s.Store.ShareGroup(filter)
		if err != nil {
			return 0, "", err
		}
		if g == nil || g.Refused == 0 || len(g.Members) == 0 {
			continue
		}
		left += int(g.Refused)
		if g.Waiting+min(g.Refused, fsm.MaxSettledMessages) > limits.MaxMessages || g.Waiting > 0 && g.WaitingBytes+min(g.RefusedBytes, fsm.MaxSettledBytes) > limits.MaxBytes {
			full = "the backlog is nearly at its limit: retry when it has shrunk, or raise queue.max_messages and queue.max_bytes"
		}
	}
	if full == "" {
		left = 0
	}
	return left, full, nil
}

// RefusedCounts returns the number of refused messages of each share group that has members, by name, and the sorted names
// of the groups that have nothing but refused messages. It leaves out what it cannot read, because a node whose store fails
// has an alarm of its own.
func RefusedCounts(store State) (counts map[string]int, ended []string) {
	counts, hasEnded := map[string]int{}, store.ShareNames()
	for _, filter := range store.ShareFiltersWithRefused() {
		name, _, _ := topics.SplitShared(filter)
		if hasEnded[name] {
			ended = append(ended, name)
		} else if g, err := store.ShareGroup(filter); err == nil && g != nil && g.Refused > 0 {
			counts[name] += int(g.Refused)
		}
	}
	slices.Sort(ended)
	return counts, slices.Compact(ended)
}
