package broker

import (
	"math"
	"strings"

	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/internal/fault"
	"github.com/mqcluster/mqcluster/mqtt/codec"
	"github.com/mqcluster/mqcluster/mqtt/session"
	"github.com/mqcluster/mqcluster/mqtt/tenancy"
)

// A tenant's client uses short names, and everything behind its connection uses stored ones. The reader translates what
// arrives, and encodePublish what leaves. Permissions take stored names.

// tenantClient is the part of a connection that only a tenant's client has.
type tenantClient struct {
	*tenantAccount
	shortID string
	// The rest belongs to the reader. The QoS 0 batch refers to props until it is flushed.
	topic, props    []byte
	messages, bytes int64 // published, and not yet added to the account
}

// enterTenant moves a client that has logged in into the namespace of its tenant, if it has one.
func (c *client) enterTenant(cred Credentials) error {
	if c.b.deps.Tenants == nil {
		return nil
	}
	name, known := c.b.deps.OwnerOf(cred).Tenant()
	if !known {
		return c.refuseUnavailable("it is not known whom the client belongs to")
	}
	if name == "" {
		if strings.HasPrefix(c.id, tenancy.Root) && c.b.deps.Tenants().Any() {
			const why = "client IDs that begin with " + tenancy.Root + " are reserved: use another one"
			c.recordRefusal(refusedProtocol, "err", why)
			return &refusal{codec.ReasonClientIDNotValid, why}
		}
		return nil
	}
	t, id := c.b.deps.Tenants().Get(name), tenancy.ClientID(name, c.id)
	switch {
	case t == nil:
		return c.refuseUnavailable("the client's tenant has just been removed")
	case len(id) > math.MaxUint16:
		return &refusal{codec.ReasonClientIDNotValid, "the client ID is too long"}
	}
	c.tenant = &tenantClient{tenantAccount: c.b.tenantAccount(name), shortID: c.id}
	c.id, c.namespace, c.limiter.tenant = id, t.Namespace, c.tenant.tenantAccount
	// Apply decides exactly. This check keeps the retries of a full tenant out of the Raft log.
	if err := c.b.deps.CheckTenantClient(c.id); err != nil {
		return c.refuseForTenant(err)
	}
	return nil
}

// qualifyRefusedID puts the ID of a client whose login has failed into the tenant of the user that it claims to be. The
// failure is then reported for that device, and not for the park's of the same ID.
func (who *identity) qualifyRefusedID(claimedUser string) {
	if who.b.deps.Tenants != nil {
		who.id = tenancy.ClientID(who.b.deps.TenantOfName(claimedUser), who.id)
	}
}

// refuseForTenant reports why a tenant cannot have a client now, and returns a refusal after which the client retries.
func (c *client) refuseForTenant(err error) error {
	if e := fault.From(err); e.Code == fault.TenantQuota {
		c.recordTenantQuota(e.Args["quota"])
	} else {
		c.recordRefusal(refusedTenant, "err", err)
	}
	return &refusal{codec.ReasonQuotaExceeded, "the client's tenant cannot accept it now"}
}

func (c *client) recordTenantQuota(quota string) {
	c.b.deps.OnTenantQuota(c.namespace.Name, quota)
	c.recordRefusal(refusedTenantQuota, "tenant", c.namespace.Name, "quota", quota)
}

// sentID returns the client ID as the client knows it.
func (c *client) sentID() string {
	if c.tenant != nil {
		return c.tenant.shortID
	}
	return c.id
}

// shortName returns a stored topic or filter as the client knows it.
func (e *encoder) shortName(stored string) string {
	short, _ := e.namespace.Short(stored)
	return short
}

// translatePublish changes the topic and the response topic of p to stored names. It fails if one of them is too long.
func (t *tenantClient) translatePublish(ns *tenancy.Namespace, p *codec.PublishPacket, isBatchEmpty bool) (ok bool) {
	t.topic = ns.AppendPublishTopic(t.topic[:0], p.Topic)
	if p.Topic, ok = t.topic, true; len(p.Properties) > 0 {
		if isBatchEmpty {
			t.props = t.props[:0]
		}
		from := len(t.props)
		t.props, ok = ns.AppendProperties(t.props, p.Properties)
		p.Properties = t.props[from:]
	}
	return ok
}

// translateWill is translatePublish for a will, which may be nil.
func (e *encoder) translateWill(w *session.Will) error {
	if w == nil || e.namespace == nil {
		return nil
	}
	props, ok := e.namespace.AppendProperties(nil, w.Message.Properties)
	if !ok {
		return &refusal{codec.ReasonTopicNameInvalid, "the response topic of the last will is too long"}
	}
	w.Message.Topic, w.Message.Properties = e.namespace.Topic(w.Message.Topic), props
	return nil
}

// lacksRetainedRoom reports whether a limit of the cluster, or of the client's tenant, keeps it from retaining p.
func (c *client) lacksRetainedRoom(topic string, p *codec.PublishPacket) bool {
	if c.tenant != nil && len(p.Payload) > 0 {
		forNewTopic, forReplacement := c.b.deps.Tenants().Get(c.namespace.Name).RetainedRoom()
		if !forReplacement || !forNewTopic && !c.b.hasRetained(topic) {
			c.recordTenantQuota(fsm.QuotaRetainedBytes)
			// A QoS 2 retransmission is let through, because its original may be stored. It must not be retained then.
			p.Retain = p.QoS != 2 || !p.Dup
			return true
		}
	}
	return c.b.deps.RetainedFull() && !c.b.hasRetained(topic)
}
