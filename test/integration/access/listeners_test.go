//go:build linux

package access

import (
	"crypto/tls"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/test/harness"
	"github.com/mqcluster/mqcluster/test/support/inprocess"
	"github.com/mqcluster/mqcluster/test/support/rawmqtt"
	"github.com/mqcluster/mqcluster/test/support/setup"
)

// TestDenied tells each refusal by its code, in MQTT 3.1.1 and 5.
func TestDenied(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		c := harness.NewListening(t, 2, func(n *harness.Node) []string {
			return []string{"--listener", "tls,address=" + n.TLS, "--auth.reveal-denials=true",
				"--listener", "tls,require_client_cert=true,identity=cn,address=" + n.Plain}
		})
		n := c.Nodes[0]
		c.AddUser("limited", "secret")
		c.AddUser("disabled", "secret")
		n.CLI("user", "disable", "disabled")
		n.CLI("acl", "set", "user:limited", "deny both no/#", "deny publish quiet/#", "deny subscribe loud/x/#", "allow both #")
		for _, version := range []byte{4, 5} {
			code := func(v3, v5 byte) byte {
				if version == 5 {
					return v5
				}
				return v3
			}
			inprocess.Run(t, fmt.Sprintf("version %d", version), func(t *testing.T) {
				at := func(user, pass string) harness.Login {
					return harness.Login{Address: n.TLS, TLS: c.ClientTLS, User: user, Pass: pass}
				}
				for _, tt := range []struct {
					name       string
					login      harness.Login
					want       byte
					will       *rawmqtt.Will
					acceptable byte // what the standard allows as well
				}{
					{"wrong password", at("limited", "wrong"), code(4, 0x86), nil, code(5, 0x87)},
					{"unknown user", at("nobody", "secret"), code(4, 0x86), nil, code(5, 0x87)},
					{"no user name", at("", ""), code(5, 0x87), nil, code(4, 0x86)},
					{"disabled user", at("disabled", "secret"), code(5, 0x8a), nil, code(4, 0x87)},
					{"will that may not be published", at("limited", "secret"), code(5, 0x87), &rawmqtt.Will{Topic: "no/will", Payload: []byte("x")}, code(5, 0x87)},
				} {
					_, ack, err := tt.login.Connect(t, rawmqtt.Connect{Version: version, ClientID: "denied", CleanStart: true, Will: tt.will})
					if err != nil {
						t.Errorf("%s: %v", tt.name, err)
					} else if ack.Reason != tt.want && ack.Reason != tt.acceptable {
						t.Errorf("%s: CONNACK 0x%02x, want 0x%02x", tt.name, ack.Reason, tt.want)
					} else {
						t.Logf("%s: 0x%02x", tt.name, ack.Reason)
					}
				}
				cl := at("limited", "secret").Must(t, rawmqtt.Connect{Version: version, ClientID: "limited", CleanStart: true})
				ack, err := cl.Subscribe(1, rawmqtt.Sub("no/#", 1), rawmqtt.Sub("yes/#", 1), rawmqtt.Sub("loud/#", 1))
				if err != nil || len(ack.Reasons) != 3 || ack.Reasons[0] != code(0x80, 0x87) || ack.Reasons[1] != 1 || ack.Reasons[2] != 1 {
					t.Errorf("SUBACK %v %v", ack, err)
				}
				for _, qos := range []byte{1, 2} {
					p, err := cl.PublishAcked(rawmqtt.Publish{Topic: "quiet/a", QoS: qos, ID: 9, Payload: []byte("x")})
					if version == 5 && (err != nil || p.Reason != 0x87) {
						t.Errorf("publish at QoS %d where that is denied: %v %v", qos, p, err)
					}
					if version == 4 && err != nil {
						t.Errorf("publish at QoS %d where that is denied: %v; in 3.1.1 it is acknowledged and dropped", qos, err)
					}
				}
				writer := at(harness.User, harness.Password).Must(t, rawmqtt.Connect{Version: version, ClientID: "writer", CleanStart: true})
				writer.Pub("loud/x/1", 1, false, "not for you")
				writer.Pub("loud/y", 1, false, "for you")
				if got := harness.Payloads(cl.Messages(1, harness.Patience)); got != "for you" {
					t.Errorf("received %q", got)
				}
				cl.Disconnect(0)
				writer.Disconnect(0)
			})
		}
		inprocess.Run(t, "changes reach connected clients", func(t *testing.T) {
			far := func(id string) *harness.Client {
				return harness.Login{Address: c.Nodes[1].TLS, TLS: c.ClientTLS, User: "limited", Pass: "secret"}.Must(t, harness.Clean(id))
			}
			for _, tt := range []struct {
				name   string
				change []string
				stdin  string
				undo   []string
			}{
				{"disabled", []string{"user", "disable", "limited"}, "", []string{"user", "enable", "limited"}},
				{"password changed", []string{"user", "passwd", "limited", "--stdin"}, "secret2\n", nil},
				{"removed", []string{"user", "rm", "limited"}, "", nil},
			} {
				inprocess.Run(t, tt.name, func(t *testing.T) {
					cl := far("connected")
					if tt.name == "removed" {
						defer c.AddUser("limited", "secret")
					}
					start := time.Now()
					_, err := n.TryCLI(tt.stdin, tt.change...)
					setup.Must(t, err)
					returned := time.Since(start)
					got, err := cl.AwaitClose(3 * time.Second)
					if err != nil {
						t.Errorf("the client is still connected: %v", err)
					}
					t.Logf("the command took %v, the client was cut %v after it began: %v", returned.Round(time.Millisecond), time.Since(start).Round(time.Millisecond), got)
					if tt.undo != nil {
						n.CLI(tt.undo...)
					}
					if strings.Contains(tt.name, "password") {
						_, err := n.TryCLI("secret\n", "user", "passwd", "limited", "--stdin")
						setup.Must(t, err)
					}
				})
			}
			inprocess.Run(t, "certificate revoked", func(t *testing.T) {
				_, _, cert := c.Certificate("limited")
				config := c.ClientTLS.Clone()
				config.Certificates = []tls.Certificate{cert}
				by := harness.Login{Address: c.Nodes[1].Plain, TLS: config}
				cl := by.Must(t, harness.Clean("by-certificate"))
				other := by.Must(t, harness.Clean("by-certificate-2"))
				n.CLI("cert", "revoke", fmt.Sprintf("%x", cert.Leaf.SerialNumber))
				for _, cl := range []*harness.Client{cl, other} {
					if _, err := cl.AwaitClose(3 * time.Second); err != nil {
						t.Errorf("the client is still connected: %v", err)
					}
				}
				if _, ack, err := by.Connect(t, harness.Clean("by-certificate")); err == nil && ack.Reason < 0x80 {
					t.Error("a revoked certificate was accepted")
				}
			})
			inprocess.Run(t, "subscription denied later", func(t *testing.T) {
				cl := far("later")
				cl.Sub(rawmqtt.Sub("open/#", 1))
				n.CLI("acl", "set", "user:limited", "deny both open/#", "allow both #")
				w := harness.Login{Address: n.TLS, TLS: c.ClientTLS, User: harness.User, Pass: harness.Password}.Must(t, harness.Clean("open-writer"))
				w.Pub("open/x", 1, false, "no more")
				w.Pub("open/x", 0, false, "no more")
				cl.Quiet(700 * time.Millisecond)
			})
		})
	})
}
