//go:build linux

package harness

import (
	"crypto/ed25519"
	"crypto/rand"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"maps"
	"net"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/test/support/rawmqtt"
	"github.com/mqcluster/mqcluster/test/support/setup"
)

// GenerateUser imports one user with a generated password, which it returns.
func (n *Node) GenerateUser(name string) string {
	n.T.Helper()
	dir := n.T.TempDir()
	_, err := n.TryCLI("name\n"+name+"\n", "user", "import", "-", "--generate-passwords", "--dir", dir)
	setup.Must(n.T, err)
	file := FileContent(n.T, filepath.Join(dir, "passwords.csv"))
	_, secret, _ := strings.Cut(string(file), "\n"+name+",")
	return strings.TrimSpace(secret)
}

// LogsIn checks that a login succeeds, and how many slow hashes it costs.
func (n *Node) LogsIn(name, secret string, hashes float64) {
	n.T.Helper()
	before := n.Metric(HashedPasswords)
	Login{n.TLS, n.Cluster.ClientTLS, name, secret}.Hears(n.T, 0)
	if got := n.Metric(HashedPasswords) - before; got != hashes {
		n.T.Errorf("the login of %s on %s cost %v slow hashes, want %v", name, n.ID, got, hashes)
	}
}

func (c *Cluster) Must(err error) {
	c.T.Helper()
	setup.Must(c.T, err)
}

const HashedPasswords = `mqcluster_node_password_checks_total{how="hashed"}`

// AddDevices creates the users dev0, dev1 and so on, with the passwords that Node.as sends.
func (c *Cluster) AddDevices(count int) (names []string) {
	c.T.Helper()
	var lines strings.Builder
	for i := range count {
		names = append(names, fmt.Sprint("dev", i))
		fmt.Fprintf(&lines, "dev%d:pw-dev%d\n", i, i)
	}
	_, err := c.Nodes[0].TryCLI(lines.String(), "user", "import", "-")
	setup.Must(c.T, err)
	return names
}

// Sites are many devices behind one address, some of them misconfigured.

const (
	SitePassword = "right"
	Unanswered   = -1
	HashedChecks = `mqcluster_node_password_checks_total{how="hashed"}`
)

// SiteDevice has an address of its own choice. Without a user it is anonymous.
type SiteDevice struct{ Address, ID, User, Password string }

func (d SiteDevice) Dial(t *testing.T, to string) net.Conn {
	t.Helper()
	conn, err := DialFrom(t, d.Address, to)
	if err != nil {
		return nil
	}
	t.Cleanup(func() { conn.Close() })
	return conn
}

// Connect returns the reason of the CONNACK, or unanswered, and the connection if it is accepted.
func (d SiteDevice) Connect(t *testing.T, to string) (int, *rawmqtt.Client) {
	t.Helper()
	conn := d.Dial(t, to)
	if conn == nil {
		return Unanswered, nil
	}
	raw, o := rawmqtt.New(conn, 5), Clean(d.ID)
	if o.KeepAlive = 0; d.User != "" {
		o.Username, o.Password = &d.User, &d.Password
	}
	ack, err := raw.Connect(o)
	if err == nil && ack.Reason == 0 {
		return 0, raw
	}
	conn.Close()
	if err != nil {
		return Unanswered, nil
	}
	return int(ack.Reason), nil
}

// Enters needs at most so many tries.
func (d SiteDevice) Enters(t *testing.T, to string, tries int) *rawmqtt.Client {
	t.Helper()
	for try := 1; ; try++ {
		reason, raw := d.Connect(t, to)
		if raw != nil {
			return raw
		}
		if try == tries {
			t.Fatalf("%v is not in at %s after %d tries: %#x", d, to, tries, reason)
		}
	}
}

// IsRefused needs at most so many tries to be told that its credentials are wrong.
func (d SiteDevice) IsRefused(t *testing.T, to string, tries int) {
	t.Helper()
	reason := Unanswered
	for try := 0; try < tries && reason == Unanswered; try++ {
		reason, _ = d.Connect(t, to)
	}
	if reason != 0x86 && reason != 0x87 { // the latter is Mosquitto's
		t.Errorf("%v is answered %#x at %s", d, reason, to)
	}
}

// TokenIssuer signs tokens by keys of its own and writes them where nodes read.
type TokenIssuer struct {
	File string
	kid  atomic.Int64
	Key  ed25519.PrivateKey
}

// Rotate makes a new key, the only one from now on.
func (i *TokenIssuer) Rotate(t *testing.T) {
	t.Helper()
	public, private, err := ed25519.GenerateKey(rand.Reader)
	setup.Must(t, err)
	i.Key = private
	set := fmt.Sprintf(`{"keys":[{"kty":"OKP","crv":"Ed25519","use":"sig","kid":"%d","x":%q}]}`, i.kid.Add(1), base64.RawURLEncoding.EncodeToString(public))
	setup.Must(t, os.WriteFile(i.File, []byte(set), 0o600))
}

// Token signs claims; those of a token that counts are there already.
func (i *TokenIssuer) Token(t *testing.T, claims map[string]any) string {
	t.Helper()
	all := map[string]any{"iss": "https://login.example.org", "aud": "mqtt", "sub": "gw7", "exp": time.Now().Add(time.Hour).Unix()}
	maps.Copy(all, claims)
	part := func(v any) string {
		text, err := json.Marshal(v)
		setup.Must(t, err)
		return base64.RawURLEncoding.EncodeToString(text)
	}
	text := part(map[string]any{"alg": "EdDSA", "typ": "JWT", "kid": fmt.Sprint(i.kid.Load())}) + "." + part(all)
	return text + "." + base64.RawURLEncoding.EncodeToString(ed25519.Sign(i.Key, []byte(text)))
}

// UserImport is one node that files of users are imported into.
type UserImport struct {
	*Node
	T *testing.T
}

func (n UserImport) Load(text, want string, flags ...string) {
	n.T.Helper()
	out, err := n.TryCLI(text, append([]string{"user", "import", "-"}, flags...)...)
	if err != nil || !strings.Contains(out, want) {
		n.T.Fatalf("importing %q: %s%v; want %q", text, out, err, want)
	}
}

// Refuses returns the error message.
func (n UserImport) Refuses(text, want string) string {
	n.T.Helper()
	out, err := n.TryCLI(text, "user", "import", "-")
	if err == nil || !strings.Contains(err.Error(), want) {
		n.T.Fatalf("importing %q: %s%v; want a refusal with %q", text, out, err, want)
	}
	return err.Error()
}

func (n UserImport) LogsIn(name, password string, want bool) {
	n.T.Helper()
	_, ack, err := Login{n.TLS, n.Cluster.ClientTLS, name, password}.Connect(n.T, Clean(name))
	if err != nil || (ack.Reason == 0) != want {
		n.T.Errorf("%s with %.20q: %v, %v; want admitted: %v", name, password, ack, err, want)
	}
}
