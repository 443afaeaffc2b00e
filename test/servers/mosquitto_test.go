//go:build linux

package servers

import (
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"errors"
	"fmt"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/test/support/rawmqtt"
	"github.com/mqcluster/mqcluster/test/support/require"
	"github.com/mqcluster/mqcluster/test/support/testcert"
)

const (
	// mosquittoHost has the address that becomes the floating one.
	mosquittoHost = "j"
	// brokerName is the only name in the server's certificate. The clients verify it, but do not look it up.
	brokerName = "mqtt.example.org"

	mosquittoTLS = `cafile /etc/mosquitto/certs/ca.pem
certfile /etc/mosquitto/certs/server.pem
keyfile /etc/mosquitto/certs/server.key
require_certificate true
`
	// Debian's mosquitto.conf turns on persistence, and includes this.
	mosquittoConf = `allow_anonymous false
password_file /etc/mosquitto/passwd
acl_file /etc/mosquitto/acl
max_queued_messages 200000
sys_interval 1
listener 1883
listener 8883
` + mosquittoTLS + `listener 8884
use_identity_as_username true
` + mosquittoTLS

	mosquittoACL = `user backend
topic read data/#

user operator
topic write command/#
topic readwrite building1/#
topic readwrite building2/#
topic read readings/#
topic readwrite tariff
topic read $SYS/#

pattern write data/%u
pattern read command/%u
`
)

// customer is a site with one Mosquitto, its own CA, meters, and three empty servers.
type customer struct {
	*lab
	module   *site
	meters   *meters
	ca       tls.Certificate
	server   tls.Certificate // the one that the clients must be shown
	operator account
	valves   [3]account // They are switched off, and a command waits for each. The everyday tasks work on them.
	started  time.Time

	connectors int // $SYS counts them as clients, as Mosquitto does its bridges.
}

func newCustomer(t *testing.T, devices int) *customer {
	l := newLab(t, "abc"+mosquittoHost)
	c := &customer{lab: l, module: l.newSite("abc"), started: time.Now()}
	c.meters = &meters{lab: l, owed: map[string]bool{}, received: map[string]bool{}}
	c.ca = c.issue("Site CA", x509.Certificate{IsCA: true, BasicConstraintsValid: true, KeyUsage: x509.KeyUsageCertSign}, nil)
	c.operator = c.newAccount("operator", "8883")
	all := []*meter{{account: c.newAccount("backend", "8883"), filter: "data/#", readOnly: true}}
	for i := range devices {
		all = append(all, newMeter(c.newAccount(fmt.Sprint("meter-", i), []string{"8883", "8884", "1883"}[i%3]), i))
	}
	all[2].filter = "command/#" // The ACL file must withhold the others' commands.
	c.valves = [...]account{c.newAccount("valve-1", "8883"), c.newAccount("valve-2", "8884"), c.newAccount("valve-3", "8883")}
	passwords := fmt.Appendf(nil, "operator:%s\nvalve-1:%s\nvalve-3:%s\n", c.operator.password, c.valves[0].password, c.valves[2].password)
	for _, m := range all {
		if m.password != "" {
			passwords = fmt.Appendf(passwords, "%s:%s\n", m.name, m.password)
		}
	}
	ca, _ := testcert.PEM(t, c.ca)
	cert, key := c.newServerCertificate()
	for name, content := range map[string][]byte{
		"conf.d/site.conf": []byte(mosquittoConf), "acl": []byte(mosquittoACL), "passwd": passwords,
		"certs/ca.pem": ca, "certs/server.pem": cert, "certs/server.key": key,
	} {
		l.put(mosquittoHost, "/etc/mosquitto/"+name, content)
	}
	l.on(mosquittoHost, "mosquitto_passwd -U /etc/mosquitto/passwd; systemctl enable --now mosquitto")
	l.on(mosquittoHost, "mosquitto_pub -h 127.0.0.1 -u operator -P "+c.operator.password+" -q 1 -r -t tariff -m night")
	for _, valve := range c.valves {
		client := c.connect(valve)
		_, err := client.Subscribe(1, rawmqtt.Sub("command/"+valve.name, 1))
		require.NoError(t, errors.Join(err, client.Disconnect(0)))
		c.publish("command/"+valve.name, "open")
	}
	l.installPackage(mosquittoHost, "DEB")
	c.meters.start(all[0])
	c.meters.awaitEach("the backend subscribes", func(m *meter) bool { return m.online.Load() })
	for _, m := range all[1:] {
		c.meters.start(m)
	}
	c.check("Mosquitto")
	return c
}

func newMeter(a account, number int) *meter {
	return &meter{account: a, filter: "command/" + a.name, sleeps: number%5 == 0}
}

func (c *customer) issue(name string, template x509.Certificate, issuer *tls.Certificate) tls.Certificate {
	template.Subject = pkix.Name{CommonName: name}
	if template.NotAfter.IsZero() {
		template.NotBefore, template.NotAfter = time.Now().Add(-time.Hour), time.Now().AddDate(1, 0, 0)
	}
	return testcert.Issue(c.t, &template, issuer)
}

func (c *customer) newServerCertificate() (cert, key []byte) {
	c.server = c.issue(brokerName, x509.Certificate{DNSNames: []string{brokerName}}, &c.ca)
	return testcert.PEM(c.t, c.server)
}

func (c *customer) newAccount(name, port string) account {
	a := account{name: name, address: c.floating() + ":" + port}
	if port != "8884" {
		a.password = "secret-of-" + name
	}
	if port != "1883" {
		a.tls = deviceTLS(testcert.Pool(c.ca), c.issue(name, x509.Certificate{}, &c.ca))
	}
	return a
}

func deviceTLS(roots *x509.CertPool, own ...tls.Certificate) *tls.Config {
	return &tls.Config{ServerName: brokerName, RootCAs: roots, Certificates: own, CurvePreferences: []tls.CurveID{tls.X25519}}
}

// quote returns the first group of a pattern in a page of the manual, with the lab's addresses.
func (c *customer) quote(page, pattern string) string {
	c.t.Helper()
	m := regexp.MustCompile(pattern).FindSubmatch(readFile(c.t, "../../docs/"+page))
	if m == nil {
		c.t.Fatalf("%s has nothing that matches %s", page, pattern)
	}
	return strings.ReplaceAll(string(m[1]), "10.0.0.", c.network)
}

const mosquittoGuide = "guides/migrate-mosquitto.md"

// follow runs a block of the guide in the module's directory, with pairs of strings replaced.
func (c *customer) follow(scene string, pairs ...string) {
	c.t.Helper()
	out := c.inModule(strings.NewReplacer(pairs...).Replace(c.quote(mosquittoGuide, "(?s)```sh scene="+scene+"\n(.*?)```")))
	// The guide names the one line of Debian's configuration that has no equivalent.
	if strings.Count(out, ": not supported: ") != strings.Count(out, ": not supported: log_dest file") {
		c.t.Errorf("the import does not support this site:\n%s", out)
	}
	c.t.Logf("%v: followed %q", time.Since(c.started).Round(time.Second), scene)
}

// inModule runs commands of the manual on the administrator's machine, in the module's directory.
func (c *customer) inModule(commands string) string {
	c.t.Helper()
	options := strings.NewReplacer("ssh -F", "-F", "-l root", "").Replace(c.sshCommand("root"))
	return c.local(fmt.Sprintf(`set -o pipefail; cd %s
		export CHECKPOINT_DISABLE=1 TF_INPUT=0 TF_CLI_CONFIG_FILE=/dev/null TF_CLI_ARGS=-no-color TF_CLI_ARGS_apply=-auto-approve
		ssh() { command ssh %s "$@"; }; scp() { command scp %[2]s "$@"; }; terraform() { "$TOFU" "$@"; }
		%s`, c.module.root, options, commands))
}

// check judges a step from the devices' network. It leaves a command queued for each sleeping meter, for the next check.
func (c *customer) check(step string) {
	c.t.Helper()
	delivered := c.checkMessages(step)
	c.meters.woken.Store(false)
	c.meters.awaitEach(step+": the meters fall asleep", func(m *meter) bool { return m.online.Load() != m.sleeps })
	c.checkMonitor(step)
	c.checkRefusals(step)
	c.sendCommands()
	c.t.Logf("%v: %s: all %d acknowledged messages have arrived", time.Since(c.started).Round(time.Second), step, delivered)
}

// checkMessages has the sleeping meters log in, and every meter send a reading and get a command.
func (c *customer) checkMessages(step string) int {
	c.t.Helper()
	since := c.meters.sequence.Load()
	c.meters.paused.Store(false)
	c.meters.woken.Store(true)
	c.meters.awaitEach(step+": the meters report", func(m *meter) bool { return m.readOnly || m.lastReport.Load() > since })
	c.sendCommands()
	return c.meters.awaitDelivery(step)
}

func (c *customer) loginOperator() *rawmqtt.Client {
	c.t.Helper()
	client, _, err := c.operator.login(c.t.Context(), rawmqtt.Connect{CleanStart: true})
	require.NoError(c.t, err)
	if !client.Conn.(*tls.Conn).ConnectionState().PeerCertificates[0].Equal(c.server.Leaf) {
		c.t.Error("the broker does not present the site's current certificate")
	}
	return client
}

// connect logs in with a persistent session.
func (c *customer) connect(a account) *rawmqtt.Client {
	c.t.Helper()
	client, _, err := a.login(c.t.Context(), rawmqtt.Connect{KeepAlive: 3600}) // It sends no pings while a long command runs.
	require.NoError(c.t, err)
	return client
}

// publish sends a message as the operator.
func (c *customer) publish(topic, payload string) {
	c.t.Helper()
	client := c.loginOperator()
	_, err := client.PublishAcked(rawmqtt.Publish{Topic: topic, Payload: []byte(payload), QoS: 1, ID: 1})
	require.NoError(c.t, errors.Join(err, client.Disconnect(0)))
}

func (c *customer) sendCommands() {
	c.t.Helper()
	client := c.loginOperator()
	for _, m := range c.meters.all[1:] {
		_, err := c.meters.publish(client, m.name, "command/"+m.name)
		require.NoError(c.t, err)
	}
	require.NoError(c.t, client.Disconnect(0))
}

// checkMonitor reads the retained message from Mosquitto's time, and the number of clients in $SYS.
func (c *customer) checkMonitor(step string) {
	c.t.Helper()
	client, connected := c.loginOperator(), 1+c.connectors
	for _, m := range c.meters.all {
		if !m.sleeps {
			connected++
		}
	}
	const count = "$SYS/broker/clients/connected"
	_, err := client.Subscribe(1, rawmqtt.Sub("tariff", 0), rawmqtt.Sub(count, 0))
	require.NoError(c.t, err)
	got := map[string]string{}
	c.await(step+": the monitor", func() error {
		require.NoError(c.t, client.Ping())
		if p, err := client.Read(time.Second); err == nil {
			got[p.Topic] = string(p.Payload)
		}
		if got["tariff"] != "night" || got[count] != fmt.Sprint(connected) {
			return fmt.Errorf("it has %v, with %d clients", got, connected)
		}
		return nil
	})
	require.NoError(c.t, client.Disconnect(0))
}

func (c *customer) checkRefusals(step string) {
	c.t.Helper()
	wrongPassword, noCertificate := c.operator, c.operator
	wrongPassword.password, noCertificate.tls = "mistyped", deviceTLS(testcert.Pool(c.ca))
	if _, _, err := wrongPassword.login(c.t.Context(), rawmqtt.Connect{CleanStart: true}); !errors.Is(err, errRefused) {
		c.t.Errorf("%s: a wrong password gets %v", step, err)
	}
	if _, _, err := noCertificate.login(c.t.Context(), rawmqtt.Connect{CleanStart: true}); err == nil {
		c.t.Errorf("%s: a client without a certificate gets in", step)
	}
}
