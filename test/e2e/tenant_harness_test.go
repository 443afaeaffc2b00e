//go:build linux

package e2e

import (
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/test/support/inprocess"
	"github.com/mqcluster/mqcluster/test/support/rawmqtt"
)

// adminOf returns a client of the admin socket that is confined to a tenant, or with "" is not.
func (n *Node) adminOf(tenant string) *api.Client {
	c := api.NewClient(n.path("admin.sock"))
	c.Tenant = tenant
	return c
}

// succeeds fails the test if an operation has failed.
func (c *Cluster) succeeds(_ any, err error) {
	c.t.Helper()
	c.must(err)
}

// asJSON encodes a response or an error of the API, which includes its code.
func asJSON(v any) string {
	text, _ := json.Marshal(v) // It was decoded from JSON.
	return string(text)
}

// addTenant creates a tenant with the user NAME.device, whose role may do everything.
func (n *Node) addTenant(name string, quotas api.TenantQuotaChanges) {
	n.t.Helper()
	n.cluster.succeeds(n.adminOf("").SetTenant(inprocess.Context(n.t), api.TenantRequest{Name: name, Quotas: quotas}))
	n.setRules(name, "role:all", "allow both #", "allow both $aws/#", "allow both $park/#", "allow both $tenant/#",
		"allow subscribe $history/#", "allow subscribe $presence/#", "allow subscribe $SYS/#")
	n.putUser(name, name+".device", "all")
}

// addTenants is addTenant with the default quotas.
func (n *Node) addTenants(names ...string) {
	n.t.Helper()
	for _, name := range names {
		n.addTenant(name, api.TenantQuotaChanges{})
	}
}

func (n *Node) setRules(tenant, subject string, rules ...string) {
	n.t.Helper()
	n.cluster.succeeds(n.adminOf(tenant).SetAcl(inprocess.Context(n.t), api.Acl{Subject: subject, Rules: rules}))
}

// putUser creates or updates a user with the password that Node.as sends.
func (n *Node) putUser(tenant, name string, roles ...string) {
	n.t.Helper()
	n.cluster.succeeds(n.adminOf(tenant).PutUser(inprocess.Context(n.t), api.UserSet{Name: name, PasswordText: new("pw-" + name), Roles: &roles}))
}

// deviceOf returns the login of the user that addTenant creates, or with "" that of the park's user.
func (n *Node) deviceOf(tenant string) login {
	if tenant == "" {
		return login{address: n.Plain, user: user, pass: password}
	}
	return login{address: n.Plain, user: tenant + ".device", pass: "pw-" + tenant + ".device"}
}

func (n *Node) tenantToken(tenant, name string) api.APIToken {
	n.t.Helper()
	token, err := n.adminOf(tenant).CreateAPIToken(inprocess.Context(n.t), api.APITokenRequest{Name: name, Role: api.RoleAdmin})
	n.cluster.must(err)
	return token
}

// tenantCertificate issues a client certificate, and returns TLS settings that present it.
func (n *Node) tenantCertificate(tenant, name string) (settings *tls.Config, serial string) {
	n.t.Helper()
	cert, err := n.adminOf(tenant).IssueCert(inprocess.Context(n.t), api.CertRequest{Name: name})
	n.cluster.must(err)
	pair, err := tls.X509KeyPair(cert.CertPEM, cert.KeyPEM)
	n.cluster.must(err)
	return &tls.Config{RootCAs: n.cluster.ClientTLS.RootCAs, Certificates: []tls.Certificate{pair}}, cert.Serial
}

func (n *Node) showTenant(name string) api.Tenant {
	n.t.Helper()
	tenant, err := n.adminOf("").ShowTenant(inprocess.Context(n.t), name)
	n.cluster.must(err)
	return tenant
}

// usageOf returns a tenant's traffic and its peak of connections. A test can span the end of a month.
func (n *Node) usageOf(tenant string) (sum api.UsageRow) {
	n.t.Helper()
	now := time.Now().UTC()
	for _, month := range slices.Compact([]string{now.Add(-time.Hour).Format("2006-01"), now.Format("2006-01")}) {
		statement, err := n.adminOf("").TenantUsage(inprocess.Context(n.t), api.UsageQuery{Tenant: tenant, Month: month})
		n.cluster.must(err)
		for _, row := range statement.Items {
			sum.MessagesIn, sum.MessagesOut = sum.MessagesIn+row.MessagesIn, sum.MessagesOut+row.MessagesOut
			sum.BytesIn, sum.BytesOut = sum.BytesIn+row.BytesIn, sum.BytesOut+row.BytesOut
			sum.PeakConnections = max(sum.PeakConnections, row.PeakConnections)
		}
	}
	return sum
}

// awaitDisconnected waits until a client's session is offline or has ended.
func (n *Node) awaitDisconnected(tenant, client string) {
	n.t.Helper()
	await(n.t, patience, func() bool {
		all, err := n.adminOf(tenant).ListSessions(inprocess.Context(n.t), api.SessionRequest{Prefix: client})
		n.cluster.must(err)
		return !slices.ContainsFunc(all, func(s api.Session) bool { return s.Client == client && s.Node != "" })
	}, func() string { return fmt.Sprintf("%s of tenant %q stays connected", client, tenant) })
}

// leaveSubscribed makes a persistent session with one subscription, whose client is offline. It expires in an hour.
func (n *Node) leaveSubscribed(tenant string, l login, client, filter string) {
	n.t.Helper()
	c := l.must(n.t, persistent(client, 3600))
	c.Sub(rawmqtt.Sub(filter, 1))
	n.cluster.must(c.Disconnect(0))
	n.awaitDisconnected(tenant, client)
}

// isDeferred requires that the node closes the connection without a CONNACK, so that a device tries again.
func (l login) isDeferred(t *testing.T, o rawmqtt.Connect) {
	t.Helper()
	if _, ack, err := l.connect(t, o); !errors.Is(err, io.EOF) {
		t.Errorf("%s of user %s got %v, %v; want a close without CONNACK", o.ClientID, l.user, ack, err)
	}
}

// publishReason publishes at QoS 1, and returns the reason code.
func (c *Client) publishReason(p rawmqtt.Publish) byte {
	c.t.Helper()
	p.QoS, p.ID = 1, c.next()
	ack, err := c.PublishAcked(p)
	if err != nil {
		c.t.Fatalf("publish to %.80s: %v", p.Topic, err)
	}
	c.checkReasonString(ack)
	return ack.Reason
}

// subscribeReason subscribes at QoS 1, and returns the reason code.
func (c *Client) subscribeReason(filter string) byte {
	c.t.Helper()
	ack, err := c.Subscribe(c.next(), rawmqtt.Sub(filter, 1))
	if err != nil {
		c.t.Fatalf("subscribe to %.80s: %v", filter, err)
	}
	c.checkReasonString(ack)
	return ack.Reasons[0]
}

func (c *Client) checkReasonString(ack *rawmqtt.Packet) {
	c.t.Helper()
	if text, _ := ack.Text(rawmqtt.ReasonString); strings.Contains(text, "/acme/") {
		c.t.Errorf("a reason string has a stored name: %s", text)
	}
}

// messageLine describes a message as "TOPIC PAYLOAD", followed by " -> RESPONSE TOPIC" if it has one.
func messageLine(p *rawmqtt.Packet) string {
	line := p.Topic + " " + string(p.Payload)
	if response, ok := p.Text(rawmqtt.ResponseTopic); ok {
		line += " -> " + response
	}
	return line
}

// receivesNext requires that the next messages are these, in the form of messageLine.
func (c *Client) receivesNext(want ...string) {
	c.t.Helper()
	for _, line := range want {
		if got := messageLine(c.Messages(1, patience)[0]); got != line {
			c.t.Fatalf("received %q, want %q", got, line)
		}
	}
}

func withResponseTopic(topic string) []rawmqtt.Property {
	return []rawmqtt.Property{rawmqtt.Text(rawmqtt.ResponseTopic, topic)}
}
