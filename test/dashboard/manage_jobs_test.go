//go:build linux

package dashboard

import (
	"archive/zip"
	"crypto/tls"
	"crypto/x509"
	"encoding/csv"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/test/support/rawmqtt"
	"github.com/mqcluster/mqcluster/test/support/setup"
)

// manageZone is that of the browser.
var manageZone = time.FixedZone("UTC+8", 8*3600)

// manageLogin connects with a password, and returns nil if the node refuses it.
func manageLogin(t *testing.T, n *node, user, password string) *rawmqtt.Client {
	t.Helper()
	return manageConnect(t, n.Clients, nil, rawmqtt.Connect{ClientID: user, CleanStart: true, Username: &user, Password: &password})
}

func manageConnect(t *testing.T, address string, config *tls.Config, connect rawmqtt.Connect) *rawmqtt.Client {
	t.Helper()
	client, err := rawmqtt.Dial(t.Context(), address, config, 4)
	if err != nil {
		return nil
	}
	t.Cleanup(func() { _ = client.Close() })
	if answer, err := client.Connect(connect); err != nil || answer.Reason != 0 {
		return nil
	}
	return client
}

func manageCSV(t *testing.T, content string) [][]string {
	t.Helper()
	rows, err := csv.NewReader(strings.NewReader(strings.TrimPrefix(content, "\ufeff"))).ReadAll()
	setup.Must(t, err)
	return rows
}

func manageUnzip(t *testing.T, content string) map[string]string {
	t.Helper()
	archive, err := zip.NewReader(strings.NewReader(content), int64(len(content)))
	setup.Must(t, err)
	files := map[string]string{}
	for _, f := range archive.File {
		r, err := f.Open()
		setup.Must(t, err)
		data, err := io.ReadAll(r) // which verifies the checksum
		if err != nil || f.Mode().Perm() != 0o600 {
			t.Fatalf("%s has the mode %v: %v", f.Name, f.Mode(), err)
		}
		files[f.Name] = string(data)
	}
	return files
}

// manageColumn waits until a column of the page's table has exactly these cells.
func (b *browser) manageColumn(name string, want ...string) {
	b.t.Helper()
	b.until(fmt.Sprintf("%q in the column %s", want, name), fmt.Sprintf(`%s.map(r => r[%s]).join('\n') === %s`, rowsIn("main"), js(name), js(strings.Join(want, "\n"))))
}

func (b *browser) manageTiles(want map[string]string) {
	b.t.Helper()
	for id, figure := range want {
		b.until(id+" "+figure, fmt.Sprintf(`document.querySelector('[data-tile=%s] .figure')?.innerText === %s`, id, js(figure)))
	}
}

// manageSite is one node with cheap password hashes, a backup schedule and a listener for certificates.
type manageSite struct {
	*cluster
	n                *node
	mutualTLS, saves string
	public           managePublicListener
}

// TestAdministrationJobs does an operator's jobs from start to end.
func TestAdministrationJobs(t *testing.T) {
	s := manageSite{mutualTLS: setup.FreeAddress(t), saves: t.TempDir(), public: manageNewPublicListener(t)}
	// Nothing is restored, so the secret key of this recipient is not needed.
	s.cluster = startNodes(t, 1, "--auth.argon2_memory", "1MiB", "--auth.argon2_time", "1",
		"--listener", "tls,require_client_cert=true,identity=cn,address="+s.mutualTLS,
		"--listener", "tls,name=public,address="+s.public.address+",cert_file="+s.public.file+",key_file="+s.public.file,
		"--backup.directory", s.saves, "--backup.recipient", "age1ql3z7hjy54pw3hyww5ayyfg7zqgvc7w3j2elw8zmrj2kg5sfn9aqmcac8p")
	s.n = s.nodes[0]
	b := s.open(t)
	for _, job := range []struct {
		name string
		run  func(manageSite, *browser)
	}{
		{"500 devices from a sheet", manageSheet}, {"sheet in Korean", manageKoreanSheet}, {"contractor for a week", manageContractor},
		{"certificates due next month", manageCertificatesDue}, {"nightly backup elsewhere", manageBackups},
		{"state in git", manageStateInGit}, {"public certificate", managePublicCertificate},
	} {
		t.Run(job.name, func(t *testing.T) {
			s.t, b.t = t, t
			job.run(s, b)
		})
	}
}

// manageGBKSheet is a sheet as Chinese Excel saves it, with the columns 用户名, 角色 and 备注.
func manageGBKSheet(devices int, more ...string) string {
	const header, workshop = "\xd3\xc3\xbb\xa7\xc3\xfb,\xbd\xc7\xc9\xab,\xb1\xb8\xd7\xa2", "\xb3\xb5\xbc\xe4" // 车间
	lines := []string{header}
	for i := range devices {
		lines = append(lines, fmt.Sprintf("meter-%d,%s,", i+1, workshop))
	}
	return strings.Join(append(lines, more...), "\r\n") + "\r\n"
}

func (b *browser) managePreview(file, content, existing string) {
	b.t.Helper()
	b.upload("[name=file]", file, content)
	b.fill("[name=certs]", "on")
	b.fill("[name=existing]", existing)
	b.press("main form [type=submit]")
}

// manageImport confirms the preview, and returns the passwords and the files of the download.
func (b *browser) manageImport(label string) (passwords, files map[string]string) {
	b.t.Helper()
	b.click(label)
	b.see("main", "The import is complete")
	b.shot("admin-import-result")
	b.checkAccessible("the result of an import")
	// The credentials survive a visit to another page.
	b.goTo("admin/settings")
	b.goTo("admin/import")
	files, passwords = manageUnzip(b.t, b.download(func() { b.click("Download credentials") })), map[string]string{}
	for _, row := range manageCSV(b.t, files["passwords.csv"])[1:] {
		passwords[row[0]] = row[1]
	}
	b.click("Done")
	return passwords, files
}

func (s manageSite) acceptsCert(files map[string]string, user string) bool {
	s.t.Helper()
	pair, err := tls.X509KeyPair([]byte(files[user+".pem"]), []byte(files[user+".key"]))
	setup.Must(s.t, err)
	config := &tls.Config{Certificates: []tls.Certificate{pair}, RootCAs: x509.NewCertPool(), MinVersion: tls.VersionTLS12}
	if !config.RootCAs.AppendCertsFromPEM([]byte(files["ca.pem"])) {
		s.t.Fatal("the download has no CA")
	}
	return manageConnect(s.t, s.mutualTLS, config, rawmqtt.Connect{ClientID: user, CleanStart: true}) != nil
}

func manageSheet(s manageSite, b *browser) {
	t := b.t
	s.run("first\n", "user", "add", "gateway", "--stdin", "--data-dir", s.n.Dir)
	b.goTo("admin/users")
	b.click("Import a device sheet")
	b.managePreview("faulty.csv", manageGBKSheet(500, "meter-7,,", "8.9E+19,,", "gateway,edge,"), "update")
	b.manageTiles(map[string]string{"added": "500", "changed": "1", "refused": "2"})
	b.seeRow(map[string]string{"Row": "502", "Outcome": "Refused", "Details": "Row 8 has the same name"})
	b.seeRow(map[string]string{"Row": "503", "Outcome": "Refused", "Details": "into a number"})
	b.seeRow(map[string]string{"Row": "504", "User": "gateway", "Outcome": "To change", "Details": "New roles and certificate"})
	b.seeRow(map[string]string{"Row": "2", "User": "meter-1", "Outcome": "To add", "Roles": "车间"})
	b.see(".preview", "read as GB18030")
	b.see(".preview .banner.warning", "车间")
	b.gone("#start-import")

	b.managePreview("devices.csv", manageGBKSheet(500, "gateway,edge,"), "keep")
	b.manageTiles(map[string]string{"added": "500", "changed": "0", "skipped": "1", "refused": "0"})
	passwords, files := b.manageImport("Import 500 users")
	if len(passwords) != 500 || len(files) != 1002 {
		t.Fatalf("the download has %d passwords and %d files", len(passwords), len(files))
	}
	for _, user := range []string{"meter-1", "meter-50", "meter-51", "meter-333", "meter-500"} {
		if manageLogin(t, s.n, user, passwords[user]) == nil || !s.acceptsCert(files, user) {
			t.Errorf("%s cannot log in with the downloaded credentials", user)
		}
	}
	if manageLogin(t, s.n, "gateway", "first") == nil {
		t.Error("the user that was skipped has lost its password")
	}

	// The remedy for a lost download.
	b.managePreview("again.csv", manageGBKSheet(2), "replace")
	b.seeRow(map[string]string{"User": "meter-2", "Details": "New password and certificate"})
	newPasswords, newFiles := b.manageImport("Import 2 users")
	if manageLogin(t, s.n, "meter-2", newPasswords["meter-2"]) == nil || !s.acceptsCert(newFiles, "meter-2") {
		t.Error("the replaced credentials are refused")
	}
	if manageLogin(t, s.n, "meter-2", passwords["meter-2"]) != nil || s.acceptsCert(files, "meter-2") {
		t.Error("the lost credentials still work")
	}

	b.goTo("admin/audit?operation=user")
	b.seeRow(map[string]string{"By": "token duty", "Operation": "user/import", "Object": "501 users", "Details": "500 added, 0 changed, 0 unchanged, 1 skipped, 500 passwords generated"})
	recorded := s.cli(s.n, "audit", "list", "-o", "json") + s.n.Log()
	for user, password := range passwords {
		if strings.Contains(recorded, password) || strings.Contains(recorded, strings.Split(files[user+".key"], "\n")[1]) {
			t.Fatalf("a secret of %s is in the audit log or the server log", user)
		}
	}
	manageUserList(b)
	manageForgetsCredentials(s, b)
}

// manageKoreanSheet imports a file whose bytes are valid in several encodings.
func manageKoreanSheet(s manageSite, b *browser) {
	const sheet = "name,password\r\n\xbf\xc2\xb5\xb5\xb0\xe8,first\r\n"
	b.goTo("admin/import")
	b.upload("[name=file]", "korean.csv", sheet)
	b.press("main form [type=submit]")
	b.see("main .fail", "Choose its encoding below")
	b.see("main", "Check the names in the preview")
	b.gone("#start-import")

	b.fill("[name=encoding]", "gbk")
	b.seeRow(map[string]string{"Row": "2", "User": "柯档拌"})
	b.fill("[name=encoding]", "euc-kr")
	b.seeRow(map[string]string{"Row": "2", "User": "온도계", "Outcome": "To add"})
	b.shot("admin-import-encoding")
	b.checkAccessible("the choice of an encoding")

	// Another file does not inherit the choice.
	b.upload("[name=file]", "another.csv", sheet)
	b.press("main form [type=submit]")
	b.see("main .fail", "Choose its encoding below")
	b.fill("[name=encoding]", "euc-kr")
	b.click("Import 1 user")
	b.see("main", "The import is complete")
	b.click("Done")
	if manageLogin(b.t, s.n, "온도계", "first") == nil {
		b.t.Error("the user cannot log in with its Korean name")
	}
}

func manageForgetsCredentials(s manageSite, b *browser) {
	b.goTo("admin/import")
	b.managePreview("numbers.csv", "name\n00001\n", "keep")
	b.click("Import 1 user")
	b.see(".banner", "Excel changes names such as 00001")
	b.press("#logout")
	b.see("dialog", "Discard the credentials?")
	b.submit(nil)
	b.logInWith(map[string]string{"token": s.token("admin")}) // without a reload
	b.see("main", "1. Choose the file")
}

func manageUserList(b *browser) {
	b.goTo("admin/users?q=meter-49")
	b.manageColumn("User", "meter-49", "meter-490", "meter-491", "meter-492", "meter-493", "meter-494", "meter-495", "meter-496", "meter-497", "meter-498", "meter-499")
	b.goTo("admin/users?role=车间")
	b.see(".total", "500 users")
	b.click("Next")
	b.until("the second page", `document.querySelector('tbody th').innerText === 'meter-51'`)
	rows := manageCSV(b.t, b.download(func() { b.click("Export CSV") }))
	if len(rows) != 501 || rows[10][0] != "meter-10" || !slices.Equal(rows[500], []string{"meter-500", "Enabled", "车间", "", "Yes", ""}) {
		b.t.Errorf("the export has %d rows, and ends with %q", len(rows), rows[len(rows)-1])
	}
}

func manageContractor(s manageSite, b *browser) {
	t := b.t
	s.cli(s.n, "acl", "set", "role:sensor", "allow publish plant/%c/#")
	b.goTo("admin/users?state=expiring")
	b.click("Add user")
	b.submit(map[string]string{"name": "contractor", "roles": "sensr", "expiry": "7"})
	b.see("dialog .fail", "Correct the spelling of sensr")
	s.api(s.token("admin")).want(404, s.n, "GET", "users/contractor", "")
	b.click("Did you mean sensor?")
	b.until("the corrected role", `document.querySelector('dialog [name=roles]').value === 'sensor' && !document.querySelector('[name=roles_new]')`)
	b.press(".role-offers [aria-pressed=true]")
	b.until("no role", `document.querySelector('dialog [name=roles]').value === ''`)
	b.manageNewRoles("service")
	from := time.Now()
	b.submit(nil)
	password := b.text("dialog .secret")
	b.click("Close")
	b.manageColumn("User", "contractor")
	expires, err := time.Parse(time.RFC3339, eval[string](b, `document.querySelector('[data-label=Expires] time').dateTime`))
	if at := expires.Add(-7 * 24 * time.Hour); err != nil || at.Before(from.Add(-time.Second)) || at.After(time.Now()) {
		t.Errorf("access expires at %v: %v", expires, err)
	}
	b.seeRow(map[string]string{"Status": "Enabled", "Roles": "service", "Expires": expires.In(manageZone).Format("Jan 2, 2006, 15:04")})

	b.goTo("admin/acls")
	b.click("Add rules")
	b.submit(map[string]string{"subject": "role:service", "rules": "allow subscribe plant/#\ndeny both #"})
	b.see("dialog .effect", "These rules apply to 1 user.")
	b.click("Save rules")
	b.seeRow(map[string]string{"Subject": "role:service", "Rules": "allow subscribe plant/#"})
	b.goTo("admin/explain?user=contractor&topic=plant/1/state")
	b.until("the answer", says(".verdict", "Denied")+` && `+says(".answer", "deny both #"))
	b.fill("[name=action]", "subscribe")
	b.click("Check")
	b.until("the answer", says(".verdict", "Allowed")+` && `+says(".answer", "allow subscribe plant/#"))

	client := manageLogin(t, s.n, "contractor", password)
	if client == nil {
		t.Fatal("the contractor cannot log in with the password that was shown")
	}
	b.goTo("admin/users?q=contractor")
	b.click("Edit contractor")
	b.submit(map[string]string{"expiry": "0"})
	b.seeRow(map[string]string{"User": "contractor", "Status": "Expired", "Roles": "service"})
	if _, err := client.AwaitClose(patience); err != nil || manageLogin(t, s.n, "contractor", password) != nil {
		t.Errorf("the contractor still has access: %v", err)
	}
}

func manageCertificatesDue(s manageSite, b *browser) {
	t, now := b.t, time.Now().In(manageZone)
	issue := func(name string, months time.Month, day int) {
		until := time.Date(now.Year(), now.Month()+months, day, 12, 0, 0, 0, manageZone)
		s.cli(s.n, "cert", "issue", name, "--lifetime", time.Until(until).Round(time.Second).String(), "--dir", filepath.Join(t.TempDir(), "certs"))
	}
	issue("valve-9", 1, 20)
	issue("valve-10", 1, 10)
	issue("valve-later", 2, 10)
	issue("valve-renewed", 1, 15)
	issue("valve-renewed", 11, 15)
	b.goTo("admin/certificates")
	b.until("only client certificates", rowsIn("main")+`.length === 50 && `+rowsIn("main")+`.every(r => r.Kind === 'Client')`)
	b.seeRow(map[string]string{"Name": "valve-renewed", "Status": "Valid, renewed"})
	b.fill("[name=due]", "next_month")
	b.manageColumn("Name", "valve-10", "valve-9")
	rows := manageCSV(t, b.download(func() { b.click("Export CSV") }))
	if tenth := time.Date(now.Year(), now.Month()+1, 10, 0, 0, 0, 0, manageZone).Format(time.DateOnly); len(rows) != 3 || !strings.HasPrefix(rows[1][3], tenth) {
		t.Errorf("the export is %q, and should begin with a certificate that expires on %s", rows, tenth)
	}
	b.click("Name")
	b.manageColumn("Name", "valve-9", "valve-10")

	s.cli(s.n, "user", "add", "valve-9", "--no-password")
	b.click("Renew valve-9")
	files := manageUnzip(t, b.download(func() { b.submit(nil) }))
	b.manageColumn("Name", "valve-10")
	if !s.acceptsCert(files, "valve-9") {
		t.Error("the renewed certificate is refused")
	}
	b.click("Revoke valve-10")
	b.submit(nil)
	b.see(".empty", "Nothing matches")
	b.goTo("admin/certificates?state=revoked&q=valve")
	b.manageColumn("Name", "valve-10")
	b.goTo("admin/certificates?kind=node")
	b.seeRow(map[string]string{"Name": s.n.Name, "Kind": "Node"})
	manageRenewAll(s, b)
}

func manageBackups(s manageSite, b *browser) {
	b.goTo("admin/backups")
	b.seeRow(map[string]string{"Schedule": s.n.Name, "Status": "Up to date", "Interval": "1 day", "Location": s.saves, "Includes the CA key": "Yes", "Size": "B"})
	if files, err := os.ReadDir(s.saves); len(files) == 0 {
		b.t.Errorf("the page shows a backup that does not exist: %v", err)
	}
	b.see(".banner.ok", "The newest backup was made")
	s.cli(s.n, "backup", "report", "offsite", "--interval", "24h", "--failed", "the upload was refused")
	b.goTo("admin/backups")
	b.seeRow(map[string]string{"Schedule": "offsite", "Status": "Failed", "Location": "External job", "Last success": "–", "Problem": "the upload was refused"})
	b.see(".banner.critical", "1 schedule has failed")
	s.cli(s.n, "backup", "report", "offsite", "--interval", "24h")
	b.goTo("admin/backups")
	b.seeRow(map[string]string{"Schedule": "offsite", "Status": "Up to date", "Problem": "–"})
	manageRunSchedule(s, b)
	manageDownloadBackup(s, b)
}
