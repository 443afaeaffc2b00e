//go:build linux

package e2e

import (
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/go-ldap/ldap/v3"

	"github.com/mqcluster/mqcluster/test/support/inprocess"
	"github.com/mqcluster/mqcluster/test/support/rawmqtt"
)

// trafficSite is a node with some ways of logging in.
type trafficSite struct {
	*Node
	issuer       *tokenIssuer
	registry     *deviceRegistry
	directory    *ldap.Conn
	named, guest string // listeners that take the user from a certificate, and that admit anonymous clients into acme
}

// trafficDevice is one cell of TestIdentityEndsUnderTraffic. Its user and its client ID have the same name.
type trafficDevice struct {
	*trafficSite
	method, tenant, name string
	login                login
}

// identityEnding takes a device's access away, and gives it back so that the test can look for its messages.
type identityEnding struct {
	name      string
	methods   []string
	end, undo func(*trafficDevice)
}

func identityEndings() []identityEnding {
	run := func(command string) func(*trafficDevice) {
		return func(d *trafficDevice) { d.CLI(strings.Fields(strings.ReplaceAll(command, "NAME", d.name))...) }
	}
	users := []string{"password", "scram", "certificate", "jwt", "http", "ldap"}
	all := append(slices.Clone(users), "anonymous")
	return []identityEnding{
		{"suspend", all, run("tenant suspend acme"), run("tenant resume acme")},
		{"ban-client", all, run("ban add client $tenant/acme/NAME"), run("ban rm client $tenant/acme/NAME")},
		{"ban-user", users, run("ban add user NAME"), run("ban rm user NAME")},
		{"disable", users, run("user disable NAME"), run("user enable NAME")},
		{"expire", users, run("user expire NAME 1s"), run("user expire NAME never")},
		{"remove", users[:4], run("user rm NAME"), (*trafficDevice).issue},
		{"revoke", []string{"certificate"}, run("cert revoke --user NAME"), (*trafficDevice).issue},
		{"withdraw-key", []string{"jwt"}, func(d *trafficDevice) { d.issuer.rotate(d.t) }, (*trafficDevice).issue},
		{"refuse", []string{"http"}, func(d *trafficDevice) { d.registry.revoked.Store(d.name, true) }, func(d *trafficDevice) { d.registry.revoked.Clear() }},
		{"refuse", []string{"ldap"}, func(d *trafficDevice) { d.cluster.must(d.directory.Del(ldap.NewDelRequest(d.dn(), nil))) }, (*trafficDevice).addAccount},
		{"move", users[:3], run("tenant move acme --user NAME --discard-queues --yes"), nil},
	}
}

// TestIdentityEndsUnderTraffic crosses the ways of logging in with those in which an identity ends, while an MQTT 3.1.1
// device sends readings and is sent commands at QoS 1. SCRAM needs MQTT 5.
func TestIdentityEndsUnderTraffic(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		s := &trafficSite{issuer: &tokenIssuer{file: filepath.Join(t.TempDir(), "keys.json")}, named: freeAddress(t), guest: freeAddress(t)}
		s.issuer.rotate(t)
		c := NewCluster(t, Options{Nodes: 1, Flags: append([]string{
			"--auth.jwt.jwks-file", s.issuer.file, "--auth.jwt.issuer", "https://login.example.org", "--auth.jwt.audience", "mqtt",
			"--auth.jwt.tenant-claim", "company", "--auth.jwt.refresh", "1s",
			"--listener", "tls,require_client_cert=true,identity=cn,address=" + s.named,
			"--listener", "tls,allow_anonymous=true,tenant=acme,address=" + s.guest,
		}, cheap...)})
		s.Node = c.Nodes[0]
		s.registry = new(deviceRegistry)
		service := keys{"url": startHTTPServer(t, s.registry).URL, "emqx": true, "tenant_field": "tenant"}
		s.edit(func(file keys) {
			file["auth"].(keys)["sources"] = keys{"order": []string{"http"}, "remember": "1s", "http": service}
		})
		s.apply()
		s.CLI("setting", "set", "auth.scram", "on")
		s.addTenants("acme")
		s.setRules("acme", "anonymous", "allow both dev/%c/#")
		s.setRules("", "role:all", "allow both dev/%c/#")
		s.checkEndings(func(method string) bool { return method != "ldap" })
	})
}

// TestLDAPIdentityEndsUnderTraffic is the column of TestIdentityEndsUnderTraffic that needs a real directory.
func TestLDAPIdentityEndsUnderTraffic(t *testing.T) {
	t.Parallel()
	c, entries := NewCluster(t, Options{Nodes: 1, Flags: cheap}), office()
	for _, group := range []string{"all", "tenant-acme"} {
		entries += fmt.Sprintf("\ndn: cn=%s,%s\nobjectClass: posixGroup\ngidNumber: 600\n", group, ldapGroups)
	}
	server := startSlapdWith(t, c, "overlay ppolicy\n", entries)
	directory, err := ldap.DialURL("ldaps://"+server.secure, ldap.DialWithTLSConfig(c.ClientTLS))
	c.must(err)
	defer directory.Close()
	c.must(directory.Bind("cn=mqcluster,"+ldapSuffix, "secret"))
	s := &trafficSite{Node: c.Nodes[0], directory: directory}
	s.edit(func(file keys) {
		file["auth"].(keys)["sources"] = keys{"order": []string{"ldap"}, "remember": "1s", "timeout": "15s", "ldap": keys{
			"url": "ldaps://" + server.secure, "ca_file": server.ca, "base_dn": ldapPeople, "group_base_dn": ldapGroups,
			"tenant_group_prefix": "tenant-", "bind_dn": "uid=svc," + ldapPeople, "password_file": c.file("svc.password", "pw-svc"),
		}}
	})
	s.apply()
	s.addTenants("acme")
	s.checkEndings(func(method string) bool { return method == "ldap" })
}

func (s *trafficSite) checkEndings(selects func(method string) bool) {
	for _, ending := range identityEndings() {
		for _, method := range ending.methods {
			if !selects(method) {
				continue
			}
			d := &trafficDevice{trafficSite: s, method: method, tenant: "acme", name: "acme." + ending.name + "." + method + "-meters"}
			if ending.undo == nil {
				d.tenant = ""
			}
			d.issue()
			d.checkEnding(ending)
		}
	}
}

// issue gives the device new credentials.
func (d *trafficDevice) issue() {
	if d.login = d.as(d.name); !slices.Contains([]string{"http", "ldap", "anonymous"}, d.method) {
		d.putUser(d.tenant, d.name, "all")
	}
	switch d.method {
	case "certificate":
		settings, _ := d.tenantCertificate(d.tenant, d.name)
		d.login = login{address: d.named, tls: settings}
	case "ldap":
		d.addAccount()
		for _, group := range []string{"all", "tenant-acme"} {
			change := ldap.NewModifyRequest(fmt.Sprintf("cn=%s,%s", group, ldapGroups), nil)
			change.Add("memberUid", []string{d.name})
			d.cluster.must(d.directory.Modify(change))
		}
	case "jwt":
		d.login.pass = d.issuer.token(d.t, keys{"sub": d.name})
	case "http":
		d.login.pass = "product-key"
	case "anonymous":
		d.login = login{address: d.guest, tls: d.cluster.ClientTLS}
	}
}

func (d *trafficDevice) dn() string { return fmt.Sprintf("uid=%s,%s", d.name, ldapPeople) }

func (d *trafficDevice) addAccount() {
	entry := ldap.NewAddRequest(d.dn(), nil)
	entry.Attribute("objectClass", []string{"account", "simpleSecurityObject"})
	entry.Attribute("userPassword", []string{d.login.pass})
	d.cluster.must(d.directory.Add(entry))
}

func (d *trafficDevice) connect(o rawmqtt.Connect) *Client {
	d.t.Helper()
	if d.method != "scram" {
		return d.login.must(d.t, o)
	}
	raw, _ := d.dialForScram(d.t, d.name)
	raw.AutoAck = true
	if ack, _, _, believes := scramExchange(d.t, raw, o, d.name, d.login.pass); !believes {
		d.t.Fatalf("%s is answered %v", d.name, ack)
	}
	return &Client{Client: raw, t: d.t}
}

func (d *trafficDevice) checkEnding(ending identityEnding) {
	t, options, topic, prefix := d.t, rawmqtt.Connect{Version: 4, ClientID: d.name}, "dev/"+d.name+"/", ""
	if d.method == "scram" {
		options = persistent(d.name, 3600)
	}
	if d.tenant != "" {
		prefix = "tenants/acme/"
	}
	device, service := d.connect(options), d.deviceOf("").must(t, clean("service"))
	device.Sub(rawmqtt.Sub(topic+"command", 1))
	service.Sub(rawmqtt.Sub(prefix+topic+"reading", 1))
	var traffic sync.WaitGroup
	var acknowledged, commands int
	received := map[string]bool{}
	began := make(chan struct{})
	notify := sync.OnceFunc(func() { close(began) })
	traffic.Go(func() {
		defer notify()
		acknowledged, commands = exchangeUntilClosed(device, service, topic, prefix, received, notify)
	})
	<-began
	ending.end(d)
	if traffic.Wait(); acknowledged == 0 || commands == maxExchanges {
		t.Fatalf("%s: %d readings were acknowledged, and the connection took %d commands", d.name, acknowledged, commands)
	}
	for i, p := range service.Messages(acknowledged, patience) {
		if string(p.Payload) != fmt.Sprint(i) {
			t.Fatalf("%s: acknowledged reading %d is lost", d.name, i)
		}
	}
	if ending.undo == nil { // A move ends the session, and the device returns in the tenant.
		d.connect(options)
		d.cluster.succeeds(d.adminOf("acme").ShowSession(inprocess.Context(t), d.name))
		return
	}
	d.login.isNotAdmitted(t, d.name)
	ending.undo(d)
	for device = d.connect(options); len(received) < commands; {
		received[string(device.Messages(1, patience)[0].Payload)] = true
	}
	d.cluster.must(device.Close())
}

const maxExchanges = 2000

// exchangeUntilClosed has the service send a command and the device a reading, until the device's connection closes. It
// returns how many of each were acknowledged, and notes the commands that the device has received.
func exchangeUntilClosed(device, service *Client, topic, prefix string, received map[string]bool, afterReading func()) (readings, commands int) {
	for commands < maxExchanges {
		payload := fmt.Append(nil, commands)
		if _, err := service.PublishAcked(rawmqtt.Publish{Topic: prefix + topic + "command", Payload: payload, QoS: 1, ID: service.next()}); err != nil {
			break
		}
		commands++
		if _, err := device.PublishAcked(rawmqtt.Publish{Topic: topic + "reading", Payload: payload, QoS: 1, ID: device.next()}); err != nil {
			break
		}
		readings++
		afterReading()
		if p, err := device.Read(patience); err == nil {
			received[string(p.Payload)] = true
		}
		time.Sleep(min(time.Duration(commands)*time.Millisecond/4, 100*time.Millisecond)) // Some endings take seconds.
	}
	rest, _ := device.AwaitClose(time.Second) // The caller notices if it stays open.
	for _, p := range rest {
		if p.Type == rawmqtt.PUBLISH {
			received[string(p.Payload)] = true
		}
	}
	return readings, commands
}
