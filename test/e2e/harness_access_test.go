//go:build linux

package e2e

import (
	"crypto/tls"
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"sync"
	"testing"
	"time"

	"github.com/go-ldap/ldap/v3"

	"github.com/mqcluster/mqcluster/test/support/rawmqtt"
	"github.com/mqcluster/mqcluster/test/support/setup"
)

const staffGroup = "cn=ring," + ldapGroups

// accessSite is a cluster with every way to log in.
type accessSite struct {
	*Cluster
	issuer       *tokenIssuer
	directory    *slapd
	root         *ldap.Conn
	service      *httptest.Server
	accounts     sync.Map // at the service: when each expires
	serviceRoles []string // if set, the service uses mqcluster's own protocol, because EMQX's has no roles
	// The listeners that require a certificate, by node: it names the user, or comes with a password.
	named, beside map[*Node]string
}

func newAccessSite(t *testing.T) *accessSite {
	t.Helper()
	s := &accessSite{issuer: &tokenIssuer{file: filepath.Join(t.TempDir(), "keys.json")}, named: map[*Node]string{}, beside: map[*Node]string{}}
	s.issuer.rotate(t)
	s.Cluster = NewCluster(t, Options{
		Flags: append([]string{
			"--auth.jwt.jwks-file", s.issuer.file, "--auth.jwt.issuer", "https://login.example.org", "--auth.jwt.audience", "mqtt", "--auth.jwt.leeway", "0",
			"--auth.jwt.roles-claim", "roles",
			// Hundreds of logins fail here, and each is to be refused for its own cause.
			"--abuse.address-failures", "0", "--abuse.user-failures", "0", "--abuse.scan-limit", "0",
		}, cheap...),
		Listeners: func(n *Node) []string {
			s.named[n], s.beside[n] = freeAddress(t), freeAddress(t)
			return []string{"tls,require_client_cert=true,identity=cn,address=" + s.named[n], "tls,require_client_cert=true,identity=none,address=" + s.beside[n]}
		},
	})
	s.Nodes[0].CLI("setting", "set", "auth.scram", "on")
	s.Nodes[0].CLI("acl", "set", "*", "allow publish open")
	s.Nodes[0].CLI("acl", "set", "role:ring", "allow publish staff")

	s.directory = startSlapdWith(t, s.Cluster, "overlay ppolicy\nppolicy_default cn=policy,"+ldapSuffix+"\n", office())
	var err error
	s.root, err = ldap.DialURL("ldaps://"+s.directory.secure, ldap.DialWithTLSConfig(s.ClientTLS))
	s.must(err)
	t.Cleanup(func() { _ = s.root.Close() })
	s.must(s.root.Bind("cn=mqcluster,"+ldapSuffix, "secret"))
	s.service = startHTTPServer(t, s)
	s.configure("max_age", "1h")
	return s
}

// configure sets both sources up, with one more key.
func (s *accessSite) configure(key, value string) {
	s.t.Helper()
	for _, n := range s.Nodes {
		n.edit(func(file keys) {
			file["auth"].(keys)["sources"] = keys{
				key: value, "order": []string{"ldap", "http"}, "remember": "5s", "timeout": "15s",
				"http": keys{"url": s.service.URL, "emqx": s.serviceRoles == nil},
				"ldap": keys{
					"url": "ldaps://" + s.directory.secure, "ca_file": s.directory.ca, "base_dn": ldapPeople, "group_base_dn": ldapGroups,
					"bind_dn": "uid=svc," + ldapPeople, "password_file": s.file("svc.password", "pw-svc"),
				},
			}
		})
		n.apply()
	}
}

// ServeHTTP answers as an authentication service.
func (s *accessSite) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	var q struct{ Username, Password string }
	answer := keys{"result": "deny"}
	if json.NewDecoder(r.Body).Decode(&q) == nil {
		if until, ok := s.accounts.Load(q.Username); ok && q.Password == "pw-"+q.Username {
			answer = keys{"result": "allow", "expire_at": until, "user": q.Username, "roles": s.serviceRoles}
		}
	}
	if s.serviceRoles != nil && answer["result"] == "deny" {
		w.WriteHeader(http.StatusForbidden)
	}
	_ = json.NewEncoder(w).Encode(answer) // the node may have been killed
}

func (c *Cluster) must(err error) {
	c.t.Helper()
	setup.Must(c.t, err)
}

// holder is a client with one way to log in. Its name is also its client ID.
type holder struct {
	*accessSite
	name   string
	traits trait
	loss   accessLoss

	pair  tls.Certificate
	token string
	conn  *rawmqtt.Client
}

func (h *holder) is(t trait) bool { return h.traits&t != 0 }

// issue creates the account and the credentials.
func (h *holder) issue() {
	h.t.Helper()
	life := time.Hour
	if h.loss.brief {
		life = briefLife
	}
	switch {
	case h.is(localUser):
		h.addUser(h.name, "pw-"+h.name)
	case h.is(httpUser):
		h.accounts.Store(h.name, time.Now().Add(life).Unix())
	case h.is(ldapUser):
		entry, group := ldap.NewAddRequest(h.dn(), nil), ldap.NewModifyRequest(staffGroup, nil)
		entry.Attribute("objectClass", []string{"account", "simpleSecurityObject"})
		entry.Attribute("userPassword", []string{"pw-" + h.name})
		group.Add("member", []string{h.dn()})
		h.must(h.root.Add(entry))
		h.must(h.root.Modify(group))
	}
	if h.is(ofSource) {
		h.Nodes[0].as(h.name).hears(h.t, 0) // from now on the cluster knows the user
	}
	if h.is(byToken) {
		h.token = h.issuer.token(h.t, keys{"sub": h.name, "exp": time.Now().Add(life).Unix()})
	}
	if h.is(byCertificate) {
		dir := h.files("certs")
		h.Nodes[0].CLI("cert", "issue", h.name, "--dir", dir, "--lifetime", life.String())
		_, _, h.pair = h.loadCertificate(filepath.Join(dir, h.name+".pem"), filepath.Join(dir, h.name+".key"))
	}
}

// login returns a connection if the node admits the client, else its answer, if any.
func (h *holder) login(n *Node) (*rawmqtt.Client, *rawmqtt.Packet, error) {
	h.t.Helper()
	l := n.as(h.name)
	switch {
	case h.is(byScram):
		raw, ack, _, _, _ := n.scramLogin(h.t, h.name, h.name, l.pass)
		if ack.Reason != 0 {
			return nil, ack, nil
		}
		return raw, ack, nil
	case h.is(byToken):
		l.pass = h.token
	case h.is(byCertificate):
		l.address, l.tls = h.beside[n], &tls.Config{RootCAs: h.ClientTLS.RootCAs, Certificates: []tls.Certificate{h.pair}}
		if !h.is(byPassword) {
			l.address, l.user, l.pass = h.named[n], "", ""
		}
	case !h.is(byPassword):
		l = login{address: n.Plain}
	}
	o := clean(h.name)
	o.KeepAlive = 0 // so that nothing else ends the connection
	c, ack, err := l.connect(h.t, o)
	if err != nil || ack.Reason != 0 {
		return nil, ack, err
	}
	return c.Client, ack, nil
}

func (h *holder) connect(n *Node) {
	h.t.Helper()
	c, ack, err := h.login(n)
	if h.conn = c; c == nil || !h.works(c) {
		h.t.Fatalf("%s has no access at %s: %v %v", h.name, n.ID, ack, err)
	}
}

// works reports whether a connection may publish. A directory's user needs its group for that.
func (h *holder) works(c *rawmqtt.Client) bool {
	topic := "open"
	if h.is(ldapUser) {
		topic = "staff"
	}
	ack, err := c.PublishAcked(rawmqtt.Publish{Topic: topic, QoS: 1, ID: 1})
	return err == nil && ack.Reason < 0x80
}
