//go:build linux

package servers

import (
	"crypto/hmac"
	"crypto/sha256"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"regexp"
	"slices"
	"strings"
	"sync"

	"github.com/mqcluster/mqcluster/test/support/pgtest"
	"github.com/mqcluster/mqcluster/test/support/rawmqtt"
	"github.com/mqcluster/mqcluster/test/support/require"
)

const robotSecret = "SEC0123456789abcdef"

// robot is a DingTalk robot that checks signatures.
type robot struct {
	mu       sync.Mutex
	messages []string
}

func (r *robot) ServeHTTP(w http.ResponseWriter, req *http.Request) {
	mac := hmac.New(sha256.New, []byte(robotSecret))
	fmt.Fprintf(mac, "%s\n%s", req.FormValue("timestamp"), robotSecret)
	var body map[string]any
	if req.FormValue("sign") != base64.StdEncoding.EncodeToString(mac.Sum(nil)) || json.NewDecoder(req.Body).Decode(&body) != nil {
		fmt.Fprint(w, `{"errcode":310000,"errmsg":"sign not match"}`)
		return
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.messages = append(r.messages, fmt.Sprint(body))
	fmt.Fprint(w, `{"errcode":0,"errmsg":"ok"}`)
}

func (r *robot) received() []string {
	r.mu.Lock()
	defer r.mu.Unlock()
	return slices.Clone(r.messages)
}

func (p *task) sendAlarmsToChat() {
	listener, err := (&net.ListenConfig{}).Listen(p.t.Context(), "tcp", p.network+"100:0")
	require.NoError(p.t, err)
	chat := &robot{}
	server := &httptest.Server{Listener: listener, Config: &http.Server{Handler: chat, ReadHeaderTimeout: patience}}
	server.Start()
	p.t.Cleanup(server.Close)

	p.on("a", fmt.Sprintf("umask 077; echo '%s/robot/send?access_token=1' >alarm.url; echo %s >alarm.secret", server.URL, robotSecret))
	p.shows(p.run("sh scene=webhook"), "accepted")
	p.on("a", "rm alarm.url alarm.secret")
	if got := chat.received(); len(got) < len(threeHosts) {
		p.t.Errorf("want a test message from each node, got %q", got)
	}

	// The valves are then the only devices that have connected to the cluster and stay away, beside the operator.
	p.meters.woken.Store(true)
	p.meters.awaitEach("the meters wake", func(m *meter) bool { return m.online.Load() })
	p.run("mqcluster user describe")
	require.NoError(p.t, p.connect(p.valves[0]).Disconnect(0))
	p.run("sh scene=watch", "30m", "3s")
	p.await("the chat names the offline valve, and links to the dashboard", func() error {
		for _, text := range chat.received() {
			if strings.Contains(text, "valve-1（building 3, basement）") && strings.Contains(text, "https://"+p.floating()+":9443/#/alarms?id=") {
				p.t.Logf("the chat has: %s", text)
				return nil
			}
		}
		return fmt.Errorf("it has %q", chat.received())
	})
	p.run("sh scene=watch")
}

func (p *task) storeReadings() {
	db := pgtest.NewAt(p.t, p.network+"100")
	setup := p.example("sql")
	for statement := range strings.Lines(setup) {
		db.SQL(statement)
	}
	p.on("a", "umask 077; echo "+regexp.MustCompile(`PASSWORD ('.*')`).FindStringSubmatch(setup)[1]+" >db.password")
	p.put("a", "/root/readings.yaml", []byte(p.example("yaml", p.network+"20:5432", db.Address)))
	for range 2 {
		p.shows(p.run("sh scene=create"), "test row was written")
	}
	p.connectors++

	// Each reading that is acknowledged from now on must become one row, although the database crashes.
	since, site := p.meters.sequence.Load(), db.In("site")
	p.checkMessages("before the database crashes")
	db.Crash()
	p.checkMessages("while the database is down")
	db.Start()
	p.meters.pause()
	var want []string
	for _, n := range p.meters.readingsSince(since) {
		want = append(want, fmt.Sprintf("'%d'", n))
	}
	site.Await("SELECT count(*), count(DISTINCT payload) FROM readings WHERE topic = 'data/' || device AND payload IN ("+strings.Join(want, ",")+")",
		fmt.Sprintf("%d|%[1]d", len(want)))
	client := p.connect(p.valves[2])
	for i, payload := range []string{`{"temperature":21.5}`, "not JSON"} {
		_, err := client.PublishAcked(rawmqtt.Publish{Topic: "data/valve-3", Payload: []byte(payload), QoS: 1, ID: uint16(i + 1)})
		require.NoError(p.t, err)
	}
	require.NoError(p.t, client.Disconnect(0))
	site.Await("SELECT celsius, payload FROM readings WHERE device = 'valve-3' ORDER BY at", "21.5|{\"temperature\":21.5}\n|not JSON")
	p.checkRejected()
	if rows := site.SQL(p.example("sql")); strings.Count(rows, "\n") != 9 {
		p.t.Errorf("the page's query gives:\n%s", rows)
	}
}

// checkRejected publishes a reading that does not fit its column, and finds it among the rejected messages.
func (p *task) checkRejected() {
	client := p.connect(p.valves[2])
	_, err := client.PublishAcked(rawmqtt.Publish{Topic: "data/valve-3", Payload: []byte(`{"temperature":"warm"}`), QoS: 1, ID: 1})
	require.NoError(p.t, errors.Join(err, client.Disconnect(0)))
	p.awaitOn("a", p.example("mqcluster connector refused")+" | grep data/valve-3")
	p.on("a", p.example("mqcluster connector refused")+" --clear")
}

// backUpAndRestore pauses the readings first, because a backup cannot have later messages. It does have the commands for the
// sleeping meters.
func (p *task) backUpAndRestore() {
	p.meters.pause()
	replaced := p.replaceValve()
	recipient := regexp.MustCompile(`age1\w+`).FindString(p.run("sh scene=keygen"))
	for _, name := range threeHosts {
		p.on(name, "mkdir /mnt/backup && mount -t tmpfs -o mode=755 backups /mnt/backup")
	}
	p.module.write("site.auto.tfvars", string(readFile(p.t, p.module.root+"/site.auto.tfvars"))+p.example("hcl", "age1…", recipient))
	p.inModule(p.example("sh scene=schedule"))
	for _, name := range threeHosts {
		p.awaitOn(name, "ls /mnt/backup/*.mqb")
	}
	replacement := p.replaceValve()

	newest := strings.TrimSpace(p.on("a", "basename --suffix .mqb /mnt/backup/*.mqb"))
	p.shows(p.run("sh scene=check", "NAME", newest), "The backup is intact")
	for _, name := range threeHosts {
		p.on(name, p.example("sh scene=empty"))
	}
	p.run("sh scene=restore", "NAME", newest)
	p.awaitOn("a", "mqcluster status --check")
	if client, _, err := p.operator.login(p.t.Context(), rawmqtt.Connect{CleanStart: true}); err == nil {
		p.t.Error("a device gets in before the changes since the backup are repeated")
		require.NoError(p.t, client.Disconnect(0))
	}
	p.on("a", "umask 077; echo "+replacement.password+" >valve.password")
	listed := p.run("sh scene=replaced", "passwd valve-1", "passwd valve-1 --password-file valve.password")
	valid := regexp.MustCompile(`(?m)^(\w+) +client +valve-1 +valid `).FindAllStringSubmatch(listed, -1)
	if len(valid) != 1 {
		p.t.Fatalf("want only the certificate of the replaced device to be valid:\n%s", listed)
	}
	p.run("mqcluster cert revoke", "SERIAL", valid[0][1])
	p.inModule(p.example("sh scene=rejoin"))
	p.checkVoters("abc")
	require.NoError(p.t, p.connect(replacement).Disconnect(0))
	if _, _, err := replaced.login(p.t.Context(), rawmqtt.Connect{}); !strings.Contains(fmt.Sprint(err), "bad certificate") {
		p.t.Errorf("want the certificate of the replaced device refused, got %v", err)
	}
}

// replaceValve follows the page on replacing a device, and returns the new device's account.
func (p *task) replaceValve() account {
	page := p.read("replace-device")
	page.run("mqcluster cert revoke")
	password := generatedPassword.FindString(page.run("sh scene=replace"))
	p.fetch("secrets")
	return p.withFiles("secrets", "valve-1", password)
}
