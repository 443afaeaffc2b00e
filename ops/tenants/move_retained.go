package tenants

import (
	"bytes"
	"cmp"
	"context"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/mqcluster/mqcluster/auth"
	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/internal/fault"
	"github.com/mqcluster/mqcluster/internal/units"
	"github.com/mqcluster/mqcluster/mqtt/session"
	"github.com/mqcluster/mqcluster/mqtt/tenancy"
	"github.com/mqcluster/mqcluster/mqtt/topics"
)

// copyBatchBytes is about how much of the retained messages a move holds in memory.
const copyBatchBytes = 1 << 20

// retainedCopier copies retained messages of the park into a tenant. A move runs it before and after the users change
// sides, because their devices keep publishing. A copy never replaces what a device has retained in the tenant since.
type retainedCopier struct {
	store       State
	tenant      *fsm.Tenant
	filters     []string
	clusterTime func() int64
	propose     func(context.Context, []*logpb.Item) error

	// kept counts the topics on which check found a newer message of the tenant with another payload.
	kept int
	// originals has, by the topic of its copy, the position of each message that the previous run saw.
	originals map[string]session.Pos
	// copiedUntil is the position at which the previous run ended.
	copiedUntil session.Pos
	batch       []*logpb.Item
	batchBytes  int
}

// check returns how many messages a run would copy, or an error if they exceed the tenant's quota.
func (r *retainedCopier) check() (count int, _ error) {
	for _, filter := range r.filters {
		if err := topics.ValidFilter(filter); err != nil {
			return 0, fault.Errorf(fault.Invalid, "the filter %.80q cannot be used: the %w", filter, err)
		}
		if auth.Reserved(filter) || tenancy.IsBroadcast(filter) {
			return 0, fault.Errorf(fault.Invalid, "the filter %.80q has a reserved prefix: name only topics that the devices publish to", filter)
		}
	}
	view := r.store.View()
	used, quota := r.tenant.Used().RetainedBytes, r.tenant.Quotas.GetRetainedBytes()
	err := r.eachCopy(view, func(at session.Pos, c *session.Message) error {
		growth, hasNewer := fsm.RetainedSize(c), false
		err := view.Retained(c.Topic, nil, view.Pos(), func(ownAt session.Pos, own *session.Message) bool {
			growth, hasNewer = growth-fsm.RetainedSize(own), ownAt > at
			if hasNewer && !bytes.Equal(own.Payload, c.Payload) {
				r.kept++
			}
			return false
		})
		if err != nil || hasNewer {
			return err
		}
		if count, used = count+1, used+growth; quota > 0 && used > quota {
			return fault.TenantQuota.New(r.tenant.Name, fsm.QuotaRetainedBytes, units.Size(quota))
		}
		return nil
	})
	return count, cmp.Or(err, view.Close())
}

// run copies the messages that have changed since the previous run, and clears the copies of those that are gone.
func (r *retainedCopier) run(ctx context.Context) error {
	view, seen := r.store.View(), map[string]session.Pos{}
	err := r.eachCopy(view, func(at session.Pos, c *session.Message) error {
		if seen[c.Topic] = at; r.originals[c.Topic] == at {
			return nil
		}
		return r.add(ctx, at, c)
	})
	err = cmp.Or(err, view.Close())
	for topic, at := range r.originals {
		if _, exists := seen[topic]; !exists && err == nil {
			err = r.add(ctx, at, &session.Message{Topic: topic})
		}
	}
	if err == nil {
		err = r.flush(ctx)
	}
	after := r.store.View()
	r.originals, r.copiedUntil = seen, after.Pos()
	return cmp.Or(err, after.Close())
}

func (r *retainedCopier) add(ctx context.Context, at session.Pos, c *session.Message) error {
	p := &logpb.AdminPublish{
		Topic: c.Topic, Payload: c.Payload, Properties: c.Properties, Qos: uint32(c.QoS), Retain: true,
		UnlessRetainedAfter: uint64(max(at, r.copiedUntil)),
	}
	if c.ExpiresAt != 0 {
		p.Expiry = new(uint32(max((c.ExpiresAt-r.clusterTime())/1000, 1)))
	}
	r.batch = append(r.batch, &logpb.Item{Kind: &logpb.Item_AdminPublish{AdminPublish: p}})
	if r.batchBytes += proto.Size(p); r.batchBytes < copyBatchBytes {
		return nil
	}
	return r.flush(ctx)
}

func (r *retainedCopier) flush(ctx context.Context) error {
	batch := r.batch
	r.batch, r.batchBytes = nil, 0
	return r.propose(ctx, batch)
}

// eachCopy calls f with the position of each selected message of the park, and with its copy for the tenant.
func (r *retainedCopier) eachCopy(view fsm.View, f func(session.Pos, *session.Message) error) (failed error) {
	tenants := r.store.Tenants()
	for i, filter := range r.filters {
		err := view.Retained(filter, nil, view.Pos(), func(at session.Pos, original *session.Message) bool {
			seen := slices.ContainsFunc(r.filters[:i], func(earlier string) bool { return topics.Match(earlier, original.Topic) })
			if seen || tenants.OfTopic(original.Topic) != nil { // A filter such as # also matches the tenants' own topics.
				return true
			}
			c := *original
			if failed = r.translate(&c); failed == nil {
				failed = f(at, &c)
			}
			return failed == nil
		})
		if err = cmp.Or(err, failed); err != nil {
			return err
		}
	}
	return nil
}

func (r *retainedCopier) translate(c *session.Message) error {
	props, fits := r.tenant.Namespace.AppendProperties(nil, c.Properties)
	if c.Topic, c.Properties = r.tenant.Namespace.Topic(c.Topic), props; !fits || topics.ValidTopic(c.Topic) != nil {
		return fault.Errorf(fault.Conflict, "the topic %.80q or its response topic is too long with the tenant's prefix: clear its message", c.Topic)
	}
	return nil
}
