// Package imports implements the operation Import, which stores the users, ACLs, retained messages and
// sessions of another broker.
package imports

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/auth"
	"github.com/mqcluster/mqcluster/cluster"
	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/internal/fault"
	"github.com/mqcluster/mqcluster/mqtt/session"
	"github.com/mqcluster/mqcluster/ops/access"
	"github.com/mqcluster/mqcluster/ops/change"
	"github.com/mqcluster/mqcluster/ops/messages"
)

// State is the part of fsm.Store that the service reads.
type State interface {
	FullQueueFor(topic, publisher, tenant string) string
	Objects() fsm.Objects
	Policy() *auth.Policy
	Session(client string) *logpb.Session
	Tenants() fsm.Tenants
	Versions() []*logpb.AclVersion
	View() fsm.View
}

// Service imports the data of a migration.
type Service struct {
	Cluster *cluster.Cluster
	Store   State
	Changes *change.Service
}

// Register adds the operations to o.
func (s *Service) Register(o *api.Operations) {
	o.Import = s.Import
}

// Import stores one batch of another broker's data, and returns the outcome for each object in it.
func (s *Service) Import(ctx context.Context, batch api.ImportBatch) (r api.ImportResult, err error) {
	i := importer{Service: s, ctx: ctx, overwrite: batch.Overwrite, dryRun: batch.DryRun}
	r.Users = i.importUsers(batch.Users, batch.APIRoles)
	r.Acls = i.importACLs(batch.Acls)
	if r.Retained, err = i.importRetained(batch.Retained); err != nil {
		return r, err
	}
	r.Sessions = i.importSessions(batch.Sessions)
	r.Change = api.Change{Index: i.lastAccepted.Index(), NotApplied: []string{}}
	if i.lastAccepted == 0 {
		return r, nil
	}
	missing, err := s.Changes.NotApplied(ctx, r.Index)
	if err != nil {
		return r, fmt.Errorf("the import was committed, but it is not known whether every node has applied it: %w", err)
	}
	r.NotApplied = append(r.NotApplied, missing...)
	return r, nil
}

// importer proposes, concurrently, the objects of one batch that the cluster does not have yet.
type importer struct {
	*Service
	ctx          context.Context //nolint:containedctx // it lives for one call
	lastAccepted session.Pos     // position of the last accepted command
	// overwrite replaces existing users, ACLs and retained messages that differ.
	overwrite bool
	dryRun    bool
}

// proposalSet tracks the in-flight proposals for a list of imported objects, and the outcome of each object.
type proposalSet struct {
	outcomes []api.ImportOutcome
	results  chan proposalResult
	inFlight int
}

type proposalResult struct {
	index int
	state string // the outcome if the command is accepted
	r     fsm.Result
}

func newProposalSet(n int) *proposalSet {
	return &proposalSet{outcomes: make([]api.ImportOutcome, n), results: make(chan proposalResult, n)}
}

func (w *proposalSet) setOutcome(at int, state, why string) {
	w.outcomes[at] = api.ImportOutcome{State: state, Why: why}
}

// submit proposes the command for the object with index at. Its outcome is state if it is accepted.
func (i *importer) submit(w *proposalSet, at int, state string, item *logpb.Item) {
	if i.dryRun {
		w.setOutcome(at, state, "")
		return
	}
	w.inFlight++
	i.Cluster.Submit(item, func(r fsm.Result) { w.results <- proposalResult{at, state, r} })
}

// awaitOutcomes blocks until every proposal has a result, at the latest when the node closes, or ctx ends.
func (i *importer) awaitOutcomes(w *proposalSet) []api.ImportOutcome {
	for ; w.inFlight > 0; w.inFlight-- {
		select {
		case x := <-w.results:
			switch {
			case x.r.Err == nil:
				w.setOutcome(x.index, x.state, "")
				i.lastAccepted = max(i.lastAccepted, x.r.Pos)
			case strings.HasPrefix(string(fault.From(x.r.Err).Code), "tenant_"): // Nothing existed that could have been kept.
				w.setOutcome(x.index, api.ImportFailed, x.r.Err.Error())
			case errors.Is(x.r.Err, fsm.ErrRefused):
				w.setOutcome(x.index, api.ImportKept, x.r.Err.Error())
			default:
				w.setOutcome(x.index, api.ImportFailed, x.r.Err.Error()+": run the import again")
			}
		case <-i.ctx.Done():
			w.inFlight = 1
		}
	}
	for at := range w.outcomes {
		if w.outcomes[at].State == "" {
			w.setOutcome(at, api.ImportFailed, "the outcome is unknown: run the import again")
		}
	}
	return w.outcomes
}

func (i *importer) importUsers(users []api.ImportUser, apiRoles bool) []api.ImportOutcome {
	w := newProposalSet(len(users))
	policy := i.Store.Policy()
	for at, u := range users {
		if err := cmp.Or(u.Check(apiRoles), i.checkTenantOf(u)); err != nil {
			w.setOutcome(at, api.ImportFailed, err.Error())
			continue
		}
		var expiresAt *int64
		if !u.Expires.IsZero() {
			expiresAt = new(u.Expires.UnixMilli())
		}
		old, exists := policy.User(u.Name)
		var description *string
		if u.Description != "" && u.Description != old.Description {
			description = &u.Description
		}
		if exists {
			switch {
			case old.Hash == u.Hash && slices.Equal(old.Roles, u.Roles) && old.Disabled == u.Disabled && description == nil &&
				(expiresAt == nil || old.Expires.Equal(u.Expires)):
				w.setOutcome(at, api.ImportSame, "")
			case i.overwrite:
				i.submit(w, at, api.ImportChanged, &logpb.Item{Kind: &logpb.Item_UserPut{UserPut: &logpb.UserPut{
					Name: u.Name, Hash: &u.Hash, Disabled: &u.Disabled, Roles: u.Roles, SetRoles: true, ExpiresAt: expiresAt, Description: description,
				}}, Tenant: u.Tenant})
			default:
				w.setOutcome(at, api.ImportKept, "the user already exists with a changed or rehashed password, or with different roles or another description, and was left unchanged")
			}
			continue
		}
		put := &logpb.UserPut{Name: u.Name, Roles: u.Roles, SetRoles: true, Create: true, ExpiresAt: expiresAt, Description: description}
		if u.Hash != "" {
			put.Hash = &u.Hash
		}
		if u.Disabled {
			put.Disabled = &u.Disabled
		}
		item := access.UserItem(put)
		item.Tenant = u.Tenant
		i.submit(w, at, api.ImportNew, item)
	}
	return i.awaitOutcomes(w)
}

// checkTenantOf refuses to change a user of one tenant, or of the park, into a user of another. That includes a
// tenant's removed user, which a backup from before its move has in the park.
func (i *importer) checkTenantOf(u api.ImportUser) error {
	policy := i.Store.Policy()
	if old, exists := policy.User(u.Name); exists && old.Tenant != u.Tenant {
		return fault.TenantDiffers.New(u.Name)
	}
	if u.Tenant != "" && i.Store.Tenants().Get(u.Tenant) == nil {
		return fault.TenantNotFound.New(u.Tenant)
	}
	return fsm.CheckNewUser(policy, u.Tenant, u.Name)
}

// checkTenantPrefix refuses a tenant's retained message unless its topic belongs to that tenant here too.
func (i *importer) checkTenantPrefix(m api.ImportMessage) error {
	if t := i.Store.Tenants().OfTopic(m.Topic); m.Tenant != "" && (t == nil || t.Name != m.Tenant || t.Removing) {
		return fmt.Errorf("there is no tenant %.80q with this prefix: create it with mqcluster tenant set", m.Tenant)
	}
	return nil
}

func (i *importer) importACLs(acls []api.Acl) []api.ImportOutcome {
	w := newProposalSet(len(acls))
	now := i.Store.Objects()
	for at, a := range acls {
		want, err := a.Parse()
		if err != nil {
			w.setOutcome(at, api.ImportFailed, err.Error())
			continue
		}
		state := api.ImportNew
		if old, ok := now.Policy.ACL(a.Subject); ok {
			switch {
			case slices.Equal(old.Rules, want.Rules):
				w.setOutcome(at, api.ImportSame, "")
				continue
			case i.overwrite:
				state = api.ImportChanged
			case !isUneditedDefault(old, i.Store.Versions()):
				w.setOutcome(at, api.ImportKept, "the subject already has different rules, which were kept: compare with mqcluster acl get '"+a.Subject+"'")
				continue
			}
		}
		item := access.ACLItem(want)
		if !i.overwrite {
			item.Condition = change.Condition(now, fsm.Object{Kind: fsm.KindACL, Name: a.Subject})
		}
		i.submit(w, at, state, item)
	}
	return i.awaitOutcomes(w)
}

// isUneditedDefault reports whether a is the ACL for all clients that a new cluster starts with, and versions
// shows no edit of it. Rules that were changed and changed back count as the operator's choice.
func isUneditedDefault(a auth.ACL, versions []*logpb.AclVersion) bool {
	if !access.IsDefaultACL(a) {
		return false
	}
	if a.Subject != auth.Everyone { // A tenant's rules have no versions.
		return true
	}
	for _, v := range versions {
		for _, c := range v.Changes {
			if c.Subject == a.Subject && len(c.Before) > 0 {
				return false
			}
		}
	}
	return true
}

// importRetained stores retained messages by publishing them from a temporary session of its own.
func (i *importer) importRetained(all []api.ImportMessage) ([]api.ImportOutcome, error) {
	w := newProposalSet(len(all))
	if len(all) == 0 {
		return w.outcomes, nil
	}
	id := fsm.ImportClientPrefix + i.Cluster.Node()
	var epoch uint64
	if !i.dryRun {
		r, err := i.Cluster.ProposeResult(i.ctx, &logpb.Item{Kind: &logpb.Item_Claim{Claim: &logpb.Claim{Client: id, CleanStart: true, Protocol: 5}}})
		if err != nil {
			return nil, err
		}
		epoch = uint64(r.Claim.Epoch)
	}
	view := i.Store.View()
	for at, m := range all {
		if err := cmp.Or(m.CheckRetained(), i.checkTenantPrefix(m)); err != nil {
			w.setOutcome(at, api.ImportFailed, err.Error())
			continue
		}
		old, err := messages.ReadRetained(view, m.Topic)
		state := api.ImportNew
		if old != nil {
			state = api.ImportChanged
		}
		same := old != nil && bytes.Equal(old.Payload, m.Payload) && bytes.Equal(old.Properties, m.Properties) && old.QoS == m.QoS
		switch {
		case err != nil:
			w.setOutcome(at, api.ImportFailed, err.Error())
		case old == nil, i.overwrite && !same:
			if queue := i.Store.FullQueueFor(m.Topic, id, api.TenantFrom(i.ctx)); queue != "" && m.QoS > 0 {
				w.setOutcome(at, api.ImportFailed, fault.QueueRefusing.New(queue).Error())
				continue
			}
			i.submit(w, at, state, &logpb.Item{Kind: &logpb.Item_Publish{Publish: &logpb.Publish{
				Client: id, Epoch: epoch, Topic: m.Topic, Payload: m.Payload, Properties: m.Properties,
				Qos: uint32(m.QoS), PacketId: uint32(at%65535 + 1), Retain: true, Expiry: m.Expiry,
			}}})
		case same:
			w.setOutcome(at, api.ImportSame, "")
		default:
			w.setOutcome(at, api.ImportKept, "the topic now has a different retained message, which was kept")
		}
	}
	outcomes := i.awaitOutcomes(w)
	if i.dryRun {
		return outcomes, view.Close()
	}
	err := i.Cluster.Propose(i.ctx, &logpb.Item{Kind: &logpb.Item_Release{Release: &logpb.Release{Client: id, Epoch: epoch}}})
	if errors.Is(err, fsm.ErrStale) {
		err = nil // the session was already recorded as disconnected
	}
	return outcomes, errors.Join(err, view.Close())
}

func (i *importer) importSessions(sessions []api.ImportSession) []api.ImportOutcome {
	w := newProposalSet(len(sessions))
	for at, s := range sessions {
		if err := s.Check(); err != nil {
			w.setOutcome(at, api.ImportFailed, err.Error())
			continue
		}
		old := i.Store.Session(s.Client)
		end := uint32(s.From + len(s.Queue))
		switch {
		case old == nil || s.From > 0 && old.Epoch == 0 && old.Deposits == uint32(s.From):
			i.submit(w, at, api.ImportNew, &logpb.Item{Kind: &logpb.Item_SessionPut{SessionPut: sessionPut(&s)}})
		case old.Epoch == 0 && old.Deposits >= end && old.Deposits <= uint32(s.Total) && old.User == s.User:
			w.setOutcome(at, api.ImportSame, "")
		default:
			w.setOutcome(at, api.ImportKept, "the client has already connected and has a session, which was left unchanged")
		}
	}
	return i.awaitOutcomes(w)
}

func sessionPut(s *api.ImportSession) *logpb.SessionPut {
	put := &logpb.SessionPut{
		Client: s.Client, User: s.User, Expiry: s.Expiry, Remaining: s.Remaining, Protocol: 4, From: uint32(s.From),
		Deposits: toDeposits(s.Queue), Incoming: toDeposits(s.Incoming),
	}
	if s.From > 0 {
		return put
	}
	for _, sub := range s.Subscriptions {
		put.Subscriptions = append(put.Subscriptions, &logpb.Subscription{
			Filter: sub.Filter, Qos: uint32(sub.QoS), Id: sub.ID, NoLocal: sub.NoLocal, RetainAsPublished: sub.RetainAsPublished,
		})
	}
	return put
}

func toDeposits(messages []api.ImportMessage) (out []*logpb.Deposit) {
	for _, m := range messages {
		out = append(out, &logpb.Deposit{
			Topic: m.Topic, Payload: m.Payload, Properties: m.Properties, Qos: uint32(m.QoS), Retain: m.Retain,
			Publisher: m.Publisher, Expiry: m.Expiry, Subscription: m.SubscriptionID, PacketId: uint32(m.PacketID), State: uint32(m.State),
		})
	}
	return out
}
