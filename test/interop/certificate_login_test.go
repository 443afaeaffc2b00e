//go:build linux

package interop

import (
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/asn1"
	"encoding/json"
	"encoding/pem"
	"fmt"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"go.yaml.in/yaml/v3"

	"github.com/mqcluster/mqcluster/internal/localcluster"
	"github.com/mqcluster/mqcluster/internal/process"
	"github.com/mqcluster/mqcluster/test/support/rawmqtt"
	"github.com/mqcluster/mqcluster/test/support/setup"
	"github.com/mqcluster/mqcluster/test/support/testcert"
)

// fleetSite is a plant with its own CA, and the node that replaces its Mosquitto.
type fleetSite struct {
	t     *testing.T
	dir   string
	ca    tls.Certificate
	roots *x509.CertPool
	node  *localcluster.Node
}

// newFleetSite writes ca.pem, server.pem and server.key to a new directory.
func newFleetSite(t *testing.T) *fleetSite {
	s := &fleetSite{t: t, dir: t.TempDir(), roots: x509.NewCertPool()}
	s.ca = s.sign(&x509.Certificate{
		Subject: pkix.Name{CommonName: "plant CA"}, IsCA: true, BasicConstraintsValid: true, KeyUsage: x509.KeyUsageCertSign,
	})
	s.roots.AddCert(s.ca.Leaf)
	server := s.sign(&x509.Certificate{Subject: pkix.Name{CommonName: "server"}, IPAddresses: []net.IP{net.IPv4(127, 0, 0, 1)}})
	key, err := x509.MarshalPKCS8PrivateKey(server.PrivateKey)
	setup.Must(t, err)
	s.write("ca.pem", string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: s.ca.Leaf.Raw})))
	s.write("server.pem", string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Leaf.Raw})))
	s.write("server.key", string(pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: key})))
	return s
}

// sign signs template with the site's CA, or with its own key if there is no CA yet.
func (s *fleetSite) sign(template *x509.Certificate) tls.Certificate {
	template.NotBefore, template.NotAfter = time.Now().Add(-time.Hour), time.Now().Add(24*time.Hour)
	if s.ca.Leaf == nil {
		return testcert.Issue(s.t, template, nil)
	}
	return testcert.Issue(s.t, template, &s.ca)
}

// device returns the TLS settings of a device whose subject has O=Plant and these common names.
func (s *fleetSite) device(names ...string) *tls.Config {
	subject := pkix.Name{Organization: []string{"Plant"}}
	for _, name := range names {
		subject.ExtraNames = append(subject.ExtraNames, pkix.AttributeTypeAndValue{Type: asn1.ObjectIdentifier{2, 5, 4, 3}, Value: name})
	}
	return s.presenting(s.sign(&x509.Certificate{Subject: subject}))
}

// presenting returns TLS settings that send pair whichever CAs the server asks for.
func (s *fleetSite) presenting(pair tls.Certificate) *tls.Config {
	return &tls.Config{
		RootCAs:              s.roots,
		GetClientCertificate: func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return &pair, nil },
	}
}

func (s *fleetSite) write(name, text string) string {
	path := filepath.Join(s.dir, name)
	setup.Must(s.t, os.WriteFile(path, []byte(text), 0o600))
	return path
}

func (s *fleetSite) launch(flags ...string) {
	c := setup.Cluster(s.t, program)
	setup.Must(s.t, c.Launch(s.t.Context(), 1, func(n *localcluster.Node) []string {
		return append(flags, "--drain.delay", "0s", "--listener", "tls,address="+n.Clients)
	}))
	s.node = c.Nodes[0]
}

func (s *fleetSite) run(args ...string) string {
	s.t.Helper()
	out, err := s.node.RunCommand(s.t.Context(), "", args...)
	setup.Must(s.t, err)
	return out
}

// setListeners replaces the listeners of the running node with those of a part of mqcluster.yaml.
func (s *fleetSite) setListeners(fragment string) {
	s.t.Helper()
	path := filepath.Join(s.node.Dir, "mqcluster.yaml")
	text, err := os.ReadFile(path)
	setup.Must(s.t, err)
	var file, part map[string]any
	setup.Must(s.t, yaml.Unmarshal(text, &file))
	setup.Must(s.t, yaml.Unmarshal([]byte(fragment), &part))
	file["listeners"] = part["listeners"]
	text, err = yaml.Marshal(file)
	setup.Must(s.t, err)
	setup.Must(s.t, os.WriteFile(path, text, 0o600))
	s.run("config", "apply")
}

// fleetLogin is one CONNECT. Its user name and password are sent unless user is nil.
type fleetLogin struct {
	address    string
	tls        *tls.Config
	id         string
	user       *string
	version    byte // 0 means 5
	persistent bool
}

// connect returns the connection and its CONNACK, which is nil if the server closed the connection instead.
func (s *fleetSite) connect(l fleetLogin) (*rawmqtt.Client, *rawmqtt.Packet) {
	s.t.Helper()
	o := rawmqtt.Connect{Version: 5, ClientID: l.id, CleanStart: !l.persistent, Username: l.user}
	if l.version != 0 {
		o.Version = l.version
	}
	if l.user != nil {
		o.Password = new("secret")
	}
	c, err := rawmqtt.Dial(s.t.Context(), l.address, l.tls, o.Version)
	setup.Must(s.t, err)
	s.t.Cleanup(func() { _ = c.Close() })
	ack, err := c.Connect(o)
	if err != nil {
		return c, nil
	}
	return c, ack
}

// answers logs in, and describes the CONNACK and, with MQTT 5, to which of the topics the client may publish.
func (s *fleetSite) answers(l fleetLogin, topics ...string) string {
	s.t.Helper()
	c, ack := s.connect(l)
	defer c.Close()
	if ack == nil {
		return "closed"
	}
	text := fmt.Sprintf("%#02x", ack.Reason)
	if id, ok := ack.Text(rawmqtt.AssignedClientID); ok && !strings.HasPrefix(id, "auto-") {
		text += " as " + id
	}
	if ack.SessionPresent {
		text += " resumed"
	}
	if ack.Reason != 0 || c.Version != 5 {
		return text
	}
	for _, topic := range topics {
		ack, err := c.PublishAcked(rawmqtt.Publish{Topic: topic, QoS: 1, ID: 1})
		setup.Must(s.t, err)
		if ack.Reason < 0x80 {
			text += " " + topic
		}
	}
	return text
}

// takeover reports whether a login with another client ID ends the connection of l.
func (s *fleetSite) takeover(l fleetLogin) string {
	first, _ := s.connect(l)
	defer first.Close()
	l.id += "-again"
	return fmt.Sprintf("%s, first closed: %v", s.answers(l), first.Ping() != nil)
}

const fleetACL = `user gateway
topic write all/#
user door-2
topic deny doors/door-2/state
pattern write doors/%u/state
pattern write ids/%c
`

// TestCertificateFleetImport asks Mosquitto, imports its files, and asks a node with the suggested listeners.
func TestCertificateFleetImport(t *testing.T) {
	t.Parallel()
	const certificates = "cafile DIR/ca.pem\ncertfile DIR/server.pem\nkeyfile DIR/server.key\n" +
		"require_certificate true\nuse_identity_as_username true\n"
	const passwords = "listener PLAIN 127.0.0.1\nuse_username_as_clientid true\npassword_file DIR/passwd\n"
	for name, tt := range map[string]struct {
		conf string
		// want has some of Mosquitto's answers, so that two brokers that refuse everything do not pass.
		want map[string]string
	}{
		"settings per listener": {
			conf: "per_listener_settings true\nlistener SECURE 127.0.0.1\n" + certificates + "acl_file DIR/acl\n" +
				passwords + "acl_file DIR/acl\nallow_anonymous true\n",
			want: map[string]string{
				"no user record": "0x00 doors/door-1/state ids/c1", "another's user name": "0x00 doors/door-1/state ids/c1",
				"two common names": "0x00 doors/door-1/state ids/c1", "own rules": "0x00 all/x",
				"password": "0x00 ids/ann", "anonymous": "0x87", "takeover": "0x00, first closed: false",
			},
		},
		"the default listener, with the name as client ID": {
			conf: "acl_file DIR/acl\nport SECURE\nbind_address 127.0.0.1\nuse_username_as_clientid true\n" + certificates + passwords,
			want: map[string]string{
				"no client ID": "0x00 as door-1 doors/door-1/state ids/door-1", "takeover": "0x00, first closed: true",
				"session under another ID": "0x00 resumed",
			},
		},
		"no ACL file": {
			conf: "listener SECURE 127.0.0.1\n" + certificates + passwords,
			want: map[string]string{"a deny rule": "0x00 all/x doors/door-1/state doors/door-2/state ids/c1 ids/door-1 ids/ann"},
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s, secure, plain := newFleetSite(t), setup.FreeAddress(t), setup.FreeAddress(t)
			s.write("acl", fleetACL)
			setup.Must(t, exec.CommandContext(t.Context(), "mosquitto_passwd", "-U", s.write("passwd", "ann:secret\n")).Run())
			fill := strings.NewReplacer("DIR", s.dir, "SECURE", strings.Split(secure, ":")[1], "PLAIN", strings.Split(plain, ":")[1])
			conf := s.write("mosquitto.conf", fill.Replace(tt.conf+"user root\npersistence true\npersistence_location DIR/\n"))
			old := &node{t: t, dir: s.dir, tcp: plain}
			old.start()
			want := s.askFleet(secure, plain)
			for question, answer := range tt.want {
				if want[question] != answer {
					t.Errorf("%s: mosquitto answers %q, want %q", question, want[question], answer)
				}
			}
			sleeper := fleetLogin{address: secure, tls: s.device("sleeper"), id: "s1", version: 4, persistent: true}
			s.answers(sleeper)
			setup.Must(t, process.Stop(patience, old.mosquitto))

			s.launch()
			var report struct {
				Fragment string `json:"mqcluster_yaml"`
			}
			setup.Must(t, json.Unmarshal([]byte(s.run("import", "mosquitto", "--config", conf, "-o", "json")), &report))
			s.setListeners(report.Fragment)
			if got := s.answers(sleeper); got != "0x00 resumed" {
				t.Errorf("a device with an imported session gets %q", got)
			}
			if diff := cmp.Diff(want, s.askFleet(secure, plain)); diff != "" {
				t.Errorf("(-mosquitto +mqcluster)\n%s\n%s", diff, report.Fragment)
			}
		})
	}
}

// askFleet returns a broker's answers to devices on its listeners for certificates and for passwords.
func (s *fleetSite) askFleet(secure, plain string) map[string]string {
	topics := []string{"all/x", "doors/door-1/state", "doors/door-2/state", "ids/c1", "ids/door-1", "ids/ann"}
	door, all := s.device("door-1"), map[string]string{}
	// Each user has its own client ID, because only Mosquitto lets one user take over another's session.
	for question, l := range map[string]fleetLogin{
		"no user record":      {address: secure, tls: door, id: "c1"},
		"its own user name":   {address: secure, tls: door, id: "c1", user: new("door-1")},
		"another's user name": {address: secure, tls: door, id: "c1", user: new("gateway")},
		"an empty user name":  {address: secure, tls: door, id: "c1", user: new("")},
		"no client ID":        {address: secure, tls: door},
		"MQTT 3.1":            {address: secure, tls: door, id: "c1", user: new("x"), version: 3},
		"MQTT 3.1.1":          {address: secure, tls: door, user: new("x"), version: 4},
		"two common names":    {address: secure, tls: s.device("door-1", "gateway"), id: "c1"},
		"own rules":           {address: secure, tls: s.device("gateway"), id: "c2"},
		"a deny rule":         {address: secure, tls: s.device("door-2"), id: "c3"},
		"a name with a slash": {address: secure, tls: s.device("door-1/state"), id: "c4"},
		"no certificate":      {address: secure, tls: &tls.Config{RootCAs: s.roots}, id: "c1", user: new("ann")},
		"password":            {address: plain, id: "c1", user: new("ann")},
		"password, no ID":     {address: plain, user: new("ann")},
		"anonymous":           {address: plain, id: "c1"},
		"anonymous, 3.1.1":    {address: plain, id: "c1", version: 4},
	} {
		all[question] = s.answers(l, topics...)
	}
	all["takeover"] = s.takeover(fleetLogin{address: secure, tls: door, id: "t1"})
	all["takeover, password"] = s.takeover(fleetLogin{address: plain, id: "t2", user: new("ann")})
	// The first login discards an imported session, and the second begins a new one.
	roamer := s.device("roamer")
	s.answers(fleetLogin{address: secure, tls: roamer, id: "r2"})
	s.answers(fleetLogin{address: secure, tls: roamer, id: "r1", version: 4, persistent: true})
	all["session under another ID"] = s.answers(fleetLogin{address: secure, tls: roamer, id: "r2", version: 4, persistent: true})
	return all
}

// TestCertificatesWithoutUsers has no counterpart in Mosquitto. It checks that users, bans, revocations and
// the API keep their meaning beside listeners with allow_unknown_users, and that refusals name the certificate.
func TestCertificatesWithoutUsers(t *testing.T) {
	t.Parallel()
	s, api := newFleetSite(t), setup.FreeAddress(t)
	open, strict, named, own := setup.FreeAddress(t), setup.FreeAddress(t), setup.FreeAddress(t), setup.FreeAddress(t)
	s.launch("--api.listen", api)
	s.roots.AppendCertsFromPEM([]byte(s.run("cert", "ca")))
	plant := "tls: {client_ca_file: " + s.dir + "/ca.pem}"
	listeners := fmt.Sprintf(`listeners:
  - {kind: tls, address: %q, identity: cn, allow_unknown_users: true, ignore_username: true, %[5]s}
  - {kind: tls, address: %[2]q, identity: cn, %[5]s}
  - {kind: tls, address: %[3]q, identity: cn, allow_unknown_users: true, username_as_client_id: true, %[5]s}
  - {kind: tls, address: %[4]q, identity: cn, allow_unknown_users: true}
`, open, strict, named, own, plant)
	s.setListeners(listeners)
	s.run("acl", "set", "*", "allow publish doors/%u")
	s.run("acl", "set", "user:door", "allow publish own")
	s.run("acl", "set", "role:staff", "allow publish staff")
	at := func(address string, names ...string) fleetLogin {
		return fleetLogin{address: address, tls: s.device(names...), id: rand.Text()}
	}
	expect := func(l fleetLogin, want string) {
		t.Helper()
		if got := s.answers(l, "doors/door", "doors/other", "own", "staff"); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
	expectProblem := func(l fleetLogin, code, subject, reason string) {
		t.Helper()
		expect(l, code)
		var list struct {
			Items []struct{ Reason, Detail string }
		}
		setup.Must(t, json.Unmarshal([]byte(s.run("problems", "-o", "json")), &list))
		for _, p := range list.Items {
			if p.Reason == reason && strings.HasPrefix(p.Detail, "certificate "+subject) {
				return
			}
		}
		t.Errorf("problems has no %s for %s: %+v", reason, subject, list.Items)
	}
	hold := func(l fleetLogin) *rawmqtt.Client {
		t.Helper()
		c, ack := s.connect(l)
		if ack == nil || ack.Reason != 0 {
			t.Fatalf("the login is refused: %v", ack)
		}
		return c
	}
	expectClosed := func(c *rawmqtt.Client) {
		t.Helper()
		_, err := c.AwaitClose(patience)
		setup.Must(t, err)
	}

	// A name without a user has the rules of that name and of *, a device record, and its own session.
	expect(at(open, "door"), "0x00 doors/door own")
	expect(at(open, "other"), "0x00 doors/other")
	expect(at(open, "#"), "0x00")
	door := at(open, "door")
	held := hold(door)
	if out := s.run("device", "show", door.id); !strings.Contains(out, "door") {
		t.Errorf("device show does not name the user:\n%s", out)
	}
	thief := at(open, "other")
	thief.id, thief.user = door.id, new("door")
	expectProblem(thief, "0x85", "CN=other,O=Plant", "foreign_session")
	expectProblem(at(named, "$api/x"), "0x85", "CN=$api/x,O=Plant", "protocol")

	// The options apply only to their listener, and only to clients with a certificate.
	expectProblem(at(strict, "door"), "0x86", "CN=door,O=Plant", "unknown_user")
	expectProblem(at(strict, "a", "b"), "0x87", "CN=b,CN=a,O=Plant, the certificate has 2 common names", "authentication")
	expectProblem(at(named), "0x87", "O=Plant, the certificate has 0 common names", "authentication")
	thief.address = named
	expectProblem(thief, "0x86", "CN=other,O=Plant", "username_mismatch")
	expect(fleetLogin{address: open, tls: &tls.Config{RootCAs: s.roots}, id: "x", user: new("door")}, "0x86")
	if log := s.node.Log(); !strings.Contains(log, "CN=door,O=Plant") {
		t.Errorf("the server log does not name the certificate:\n%s", log)
	}

	// A user that exists counts. Each change rechecks the open connections.
	s.run("user", "add", "door", "--no-password")
	s.run("user", "roles", "door", "staff", "api-admin")
	expect(at(open, "door"), "0x00 doors/door own staff")
	if status := s.apiStatus(api, door.tls); status != http.StatusUnauthorized {
		t.Errorf("the API answers a certificate of the plant's CA with %d", status)
	}
	s.run("user", "disable", "door")
	expectClosed(held)
	expectProblem(at(open, "door"), "0x8a", "CN=door,O=Plant", "disabled")
	s.run("user", "enable", "door")
	held = hold(at(open, "door"))
	if out := s.run("user", "rm", "door", "-o", "json"); !strings.Contains(out, "allow_unknown_users") {
		t.Errorf("user rm does not warn that the device still logs in: %s", out)
	}
	setup.Must(t, held.Ping())
	expect(at(open, "door"), "0x00 doors/door own")

	// Bans need no user, and one of a client ID applies to the ID that the listener has set.
	s.run("ban", "add", "user", "door")
	expectClosed(held)
	expectProblem(at(open, "door"), "0x8a", "CN=door,O=Plant", "banned")
	held = hold(at(named, "other"))
	s.run("ban", "add", "client", "other")
	expectClosed(held)
	expectProblem(at(named, "other"), "0x8a", "CN=other,O=Plant", "banned")

	// A certificate of the cluster's CA is only an MQTT client, until it is revoked. A node's is not even that.
	load := func(cert, key string) *tls.Config {
		pair, err := tls.LoadX509KeyPair(cert, key)
		setup.Must(t, err)
		return s.presenting(pair)
	}
	s.run("cert", "issue", "admin", "--dir", s.dir+"/issued")
	issued := fleetLogin{address: own, tls: load(s.dir+"/issued/admin.pem", s.dir+"/issued/admin.key"), id: "issued"}
	held = hold(issued)
	if status := s.apiStatus(api, issued.tls); status != http.StatusUnauthorized {
		t.Errorf("the API answers a certificate without a user with %d", status)
	}
	s.run("user", "add", "admin", "--no-password")
	s.run("user", "roles", "admin", "api-admin")
	if status := s.apiStatus(api, issued.tls); status != http.StatusOK {
		t.Errorf("the API answers an administrator with %d", status)
	}
	s.run("user", "rm", "admin")
	expectClosed(held)
	expect(issued, "closed")
	expect(fleetLogin{address: own, tls: load(s.node.Dir+"/tls/node.crt", s.node.Dir+"/tls/node.key"), id: "node"}, "closed")

	// A reload applies to new connections.
	held = hold(at(open, "late"))
	s.setListeners(strings.Replace(listeners, "allow_unknown_users: true, ", "", 1))
	expectProblem(at(open, "late"), "0x86", "CN=late,O=Plant", "unknown_user")
	setup.Must(t, held.Ping())
}

// apiStatus returns the HTTP status of a request for the list of users.
func (s *fleetSite) apiStatus(address string, config *tls.Config) int {
	request, err := http.NewRequestWithContext(s.t.Context(), http.MethodGet, "https://"+address+"/v1/users", nil)
	setup.Must(s.t, err)
	response, err := (&http.Transport{TLSClientConfig: config, DisableKeepAlives: true}).RoundTrip(request)
	setup.Must(s.t, err)
	defer response.Body.Close()
	return response.StatusCode
}
