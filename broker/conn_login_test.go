package broker

import (
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/asn1"
	"strings"
	"testing"

	"github.com/mochi-mqtt/server/v2/packets"

	"github.com/mqcluster/mqcluster/mqtt/codec"
)

// listenerNode returns a node whose listener reports these certificate and user name settings.
func listenerNode(t *testing.T, settings ConnInfo) *node {
	n := newCluster(t, 1, Config{}).nodes[0]
	n.login.Store(&settings)
	return n
}

func TestUsernameAsClientID(t *testing.T) {
	sent := ConnInfo{UsernameAsClientID: true}
	certified := ConnInfo{UsernameAsClientID: true, UserFromCert: "door"}
	ignoring := ConnInfo{UsernameAsClientID: true, UserFromCert: "door", IgnoreUsername: true}
	enhanced := func(p *packets.Packet) { p.Properties.AuthenticationMethod = "ask" }
	for name, tt := range map[string]struct {
		settings       ConnInfo
		id             string
		options        []option
		want, assigned string // client IDs
		reason         byte
	}{
		"a user name":          {settings: sent, id: "x", options: []option{withUser("ann", "")}, want: "ann"},
		"no client ID":         {settings: sent, options: []option{withUser("ann", "")}, want: "ann", assigned: "ann"},
		"a certificate":        {settings: certified, id: "x", want: "door"},
		"an ignored user name": {settings: ignoring, id: "x", options: []option{withUser("ann", "wrong")}, want: "door"},
		"no user name":         {settings: sent, id: "x", reason: codec.ReasonNotAuthorized},
		"an empty user name":   {settings: sent, options: []option{withUser("", "")}, reason: codec.ReasonNotAuthorized},
		"a reserved name":      {settings: sent, id: "x", options: []option{withUser("$api/x", "")}, reason: codec.ReasonClientIDNotValid},
		"a wrong password":     {settings: sent, id: "x", options: []option{withUser("ann", "wrong")}, reason: codec.ReasonBadUserNameOrPassword},
		"AUTH, no user name":   {settings: sent, id: "x", options: []option{enhanced}, reason: codec.ReasonNotAuthorized},
		"AUTH":                 {settings: sent, id: "x", options: []option{enhanced, withUser("ann", "")}, want: "ann"},
	} {
		runOnVirtualTime(t, name, func(t *testing.T) {
			n := listenerNode(t, tt.settings)
			c := connectRaw(t, n, 5, tt.id, tt.options...)
			if strings.HasPrefix(name, "AUTH") {
				c.expect(packets.Auth)
				answer := &packets.Packet{FixedHeader: packets.FixedHeader{Type: packets.Auth}, ProtocolVersion: 5}
				answer.ReasonCode = codec.ReasonContinueAuthentication
				answer.Properties.AuthenticationMethod, answer.Properties.AuthenticationData = "ask", []byte("ann")
				c.send(answer)
			}
			ack := c.expect(packets.Connack)
			if ack.ReasonCode != tt.reason || ack.Properties.AssignedClientID != tt.assigned {
				t.Fatalf("CONNACK 0x%02X assigns %q", ack.ReasonCode, ack.Properties.AssignedClientID)
			}
			if tt.reason == 0 && (n.broker.findClient(tt.want) == nil || n.broker.findClient("x") != nil) {
				t.Errorf("the client ID is not %q", tt.want)
			}
			if strings.Contains(name, "no user name") && !strings.Contains(n.problemLog.String(), errNoUsername.text) {
				t.Errorf("the log says %q", n.problemLog.String())
			}
		})
	}
}

func TestRefusedLoginNamesCertificate(t *testing.T) {
	onVirtualTime(t, testRefusedLoginNamesCertificate)
}
func testRefusedLoginNamesCertificate(t *testing.T) {
	cn := asn1.ObjectIdentifier{2, 5, 4, 3}
	for want, names := range map[string][]pkix.AttributeTypeAndValue{
		`certificate="CN=door,CN=Users"`:     {{Type: cn, Value: "Users"}, {Type: cn, Value: "door"}},
		`certificate="CN=a\nb"`:              {{Type: cn, Value: "a\nb"}},
		`xxx…" err=`:                         {{Type: cn, Value: strings.Repeat("x", 4000)}},
		`certificate="without a subject" er`: nil,
	} {
		n := listenerNode(t, ConnInfo{Certificates: []*x509.Certificate{{Subject: pkix.Name{Names: names}}}})
		connectRaw(t, n, 5, "$api/x").expect(packets.Connack)
		if got := n.problemLog.String(); !strings.Contains(got, want) || strings.Count(got, "\n") != 1 {
			t.Errorf("the log says %q, want %q", got, want)
		}
	}
}
