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

	"github.com/mqcluster/mqcluster/test/harness"
	"github.com/mqcluster/mqcluster/test/support/rawmqtt"
)

const staffGroup = "cn=ring," + harness.LDAPGroups

// accessSite is a cluster with every way to log in.
type accessSite struct {
	*harness.Cluster
	issuer       *harness.TokenIssuer
	directory    *slapd
	root         *ldap.Conn
	service      *httptest.Server
	accounts     sync.Map // at the service: when each expires
	serviceRoles []string // if set, the service uses mqcluster's own protocol, because EMQX's has no roles
	// The listeners that require a certificate, by node: it names the user, or comes with a password.
	named, beside map[*harness.Node]string
}

func newAccessSite(t *testing.T) *accessSite {
	t.Helper()
	s := &accessSite{issuer: &harness.TokenIssuer{File: filepath.Join(t.TempDir(), "keys.json")}, named: map[*harness.Node]string{}, beside: map[*harness.Node]string{}}
	s.issuer.Rotate(t)
	s.Cluster = harness.NewCluster(t, harness.Options{
		Flags: append([]string{
			"--auth.jwt.jwks-file", s.issuer.File, "--auth.jwt.issuer", "https://login.example.org", "--auth.jwt.audience", "mqtt", "--auth.jwt.leeway", "0",
			"--auth.jwt.roles-claim", "roles",
			// Hundreds of logins fail here, and each is to be refused for its own cause.
			"--abuse.address-failures", "0", "--abuse.user-failures", "0", "--abuse.scan-limit", "0",
		}, harness.CheapHashes...),
		Listeners: func(n *harness.Node) []string {
			s.named[n], s.beside[n] = harness.FreeAddress(t), harness.FreeAddress(t)
			return []string{"tls,require_client_cert=true,identity=cn,address=" + s.named[n], "tls,require_client_cert=true,identity=none,address=" + s.beside[n]}
		},
	})
	s.Nodes[0].CLI("setting", "set", "auth.scram", "on")
	s.Nodes[0].CLI("acl", "set", "*", "allow publish open")
	s.Nodes[0].CLI("acl", "set", "role:ring", "allow publish staff")

	s.directory = startSlapdWith(t, s.Cluster, "overlay ppolicy\nppolicy_default cn=policy,"+harness.LDAPSuffix+"\n", office())
	var err error
	s.root, err = ldap.DialURL("ldaps://"+s.directory.secure, ldap.DialWithTLSConfig(s.ClientTLS))
	s.Must(err)
	t.Cleanup(func() { _ = s.root.Close() })
	s.Must(s.root.Bind("cn=mqcluster,"+harness.LDAPSuffix, "secret"))
	s.service = harness.StartHTTPServer(t, s)
	s.configure("max_age", "1h")
	return s
}

// configure sets both sources up, with one more key.
func (s *accessSite) configure(key, value string) {
	s.T.Helper()
	for _, n := range s.Nodes {
		n.Edit(func(file harness.Fields) {
			file["auth"].(harness.Fields)["sources"] = harness.Fields{
				key: value, "order": []string{"ldap", "http"}, "remember": "5s", "timeout": "15s",
				"http": harness.Fields{"url": s.service.URL, "emqx": s.serviceRoles == nil},
				"ldap": harness.Fields{
					"url": "ldaps://" + s.directory.secure, "ca_file": s.directory.ca, "base_dn": harness.LDAPPeople, "group_base_dn": harness.LDAPGroups,
					"bind_dn": "uid=svc," + harness.LDAPPeople, "password_file": s.File("svc.password", "pw-svc"),
				},
			}
		})
		n.Apply()
	}
}

// ServeHTTP answers as an authentication service.
func (s *accessSite) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	var q struct{ Username, Password string }
	answer := harness.Fields{"result": "deny"}
	if json.NewDecoder(r.Body).Decode(&q) == nil {
		if until, ok := s.accounts.Load(q.Username); ok && q.Password == "pw-"+q.Username {
			answer = harness.Fields{"result": "allow", "expire_at": until, "user": q.Username, "roles": s.serviceRoles}
		}
	}
	if s.serviceRoles != nil && answer["result"] == "deny" {
		w.WriteHeader(http.StatusForbidden)
	}
	_ = json.NewEncoder(w).Encode(answer) // the node may have been killed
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
	h.T.Helper()
	life := time.Hour
	if h.loss.brief {
		life = briefLife
	}
	switch {
	case h.is(localUser):
		h.AddUser(h.name, "pw-"+h.name)
	case h.is(httpUser):
		h.accounts.Store(h.name, time.Now().Add(life).Unix())
	case h.is(ldapUser):
		entry, group := ldap.NewAddRequest(h.dn(), nil), ldap.NewModifyRequest(staffGroup, nil)
		entry.Attribute("objectClass", []string{"account", "simpleSecurityObject"})
		entry.Attribute("userPassword", []string{"pw-" + h.name})
		group.Add("member", []string{h.dn()})
		h.Must(h.root.Add(entry))
		h.Must(h.root.Modify(group))
	}
	if h.is(ofSource) {
		h.Nodes[0].As(h.name).Hears(h.T, 0) // from now on the cluster knows the user
	}
	if h.is(byToken) {
		h.token = h.issuer.Token(h.T, harness.Fields{"sub": h.name, "exp": time.Now().Add(life).Unix()})
	}
	if h.is(byCertificate) {
		dir := h.Files("certs")
		h.Nodes[0].CLI("cert", "issue", h.name, "--dir", dir, "--lifetime", life.String())
		_, _, h.pair = h.LoadCertificate(filepath.Join(dir, h.name+".pem"), filepath.Join(dir, h.name+".key"))
	}
}

// login returns a connection if the node admits the client, else its answer, if any.
func (h *holder) login(n *harness.Node) (*rawmqtt.Client, *rawmqtt.Packet, error) {
	h.T.Helper()
	l := n.As(h.name)
	switch {
	case h.is(byScram):
		raw, ack, _, _, _ := n.ScramLogin(h.T, h.name, h.name, l.Pass)
		if ack.Reason != 0 {
			return nil, ack, nil
		}
		return raw, ack, nil
	case h.is(byToken):
		l.Pass = h.token
	case h.is(byCertificate):
		l.Address, l.TLS = h.beside[n], &tls.Config{RootCAs: h.ClientTLS.RootCAs, Certificates: []tls.Certificate{h.pair}}
		if !h.is(byPassword) {
			l.Address, l.User, l.Pass = h.named[n], "", ""
		}
	case !h.is(byPassword):
		l = harness.Login{Address: n.Plain}
	}
	o := harness.Clean(h.name)
	o.KeepAlive = 0 // so that nothing else ends the connection
	c, ack, err := l.Connect(h.T, o)
	if err != nil || ack.Reason != 0 {
		return nil, ack, err
	}
	return c.Client, ack, nil
}

func (h *holder) connect(n *harness.Node) {
	h.T.Helper()
	c, ack, err := h.login(n)
	if h.conn = c; c == nil || !h.works(c) {
		h.T.Fatalf("%s has no access at %s: %v %v", h.name, n.ID, ack, err)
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
