package broker

import (
	"fmt"
	"math"
	"strings"
	"testing"

	"github.com/mochi-mqtt/server/v2/packets"

	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/mqtt/codec"
	"github.com/mqcluster/mqcluster/mqtt/tenancy"
)

// newTenantNode returns a node on which the clients whose IDs begin with acme are of that tenant.
func newTenantNode(t testing.TB, quotas *logpb.TenantQuotas) *node {
	c := newCluster(t, 1, Config{})
	n := c.nodes[0]
	c.commit(&logpb.Item{Kind: &logpb.Item_TenantPut{TenantPut: &logpb.TenantPut{Name: "acme", Prefix: "t/", Quotas: quotas}}})
	return n
}

func testOwnerOf(c Credentials) tenancy.Owner {
	switch {
	case strings.HasPrefix(c.ClientID, "acme"):
		return tenancy.OwnerNamed("acme")
	case c.ClientID == "of-nobody":
		return tenancy.Owner{}
	}
	return tenancy.OwnerNamed(tenancy.Park)
}

func TestTenantAndParkGetTheirOwnEncodings(t *testing.T) {
	onVirtualTime(t, testTenantAndParkGetTheirOwnEncodings)
}
func testTenantAndParkGetTheirOwnEncodings(t *testing.T) {
	n := newTenantNode(t, nil)
	topics := map[*peer]string{}
	for _, version := range []byte{4, 5} {
		topics[connect(t, n, version, fmt.Sprint("acme", version))] = "a"
		topics[connect(t, n, version, fmt.Sprint("park", version))] = "t/a"
	}
	for s := range topics {
		s.subscribe(sub("#", 1))
	}
	p := connect(t, n, 5, "acme-publisher")
	p.publish("a", "zero", 0, false)
	p.publish("a", "one", 1, false)
	for s, topic := range topics {
		s.wantMessages(topic, "zero", "one")
	}
	p.wantPuback(t, "$presence/x", codec.ReasonNotAuthorized)
	p.wantPuback(t, strings.Repeat("x", math.MaxUint16), codec.ReasonTopicNameInvalid)
	if got, want := n.broker.TenantTraffic("acme"), (TenantTraffic{2, 7, 4, 14}); got != want {
		t.Errorf("the traffic is %+v, want %+v", got, want)
	}
}

func TestTenantRetainedQuota(t *testing.T) { onVirtualTime(t, testTenantRetainedQuota) }
func testTenantRetainedQuota(t *testing.T) {
	p := connect(t, newTenantNode(t, &logpb.TenantQuotas{RetainedBytes: 200}), 5, "acme")
	for i, step := range []struct {
		topic   string
		size    int
		refused bool
	}{{"a", 150, false}, {"b", 1, true}, {"a", 400, false}, {"a", 1, true}, {"a", 0, false}, {"b", 1, false}} {
		p.write(p.frame(step.topic, strings.Repeat("x", step.size), codec.PublishOptions{QoS: 1, PacketID: 1, Retain: true}))
		if got := p.expect(packets.Puback).ReasonCode; (got == codec.ReasonQuotaExceeded) != step.refused {
			t.Errorf("step %d: reason 0x%02X", i, got)
		}
	}
}
