//go:build linux

package dashboard

import (
	"crypto/ed25519"
	"crypto/rand"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/test/support/setup"
)

// The jobs that are about files: backups, the applied file, and a listener's certificate.

func manageRunSchedule(s manageSite, b *browser) {
	backups := func() int {
		files, _ := filepath.Glob(filepath.Join(s.saves, "*.mqb"))
		return len(files)
	}
	before := backups()
	b.manageOpen("Run now " + s.n.Name)
	b.submit(nil)
	b.see(".toast", "is starting a backup")
	await(b.t, "the requested backup", func() bool { return backups() > before })
}

// manageCutOff makes the next response end cleanly before its result, as a proxy or a stopping node can.
const manageCutOff = `(real => {
	window.fetch = async (address, init) => {
		const response = await real(address, init);
		if (address !== '/v1/backup-file') return response;
		window.fetch = real;
		const text = await response.text();
		return new Response(text.slice(0, text.lastIndexOf('event: backup')), { headers: response.headers });
	};
	return true;
})(window.fetch.bind(window))`

func manageDownloadBackup(s manageSite, b *browser) {
	t, dir := b.t, b.t.TempDir()
	s.cli(s.n, "user", "add", "in-the-backup", "--no-password")
	b.manageOpen("Back up now")
	b.submit(map[string]string{"recipient": "age1mistyped"})
	b.see("dialog .fail", "is not a valid age recipient")
	key := b.download(func() { b.click("Create a key pair") })
	eval[bool](b, manageCutOff)
	b.submit(nil)
	b.see("dialog .fail", "The backup failed, and no file was saved: The connection was lost.")
	content := b.download(func() { b.submit(nil) })
	b.see("dialog h2", "The backup is complete")
	b.shot("admin-backup-complete")
	b.checkAccessible("the result of a backup")
	b.click("Close")

	keyFile, file := filepath.Join(dir, "backup.key"), filepath.Join(dir, "cluster.mqb")
	setup.Must(t, os.WriteFile(keyFile, []byte(key), 0o600))
	setup.Must(t, os.WriteFile(file, []byte(content), 0o600))
	users := s.api(s.token("admin")).want(200, s.n, "GET", "users?limit=1", "")["total"]
	out := s.run("", "restore", file, "--key-file", keyFile, "--dry-run")
	if !regexp.MustCompile(fmt.Sprintf(`(?s)CA key +included.*users +%v,`, users)).MatchString(out) {
		t.Errorf("the backup should have the CA key and %v users:\n%s", users, out)
	}
	b.goTo("admin/audit?operation=backup")
	b.seeRow(map[string]string{"By": "token duty", "Details": "with the CA key", "Outcome": "Succeeded"})
}

// managePlan previews the text of a file.
func (b *browser) managePlan(text string) {
	b.t.Helper()
	b.fill("[name=text]", text)
	b.press("main form:not([aria-busy]) [type=submit]")
}

func manageStateInGit(s manageSite, b *browser) {
	t := b.t
	s.cli(s.n, "acl", "set", "role:press", "allow publish press/#")
	s.run("secret\n", "user", "add", "press-1", "--stdin", "--role", "press", "--data-dir", s.n.Dir)
	if manageLogin(t, s.n, "press-1", "secret") == nil {
		t.Fatal("press-1 cannot log in")
	}
	b.goTo("admin/configuration")
	exported := b.download(func() { b.click("Export as YAML") })
	if want := s.cli(s.n, "export"); strings.TrimSpace(exported) != strings.TrimSpace(want) {
		t.Errorf("the download differs from the output of export:\n%.500s", exported)
	}
	b.upload("[name=file]", "cluster.yaml", exported)
	b.until("the file", `document.querySelector('[name=text]').value === `+js(exported))
	b.click("Preview")
	b.see(".preview", "The cluster already matches the file")

	edited := strings.Replace(exported, "allow publish press/#", "allow publish press/%c/#", 1)
	edited = strings.Replace(edited, "\nusers:\n", "\nusers:\n  press-2: {password_env: PRESS, roles: [press]}\n", 1)
	mistaken := strings.Replace(edited, "allow publish press/", "alow publish press/", 1)
	b.managePlan(mistaken)
	line := 1 + strings.Count(mistaken[:strings.Index(mistaken, "alow")], "\n")
	b.seeRow(map[string]string{"Line": fmt.Sprint("Line ", line), "Content": "alow publish press/%c/#"})
	b.gone("#apply")
	b.fill(`[name="env:PRESS"]`, "second")
	b.managePlan(edited)
	b.manageTiles(map[string]string{"added": "1", "changed": "1", "removed": "0"})
	b.seeRow(map[string]string{"Name": "role:press", "Action": "Change", "Details": "+ allow publish press/%c/#"})
	b.seeRow(map[string]string{"Client ID": "press-1", "Can no longer publish to": "press/"})

	// The file would now undo somebody's edit, which the preview has not shown.
	s.cli(s.n, "user", "roles", "press-1", "spare")
	b.click("Apply 2 changes")
	b.see(".preview", "the cluster has changed since the preview")
	s.manageShows("allow publish press/#", "acl", "get", "role:press")
	b.seeRow(map[string]string{"Name": "press-1", "Details": "spare -> press"})
	b.click("Apply 3 changes")
	b.see(".preview .banner.ok", "The file was applied")
	b.shot("admin-applied")
	s.manageShows("allow publish press/%c/#", "acl", "get", "role:press")
	if manageLogin(t, s.n, "press-2", "second") == nil {
		t.Error("the new user cannot log in with the supplied password")
	}
}

// managePublicListener is a listener whose certificate is not from the cluster's CA.
type managePublicListener struct {
	address, file string
	expires       time.Time
}

func manageNewPublicListener(t *testing.T) managePublicListener {
	t.Helper()
	l := managePublicListener{setup.FreeAddress(t), filepath.Join(t.TempDir(), "public.pem"), time.Now().Add(80 * 24 * time.Hour)}
	public, private, err := ed25519.GenerateKey(nil)
	setup.Must(t, err)
	cert, err := x509.CreateCertificate(rand.Reader, &x509.Certificate{
		Subject: pkix.Name{CommonName: markup}, DNSNames: []string{"mqtt.example.com"}, NotBefore: time.Now().Add(-time.Hour), NotAfter: l.expires,
	}, &x509.Certificate{Subject: pkix.Name{CommonName: "Example CA"}}, public, private)
	setup.Must(t, err)
	key, err := x509.MarshalPKCS8PrivateKey(private)
	setup.Must(t, err)
	content := slices.Concat(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: cert}), pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: key}))
	setup.Must(t, os.WriteFile(l.file, content, 0o600))
	return l
}

func managePublicCertificate(s manageSite, b *browser) {
	t := b.t
	conn, err := tls.Dial("tcp", s.public.address, &tls.Config{InsecureSkipVerify: true})
	setup.Must(t, err)
	served := sha256.Sum256(conn.ConnectionState().PeerCertificates[0].Raw)
	setup.Must(t, conn.Close())

	b.goTo("cluster/listeners")
	b.seeRow(map[string]string{"Address": s.mutualTLS, "State": "Open", "Authentication": "Certificate", "Certificate": "Cluster CA"})
	b.seeRow(map[string]string{"Address": s.n.Clients, "Protocol": "unencrypted", "Authentication": "Password or anonymous"})
	b.seeRow(map[string]string{"Address": s.n.web, "Protocol": "Dashboard and API", "Certificate": "Cluster CA"})
	row := map[string]string{
		"Listener": "public", "Address": s.public.address, "State": "Open", "Certificate": "mqtt.example.com",
		"Expires": s.public.expires.In(manageZone).Format("Jan 2, 2006"),
	}
	b.seeRow(row)
	b.manageOpen("Details public " + s.n.Name)
	for _, words := range []string{"CN=Example CA", "marquee", s.public.file, fmt.Sprintf("%x", served)} {
		b.see("dialog", words)
	}
	b.checkTextStaysText(view{name: "a listener's certificate"})

	setup.Must(t, os.WriteFile(s.public.file, []byte("not a certificate"), 0o600))
	await(t, "the node to reject the file", func() bool {
		return eval[bool](b, `fetch('/v1/listeners').then(r => r.json()).then(([node]) => node.listeners.some(l => l.rejected))`)
	})
	b.goTo("cluster/listeners")
	row["State"] = "Files rejected"
	b.seeRow(row)
	b.see(".problems", s.public.file)
	b.shot("cluster-listeners-rejected")
}
