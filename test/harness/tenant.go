//go:build linux

package harness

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

// AdminOf returns a client of the admin socket that is confined to a tenant, or with "" is not.
func (n *Node) AdminOf(tenant string) *api.Client {
	c := api.NewClient(n.Path("admin.sock"))
	c.Tenant = tenant
	return c
}

// Succeeds fails the test if an operation has failed.
func (c *Cluster) Succeeds(_ any, err error) {
	c.T.Helper()
	c.Must(err)
}

// AsJSON encodes a response or an error of the API, which includes its code.
func AsJSON(v any) string {
	text, _ := json.Marshal(v) // It was decoded from JSON.
	return string(text)
}

// AddTenant creates a tenant with the user NAME.device, whose role may do everything.
func (n *Node) AddTenant(name string, quotas api.TenantQuotaChanges) {
	n.T.Helper()
	n.Cluster.Succeeds(n.AdminOf("").SetTenant(inprocess.Context(n.T), api.TenantRequest{Name: name, Quotas: quotas}))
	n.SetRules(name, "role:all", "allow both #", "allow both $aws/#", "allow both $park/#", "allow both $tenant/#",
		"allow subscribe $history/#", "allow subscribe $presence/#", "allow subscribe $SYS/#")
	n.PutUser(name, name+".device", "all")
}

// AddTenants is AddTenant with the default quotas.
func (n *Node) AddTenants(names ...string) {
	n.T.Helper()
	for _, name := range names {
		n.AddTenant(name, api.TenantQuotaChanges{})
	}
}

func (n *Node) SetRules(tenant, subject string, rules ...string) {
	n.T.Helper()
	n.Cluster.Succeeds(n.AdminOf(tenant).SetAcl(inprocess.Context(n.T), api.Acl{Subject: subject, Rules: rules}))
}

// PutUser creates or updates a user with the password that Node.as sends.
func (n *Node) PutUser(tenant, name string, roles ...string) {
	n.T.Helper()
	n.Cluster.Succeeds(n.AdminOf(tenant).PutUser(inprocess.Context(n.T), api.UserSet{Name: name, PasswordText: new("pw-" + name), Roles: &roles}))
}

// DeviceOf returns the login of the user that AddTenant creates, or with "" that of the park's user.
func (n *Node) DeviceOf(tenant string) Login {
	if tenant == "" {
		return Login{Address: n.Plain, User: User, Pass: Password}
	}
	return Login{Address: n.Plain, User: tenant + ".device", Pass: "pw-" + tenant + ".device"}
}

func (n *Node) TenantToken(tenant, name string) api.APIToken {
	n.T.Helper()
	token, err := n.AdminOf(tenant).CreateAPIToken(inprocess.Context(n.T), api.APITokenRequest{Name: name, Role: api.RoleAdmin})
	n.Cluster.Must(err)
	return token
}

// TenantCertificate issues a client certificate, and returns TLS settings that present it.
func (n *Node) TenantCertificate(tenant, name string) (settings *tls.Config, serial string) {
	n.T.Helper()
	cert, err := n.AdminOf(tenant).IssueCert(inprocess.Context(n.T), api.CertRequest{Name: name})
	n.Cluster.Must(err)
	pair, err := tls.X509KeyPair(cert.CertPEM, cert.KeyPEM)
	n.Cluster.Must(err)
	return &tls.Config{RootCAs: n.Cluster.ClientTLS.RootCAs, Certificates: []tls.Certificate{pair}}, cert.Serial
}

func (n *Node) ShowTenant(name string) api.Tenant {
	n.T.Helper()
	tenant, err := n.AdminOf("").ShowTenant(inprocess.Context(n.T), name)
	n.Cluster.Must(err)
	return tenant
}

// UsageOf returns a tenant's traffic and its peak of connections. A test can span the end of a month.
func (n *Node) UsageOf(tenant string) (sum api.UsageRow) {
	n.T.Helper()
	now := time.Now().UTC()
	for _, month := range slices.Compact([]string{now.Add(-time.Hour).Format("2006-01"), now.Format("2006-01")}) {
		statement, err := n.AdminOf("").TenantUsage(inprocess.Context(n.T), api.UsageQuery{Tenant: tenant, Month: month})
		n.Cluster.Must(err)
		for _, row := range statement.Items {
			sum.MessagesIn, sum.MessagesOut = sum.MessagesIn+row.MessagesIn, sum.MessagesOut+row.MessagesOut
			sum.BytesIn, sum.BytesOut = sum.BytesIn+row.BytesIn, sum.BytesOut+row.BytesOut
			sum.PeakConnections = max(sum.PeakConnections, row.PeakConnections)
		}
	}
	return sum
}

// AwaitDisconnected waits until a client's session is offline or has ended.
func (n *Node) AwaitDisconnected(tenant, client string) {
	n.T.Helper()
	Await(n.T, Patience, func() bool {
		all, err := n.AdminOf(tenant).SessionPage(inprocess.Context(n.T), api.SessionQuery{Search: client, State: api.SessionConnected, Limit: api.MaxPageSize})
		n.Cluster.Must(err)
		return !slices.ContainsFunc(all.Items, func(s api.SessionState) bool { return s.Client == client })
	}, func() string { return fmt.Sprintf("%s of tenant %q stays connected", client, tenant) })
}

// LeaveSubscribed makes a persistent session with one subscription, whose client is offline. It expires in an hour.
func (n *Node) LeaveSubscribed(tenant string, l Login, client, filter string) {
	n.T.Helper()
	c := l.Must(n.T, Persistent(client, 3600))
	c.Sub(rawmqtt.Sub(filter, 1))
	n.Cluster.Must(c.Disconnect(0))
	n.AwaitDisconnected(tenant, client)
}

// IsDeferred requires that the node closes the connection without a CONNACK, so that a device tries again.
func (l Login) IsDeferred(t *testing.T, o rawmqtt.Connect) {
	t.Helper()
	if _, ack, err := l.Connect(t, o); !errors.Is(err, io.EOF) {
		t.Errorf("%s of user %s got %v, %v; want a close without CONNACK", o.ClientID, l.User, ack, err)
	}
}

// PublishReason publishes at QoS 1, and returns the reason code.
func (c *Client) PublishReason(p rawmqtt.Publish) byte {
	c.T.Helper()
	p.QoS, p.ID = 1, c.Next()
	ack, err := c.PublishAcked(p)
	if err != nil {
		c.T.Fatalf("publish to %.80s: %v", p.Topic, err)
	}
	c.checkReasonString(ack)
	return ack.Reason
}

// SubscribeReason subscribes at QoS 1, and returns the reason code.
func (c *Client) SubscribeReason(filter string) byte {
	c.T.Helper()
	ack, err := c.Subscribe(c.Next(), rawmqtt.Sub(filter, 1))
	if err != nil {
		c.T.Fatalf("subscribe to %.80s: %v", filter, err)
	}
	c.checkReasonString(ack)
	return ack.Reasons[0]
}

func (c *Client) checkReasonString(ack *rawmqtt.Packet) {
	c.T.Helper()
	if text, _ := ack.Text(rawmqtt.ReasonString); strings.Contains(text, "/acme/") {
		c.T.Errorf("a reason string has a stored name: %s", text)
	}
}

// MessageLine describes a message as "TOPIC PAYLOAD", followed by " -> RESPONSE TOPIC" if it has one.
func MessageLine(p *rawmqtt.Packet) string {
	line := p.Topic + " " + string(p.Payload)
	if response, ok := p.Text(rawmqtt.ResponseTopic); ok {
		line += " -> " + response
	}
	return line
}

// ReceivesNext requires that the next messages are these, in the form of MessageLine.
func (c *Client) ReceivesNext(want ...string) {
	c.T.Helper()
	for _, line := range want {
		if got := MessageLine(c.Messages(1, Patience)[0]); got != line {
			c.T.Fatalf("received %q, want %q", got, line)
		}
	}
}

func WithResponseTopic(topic string) []rawmqtt.Property {
	return []rawmqtt.Property{rawmqtt.Text(rawmqtt.ResponseTopic, topic)}
}
