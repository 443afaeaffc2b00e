// Package logins stores, renews and ends dashboard login sessions.
package logins

import (
	"cmp"
	"context"
	"crypto/subtle"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/cespare/xxhash/v2"
	"golang.org/x/sync/singleflight"

	"github.com/mqcluster/mqcluster/admin"
	"github.com/mqcluster/mqcluster/admin/logins"
	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/cluster"
	"github.com/mqcluster/mqcluster/config"
	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/internal/fault"
	"github.com/mqcluster/mqcluster/login"
	"github.com/mqcluster/mqcluster/ops/change"
)

// State is the part of fsm.Store that the service reads.
type State interface {
	AppliedIndex() uint64
	Login(id string) *logpb.ApiToken
	Logins() []*logpb.ApiToken
	Setting(key string) (string, bool)
	Wall(stamp int64) time.Time
}

// Service manages dashboard sessions. It implements admin.LoginStore.
type Service struct {
	Config  func() *config.Config
	Cluster *cluster.Cluster
	Store   State
	Auth    *login.Authenticator
	Logger  *slog.Logger
	Changes *change.Service
	File    string // where Local is saved
	// Local has the sessions that are valid only on this node, because the cluster could not store them.
	// Register opens it.
	Local *logins.Registry

	clusterID atomic.Pointer[string]
	// These deduplicate the renewals and removals that concurrent requests of one session would propose.
	renewing sync.Map // by ID
	ending   singleflight.Group

	listRPC   *cluster.RPC[cluster.None, []api.LoginInfo]
	endRPC    *cluster.RPC[string, int]
	grantsRPC *cluster.RPC[[]admin.Identity, []int]
}

// Register adds the operations to o and serves their RPCs.
func (s *Service) Register(o *api.Operations) {
	var err error
	if s.Local, err = logins.Open(s.File); err != nil {
		s.Logger.Warn("dashboard sessions could not be restored; users must log in again", "err", err)
	}
	s.listRPC = cluster.Serve(s.Cluster, "/v1/logins/local", s.handleListLocal)
	s.endRPC = cluster.Serve(s.Cluster, "/v1/logins/end", s.handleEndLocal)
	s.grantsRPC = cluster.Serve(s.Cluster, "/v1/logins/grants", s.handleGrants)
	o.ListLogins, o.EndLogins, o.TestLogin = s.ListLogins, s.EndLogins, s.Auth.TestLogin
}

const (
	// renewalInterval is how often a session in use is renewed. Each renewal costs a Raft log entry.
	renewalInterval = 5 * time.Minute
	// leaderWaitTimeout is how long a login or logout waits for a leader.
	leaderWaitTimeout = 3 * time.Second
)

// ClusterID returns a hash of the cluster's ID that is short enough for a cookie name.
func (s *Service) ClusterID() string {
	if known := s.clusterID.Load(); known != nil {
		return *known
	}
	id, ok := s.Store.Setting(cluster.SettingID) // this waits for apply, so it is read only once
	id = fmt.Sprintf("%08x", uint32(xxhash.Sum64String(id)))
	if ok {
		s.clusterID.Store(&id)
	}
	return id
}

// StoreLogin stores a new dashboard session, with the hash of its secret, in the replicated state.
func (s *Service) StoreLogin(ctx context.Context, id string, hash []byte, who admin.Identity) error {
	now, life := s.Changes.ClusterTime(), cmp.Or(who.Lifetime, logins.MaxLifetime)
	item := &logpb.Item{Kind: &logpb.Item_ApiTokenPut{ApiTokenPut: &logpb.ApiTokenPut{
		Id: id, Hash: hash, Name: who.Name, Role: string(who.Role), ExpiresAt: now + min(life, logins.IdleTimeout).Milliseconds(),
		Login: &logpb.Login{
			Via: who.Via, Subject: who.Subject, Version: who.Version, Group: who.Group,
			ProvedAt: who.Proved.UnixMilli(), EndsAt: now + life.Milliseconds(),
		},
	}}}
	return s.commitLoginChange(ctx, item)
}

// commitLoginChange commits a command. It fails quickly without a leader, so that a user can see the outage.
func (s *Service) commitLoginChange(ctx context.Context, item *logpb.Item) error {
	if !s.awaitLeader(ctx) {
		return cluster.ErrNoLeader
	}
	if c, err := s.Changes.Commit(ctx, item); c.Index == 0 {
		return fault.As(fault.Unavailable, err)
	}
	return nil
}

func (s *Service) awaitLeader(ctx context.Context) bool {
	ctx, cancel := context.WithTimeout(ctx, leaderWaitTimeout)
	defer cancel()
	return cluster.Await(ctx, change.PollInterval, s.Changes.HasLeader) == nil
}

// loginTimes returns when a session was last renewed and when it expires, in wall time. Its stored deadlines
// are in cluster time, which stands still while the cluster is down.
func loginTimes(t *logpb.ApiToken, wall func(stamp int64) time.Time) (renewed, expires time.Time) {
	proved := time.UnixMilli(t.Login.ProvedAt)
	life := min(time.Duration(t.Login.EndsAt-t.CreatedAt)*time.Millisecond, logins.MaxLifetime)
	idleFrom := max(wall(t.ExpiresAt-logins.IdleTimeout.Milliseconds()).Sub(proved), 0)
	return proved.Add(idleFrom), proved.Add(min(life, idleFrom+logins.IdleTimeout))
}

func (s *Service) isExpired(t *logpb.ApiToken) bool {
	_, expires := loginTimes(t, s.Store.Wall)
	return t.ExpiresAt <= s.Changes.ClusterTime() || !time.Now().Before(expires)
}

func loginIdentity(t *logpb.ApiToken) admin.Identity {
	l := t.Login
	return admin.Identity{
		Name: t.Name, Role: api.Role(t.Role), Via: l.Via, Subject: l.Subject, Version: l.Version, Group: l.Group, Proved: time.UnixMilli(l.ProvedAt),
	}
}

// FindLogin returns the identity of an unexpired stored session whose secret has the given hash. It proposes
// a renewal if one is due, without waiting for the result.
func (s *Service) FindLogin(id string, hash []byte) (admin.Identity, bool) {
	t := s.Store.Login(id)
	if t == nil || subtle.ConstantTimeCompare(t.Hash, hash) != 1 || s.isExpired(t) {
		return admin.Identity{}, false
	}
	renewed, _ := loginTimes(t, s.Store.Wall)
	if until := s.Changes.ClusterTime() + logins.IdleTimeout.Milliseconds(); t.ExpiresAt < min(t.Login.EndsAt, until) && time.Since(renewed) > renewalInterval && s.Changes.HasLeader() {
		if _, busy := s.renewing.LoadOrStore(id, true); !busy {
			renew := &logpb.Item{Kind: &logpb.Item_LoginRenew{LoginRenew: &logpb.LoginRenew{Id: id, ExpiresAt: until}}}
			s.Cluster.Submit(renew, func(fsm.Result) { s.renewing.Delete(id) })
		}
	}
	return loginIdentity(t), true
}

// EndLogin removes a stored session. It succeeds if the session is already gone.
func (s *Service) EndLogin(ctx context.Context, id string) error {
	_, err, _ := s.ending.Do(id, func() (any, error) {
		if s.Store.Login(id) == nil {
			return nil, nil
		}
		return nil, s.commitLoginChange(ctx, removeLoginCommand(id))
	})
	if s.Store.Login(id) != nil {
		return err
	}
	api.AskedFrom(ctx).Note() // the removal was audited, by this request or by an earlier one
	return nil
}

func removeLoginCommand(id string) *logpb.Item {
	return &logpb.Item{Kind: &logpb.Item_ApiTokenRemove{ApiTokenRemove: &logpb.ApiTokenRemove{Id: id}}}
}

// ListLogins returns the dashboard sessions: those in the replicated state, and each node's local ones.
func (s *Service) ListLogins(ctx context.Context) ([]api.LoginInfo, error) {
	out := []api.LoginInfo{}
	for _, t := range s.Store.Logins() {
		if _, expires := loginTimes(t, s.Store.Wall); !s.isExpired(t) {
			out = append(out, api.LoginInfo{
				ID: t.Id, Name: t.Name, Via: t.Login.Via, Role: api.Role(t.Role), CreatedAt: s.Store.Wall(t.CreatedAt), ExpiresAt: expires,
			})
		}
	}
	for _, resp := range s.listRPC.CallAll(ctx, cluster.None{}) {
		out = append(out, resp.Out...)
	}
	return out, nil
}

// EndLogins ends all dashboard sessions of a name, beginning with the local ones, which need no quorum.
func (s *Service) EndLogins(ctx context.Context, name string) (api.Change, error) {
	var local int
	var warnings []error
	for _, resp := range s.endRPC.CallAll(ctx, name) {
		if local += resp.Out; resp.Err != nil {
			warnings = append(warnings, fault.LoginsNotEnded.New(resp.Node))
		}
	}
	change, err := s.endStoredLogins(ctx, name)
	switch {
	case err != nil:
		return change, fmt.Errorf("%s: %w", strings.Join(append(fault.Texts(warnings), fmt.Sprintf("sessions ended on single nodes: %d; those stored in the cluster may still be valid", local)), "; "), err)
	case change.Index == 0 && local > 0:
		change.Index = s.Store.AppliedIndex() // 0 would mean that nothing has changed
	case change.Index == 0 && len(warnings) == 0:
		return change, fault.Errorf(fault.NotFound, "%q has no dashboard session: see mqcluster login list", name)
	}
	change.Warn(warnings...)
	return change, nil
}

// endStoredLogins removes a name's sessions from the replicated state. The index is 0 if there are none.
func (s *Service) endStoredLogins(ctx context.Context, name string) (api.Change, error) {
	var last uint64
	for _, t := range s.Store.Logins() {
		if t.Name != name {
			continue
		}
		if !s.awaitLeader(ctx) {
			return api.Change{}, cluster.ErrNoLeader
		}
		r, err := s.Cluster.ProposeResult(ctx, removeLoginCommand(t.Id))
		if err != nil && !errors.Is(r.Err, fsm.ErrRefused) { // refused: it has just ended
			return api.Change{}, err
		}
		last = max(last, r.Pos.Index())
	}
	if last == 0 {
		return api.Change{NotApplied: []string{}}, nil
	}
	return s.Changes.AwaitApplied(ctx, last)
}

// eachLocalLogin is an iterator over the local sessions that have not expired.
func (s *Service) eachLocalLogin(yield func(logins.Entry, admin.Identity) bool) {
	now := time.Now()
	for _, e := range s.Local.Entries(now) {
		if who, ok := admin.LocalIdentity(s.Auth, e.Token, now); ok && !yield(e, who) {
			return
		}
	}
}

func (s *Service) handleListLocal(context.Context, cluster.None) (all []api.LoginInfo, _ error) {
	for e, who := range s.eachLocalLogin {
		if end := who.Proved.Add(who.Lifetime); who.Lifetime != 0 && end.Before(e.Ends) {
			e.Ends = end
		}
		all = append(all, api.LoginInfo{
			ID: e.Hash[:min(len(e.Hash), 12)], Name: who.Name, Via: who.Via, Role: who.Role, CreatedAt: e.Begun, ExpiresAt: e.Ends, Node: s.Cluster.Node(),
		})
	}
	return all, nil
}

// handleEndLocal ends a name's sessions that are valid only on this node, and returns their number.
func (s *Service) handleEndLocal(_ context.Context, name string) (int, error) {
	return s.dropLocalLogins(func(who admin.Identity) bool { return who.Name == name }), nil
}

func (s *Service) dropLocalLogins(shouldEnd func(admin.Identity) bool) (ended int) {
	for e, who := range s.eachLocalLogin {
		if !shouldEnd(who) {
			continue
		}
		ended++
		if err := s.Local.EndByHash(e.Hash); err != nil {
			s.Logger.Warn("dashboard sessions could not be saved; users must log in again after a restart", "err", err)
		}
	}
	return ended
}

func (s *Service) servesDashboard() bool { return s.Config().API.Listen != "" }

// loginsToReview returns the unexpired stored sessions, or none if this node serves no dashboard. It omits
// those created with an API token, because apply ends them with their token.
func (s *Service) loginsToReview() []*logpb.ApiToken {
	if !s.servesDashboard() {
		return nil
	}
	return slices.DeleteFunc(s.Store.Logins(), func(t *logpb.ApiToken) bool { return t.Login.Via == api.ViaToken || s.isExpired(t) })
}

// ReviewLogins deletes the sessions of users who have lost their access, and may block on a directory server.
// Refusing their requests is not enough: an unused session would become valid again when the configuration
// is restored or the directory fails.
func (s *Service) ReviewLogins(ctx context.Context) {
	s.EndUngrantedLogins(ctx)
	s.dropLocalLogins(func(who admin.Identity) bool {
		return who.Via != api.ViaToken && ctx.Err() == nil && s.Auth.ReviewLogin(who) != nil
	})
	for _, t := range s.loginsToReview() {
		if ctx.Err() != nil {
			return
		}
		if err := s.Auth.ReviewLogin(loginIdentity(t)); errors.Is(err, admin.ErrLoginRevoked) {
			s.revokeLogin(ctx, t, err.Error())
		}
	}
}

// EndUngrantedLogins ends the sessions whose role is no longer granted by any node's configuration. While the
// configurations differ, as in a rolling change, a session stays valid on the nodes that grant its role.
func (s *Service) EndUngrantedLogins(ctx context.Context) {
	s.dropLocalLogins(func(who admin.Identity) bool { return who.Via != api.ViaToken && !s.Auth.ConfigGrantsRole(who) })
	refused := slices.DeleteFunc(s.loginsToReview(), func(t *logpb.ApiToken) bool { return s.Auth.ConfigGrantsRole(loginIdentity(t)) })
	if len(refused) == 0 || !s.Changes.HasLeader() {
		return
	}
	people := make([]admin.Identity, len(refused))
	for i, t := range refused {
		people[i] = loginIdentity(t)
	}
	var granted []int
	for _, resp := range s.grantsRPC.CallAll(ctx, people) { // a node that is down keeps no session alive
		granted = append(granted, resp.Out...)
	}
	for i, t := range refused {
		if !slices.Contains(granted, i) {
			s.revokeLogin(ctx, t, "api.login no longer grants the session's role on any node")
		}
	}
}

// handleGrants returns the indexes of the identities whose role this node's configuration grants.
func (s *Service) handleGrants(_ context.Context, people []admin.Identity) (granted []int, _ error) {
	for i, who := range people {
		if s.servesDashboard() && s.Auth.ConfigGrantsRole(who) {
			granted = append(granted, i)
		}
	}
	return granted, nil
}

// revokeLogin deletes a stored session, and leaves a failure to the next review. Several nodes may try at
// once, and only the one that succeeds writes an audit record.
func (s *Service) revokeLogin(ctx context.Context, t *logpb.ApiToken, why string) {
	if !s.Changes.HasLeader() || s.Store.Login(t.Id) == nil {
		return
	}
	r, err := s.Cluster.ProposeResult(ctx, removeLoginCommand(t.Id))
	if err != nil {
		return
	}
	a := &api.Asked{Actor: "node " + s.Cluster.Node(), Operation: fsm.AuditLogout, Subject: t.Name, Detail: why}
	s.Changes.Audited(api.WithAsked(ctx, a), a, nil)
	_, _ = s.Changes.AwaitApplied(ctx, r.Pos.Index()) // it is committed either way
}
