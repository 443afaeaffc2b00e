//go:build linux

package operations

import (
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"fmt"
	"maps"
	"net"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/internal/sockets"
	"github.com/mqcluster/mqcluster/test/harness"
	"github.com/mqcluster/mqcluster/test/support/inprocess"
	"github.com/mqcluster/mqcluster/test/support/rawmqtt"
	"github.com/mqcluster/mqcluster/test/support/require"
	"github.com/mqcluster/mqcluster/test/support/testcert"
)

// siteClient is a device that logs in and goes back to sleep.
type siteClient struct {
	harness.Login
	proxied bool
}

func (d siteClient) getsIn(t *testing.T, id string) bool {
	from := "127.0.0.7"
	if d.proxied {
		from = "127.0.0.9"
	}
	conn, err := harness.DialFrom(t, from, d.Address)
	if err != nil {
		return false
	}
	defer conn.Close()
	if d.proxied {
		fmt.Fprint(conn, "PROXY TCP4 127.0.1.1 127.0.0.10 4000 8883\r\n")
	}
	if d.TLS != nil {
		conn = tls.Client(conn, d.TLS)
	}
	connect := harness.Clean(id)
	if d.User != "" {
		connect.Username, connect.Password = &d.User, &d.Pass
	}
	ack, err := rawmqtt.New(conn, 5).Connect(connect)
	return err == nil && ack.Reason == 0
}

func issueCA(t *testing.T, name string, issuer *tls.Certificate) tls.Certificate {
	return testcert.Issue(t, &x509.Certificate{
		Subject: pkix.Name{CommonName: name}, IsCA: true, BasicConstraintsValid: true, KeyUsage: x509.KeyUsageCertSign,
	}, issuer)
}

// writeChain writes certificates to NAME.pem, and the key of the first to NAME.key.
func writeChain(t *testing.T, n *harness.Node, name string, chain ...tls.Certificate) {
	var all []byte
	for _, c := range chain {
		text, _ := testcert.PEM(t, c)
		all = append(all, text...)
	}
	_, key := testcert.PEM(t, chain[0])
	require.NoError(t, os.WriteFile(n.Path(name+".pem"), all, 0o600))
	require.NoError(t, os.WriteFile(n.Path(name+".key"), key, 0o600))
}

func checkDevices(n *harness.Node, flags ...string) api.LockoutReport {
	var result api.ConfigResult
	n.DecodeCLI(&result, append([]string{"config", "apply"}, flags...)...)
	return result.Devices
}

func namedDevices(lockouts []api.Lockout) string {
	var all []string
	for _, l := range lockouts {
		all = append(all, l.Examples...)
	}
	slices.Sort(all)
	return strings.Join(slices.Compact(all), " ")
}

// securedSite has at most three devices on each listener, so that the examples of a finding name them all.
const securedSite = `
listeners:
- {kind: tls, address: '127.0.0.1:8883', proxy_from: [127.0.0.9/32], tls: {cert_file: server.pem, key_file: server.key}}
- {kind: tls, address: '127.0.0.1:8884', identity: cn, allow_unknown_users: true, ignore_username: true, tls: {client_ca_file: root.pem}}
- {kind: tls, address: '127.0.0.1:8885', tls: {require_client_cert: true, client_ca_file: both.pem}}
- {kind: tcp, address: '127.0.0.1:1883', allow_plaintext: true, allow_anonymous: true}
- {kind: tls, address: '127.0.0.1:9999'}
auth: {argon2_memory: 8MiB, sources: {order: [http], http: {emqx: true, url: '%s'}}}
`

// prepareSecuredSite writes the certificates for securedSite and its changes, and returns its devices.
func prepareSecuredSite(t *testing.T, n *harness.Node) map[string]siteClient {
	root, other := issueCA(t, "site", nil), issueCA(t, "site", nil) // Only their keys differ.
	middle, next := issueCA(t, "issuing 1", &root), issueCA(t, "issuing 2", &root)
	server := func(ca tls.Certificate, name string, own, floating byte) tls.Certificate {
		return testcert.Issue(t, &x509.Certificate{DNSNames: []string{name}, IPAddresses: []net.IP{{127, 0, 0, own}, {127, 0, 0, floating}}}, &ca)
	}
	const name = "mqtt.example.org"
	for file, chain := range map[string][]tls.Certificate{
		"root": {root}, "other": {other}, "both": {root, other},
		"server": {server(middle, name, 1, 10), middle}, "renewed": {server(next, "*.example.org", 1, 10), next},
		"bare": {server(middle, name, 1, 10)}, "foreign": {server(other, name, 1, 10)},
		"misnamed": {server(root, "intranet.example.org", 1, 10)}, "no-own": {server(root, name, 2, 10)}, "no-floating": {server(root, name, 1, 2)},
	} {
		writeChain(t, n, file, chain...)
	}
	dials := func(name string, version uint16) *tls.Config {
		return &tls.Config{RootCAs: testcert.Pool(root), ServerName: name, MaxVersion: version}
	}
	presents := func(cn string, ca *tls.Certificate) *tls.Config {
		c := &tls.Config{RootCAs: n.Cluster.ClientTLS.RootCAs, ServerName: "127.0.0.1"}
		if ca != nil {
			cert := testcert.Issue(t, &x509.Certificate{Subject: pkix.Name{CommonName: cn}}, ca)
			cert.Certificate = append(cert.Certificate, ca.Leaf.Raw)
			c.Certificates = []tls.Certificate{cert}
		}
		return c
	}
	at := func(port string, c *tls.Config, user, password string) siteClient {
		return siteClient{Login: harness.Login{Address: "127.0.0.1:" + port, TLS: c, User: user, Pass: password}}
	}
	user, password := harness.User, harness.Password
	return map[string]siteClient{
		"by-name":   at("8883", dials(name, 0), user, password),
		"by-ip":     at("8883", dials("127.0.0.1", tls.VersionTLS12), user, password),
		"proxied":   {at("8883", dials("127.0.0.10", 0), user, password).Login, true},
		"unknown":   at("8884", presents("stranger", &middle), "", ""),
		"alias":     at("8884", presents(user, &root), "somebody", "x"),
		"no-cert":   at("8884", presents("", nil), user, password),
		"first-ca":  at("8885", presents(user, &root), user, password),
		"second-ca": at("8885", presents("box", &other), user, password),
		"anonymous": at("1883", nil, "", ""),
		"backend":   at("1883", nil, "meters", "product-key"),
	}
}

func lockoutCases() []struct{ old, next, want string } {
	const server = "server.pem, key_file: server.key"
	use := func(name string) string { return strings.ReplaceAll(server, "server", name) }
	return []struct{ old, next, want string }{
		{"", "", ""},
		{server, use("renewed"), ""},
		{"root.pem", "both.pem", ""},
		{"- {kind: tcp,", "- {kind: tcp, name: renamed,", ""},
		{"- {kind: tls, address: '127.0.0.1:9999'}", "", ""},
		{"listeners:", "listeners:\n- {kind: tls, address: '127.0.0.1:9998'}", ""},
		{"127.0.0.1:1883", "0.0.0.0:1883", ""},
		{"127.0.0.9/32", "127.0.0.8/31", ""},
		{"require_client_cert: true, client_ca_file: both.pem", "", ""},
		{server, use("misnamed"), "by-name"},
		{server, use("no-own"), "by-ip"},
		{server, use("no-floating"), "proxied"},
		{server, use("bare"), "by-ip by-name proxied"},
		{server, use("foreign"), "by-ip by-name proxied"},
		{"cert_file: " + server, "", "by-ip by-name proxied"},
		{server, server + ", min_version: '1.3'", "by-ip"},
		{"127.0.0.9/32", "", "proxied"},
		{"127.0.0.9/32", "127.0.0.0/24", "by-ip by-name"},
		{"root.pem", "other.pem", "alias unknown"},
		{"both.pem", "root.pem", "second-ca"},
		{", client_ca_file: both.pem", "", "first-ca second-ca"},
		{"root.pem", "root.pem, require_client_cert: true", "no-cert"},
		{"allow_unknown_users: true,", "", "unknown"},
		{"ignore_username: true,", "", "alias"},
		{"identity: cn", "identity: san", "alias unknown"},
		{"identity: cn, allow_unknown_users: true, ignore_username: true, tls: {client_ca_file: root.pem}", "", "alias unknown"},
		{"8885',", "8885', identity: cn,", "second-ca"},
		{"allow_anonymous: true", "", "anonymous"},
		{"8883',", "8883', tenant: acme,", "by-ip by-name proxied"},
		{"order: [http]", "order: []", "backend"},
		{":1883", ":1884", "anonymous backend"},
		{"127.0.0.1:1883", "127.0.0.2:1883", "anonymous backend"},
		{"kind: tcp", "kind: ws", "anonymous backend"},
	}
}

// Each change is predicted, applied, tried by every device, and undone.
func TestLockoutMatchesWhatDevicesExperience(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		n := harness.NewCluster(t, harness.Options{Nodes: 1}).Nodes[0]
		devices := prepareSecuredSite(t, n)
		good := fmt.Sprintf(securedSite, harness.StartHTTPServer(t, &harness.DeviceRegistry{}).URL)
		write := func(text string) {
			n.Edit(func(c harness.Fields) { delete(c, "listeners"); delete(c, "auth") })
			n.Configure(func(rest string) string { return rest + text })
		}
		refused := func() string {
			defer time.Sleep(10 * time.Second) // The refusals of all cases together would lead to a ban.
			return strings.Join(slices.DeleteFunc(slices.Sorted(maps.Keys(devices)), func(id string) bool { return devices[id].getsIn(t, id) }), " ")
		}
		restore := func(after string) {
			write(good)
			if r := checkDevices(n); len(r.Lockouts)+len(r.Existing) > 0 {
				t.Errorf("going back after %s: %+v", after, r)
			}
			if got := refused(); got != "" {
				t.Fatalf("after %s, the good configuration refuses %s", after, got)
			}
		}
		restore("the start")
		for _, c := range lockoutCases() {
			name := fmt.Sprintf("%q -> %q", c.old, c.next)
			write(strings.Replace(good, c.old, c.next, 1))
			for _, r := range []api.LockoutReport{checkDevices(n, "--dry-run"), checkDevices(n)} {
				if namedDevices(r.Lockouts) != c.want || r.Checked != len(devices) {
					t.Errorf("%s: predicted %+v, want %q", name, r, c.want)
				}
			}
			if got := refused(); got != c.want {
				t.Errorf("%s: refused %q, want %q", name, got, c.want)
			}
			if r := checkDevices(n); len(r.Lockouts) > 0 {
				t.Errorf("%s, applied again: %+v", name, r)
			}
			restore(name)
		}
		writeChain(t, n, "root", issueCA(t, "overwritten", nil))
		time.Sleep(5 * time.Second)
		if said, got := namedDevices(checkDevices(n, "--dry-run").Existing), refused(); said != got || got != "alias unknown" {
			t.Errorf("after a file was overwritten, the check names %q, and %q are refused", said, got)
		}
	})
}

// serveWith configures a TLS listener at each address, with the files that writeChain has written under a name.
func serveWith(n *harness.Node, files map[string]string) {
	var listeners []any
	for _, address := range slices.Sorted(maps.Keys(files)) {
		listeners = append(listeners, harness.Fields{"kind": "tls", "address": address,
			"tls": harness.Fields{"cert_file": files[address] + ".pem", "key_file": files[address] + ".key"}})
	}
	n.Edit(func(c harness.Fields) { c["listeners"] = listeners })
}

func copyChain(t *testing.T, n *harness.Node, from, to string) {
	for _, suffix := range []string{".pem", ".key"} {
		require.NoError(t, os.WriteFile(n.Path(to+suffix), harness.FileContent(t, n.Path(from+suffix)), 0o600))
	}
}

// A reload that cannot read a certificate cannot check it. The retry must not lock devices out with the file that comes later.
func TestLockoutIsCheckedBeforeARetry(t *testing.T) {
	for name, c := range map[string]struct {
		address, file string
		isHeld        bool
	}{
		"wrong name":               {"127.0.0.1:8883", "misnamed", true},
		"wrong CA at a wider port": {"0.0.0.0:8883", "foreign", true},
		"renewal":                  {"127.0.0.1:8883", "renewed", false},
		"renewal at a wider port":  {"0.0.0.0:8883", "renewed", false},
	} {
		t.Run(name, func(t *testing.T) {
			inprocess.Test(t, func(t *testing.T) {
				n := harness.NewCluster(t, harness.Options{Nodes: 1}).Nodes[0]
				device := prepareSecuredSite(t, n)["by-name"]
				serveWith(n, map[string]string{"127.0.0.1:8883": "server"})
				n.Apply()
				device.Must(t, harness.Clean("meter")).Close()
				serveWith(n, map[string]string{c.address: "late"})
				n.RefusesCLI([]string{"config", "apply"}, "late.pem")
				time.Sleep(10 * time.Second) // Several retries find no files first.
				copyChain(t, n, c.file, "late")
				time.Sleep(3 * time.Minute) // Retries are up to a minute apart, and the outcome must last for several.
				if !device.getsIn(t, "meter") {
					t.Fatal("the retry has locked the device out")
				}
				if !c.isHeld {
					harness.Says(t, n.CLI("config", "apply", "--dry-run"), "no changes")
					return
				}
				harness.Says(t, n.CLI("alarm", "list", "-o", "json"), "listener_closed", "its new files are not used", "meter", "reload or restart")
				harness.Says(t, n.CLI("config", "apply", "--yes"), "files read again", "be locked out", "was applied anyway")
				if device.getsIn(t, "meter") {
					t.Error("the second apply has not put the files into use")
				}
			})
		})
	}
}

func TestLockoutHoldsBackOnlyItsOwnListener(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		n := harness.NewCluster(t, harness.Options{Nodes: 1}).Nodes[0]
		device := prepareSecuredSite(t, n)["by-name"]
		serveWith(n, map[string]string{"127.0.0.1:8883": "server", "127.0.0.1:8884": "server"})
		n.Apply()
		device.Must(t, harness.Clean("meter")).Close()
		serveWith(n, map[string]string{"127.0.0.1:8883": "late", "127.0.0.1:8884": "later"})
		n.RefusesCLI([]string{"config", "apply"}, "late.pem")
		copyChain(t, n, "misnamed", "late")
		copyChain(t, n, "renewed", "later")
		time.Sleep(3 * time.Minute) // Retries are up to a minute apart, and the outcome must last for several.
		if out := n.CLI("config", "apply", "--dry-run"); !strings.Contains(out, "tls-8883") || strings.Contains(out, "tls-8884") {
			t.Errorf("only the listener with the wrong name should be left to change:\n%s", out)
		}
	})
}

func TestLockoutKnowsSleepingDevicesOfOtherNodes(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		c := harness.NewCluster(t, harness.Options{TLS: ",name=main"})
		a, b, dead := c.Nodes[0], c.Nodes[1], c.Nodes[2]
		for _, id := range []string{"", "forgotten", "m1", "m2", "m3"} {
			require.NoError(t, dead.Connect(harness.Clean(id)).Close())
		}
		time.Sleep(time.Second)
		a.CLI("device", "forget", "forgotten")
		c.KillAll()
		a.Start()
		b.Start()
		a.WaitReady(harness.Patience)
		b.WaitReady(harness.Patience)
		b.Connect(harness.Clean("awake"))
		a.Edit(func(c harness.Fields) {
			c["listeners"].([]any)[0].(harness.Fields)["kind"] = "wss"
		})
		harness.Says(t, a.CLI("config", "apply", "--dry-run"), "listener main: kind: tls -> wss",
			`5 devices (1 connected), such as "$user/`+harness.User+`", "awake", "m1", would be locked out`)
	})
}

func TestLockoutKnowsImportedDevicesBeforeTheyWake(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		n := harness.NewCluster(t, harness.Options{Nodes: 1}).Nodes[0]
		dir := t.TempDir()
		harness.ReplaceFile(t, dir+"/mosquitto.db", harness.FileContent(t, "../../../migrate/mosquitto/testdata/v6.db"))
		harness.ReplaceFile(t, dir+"/passwd", []byte("meter:$7$101$"+strings.Repeat("A", 16)+"$"+strings.Repeat("A", 86)+"==\n"))
		harness.ReplaceFile(t, dir+"/mosquitto.conf", []byte("allow_anonymous true\npersistence true\npersistence_location "+dir+"/\npassword_file "+dir+"/passwd\n"))
		n.CLI("import", "mosquitto", "--config", dir+"/mosquitto.conf")
		sessions := strings.Count(n.CLI("session", "list", "-o", "json"), `"client"`)
		if report := checkDevices(n, "--dry-run"); sessions == 0 || report.Checked != sessions+1 || len(report.Lockouts) > 0 {
			t.Fatalf("without a change, and with %d sessions: %+v", sessions, report)
		}
		n.Edit(func(c harness.Fields) { c["listeners"] = c["listeners"].([]any)[1:] })
		if found := checkDevices(n, "--dry-run").Lockouts; len(found) != 1 || found[0].Devices != sessions+1 || found[0].Examples[0] != "$user/meter" {
			t.Errorf("without one of the listeners: %v", found)
		}
	})
}

func TestLockoutOfJWTLogins(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		issuer := harness.TokenIssuer{File: t.TempDir() + "/keys.json"}
		issuer.Rotate(t)
		n := harness.NewCluster(t, harness.Options{Nodes: 1, Flags: []string{
			"--auth.jwt.jwks-file", issuer.File, "--auth.jwt.issuer", "https://login.example.org", "--auth.jwt.audience", "mqtt",
		}}).Nodes[0]
		gateway := siteClient{Login: harness.Login{Address: n.Plain, User: "gw7", Pass: issuer.Token(t, nil)}}
		gateway.Must(t, harness.Clean("gateway"))
		for _, audience := range []string{"other", "mqtt", ""} {
			n.Edit(func(c harness.Fields) {
				c["auth"].(harness.Fields)["jwt"].(harness.Fields)["audience"] = audience
				if audience == "" {
					delete(c, "auth")
				}
			})
			found := checkDevices(n, "--dry-run").Lockouts
			n.Stop()
			n.Start()
			n.WaitReady(harness.Patience)
			if got := gateway.getsIn(t, "gateway"); got != (audience == "mqtt") || got != (len(found) == 0) {
				t.Errorf("audience %q: gets in: %t, predicted %v", audience, got, found)
			}
		}
	})
}

// On the network in memory, the node cannot see who else has its port, and finds that out only after releasing it.
func TestListenerReopensAfterAFailedMove(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		n := harness.NewCluster(t, harness.Options{Nodes: 1}).Nodes[0]
		other, err := sockets.Listen(inprocess.Context(t), net.ListenConfig{}, "tcp", "127.0.0.10:1883")
		require.NoError(t, err)
		defer other.Close()
		moveTo := func(address string) {
			n.Edit(func(c harness.Fields) { c["listeners"].([]any)[1].(harness.Fields)["address"] = address })
		}
		moveTo("0.0.0.0:1883")
		n.Apply()
		device := harness.Login{Address: "127.0.0.1:1883"}
		stays := device.Must(t, harness.Clean("stays"))
		moveTo("127.0.0.10:1883")
		n.RefusesCLI([]string{"config", "apply"}, "is in use")
		time.Sleep(10 * time.Second)
		require.NoError(t, stays.Ping())
		device.Must(t, harness.Clean("new"))
		other.Close()
		time.Sleep(30 * time.Second)
		harness.Login{Address: "127.0.0.10:1883"}.Must(t, harness.Clean("moved"))
		if stays.Ping() == nil {
			t.Error("the old listener still has a client")
		}
	})
}
