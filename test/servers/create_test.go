//go:build linux

package servers

import (
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"net"
	"net/http"
	"os"
	"regexp"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/mqcluster/mqcluster/test/support/require"
)

// tutorial returns the first group of each match in the tutorial, with the lab's addresses.
func (l *lab) tutorial(pattern string) (found []string) {
	page := strings.NewReplacer("10.0.0.", l.network, "mqtt.example.org", l.floating()).Replace(string(readFile(l.t, "../../docs/get-started/cluster.md")))
	for _, m := range regexp.MustCompile(pattern).FindAllStringSubmatch(page, -1) {
		found = append(found, m[1])
	}
	return found
}

// TestCreate follows the tutorial with Terraform.
func TestCreate(t *testing.T) {
	t.Parallel()
	l := newLab(t, "abc")
	s := l.newSite("abc")
	s.write("site.auto.tfvars", l.tutorial("(?s)```hcl\n(.*?)```")[0])
	delete(s.vars, "hosts")
	delete(s.vars, "address")

	const secret = "secret-of-the-webhook"
	var calls atomic.Int32
	webhook, err := net.Listen("tcp", l.network+"100:0")
	require.NoError(t, err)
	defer webhook.Close()
	mux := http.NewServeMux()
	mux.HandleFunc("/"+secret, func(http.ResponseWriter, *http.Request) { calls.Add(1) })
	go func() { _ = http.Serve(webhook, mux) }()
	s.write("webhook.url", fmt.Sprintf("http://%s/%s\n", webhook.Addr(), secret))
	s.vars["alarm_webhook"] = map[string]any{"url_file": "webhook.url"}
	recipient := l.local(fmt.Sprintf("dpkg-deb --extract '%s' new && new/usr/bin/mqcluster backup keygen backup.key | grep -o 'age1[a-z0-9]*' | head -n 1", os.Getenv("DEB")))
	s.vars["backup"] = map[string]any{"directory": "/mnt/share", "recipient": recipient, "keep": 3}

	out := s.must(s.terraform("apply", "-auto-approve"))
	t.Log(out)
	l.checkVoters("abc")
	if got := s.output("endpoint"); got != l.floating()+":8883" {
		t.Errorf("the endpoint is %s", got)
	}
	state := string(readFile(t, s.root+"/terraform.tfstate"))
	for _, text := range []string{secret, "MQ1.", "PRIVATE KEY", l.on("a", "cat /etc/mqcluster/ca.passphrase")} {
		if strings.Contains(state+out, text) {
			t.Errorf("the state or the output has %q", text)
		}
	}
	checkDashboard(s)
	for _, name := range []string{"a", "b", "c"} {
		l.awaitOn(name, "ls /mnt/share/*.mqb && mqcluster doctor --strict >&2")
		if got := l.on(name, "ps -o user= -C haproxy | sort -u | xargs"); got != "haproxy root" {
			t.Errorf("HAProxy on %s runs as %s", name, got)
		}
	}
	before := calls.Load()
	if l.on("b", "mqcluster alarm test"); calls.Load() == before {
		t.Error("the webhook was not called")
	}

	tr := l.startTraffic(l.admit(l.floating()))
	if got := l.on("a", "mqcluster session list --prefix quiet-0 -o json"); !strings.Contains(got, `"`+l.network+"100:") {
		t.Errorf("the node does not see the device's address: %s", got)
	}
	tr.undisturbed("an apply without a change", func() {
		if steps := s.apply(); len(steps) > 0 {
			t.Errorf("an apply without a change has the steps %v", steps)
		}
	})
	tr.survives("the holder's cable", func() { l.unplug(l.holder()) })
	tr.finish()
}

// checkDashboard logs in as the outputs say.
func checkDashboard(s *site) {
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(readFile(s.t, s.output("ca_file")))
	transport := &http.Transport{TLSClientConfig: &tls.Config{RootCAs: roots}, DisableKeepAlives: true}
	body := fmt.Sprintf(`{"token":%q}`, s.local(s.output("dashboard_login_command")))
	response, err := (&http.Client{Transport: transport}).Post(s.output("dashboard_url")+"/v1/session", "application/json", strings.NewReader(body))
	require.NoError(s.t, err)
	defer response.Body.Close()
	if response.StatusCode != http.StatusOK {
		s.t.Errorf("the login to the dashboard: %s", response.Status)
	}
}

func TestInterruptedCreation(t *testing.T) {
	t.Parallel()
	l := newLab(t, "abc")
	s := l.newSite("abc")
	s.program, s.vars["ssh_command"] = "terraform", l.sshCommand("root")
	interrupted := s.applyWithInterruptions()
	for _, step := range []string{"create on a", "join on b", "join on c", "endpoint on a", "endpoint on c", "connect on a"} {
		if !slices.Contains(interrupted, step) {
			t.Errorf("%s was not interrupted", step)
		}
	}
	l.checkVoters("abc")
	l.startTraffic(l.admit(l.floating())).finish()
}

// TestByHand follows the tutorial without Terraform, as root in root's home.
func TestByHand(t *testing.T) {
	t.Parallel()
	l := newLab(t, "abc")
	l.followTutorial("DEB", l.tutorial("(?s)```yaml\n(.*?)```")[0])
	install := l.tutorial(`(?m)^(mqcluster endpoint install .*)$`)[0]
	l.on("b", "nft 'add table ip wall; add chain ip wall in { type filter hook input priority 0; }; add rule ip wall in ip protocol 112 drop'")
	l.on("a", install)
	if _, err := l.try("b", install); !strings.Contains(fmt.Sprint(err), "IP protocol 112") || len(l.holders()) != 1 {
		t.Errorf("with VRRP blocked, %v hold the address: %v", l.holders(), err)
	}
	l.on("b", "! grep mqcluster /etc/haproxy/haproxy.cfg")
	l.on("b", "nft flush ruleset; "+install)
	l.on("c", install+"; "+install)
	tr := l.startTraffic(l.admit(l.floating()))
	tr.survives("endpoint remove on the holder", func() { l.on(l.holder(), "mqcluster endpoint remove") })
	tr.finish()
}

// followTutorial creates a cluster with init and join, from the package that a variable of the Makefile names. config is
// the file of host a.
func (l *lab) followTutorial(variable, config string) {
	l.t.Helper()
	commands := l.tutorial(`(?m)^(mqcluster (?:init|join) (?:.*\\\n)+.*)$`)
	var token string
	for i, name := range []string{"a", "b", "c"} {
		l.installPackage(name, variable)
		own := strings.NewReplacer("id: a", "id: "+name, l.address("a")+":", l.address(name)+":")
		l.put(name, "/etc/mqcluster/mqcluster.yaml", []byte(own.Replace(config)))
		command := "runuser -u mqcluster -- " + strings.Replace(commands[i], "MQ1.…", token, 1)
		if variable != "DEB" { // The file of the previous release has other values than the flags.
			command, _, _ = strings.Cut(command, " --node")
		}
		if out := l.on(name, command); token == "" {
			token = regexp.MustCompile(`MQ1\.[\w.-]+`).FindString(out)
		}
		l.on(name, "systemctl start mqcluster")
	}
}

// TestPackageWithBootstrap starts the packaged service on empty disks, as configuration management does.
func TestPackageWithBootstrap(t *testing.T) {
	t.Parallel()
	l := newLab(t, "abc")
	names := []string{"a", "b", "c"}
	for _, name := range names {
		l.installPackage(name, "DEB")
	}
	if _, err := l.try("a", "systemctl start mqcluster"); err == nil || l.on("a", "systemctl show --value -p SubState mqcluster") != "failed" {
		t.Errorf("without a node, the service must fail once: %v", err)
	}
	secret := l.on("a", "mqcluster secret")
	for _, name := range names {
		l.put(name, "/etc/mqcluster/mqcluster.yaml", fmt.Appendf(nil,
			"node: {id: %s}\nbootstrap: {secret_file: secret, peers: [%s1:7883, %[2]s2:7883, %[2]s3:7883]}\n", name, l.network))
		l.on(name, "echo '"+secret+"' | install -m 600 -o mqcluster /dev/stdin /etc/mqcluster/secret; systemctl enable --now --no-block mqcluster")
	}
	for _, name := range names {
		l.awaitOn(name, "mqcluster status --check && ! mqcluster status | grep non-voter")
	}
	l.checkVoters("abc")
}

// TestTwoRoomsWithOwnBalancer uses the rpm, zones, a witness, a further listener and no floating address.
func TestTwoRoomsWithOwnBalancer(t *testing.T) {
	t.Parallel()
	l := newLab(t, "abc")
	s := l.newSite("abc")
	for _, name := range []string{"a", "b", "c"} {
		// The database of Debian's rpm knows none of the dependencies.
		l.put(name, "/usr/local/bin/rpm", []byte("#!/bin/sh\nexec /usr/bin/rpm --nodeps \"$@\"\n"))
	}
	s.vars["package"], s.vars["address"] = os.Getenv("RPM"), nil
	s.vars["zones"], s.vars["witness"] = map[string]string{"a": "east", "b": "west", "c": "gate"}, "c"
	s.vars["balancers"] = []string{l.network + "20/32"}
	s.vars["settings"] = map[string]any{"listeners": []any{
		map[string]any{"kind": "tls", "address": ":8883"}, map[string]any{"kind": "wss", "address": "0.0.0.0:8884"},
	}}
	s.apply()
	l.checkVoters("abc")
	for _, m := range l.status("a").Members {
		if m.Witness != (m.Node == "c") || m.Zone != s.vars["zones"].(map[string]string)[m.Node] {
			t.Errorf("node %+v", m)
		}
	}
	if got := l.on("a", "/usr/bin/rpm --query mqcluster; grep -c "+l.network+"20/32 /etc/mqcluster/mqcluster.yaml"); !strings.HasSuffix(got, "\n2") || len(l.holders()) > 0 {
		t.Errorf("got %q, and the holders %v", got, l.holders())
	}
	at := l.admit(l.address("a"), l.address("b"))
	tr := l.startTraffic(at)

	s.vars["address"] = l.floating()
	tr.undisturbed("adding a floating address", func() { s.apply() })
	l.on("a", "ss -Hltn src "+l.floating()+":8884 | grep .")
	l.on("c", "! systemctl is-active keepalived")
	checkDashboard(s)

	for _, address := range []any{nil, l.network + "11"} {
		s.vars["address"] = address
		s.refuses("the devices use the floating address " + l.floating())
	}
	s.vars["address"] = nil
	tr.undisturbed("removing the floating address", func() {
		l.on("a", "mqcluster endpoint remove")
		l.on("b", "mqcluster endpoint remove")
		s.apply()
	})
	if holders := l.holders(); len(holders) > 0 {
		t.Errorf("%v still hold the address", holders)
	}
	tr.finish()
}
