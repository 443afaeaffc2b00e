package devices

import (
	"cmp"
	"context"
	"iter"
	"math"
	"slices"
	"time"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/ops/listing"
)

// deviceRow is one client in a device list: its device record, its MQTT session, or both.
type deviceRow struct {
	fsm.Device
	noRecord bool // Device is derived from the session
	internal bool
	session  *api.DeviceSession
	// backlog and session.Connection are filled only if the query depends on them.
	backlog fsm.Backlog
}

func (d deviceRow) toAPI(now time.Time) api.Device {
	out := toAPIDevice(d.Device, now)
	out.NoRecord, out.Internal, out.Session = d.noRecord, d.internal, d.session
	return out
}

// sessionRank returns the row's rank when sorting by a session field. A row without a value ranks 0, or last.
func (d deviceRow) sessionRank(order string) int64 {
	switch s := d.session; {
	case s == nil:
	case order == "subscriptions":
		return int64(s.Subscriptions)
	case order == "queue":
		return int64(d.backlog.Messages)
	case order == "bytes":
		return int64(d.backlog.Bytes)
	case order == "oldest" && d.backlog.Oldest != 0:
		return math.MaxInt64 - int64(d.backlog.Oldest)
	case order == "expiry":
		return int64(s.Expiry)
	case order == "expires" && !s.Ends.IsZero():
		return math.MaxInt64 - s.Ends.UnixMilli()
	case order == "in_flight" && s.Connection != nil:
		return int64(s.Connection.InFlight)
	case order == "buffered" && s.Connection != nil:
		return int64(s.Connection.Queued)
	case order == "idle" && s.Connection != nil:
		// The idle time grows between two pages, but the second of the last packet stays the same.
		return math.MaxInt64 - (time.Now().UnixMilli()-s.Connection.Quiet)/1000
	}
	return 0
}

// sessionRow combines a session with the client's record, which is nil if there is none.
func (s *Service) sessionRow(sess fsm.SessionBrief, record *logpb.Device) deviceRow {
	row := deviceRow{
		noRecord: record == nil,
		internal: sess.IsInternal(),
		session:  &api.DeviceSession{Subscriptions: sess.Subscriptions - sess.Deposits, Expiry: sess.Expiry, Ends: s.Clients.SessionState(sess).Ends},
	}
	if record == nil {
		record = &logpb.Device{User: sess.User, Address: sess.Address, Node: sess.Node, Protocol: sess.Protocol}
		if since := max(s.Store.Wall(sess.Since).UnixMilli(), 0); sess.Node != "" {
			record.ConnectedAt = since
		} else {
			record.DisconnectedAt, record.OfflineStamp = since, 1
		}
	}
	row.Device = fsm.Device{Client: sess.Client, Device: record}
	return row
}

// eachRow yields a row for each client ID with a device record or a session. Both come in byte order.
// It may skip those of other tenants than the given one.
func (s *Service) eachRow(tenant string, yield func(deviceRow) bool) error {
	next, stop := iter.Pull(s.Store.SessionsWithPrefix(clientPrefix(tenant)))
	defer stop()
	sess, more := next()
	wanted := true
	err := s.eachRecord(tenant, func(d fsm.Device) bool {
		for ; wanted && more && sess.Client < d.Client; sess, more = next() {
			wanted = yield(s.sessionRow(sess, nil))
		}
		row := deviceRow{Device: d}
		if more && sess.Client == d.Client {
			row = s.sessionRow(sess, d.Device)
			sess, more = next()
		}
		if row.session == nil && d.Online() && d.Client == fsm.UserDevicePrefix+d.User {
			return wanted // The sessions that this record stands for have rows of their own.
		}
		wanted = wanted && yield(row)
		return wanted
	})
	for ; err == nil && wanted && more; sess, more = next() {
		wanted = yield(s.sessionRow(sess, nil))
	}
	return err
}

const (
	// rowsPerBatch is how many rows share one read of queue sizes and one RPC to each node.
	rowsPerBatch = 1000
	// rankTimeout limits the time for the RPCs of one listing. Later rows rank as if their node were down.
	rankTimeout = 10 * time.Second
)

// listWithSessions adds the records and the sessions to a listing.
func (s *Service) listWithSessions(ctx context.Context, l *deviceListing) (failed error) {
	rankCtx, cancel := context.WithTimeout(ctx, rankTimeout)
	defer cancel()
	var batch []deviceRow
	err := s.eachRow(l.Tenant, listing.UntilCancelled(ctx, func(row deviceRow) bool {
		if l.countAndMatch(row) {
			batch = append(batch, row)
		}
		if len(batch) == rowsPerBatch {
			failed, batch = s.addBatch(rankCtx, l, batch), batch[:0]
		}
		return failed == nil
	}))
	if err := cmp.Or(err, failed); err != nil {
		return err
	}
	return s.addBatch(rankCtx, l, batch)
}

// addBatch looks up what the query's state and order depend on, and adds the rows that match.
func (s *Service) addBatch(ctx context.Context, l *deviceListing, rows []deviceRow) error {
	if l.State == api.DeviceQueued || fsm.QueueOrder(l.Sort).Valid() {
		names := make([]string, len(rows))
		for i, row := range rows {
			names[i] = row.Client
		}
		backlogs, err := s.Store.Backlogs(names)
		if err != nil {
			return err
		}
		for i, b := range backlogs {
			rows[i].backlog = b
		}
	}
	if slices.Contains([]string{"subscriptions", "in_flight", "buffered", "idle"}, l.Sort) && ctx.Err() == nil {
		devices := make([]api.Device, len(rows))
		for i, row := range rows {
			devices[i] = row.toAPI(l.now) // shares the row's session
		}
		s.fillConnections(ctx, devices)
	}
	for _, row := range rows {
		if l.State != api.DeviceQueued || row.backlog.Messages > 0 || row.backlog.More {
			l.add(row)
		}
	}
	return nil
}

func (s *Service) fillConnectionsAndQueues(ctx context.Context, devices []api.Device) error {
	s.fillConnections(ctx, devices)
	var sessions []*api.DeviceSession
	var states []api.SessionState
	for _, d := range devices {
		if d.Session != nil {
			sessions = append(sessions, d.Session)
			states = append(states, api.SessionState{Session: api.Session{Client: d.Client}})
		}
	}
	if err := s.Clients.FillQueues(ctx, states); err != nil {
		return err
	}
	for i, sess := range sessions {
		sess.Queue = states[i].Queue
	}
	return nil
}
