//go:build linux

package servers

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/mqcluster/mqcluster/test/support/rawmqtt"
	"github.com/mqcluster/mqcluster/test/support/require"
	"github.com/mqcluster/mqcluster/test/support/transcript"
)

// mountShare mounts one directory at /mnt/share of a host, as a file server would provide it.
func (l *lab) mountShare(name string) {
	l.t.Helper()
	require.NoError(l.t, os.MkdirAll(l.dir+"/share", 0o755))
	tree, err := unix.OpenTree(unix.AT_FDCWD, l.dir+"/share", unix.OPEN_TREE_CLONE|unix.OPEN_TREE_CLOEXEC)
	require.NoError(l.t, err)
	pid, err := l.machines[name].PID()
	require.NoError(l.t, err)
	// No program of Debian 12 attaches a mount in another namespace, and a Go program cannot enter one.
	moveMount := fmt.Sprintf(`syscall(%d, 3, $from = "", %d, $to = "/mnt/share", %d) == 0 or die $!`, unix.SYS_MOVE_MOUNT, unix.AT_FDCWD, unix.MOVE_MOUNT_F_EMPTY_PATH)
	cmd := exec.Command("nsenter", "--target", strconv.Itoa(pid), "--mount", "/usr/bin/perl", "-e", moveMount)
	cmd.ExtraFiles, cmd.Stderr = []*os.File{os.NewFile(uintptr(tree), "share")}, os.Stderr
	require.NoError(l.t, errors.Join(cmd.Run(), cmd.ExtraFiles[0].Close()))
}

// TestHardenedServers has hosts with a limit on SSH logins, a /var without programs, and one share for their backups.
func TestHardenedServers(t *testing.T) {
	t.Parallel()
	l := newLab(t, "abc")
	s := l.newSite("abc")
	names := []string{"a", "b", "c"}
	for _, name := range names {
		l.mountShare(name)
		l.on(name, "mount --bind /var /var && mount -o remount,bind,noexec /var")
	}
	recipient := l.local(`dpkg-deb --extract "$DEB" new && new/usr/bin/mqcluster backup keygen backup.key | grep -o 'age1[a-z0-9]*' | head -n 1`)
	s.vars["backup"] = map[string]any{"directory": "/mnt/share", "recipient": recipient}
	l.on("b", "useradd --system agent; useradd --system mqcluster")
	s.refuses("share the backup directory /mnt/share, but their users mqcluster have different numbers")
	l.on("b", "userdel mqcluster")

	for _, name := range names {
		l.on(name, "ufw limit 22/tcp && ufw allow from "+l.network+"0/30 && ufw allow 8883/tcp && ufw allow 443/tcp && ufw logging off && ufw --force enable")
	}
	s.apply()
	for _, name := range names {
		l.awaitOn("a", "ls /mnt/share/*-"+name+"-*.mqb")
		l.on(name, "! /var/cache/mqcluster/package/root/usr/bin/mqcluster version")
	}
	at := l.admit(l.floating())
	tr := l.startTraffic(at)

	mutual := map[string]any{"require_client_cert": true}
	s.vars["settings"] = map[string]any{"listeners": []any{
		map[string]any{"kind": "tls", "address": ":8883", "tls": mutual}, map[string]any{"kind": "tls", "address": ":443", "tls": mutual},
	}}
	tr.withoutWills("adding port 443", func() { s.apply() })
	at.Addresses = []string{l.floating() + ":443"}
	require.NoError(t, logInSixTimes(t.Context(), at))
	tr.finish()
}

// logInSixTimes gives each node behind the load balancer its turn.
func logInSixTimes(ctx context.Context, at transcript.Endpoint) error {
	for i := range 6 {
		client, err := (&fleet{at: at}).connect(ctx, rawmqtt.Connect{ClientID: fmt.Sprint("login-", at.Username, i), CleanStart: true})
		if err != nil {
			return err
		}
		defer client.Close()
	}
	return nil
}

// issue writes NAME.pem and NAME.key into the module's directory. The issuer is the site's CA in ca.pem, which is created first.
func (s *site) issue(name, alternativeNames string) {
	s.t.Helper()
	s.local(fmt.Sprintf(`cd %s; new='openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 365'
		[ -e ca.key ] || $new -subj /CN=plant -keyout ca.key -out ca.pem
		$new -subj /CN=%[2]s -CA ca.pem -CAkey ca.key -addext basicConstraints=CA:FALSE -addext subjectAltName=%[3]s -keyout %[2]s.key -out %[2]s.pem`,
		s.root, name, alternativeNames))
}

// useOwnCA gives the listener the site's certificates, and returns how the user dev connects, without its password.
func (s *site) useOwnCA() transcript.Endpoint {
	s.t.Helper()
	s.issue("server", "IP:"+s.floating())
	s.issue("dev", "DNS:dev")
	s.vars["settings"] = map[string]any{"listeners": []any{map[string]any{"kind": "tls", "address": ":8883", "tls": map[string]any{
		"require_client_cert": true, "client_ca_file": "ca.pem", "cert_file": "server.pem", "key_file": "server.key",
	}}}}
	cert, err := tls.LoadX509KeyPair(s.root+"/dev.pem", s.root+"/dev.key")
	require.NoError(s.t, err)
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(readFile(s.t, s.root+"/ca.pem"))
	return transcript.Endpoint{Addresses: []string{s.floating() + ":8883"}, Username: "dev", TLS: &tls.Config{RootCAs: roots, Certificates: []tls.Certificate{cert}}}
}

func wantTexts(t *testing.T, out string, texts ...string) {
	t.Helper()
	for _, text := range texts {
		if !strings.Contains(strings.Join(strings.Fields(out), " "), text) {
			t.Errorf("want %q in:\n%s", text, out)
		}
	}
}

// wantTrustedCertificate makes handshakes while change runs. Those with a node that restarts may fail in other ways.
func wantTrustedCertificate(t *testing.T, at transcript.Endpoint, change func()) {
	t.Helper()
	ctx, cancel := context.WithCancel(t.Context())
	var polling sync.WaitGroup
	defer polling.Wait()
	defer cancel()
	polling.Go(func() {
		accepted := 0
		for ; ctx.Err() == nil; time.Sleep(100 * time.Millisecond) { // paces the handshakes
			conn, err := (&tls.Dialer{Config: at.TLS}).DialContext(ctx, "tcp", at.Addresses[0])
			if err == nil {
				accepted++
				_ = conn.Close()
			} else if _, isUntrusted := errors.AsType[*tls.CertificateVerificationError](err); isUntrusted {
				t.Errorf("after %d good handshakes: %v", accepted, err)
				return
			}
		}
		if accepted == 0 {
			t.Error("no handshake has succeeded")
		}
	})
	change()
}

// TestSiteWithItsOwnFiles keeps a CA, a certificate and the users beside the module, and makes the usual mistakes with them.
func TestSiteWithItsOwnFiles(t *testing.T) {
	t.Parallel()
	l := newLab(t, "abc")
	s := l.newSite("abc")
	at := s.useOwnCA()
	settings, siteCA := s.vars["settings"].(map[string]any), string(readFile(t, s.root+"/ca.pem"))
	settings["apply"] = map[string]any{"file": "users.yaml"}
	const good = "users: {dev: {password_file: 密码/dev 1}, guest: {password_file: guest}}\nacls: {'*': ['allow both #']}\n"
	s.write("users.yaml", good)
	guest := at
	at.Password, guest.Username, guest.Password = "password-of-dev", "guest", "first-password"
	s.write("guest", guest.Password)
	s.refuses("密码/dev 1, which apply.file names, cannot be read")
	l.local("mkdir " + s.root + "/密码")
	s.write("密码/dev 1", at.Password)
	wantTexts(t, s.preview(), "a: listeners["+l.address("a")+":8883].tls.client_ca_file is added", "step 1: create on a")
	s.apply()
	require.NoError(t, logInSixTimes(t.Context(), guest))
	tr := l.startTraffic(at)
	if steps := s.apply(); len(steps) > 0 || string(readFile(t, s.root+"/ca.pem")) != siteCA {
		t.Fatalf("the site's ca.pem was overwritten, or the second apply has the steps %v", steps)
	}

	if problems := l.on("a", "mqcluster problems --kind tls"); strings.Contains(problems, l.network) {
		t.Errorf("the module's own handshakes count as refused devices:\n%s", problems)
	}

	tr.undisturbed("refused changes", func() {
		s.vars["setings"] = settings
		delete(s.vars, "settings")
		s.refuses("devices would be locked out")
		s.vars["allow_lockout"] = true
		s.refuses("is removed, and the module has no variable setings")
		delete(s.vars, "allow_lockout")
		s.vars["settings"] = settings
		delete(s.vars, "setings")

		s.write("ca.pem", string(readFile(t, s.output("ca_file"))))
		s.refuses("devices would be locked out")
		s.write("ca.pem", siteCA)

		s.write("users.yaml", strings.Replace(good, "both #", "both other/#", 1))
		s.refuses("clients lose access through apply.file")
		s.write("users.yaml", good)

		s.issue("server", "DNS:intranet.example.org")
		s.refuses("devices would be locked out")
		s.issue("server", "IP:"+l.floating()+",DNS:renewed.example.org")

		for _, name := range []string{"a", "b", "c"} {
			l.on(name, "echo http://"+l.network+"100:1/ | tee /home/hook.url >/etc/hook.url; chmod 600 /etc/hook.url")
		}
		s.vars["alarm_webhook"] = map[string]any{"url_file": "/etc/hook.url"}
		s.refuses("the user mqcluster cannot read /etc/hook.url")
		s.vars["alarm_webhook"] = map[string]any{"url_file": "/home/hook.url"}
		s.refuses("its unit has ProtectHome")
		delete(s.vars, "alarm_webhook")
	})

	t.Log("a certificate and a password are replaced while a host is down")
	old := guest
	guest.Password = "second-password"
	s.write("guest", guest.Password)
	settings["limits"] = map[string]any{"max_subscriptions": 2_000_000}
	out := s.preview()
	wantTexts(t, out, `~ "server.pem" = (sensitive value)`, "~ guest = (sensitive value)", "+ max_subscriptions = 2000000",
		"b: the file server.pem is written", "c: limits.max_subscriptions is added", "0 added, 1 changed", "update on c")
	if all := out + string(readFile(t, s.root+"/terraform.tfstate")); strings.Contains(all, "-password") || strings.Contains(out, "ca.pem") {
		t.Errorf("a password or an unchanged file is shown:\n%s", all)
	}
	down := l.status("a").Leader
	tr.survives("the leader's power", func() { l.powerOff(down) })
	l.awaitOn(l.other(down), "mqcluster status -o json | grep node_down")
	settings["log"] = map[string]any{"format": "json"}
	s.refuses("this change would restart, add or remove a node")
	delete(settings, "log")
	tr.undisturbed("replacing files", func() { s.apply() })
	guest.TLS = at.TLS.Clone()
	guest.TLS.ServerName = "renewed.example.org"
	if require.NoError(t, logInSixTimes(t.Context(), guest)); logInSixTimes(t.Context(), old) == nil {
		t.Error("the old password still works")
	}
	l.boot(down)
	l.awaitStandby(down)
	if steps := s.apply(); !slices.Equal(steps, []string{"update on " + down}) {
		t.Errorf("after the host's return, the steps are %v", steps)
	}
	require.NoError(t, logInSixTimes(t.Context(), guest))
	tr.finish()

	t.Log("a listener with another certificate is inserted before that of the devices")
	s.issue("apps", "DNS:apps.example.org")
	s.vars["server_names"] = []string{"apps.example.org"}
	settings["listeners"] = append([]any{map[string]any{"kind": "tls", "address": ":8884", "tls": map[string]any{
		"cert_file": "apps.pem", "key_file": "apps.key",
	}}}, settings["listeners"].([]any)...)
	wantTrustedCertificate(t, guest, func() { s.apply() })

	t.Log("only the node can tell that a variable of its environment is missing")
	s.write("users.yaml", strings.Replace(good, "password_file: guest", "password_env: GUEST", 1))
	s.fails("the apply ends with the alarm apply_failed")
	s.write("users.yaml", good)

	s.write("ca.pem", string(readFile(t, s.output("ca_file"))))
	s.vars["allow_lockout"] = true
	if s.apply(); logInSixTimes(t.Context(), guest) == nil {
		t.Error("allow_lockout did not let the change through")
	}
	s.write("ca.pem", siteCA)
	delete(s.vars, "allow_lockout")
	s.apply()
	require.NoError(t, logInSixTimes(t.Context(), guest))
}

// TestPlanHidesTokens needs no host, because a plan contacts none.
func TestPlanHidesTokens(t *testing.T) {
	t.Parallel()
	s := newLab(t, "").newSite("abc")
	s.vars["settings"] = map[string]any{"auth": map[string]any{"sources": map[string]any{"http": map[string]any{
		"url": "https://" + s.network + `100/?a="&key=t0ken`, "fields": []string{"a=]", "key=t0ken"}, "token_file": "bearer",
	}}}}
	s.write("bearer", "t0ken")
	for _, s.program = range []string{s.program, "terraform"} {
		out := s.must(s.terraform("plan"))
		if wantTexts(t, out, `url = "(hidden)"`, "bearer = (sensitive value)"); strings.Contains(out, "t0ken") {
			t.Errorf("the plan has the token:\n%s", out)
		}
	}
}

// TestUpgradeOfTheModule starts with the module and the package of the previous release, and keeps the variables and the state.
func TestUpgradeOfTheModule(t *testing.T) {
	t.Parallel()
	l := newLab(t, "abc")
	s := l.newSite("abc")
	here, err := os.Getwd()
	require.NoError(t, err)
	l.local(fmt.Sprintf(`mkdir new && mv %s/*.tf %[1]s/*.sh new && cp "$PREVIOUS_DEB" mqcluster.deb
		git -C '%[2]s/../..' archive 6414ea11:deploy/terraform/roots/servers | tar -x -C %[1]s`, s.root, here))
	at := s.useOwnCA()
	at.Password, s.vars["package"] = "password-of-dev", l.dir+"/mqcluster.deb"
	s.apply()
	l.on("a", "echo "+at.Password+" | mqcluster user add dev --stdin; mqcluster acl set user:dev 'allow both #'")
	tr := l.startTraffic(at)
	before, holder := l.status("a"), l.holder()

	l.local("cp new/* " + s.root)
	if steps := s.apply(); len(steps) > 0 {
		t.Errorf("the new module with the old package has the steps %v", steps)
	}
	l.local(`cp "$DEB" mqcluster.deb`)
	tr.withoutWills("the upgrade", func() { s.apply() })
	for i, m := range l.status("a").Members {
		if m.Level <= before.Members[i].Level {
			t.Errorf("node %s was not upgraded: %+v", m.Node, m)
		}
	}
	if steps := s.apply(); len(steps) > 0 || l.holder() != holder {
		t.Errorf("the address has moved, or a second apply has the steps %v", steps)
	}
	require.NoError(t, logInSixTimes(t.Context(), at))
	tr.finish()
}
