//go:build linux

package harness

import (
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/go-ldap/ldap/v3"

	"github.com/mqcluster/mqcluster/test/support/inprocess"
	"github.com/mqcluster/mqcluster/test/support/rawmqtt"
)

// TrafficSite is a node with some ways of logging in.
type TrafficSite struct {
	*Node
	Issuer       *TokenIssuer
	Registry     *DeviceRegistry
	Directory    *ldap.Conn
	Named, Guest string // listeners that take the user from a certificate, and that admit anonymous clients into acme
}

// trafficDevice is one cell of TestIdentityEndsUnderTraffic. Its user and its client ID have the same name.
type trafficDevice struct {
	*TrafficSite
	method, tenant, name string
	login                Login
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
		{"withdraw-key", []string{"jwt"}, func(d *trafficDevice) { d.Issuer.Rotate(d.T) }, (*trafficDevice).issue},
		{"refuse", []string{"http"}, func(d *trafficDevice) { d.Registry.Revoked.Store(d.name, true) }, func(d *trafficDevice) { d.Registry.Revoked.Clear() }},
		{"refuse", []string{"ldap"}, func(d *trafficDevice) { d.Cluster.Must(d.Directory.Del(ldap.NewDelRequest(d.dn(), nil))) }, (*trafficDevice).addAccount},
		{"move", users[:3], run("tenant move acme --user NAME --discard-queues --yes"), nil},
	}
}

func (s *TrafficSite) CheckEndings(selects func(method string) bool) {
	for _, ending := range identityEndings() {
		for _, method := range ending.methods {
			if !selects(method) {
				continue
			}
			d := &trafficDevice{TrafficSite: s, method: method, tenant: "acme", name: "acme." + ending.name + "." + method + "-meters"}
			if ending.undo == nil {
				d.tenant, d.name = "", strings.TrimPrefix(d.name, "acme.")
			}
			d.issue()
			d.checkEnding(ending)
		}
	}
}

// issue gives the device new credentials.
func (d *trafficDevice) issue() {
	if d.login = d.As(d.name); !slices.Contains([]string{"http", "ldap", "anonymous"}, d.method) {
		d.PutUser(d.tenant, d.name, "all")
	}
	switch d.method {
	case "certificate":
		settings, _ := d.TenantCertificate(d.tenant, d.name)
		d.login = Login{Address: d.Named, TLS: settings}
	case "ldap":
		d.addAccount()
		for _, group := range []string{"all", "tenant-acme"} {
			change := ldap.NewModifyRequest(fmt.Sprintf("cn=%s,%s", group, LDAPGroups), nil)
			change.Add("memberUid", []string{d.name})
			d.Cluster.Must(d.Directory.Modify(change))
		}
	case "jwt":
		d.login.Pass = d.Issuer.Token(d.T, Fields{"sub": d.name})
	case "http":
		d.login.Pass = "product-key"
	case "anonymous":
		d.login = Login{Address: d.Guest, TLS: d.Cluster.ClientTLS}
	}
}

func (d *trafficDevice) dn() string { return fmt.Sprintf("uid=%s,%s", d.name, LDAPPeople) }

func (d *trafficDevice) addAccount() {
	entry := ldap.NewAddRequest(d.dn(), nil)
	entry.Attribute("objectClass", []string{"account", "simpleSecurityObject"})
	entry.Attribute("userPassword", []string{d.login.Pass})
	d.Cluster.Must(d.Directory.Add(entry))
}

func (d *trafficDevice) connect(o rawmqtt.Connect) *Client {
	d.T.Helper()
	if d.method != "scram" {
		return d.login.Must(d.T, o)
	}
	raw, _ := d.DialForScram(d.T, d.name)
	raw.AutoAck = true
	if ack, _, _, believes := scramExchange(d.T, raw, o, d.name, d.login.Pass); !believes {
		d.T.Fatalf("%s is answered %v", d.name, ack)
	}
	return &Client{Client: raw, T: d.T}
}

func (d *trafficDevice) checkEnding(ending identityEnding) {
	t, options, topic, prefix := d.T, rawmqtt.Connect{Version: 4, ClientID: d.name}, "dev/"+d.name+"/", ""
	if d.method == "scram" {
		options = Persistent(d.name, 3600)
	}
	if d.tenant != "" {
		prefix = "tenants/acme/"
	}
	device, service := d.connect(options), d.DeviceOf("").Must(t, Clean("service"))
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
	for i, p := range service.Messages(acknowledged, Patience) {
		if string(p.Payload) != fmt.Sprint(i) {
			t.Fatalf("%s: acknowledged reading %d is lost", d.name, i)
		}
	}
	if ending.undo == nil { // A move ends the session, and the device returns in the tenant.
		d.connect(options)
		d.Cluster.Succeeds(d.AdminOf("acme").ShowSession(inprocess.Context(t), d.name))
		return
	}
	d.login.IsNotAdmitted(t, d.name)
	ending.undo(d)
	for device = d.connect(options); len(received) < commands; {
		received[string(device.Messages(1, Patience)[0].Payload)] = true
	}
	d.Cluster.Must(device.Close())
}

const maxExchanges = 2000

// exchangeUntilClosed has the service send a command and the device a reading, until the device's connection closes. It
// returns how many of each were acknowledged, and notes the commands that the device has received.
func exchangeUntilClosed(device, service *Client, topic, prefix string, received map[string]bool, afterReading func()) (readings, commands int) {
	for commands < maxExchanges {
		payload := fmt.Append(nil, commands)
		if _, err := service.PublishAcked(rawmqtt.Publish{Topic: prefix + topic + "command", Payload: payload, QoS: 1, ID: service.Next()}); err != nil {
			break
		}
		commands++
		if _, err := device.PublishAcked(rawmqtt.Publish{Topic: topic + "reading", Payload: payload, QoS: 1, ID: device.Next()}); err != nil {
			break
		}
		readings++
		afterReading()
		if p, err := device.Read(Patience); err == nil {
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
