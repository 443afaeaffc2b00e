//go:build linux

package servers

import (
	"crypto/tls"
	"crypto/x509"
	"encoding/csv"
	"errors"
	"fmt"
	"regexp"
	"strings"
	"time"

	"github.com/mqcluster/mqcluster/test/support/rawmqtt"
	"github.com/mqcluster/mqcluster/test/support/require"
	"github.com/mqcluster/mqcluster/test/support/testcert"
)

// generatedPassword finds the password in what a command has printed.
var generatedPassword = regexp.MustCompile(`(?m)^[A-Za-z0-9]{20}$`)

// fetch copies a directory of root on the first server to the administrator's machine.
func (c *customer) fetch(dir string) {
	c.local(c.sshCommand("root") + " " + c.address("a") + " tar -c " + dir + " | tar -x")
}

// withFiles returns an account that has nothing but a password and the files in a fetched directory.
func (c *customer) withFiles(dir, name, password string) account {
	c.t.Helper()
	dir, roots := c.dir+"/"+dir+"/", x509.NewCertPool()
	roots.AppendCertsFromPEM(readFile(c.t, dir+"ca.pem"))
	cert, err := tls.LoadX509KeyPair(dir+name+".pem", dir+name+".key")
	require.NoError(c.t, err)
	return account{name, password, c.operator.address, deviceTLS(roots, cert)}
}

// sheetPasswords returns the names and passwords that the import has written.
func (c *customer) sheetPasswords() [][]string {
	rows, err := csv.NewReader(strings.NewReader(c.local("tail -n +2 secrets/passwords.csv"))).ReadAll()
	require.NoError(c.t, err)
	return rows
}

func (c *customer) checkRefused(a account) {
	c.t.Helper()
	if _, _, err := a.login(c.t.Context(), rawmqtt.Connect{}); !errors.Is(err, errRefused) {
		c.t.Fatalf("want %s refused, got %v", a.name, err)
	}
}

// checkReceives reads the client's next message.
func (c *customer) checkReceives(client *rawmqtt.Client, topic string) {
	c.t.Helper()
	p, err := client.Read(patience)
	if err != nil || p.Topic != topic {
		c.t.Fatalf("want a message on %s, got %v, %v", topic, p, err)
	}
	require.NoError(c.t, client.Ack(p))
}

// checkClosed waits until the cluster closes a connection.
func (c *customer) checkClosed(client *rawmqtt.Client) {
	c.t.Helper()
	if p, err := client.Read(patience); err == nil || errors.Is(err, rawmqtt.ErrTimeout) {
		c.t.Errorf("want the connection closed, got %v, %v", p, err)
	}
	_ = client.Close() // The cluster's end is closed already.
}

// addDevices adds further rows to the page's sheet, and starts them as meters.
func (p *task) addDevices(further int) {
	sheet := []byte(p.example("csv"))
	for i := range further {
		sheet = fmt.Appendf(sheet, "new-%d,,room %[1]d\n", i)
	}
	p.put("a", "/root/devices.csv", sheet)
	for range 2 {
		p.run("sh scene=import")
		p.run("sh scene=permit")
	}
	p.fetch("secrets")
	rows := p.sheetPasswords()
	if len(rows) != further+2 {
		p.t.Fatalf("%d passwords for %d devices", len(rows), further+2)
	}
	for i, row := range rows[2:] {
		p.meters.start(newMeter(p.withFiles("secrets", row[0], row[1]), i))
	}

	reader, device := p.loginOperator(), p.connect(p.withFiles("secrets", rows[0][0], rows[0][1]))
	_, err := reader.Subscribe(1, rawmqtt.Sub("readings/#", 1))
	require.NoError(p.t, err)
	for _, topic := range []string{"readings/water-2/flow", "readings/water-1/flow"} {
		_, err = device.PublishAcked(rawmqtt.Publish{Topic: topic, Payload: []byte("1"), QoS: 1, ID: 1})
		require.NoError(p.t, err)
	}
	p.checkReceives(reader, "readings/water-1/flow")
	require.NoError(p.t, errors.Join(reader.Disconnect(0), device.Disconnect(0)))
}

// explainOfflineDevice gives a device the faults of the page, and cures them as the page says.
func (p *task) explainOfflineDevice() {
	valve := p.valves[0]
	show := func() string { return p.run("sh scene=show") }
	visit := func(leave func(*rawmqtt.Client) error, reason string) {
		require.NoError(p.t, leave(p.connect(valve)))
		p.awaitOn("a", "mqcluster device show valve-1 | grep '^state  *offline'")
		if out := show(); strings.Contains(out, "refused") {
			p.t.Errorf("a refusal is shown after a login:\n%s", out)
		} else {
			p.shows(out, reason)
		}
	}
	leave := func(client *rawmqtt.Client) error {
		// The command stays queued, because it is not acknowledged. Unread, it would turn the close into a reset.
		_, err := client.Read(patience)
		return errors.Join(err, client.Disconnect(0))
	}
	visit(func(client *rawmqtt.Client) error {
		_, err := client.Read(patience)
		return errors.Join(err, client.Close())
	}, "connection closed without DISCONNECT")

	mistyped := valve
	mistyped.password = "mistyped"
	p.checkRefused(mistyped)
	p.shows(show(), "wrong password")
	visit(leave, "the client sent DISCONNECT")

	for _, fault := range []struct{ cause, text, cure string }{
		{"mqcluster user disable valve-1", "the user is disabled", p.example("mqcluster user enable", "NAME", valve.name)},
		{"mqcluster user expire valve-1 1s; sleep 2", "the user has expired", p.example("mqcluster user expire", "NAME", valve.name)},
		{"mqcluster ban add user valve-1", "banned", p.example("mqcluster ban list") + " | grep valve-1; mqcluster ban remove user valve-1"},
	} {
		p.on("a", fault.cause)
		p.checkRefused(valve)
		p.shows(show(), fault.text)
		p.on("a", fault.cure)
		visit(leave, "the client sent DISCONNECT")
	}

	expired := valve
	lastYear := x509.Certificate{NotBefore: time.Now().AddDate(-1, 0, 0), NotAfter: time.Now().Add(-time.Hour)}
	expired.tls = deviceTLS(testcert.Pool(p.ca), p.issue(valve.name, lastYear, &p.ca))
	if _, _, err := expired.login(p.t.Context(), rawmqtt.Connect{}); err == nil {
		p.t.Error("an expired certificate gets in")
	}
	p.awaitOn("a", "mqcluster device show valve-1 | grep ^refused")
	p.shows(show(), "certificate expired")

	stranger := valve
	stranger.name = "valve-9"
	p.checkRefused(stranger)
	p.shows(p.run("sh scene=problems"), "unknown user")
}

func (p *task) replaceAndRetire() {
	old := p.valves[0]
	p.run("mqcluster cert revoke")
	password := generatedPassword.FindString(p.run("sh scene=replace"))
	p.fetch("secrets")
	p.checkRefused(old)
	client := p.connect(p.withFiles("secrets", old.name, password))
	p.checkReceives(client, "command/valve-1") // It was queued in Mosquitto.
	require.NoError(p.t, client.Disconnect(0))

	retired := p.valves[1] // It logs in with nothing but a certificate from the site's CA.
	client = p.connect(retired)
	p.checkReceives(client, "command/valve-2")
	p.run("sh scene=retire")
	p.checkClosed(client)
	p.checkRefused(retired)
	if out := p.on("a", "mqcluster device list; mqcluster session list"); strings.Contains(out, retired.name) {
		p.t.Errorf("the retired device is still listed:\n%s", out)
	}
	// A retired device stays in the sheet, which must remain importable.
	if out := p.on("a", "mqcluster cert revoke --user water-2"); !strings.HasPrefix(out, "all certificates that the cluster's CA issued") {
		p.t.Errorf("beside the site's own CA, the revocation says: %s", out)
	}
	p.on("a", p.quote("tasks/add-devices.md", "(?s)```sh scene=import\n(.*?)```"))
	p.run("mqcluster user enable")
	require.NoError(p.t, p.connect(retired).Disconnect(0))
}

func (p *task) admitContractor() {
	p.run("sh scene=permit")
	password := generatedPassword.FindString(p.run("sh scene=add"))
	p.run("sh scene=issue")
	p.fetch("contractor")
	contractor := p.withFiles("contractor", "contractor", password)
	if left := time.Until(contractor.tls.Certificates[0].Leaf.NotAfter); left.Round(time.Hour) != 7*24*time.Hour {
		p.t.Errorf("the certificate is valid for %v", left)
	}

	// The rules for all clients would let the contractor read command/contractor, and the retained version of the broker.
	p.on("a", "mqcluster acl add '*' 'allow receive $SYS/#'")
	client := p.connect(contractor)
	_, err := client.Subscribe(1, rawmqtt.Sub("$SYS/#", 0), rawmqtt.Sub("building1/#", 1), rawmqtt.Sub("command/contractor", 1), rawmqtt.Sub("building2/#", 1))
	require.NoError(p.t, err)
	for _, topic := range []string{"building1/door", "command/contractor", "building2/door"} {
		p.publish(topic, "open")
	}
	p.checkReceives(client, "building2/door")
	p.on("a", "mqcluster acl remove '*' 'allow receive $SYS/#'")
	if out, _ := p.try("a", p.example("mqcluster acl explain")); !strings.HasPrefix(out, "denied") {
		p.t.Errorf("the check says: %s", out)
	}

	p.run("mqcluster user expire", "14d", "2s")
	p.checkClosed(client)
	p.checkRefused(contractor)
	p.run("mqcluster user expire")
	p.run("sh scene=issue", "--ttl 7d", "--ttl 14d --force")
	p.fetch("contractor")
	contractor = p.withFiles("contractor", "contractor", password)
	client = p.connect(contractor)
	p.run("mqcluster user disable")
	p.checkClosed(client)
	p.checkRefused(contractor)
}

func (p *task) renewCertificates() {
	// One certificate from each CA is due.
	row := p.sheetPasswords()[0]
	p.on("a", "mqcluster cert issue "+row[0]+" --dir secrets --force --ttl 20s")
	p.fetch("secrets")
	water, valve := p.withFiles("secrets", row[0], row[1]), p.valves[2]
	aged := x509.Certificate{NotBefore: time.Now().AddDate(-1, 0, 0), NotAfter: time.Now().AddDate(0, 0, 7)}
	valve.tls = deviceTLS(testcert.Pool(p.ca), p.issue(valve.name, aged, &p.ca))
	visit := func(a account) { require.NoError(p.t, p.connect(a).Disconnect(0)) }
	visit(water)
	visit(valve)
	due := p.example("mqcluster device list")
	p.await("both devices are listed", func() error {
		if out := p.on("a", due); !strings.Contains(out, water.name) || !strings.Contains(out, valve.name) {
			return errors.New(out)
		}
		return nil
	})

	expiry := water.tls.Certificates[0].Leaf.NotAfter
	time.Sleep(time.Until(expiry.Add(time.Second))) // Only the renewed certificate can then log in.
	out := p.run("sh scene=renew")
	if p.shows(out, "renewed"); !strings.Contains(out, water.name) || !strings.Contains(out, "\n1 renewed,") {
		p.t.Errorf("want only %s renewed", water.name)
	}
	p.run("sh scene=issue")
	p.fetch("secrets")
	visit(p.withFiles("secrets", water.name, water.password))
	visit(p.withFiles("secrets", valve.name, valve.password))
	if out := p.on("a", due); strings.Contains(out, valve.name) {
		p.t.Errorf("the device is still listed:\n%s", out)
	}

	// The renewed certificate lasts a minute. On a busy machine, its expiry would end the connection during the apply.
	p.on("a", "mqcluster cert issue "+water.name+" --dir secrets --force")
	p.fetch("secrets")

	// The next check sees that the cluster presents this certificate.
	cert, key := p.newServerCertificate()
	p.module.write("imported/server.pem", string(cert))
	p.module.write("imported/server.key", string(key))
	connected := p.connect(p.withFiles("secrets", water.name, water.password))
	p.inModule(p.example("sh scene=server"))
	require.NoError(p.t, errors.Join(connected.Ping(), connected.Disconnect(0)))
}
