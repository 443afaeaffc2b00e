//go:build linux

package access

import (
	"crypto/ed25519"
	"errors"
	"io"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/test/harness"
	"github.com/mqcluster/mqcluster/test/support/inprocess"
	"github.com/mqcluster/mqcluster/test/support/rawmqtt"
)

// TestTokens logs in by JSON web tokens of an issuer that the cluster has no users
// of: rights come from the token, the connection ends with it, its keys change.
func TestTokens(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		dir := t.TempDir()
		issuer := &harness.TokenIssuer{File: filepath.Join(dir, "keys.json")}
		c := harness.NewCluster(t, harness.Options{Flags: append([]string{
			"--auth.jwt.jwks-file", issuer.File, "--auth.jwt.issuer", "https://login.example.org", "--auth.jwt.audience", "mqtt", "--auth.jwt.leeway", "0",
			"--auth.jwt.rules-claim", "acl", "--auth.jwt.roles-claim", "roles", "--auth.jwt.refresh", "1s",
		}, harness.CheapHashes...)})
		n := c.Nodes[0]
		n.CLI("acl", "set", "*", "--clear")
		n.CLI("acl", "set", "user:"+harness.User, "allow both #")
		n.CLI("acl", "set", "role:readers", "allow subscribe news/#")
		at := func(node *harness.Node, name, token string) harness.Login {
			return harness.Login{Address: node.TLS, TLS: c.ClientTLS, User: name, Pass: token}
		}
		rights := map[string]any{"acl": []string{"allow publish plant/%u/#", "allow subscribe plant/#"}, "roles": []string{"readers"}}

		// The keys are not there yet: the node has started, and says so.
		issuer.Key = ed25519.NewKeyFromSeed(make([]byte, ed25519.SeedSize))
		if _, ack, err := at(n, "gw7", issuer.Token(t, nil)).Connect(t, harness.Clean("early")); !errors.Is(err, io.EOF) {
			t.Errorf("without keys: %v %v, want the connection closed", ack, err)
		}
		issuer.Rotate(t)
		harness.Await(t, harness.Patience, func() bool {
			_, ack, err := at(n, "gw7", issuer.Token(t, rights)).Connect(t, harness.Clean("first"))
			return err == nil && ack.Reason == 0
		}, func() string { return "the keys are there, and the token is not taken" })

		inprocess.Run(t, "rights", func(t *testing.T) {
			var cl *harness.Client
			for _, node := range c.Nodes {
				harness.Await(t, harness.Patience, func() bool {
					var ack *rawmqtt.Packet
					var err error
					cl, ack, err = at(node, "gw7", issuer.Token(t, rights)).Connect(t, harness.Clean("gw7-"+node.ID))
					return err == nil && ack.Reason == 0
				}, func() string { return node.ID + " does not take the token" })
				ack, err := cl.Subscribe(1, rawmqtt.Sub("plant/#", 1), rawmqtt.Sub("news/#", 1), rawmqtt.Sub("other/#", 1))
				if err != nil || ack.Reasons[0] != 1 || ack.Reasons[1] != 1 || ack.Reasons[2] < 0x80 {
					t.Errorf("SUBACK %v %v", ack, err)
				}
				for topic, ok := range map[string]bool{"plant/gw7/x": true, "plant/gw8/x": false, "news/x": false} {
					p, err := cl.PublishAcked(rawmqtt.Publish{Topic: topic, QoS: 1, ID: cl.Next(), Payload: []byte("x")})
					if err != nil || (p.Reason < 0x80) != ok {
						t.Errorf("publish to %s: %v %v", topic, p, err)
					}
				}
			}
		})
		inprocess.Run(t, "refusals", func(t *testing.T) {
			none := "eyJhbGciOiJub25lIn0." + strings.Split(issuer.Token(t, nil), ".")[1] + "."
			other := &harness.TokenIssuer{File: filepath.Join(dir, "other.json")}
			other.Rotate(t)
			for name, l := range map[string]harness.Login{
				"expired":        at(n, "gw7", issuer.Token(t, map[string]any{"exp": time.Now().Add(-time.Second).Unix()})),
				"foreign issuer": at(n, "gw7", issuer.Token(t, map[string]any{"iss": "https://evil.example.org"})),
				"foreign aud":    at(n, "gw7", issuer.Token(t, map[string]any{"aud": "mail"})),
				"not signed":     at(n, "gw7", none),
				"another key":    at(n, "gw7", other.Token(t, nil)),
				"another name":   at(n, harness.User, issuer.Token(t, nil)),
			} {
				if _, ack, err := l.Connect(t, harness.Clean("refused")); err != nil || ack.Reason != 0x86 {
					t.Errorf("%s: %v %v", name, ack, err)
				}
			}
		})
		inprocess.Run(t, "it ends with the token, and its will fires by its rights", func(t *testing.T) {
			w := c.Nodes[1].Connect(harness.Clean("witness"))
			w.Sub(rawmqtt.Sub("plant/#", 1))
			o := harness.Clean("short")
			o.Will = &rawmqtt.Will{Topic: "plant/gw7/will", Payload: []byte("gone")}
			short := map[string]any{"exp": time.Now().Add(3 * time.Second).Unix(), "acl": rights["acl"]}
			cl := at(n, "gw7", issuer.Token(t, short)).Must(t, o)
			start := time.Now()
			got, err := cl.AwaitClose(harness.Patience)
			if err != nil || len(got) == 0 || got[len(got)-1].Type != rawmqtt.DISCONNECT || got[len(got)-1].Reason != 0xa0 {
				t.Errorf("at its end: %v %v", got, err)
			}
			t.Logf("closed %v after the CONNECT with a token of 3 s", time.Since(start).Round(time.Millisecond))
			if m := w.Messages(1, harness.Patience)[0]; m.Topic != "plant/gw7/will" {
				t.Errorf("the will is %v", m)
			}
		})
		inprocess.Run(t, "keys change", func(t *testing.T) {
			old := issuer.Token(t, rights)
			issuer.Rotate(t)
			for _, node := range c.Nodes {
				harness.Await(t, harness.Patience, func() bool {
					_, ack, err := at(node, "gw7", issuer.Token(t, rights)).Connect(t, harness.Clean("rotated"))
					return err == nil && ack.Reason == 0
				}, func() string { return "the new key is not taken at " + node.ID })
				if _, ack, err := at(node, "gw7", old).Connect(t, harness.Clean("rotated")); err != nil || ack.Reason < 0x80 {
					t.Errorf("a token of the old key: %v %v", ack, err)
				}
			}
		})
		inprocess.Run(t, "a user who is disabled here", func(t *testing.T) {
			cl := at(n, "gw7", issuer.Token(t, rights)).Must(t, harness.Clean("disabled"))
			n.CLI("user", "add", "gw7", "--no-password")
			n.CLI("user", "disable", "gw7")
			if _, err := cl.AwaitClose(harness.Patience); err != nil {
				t.Errorf("it stays: %v", err)
			}
			if _, ack, err := at(n, "gw7", issuer.Token(t, rights)).Connect(t, harness.Clean("disabled")); err != nil || ack.Reason != 0x8a {
				t.Errorf("it comes back: %v %v", ack, err)
			}
		})
	})
}
