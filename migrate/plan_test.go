package migrate

import (
	"crypto/rand"
	"crypto/rsa"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"io/fs"
	"math/big"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/config"
	"github.com/mqcluster/mqcluster/migrate/mosquitto"
)

// memoryFiles are mosquitto.Files by name.
type memoryFiles map[string]string

func (f memoryFiles) ReadFile(name string) ([]byte, error) {
	if text, ok := f[name]; ok {
		return []byte(text), nil
	}
	return nil, &fs.PathError{Op: "open", Path: name, Err: fs.ErrNotExist}
}

func (f memoryFiles) ReadDatabase(name string) ([]byte, int64, error) {
	data, err := f.ReadFile(name)
	return data, 0, err
}

func (memoryFiles) Path(name string) string { return name }

func (memoryFiles) List(string) ([]string, error) { return nil, fs.ErrNotExist }

func plan(t *testing.T, files memoryFiles) *Plan {
	t.Helper()
	p, err := ReadPlan("m.conf", files, time.Now())
	if err != nil {
		t.Fatal(err)
	}
	return p
}

func rules(acls []api.Acl) string {
	var b strings.Builder
	for _, a := range acls {
		fmt.Fprintf(&b, "%s: %s\n", a.Subject, strings.Join(a.Rules, "; "))
	}
	return b.String()
}

func TestImportRights(t *testing.T) {
	const hash = ":$6$Bpqlu/yzRoOHDuZP$r52jxiNfrf9iJO/vPxTcW/ehpVb3j98S+y08SxUDZZFKuf0QxHiFE7LZCFdDVC+IinP7N09aFb2Gkm+mR3vimA==\n"
	dynsec, err := os.ReadFile("mosquitto/testdata/dynamic-security.json")
	if err != nil {
		t.Fatal(err)
	}
	// The file denies the literal filter #, for which the whole role would be denied.
	dynsec = regexp.MustCompile(`"#"(,\s*"priority":\s*3,\s*"allow":\s*false)`).ReplaceAll(dynsec, []byte(`"x"$1`))
	for name, tt := range map[string]struct {
		files memoryFiles
		want  string
		users int
	}{
		"nothing": {memoryFiles{"m.conf": "listener 1883\nallow_anonymous true\n"}, "*: allow both #; allow subscribe $SYS/#; allow both $+/#\n", 0},
		"an ACL file": {memoryFiles{
			"m.conf": "listener 1883\npassword_file p\nacl_file a\n", "p": "ann" + hash + "a/b" + hash + "x+" + hash,
			"a": "topic read free\nuser ann\ntopic write w\ntopic deny w/no\ntopic $SYS/broker/#\ntopic x/%u\npattern read r/%u/%c\npattern deny d/%u\n",
		}, `user:ann: deny publish w/no; deny receive w/no; allow publish w; allow receive $SYS/broker/#
user:x+: deny publish #; deny receive #; deny publish $SYS/#; deny receive $SYS/#; deny publish $+/#; deny receive $+/#
anonymous: allow receive free
*: deny publish d/%{user}; deny receive d/%{user}; allow receive r/%{user}/%{client}; allow request #; allow request $SYS/#; allow request $+/#
`, 3},
		"certificates": {memoryFiles{"m.conf": "listener 8883\nuse_identity_as_username true\nacl_file a\n", "a": "user dev1\ntopic a\n"},
			"user:dev1: allow publish a; allow receive a\n*: allow request #; allow request $SYS/#; allow request $+/#\n", 1},
		"dynamic security": {memoryFiles{
			"m.conf": "listener 1883\nplugin /usr/lib/mosquitto_dynamic_security.so\nplugin_opt_config_file d\n", "d": string(dynsec),
		}, `role:admin: allow publish $CONTROL/dynamic-security/#; allow receive $CONTROL/dynamic-security/#; allow receive $SYS/#; allow receive #; allow request $CONTROL/dynamic-security/#; allow request $SYS/#; allow request #; allow request $SYS/#; allow request $+/#
role:r1: deny request x; allow request c/+; deny publish a/no; allow publish a/#; deny receive b/secret; allow request b/#
role:r2: allow publish a/no
anonymous: deny request x; allow request c/+; deny publish a/no; allow publish a/#; deny receive b/secret; allow request b/#
*: allow receive #; allow receive $SYS/#; allow receive $+/#
`, 3},
	} {
		p := plan(t, tt.files)
		if diff := cmp.Diff(tt.want, rules(p.acls)); diff != "" {
			t.Errorf("%s: %s", name, diff)
		}
		if len(p.users) != tt.users {
			t.Errorf("%s: users %v", name, p.users)
		}
	}
}

// selfSigned writes a certificate that is its own authority, and its key.
func selfSigned(t *testing.T) (certFile, keyFile string) {
	t.Helper()
	key, err := rsa.GenerateKey(rand.Reader, 2048)
	if err != nil {
		t.Fatal(err)
	}
	template := &x509.Certificate{SerialNumber: big.NewInt(1), NotAfter: time.Now().Add(time.Hour), IsCA: true, BasicConstraintsValid: true}
	cert, err := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
	if err != nil {
		t.Fatal(err)
	}
	dir := t.TempDir()
	write := func(name, kind string, der []byte) string {
		path := filepath.Join(dir, name)
		if err := os.WriteFile(path, pem.EncodeToMemory(&pem.Block{Type: kind, Bytes: der}), 0o600); err != nil {
			t.Fatal(err)
		}
		return path
	}
	return write("server.pem", "CERTIFICATE", cert), write("server.key", "RSA PRIVATE KEY", x509.MarshalPKCS1PrivateKey(key))
}

// TestImportFragment: the suggested configuration is one.
func TestImportFragment(t *testing.T) {
	cert, key := selfSigned(t)
	p := plan(t, memoryFiles{"m.conf": "listener 8883\ncertfile " + cert + "\nkeyfile " + key + "\ncafile " + cert + `
require_certificate true
use_identity_as_username true
tls_version tlsv1.2
ciphers ECDHE-RSA-AES256-GCM-SHA384
max_connections 10
listener 1883 127.0.0.1
listener 9001
protocol websockets
max_keepalive 600
max_packet_size 100000
max_inflight_messages 0
persistent_client_expiration 2w
max_queued_messages 77
queue_qos0_messages true
log_dest syslog
log_type all
`})
	dir := t.TempDir()
	file := filepath.Join(dir, "mqcluster.yaml")
	if err := os.WriteFile(file, []byte("data_dir: "+dir+"\n"+p.configFragment()), 0o600); err != nil {
		t.Fatal(err)
	}
	config, err := config.Load(config.Input{File: file})
	if err != nil {
		t.Fatalf("%v\n%s", err, p.configFragment())
	}
	read, err := config.YAML()
	if err != nil {
		t.Fatal(err)
	}
	for _, want := range []string{"0.0.0.0:8883", "127.0.0.1:1883", "0.0.0.0:9001", "TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384", "65535"} {
		if !strings.Contains(string(read), want) {
			t.Errorf("%s is not in what the node reads:\n%s", want, read)
		}
	}
	want := []string{"mqcluster setting set queue.max_messages 77", "mqcluster setting set queue.qos0 on", "mqcluster setting set sys.scope cluster"}
	if diff := cmp.Diff(want, p.settingCommands()); diff != "" {
		t.Error(diff)
	}
}

// TestImportDatabase plans the fixture of package mosquitto.
func TestImportDatabase(t *testing.T) {
	db, err := os.ReadFile("mosquitto/testdata/v6.db")
	if err != nil {
		t.Fatal(err)
	}
	p := plan(t, memoryFiles{"m.conf": "listener 1883\nallow_anonymous true\npersistence true\npersistence_location d\n", "d/mosquitto.db": string(db)})
	if len(p.retained) != 2 {
		t.Errorf("retained: %v", p.retained)
	}
	var raw *api.ImportSession
	for i := range p.sessions {
		if p.sessions[i].Client == "raw" {
			raw = &p.sessions[i]
		}
	}
	if raw == nil {
		t.Fatalf("%v", p.sessions)
	}
	var got []string
	for _, m := range append(raw.Queue, raw.Incoming...) {
		got = append(got, fmt.Sprintf("%s qos %d id %d state %d", m.Topic, m.QoS, m.PacketID, m.State))
	}
	want := []string{"x/1 qos 1 id 1 state 1", "x/2 qos 2 id 2 state 1", "x/3 qos 2 id 3 state 2", "in/1 qos 2 id 77 state 0"}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Error(diff)
	}
	for _, n := range p.notes {
		if strings.Contains(n.Text, "client raw") && (n.Verdict != mosquitto.Taken || !strings.Contains(n.Why, "another client's user")) {
			t.Error(n)
		}
	}
}

// TestImportParts: a long queue is cut, and nothing is lost.
func TestImportParts(t *testing.T) {
	s := api.ImportSession{Client: "c", Total: 1201, Subscriptions: []api.ImportSubscription{{Filter: "a"}}}
	for i := range s.Total {
		s.Queue = append(s.Queue, api.ImportMessage{Topic: fmt.Sprint(i)})
	}
	var got []api.ImportMessage
	n := 0
	for part := range splitSession(s) {
		if part.From != len(got) || (part.Subscriptions != nil) != (n == 0) {
			t.Errorf("part %d from %d", n, part.From)
		}
		got = append(got, part.Queue...)
		n++
	}
	if n != 3 || len(got) != s.Total {
		t.Errorf("%d parts with %d messages", n, len(got))
	}
	n = 0
	for range splitSession(api.ImportSession{Client: "c"}) {
		n++
	}
	if n != 1 {
		t.Errorf("an empty session has %d parts", n)
	}
}

// Mosquitto saves the session of a worker, but not its shared subscription.
func TestReportNamesSessionsWithoutSubscription(t *testing.T) {
	subscriber := &mosquitto.Client{ID: "valve", Expiry: 60, Subscriptions: []mosquitto.Subscription{{Filter: "command"}}}
	for want, clients := range map[string][]*mosquitto.Client{
		"": {subscriber, {ID: "clean"}},
		"2 sessions without a subscription, such as a, b": {{ID: "a", Expiry: 60}, subscriber, {ID: "b", Expiry: 60}},
	} {
		p := plan(t, memoryFiles{"m.conf": "listener 1883\nallow_anonymous true\n"})
		p.planSessions(&mosquitto.Database{Version: 6, Clients: clients})
		got := ""
		for _, n := range p.notes {
			if n.Verdict == mosquitto.NotSupported && strings.Contains(n.Why, "does not save shared subscriptions") {
				got += n.Text
			}
		}
		if got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}
