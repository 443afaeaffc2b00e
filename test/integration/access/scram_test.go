//go:build linux

package access

import (
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/xdg-go/scram"

	"github.com/mqcluster/mqcluster/test/harness"
	"github.com/mqcluster/mqcluster/test/support/inprocess"
	"github.com/mqcluster/mqcluster/test/support/rawmqtt"
	"github.com/mqcluster/mqcluster/test/support/setup"
)

// scramDial opens a connection and sends a CONNECT with the first message of the
// exchange; it returns the answer.
func scramDial(n *harness.Node, t *testing.T, id, first string) (*rawmqtt.Client, *rawmqtt.Packet) {
	t.Helper()
	raw, o := n.DialForScram(t, id)
	return raw, harness.ScramConnect(t, raw, o, first)
}

// TestScram logs in by SCRAM-SHA-256 on all nodes, with clients of its own and with
// mqcluster's, and tries what must not work.
func TestScram(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		c := harness.NewCluster(t, harness.Options{Flags: harness.CheapHashes})
		n := c.Nodes[0]
		// Before it is on nobody has keys, and the method is not known.
		if _, p, _, _, _ := n.ScramLogin(t, "early", harness.User, harness.Password); p.Type != rawmqtt.CONNACK || p.Reason != 0x8c {
			t.Errorf("while it is off: %v", p)
		}
		n.CLI("setting", "set", "auth.scram", "on")
		c.AddUser("dev1", "secret")
		for _, at := range c.Nodes {
			raw, p, _, _, believes := at.ScramLogin(t, "dev1-"+at.ID, "dev1", "secret")
			if p.Type != rawmqtt.CONNACK || p.Reason != 0 || !believes {
				t.Fatalf("at %s: %v, the client believes the server: %v", at.ID, p, believes)
			}
			if err := raw.Ping(); err != nil {
				t.Error(err)
			}
		}
		inprocess.Run(t, "a user of before, after one login by password", func(t *testing.T) {
			if _, p, _, _, _ := n.ScramLogin(t, "before", harness.User, harness.Password); p.Reason != 0x86 {
				t.Errorf("without keys: %v", p)
			}
			n.Connect(harness.Clean("by-password"))
			harness.Await(t, harness.Patience, func() bool {
				_, p, _, _, ok := c.Nodes[1].ScramLogin(t, "after", harness.User, harness.Password)
				return p.Reason == 0 && ok
			}, func() string { return "after a login by password the user cannot log in by SCRAM" })
		})
		inprocess.Run(t, "wrong password and unknown user are refused alike", func(t *testing.T) {
			_, wrong, _, _, _ := n.ScramLogin(t, "wrong", "dev1", "wrong")
			_, unknown, _, _, _ := n.ScramLogin(t, "unknown", "nobody", "secret")
			if wrong.Reason != 0x86 || unknown.Reason != 0x86 || string(wrong.Raw) != string(unknown.Raw) {
				t.Errorf("wrong password: %v, unknown user: %v", wrong, unknown)
			}
			salt := func(at *harness.Node, name string) string {
				_, p := scramDial(at, t, "salt", "n,,n="+name+",r=nonce")
				text, _ := p.Text(rawmqtt.AuthData)
				parts := strings.Split(text, ",")
				if len(parts) != 3 || parts[2] != "i=15000" {
					t.Fatalf("the challenge of %s is %q", name, text)
				}
				return parts[1]
			}
			if a, b, k := salt(n, "nobody"), salt(c.Nodes[2], "nobody"), salt(n, "dev1"); a != b || len(a) != len(k) {
				t.Errorf("an unknown user's salt is %s and %s, a known one's %s", a, b, k)
			}
		})
		inprocess.Run(t, "a recorded exchange is worth nothing", func(t *testing.T) {
			_, p, first, final, _ := n.ScramLogin(t, "recorded", "dev1", "secret")
			if p.Reason != 0 {
				t.Fatal(p)
			}
			raw, _ := scramDial(n, t, "replayed", first)
			setup.Must(t, raw.Send(harness.AuthPacket(0x18, final)))
			if p, err := raw.Read(harness.Patience); err != nil || p.Type != rawmqtt.CONNACK || p.Reason != 0x86 {
				t.Errorf("the replay is answered %v %v", p, err)
			}
		})
		inprocess.Run(t, "again on a connection", func(t *testing.T) {
			again := func(name, secret string) (*rawmqtt.Client, *rawmqtt.Packet) {
				raw, p, _, _, _ := n.ScramLogin(t, "again", "dev1", "secret")
				if p.Reason != 0 {
					t.Fatal(p)
				}
				client, err := scram.SHA256.NewClient(name, secret, "")
				setup.Must(t, err)
				conv := client.NewConversation()
				text, _ := conv.Step("")
				for _, reason := range []byte{0x19, 0x18} {
					setup.Must(t, raw.Send(harness.AuthPacket(reason, text)))
					p, err = raw.Read(harness.Patience)
					setup.Must(t, err)
					if p.Type != rawmqtt.AUTH || p.Reason == 0 {
						break
					}
					challenge, _ := p.Text(rawmqtt.AuthData)
					text, err = conv.Step(challenge)
					setup.Must(t, err)
				}
				return raw, p
			}
			raw, p := again("dev1", "secret")
			if p.Type != rawmqtt.AUTH || p.Reason != 0 || raw.Ping() != nil {
				t.Errorf("re-authentication is answered %v", p)
			}
			if _, p := again("dev1", "wrong"); p.Type != rawmqtt.DISCONNECT || p.Reason != 0x87 {
				t.Errorf("re-authentication with a wrong password is answered %v", p)
			}
			if _, p := again(harness.User, harness.Password); p.Type != rawmqtt.DISCONNECT || p.Reason != 0x87 {
				t.Errorf("re-authentication as somebody else is answered %v", p)
			}
		})
		inprocess.Run(t, "a changed password", func(t *testing.T) {
			raw, p, _, _, _ := c.Nodes[1].ScramLogin(t, "changed", "dev1", "secret")
			if p.Reason != 0 {
				t.Fatal(p)
			}
			_, err := n.TryCLI("new\n", "user", "passwd", "dev1", "--stdin")
			setup.Must(t, err)
			if _, err := raw.AwaitClose(harness.Patience); err != nil {
				t.Errorf("who came with the old one stays: %v", err)
			}
			for _, at := range c.Nodes {
				if _, p, _, _, _ := at.ScramLogin(t, "old", "dev1", "secret"); p.Reason != 0x86 {
					t.Errorf("%s takes the old password: %v", at.ID, p)
				}
				if _, p, _, _, ok := at.ScramLogin(t, "new", "dev1", "new"); p.Reason != 0 || !ok {
					t.Errorf("%s does not take the new password: %v", at.ID, p)
				}
			}
			n.CLI("user", "disable", "dev1")
			if _, p, _, _, _ := n.ScramLogin(t, "off", "dev1", "new"); p.Reason != 0x8a {
				t.Errorf("a disabled user: %v", p)
			}
		})
		inprocess.Run(t, "mqcluster pub", func(t *testing.T) {
			host, port, _ := net.SplitHostPort(n.TLS)
			file := filepath.Join(c.Files("scram"), "password")
			flags := []string{"pub", "-h", host, "-p", port, "--cafile", n.Path("tls", "ca.crt"), "-u", harness.User, "--password-file", file,
				"-t", "scram/x", "-m", "hello", "-q", "1", "--auth-method", "SCRAM-SHA-256"}
			for secret, ok := range map[string]bool{harness.Password: true, "wrong": false} {
				setup.Must(t, os.WriteFile(file, []byte(secret), 0o600))
				if out, err := harness.Command(t, "", flags...); (err == nil) != ok {
					t.Errorf("with %q: %q %v", secret, out, err)
				}
			}
		})
	})
}
