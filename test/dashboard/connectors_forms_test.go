//go:build linux

package dashboard

import (
	"encoding/json"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kfake"

	"github.com/mqcluster/mqcluster/test/support/pgtest"
	"github.com/mqcluster/mqcluster/test/support/rawmqtt"
	"github.com/mqcluster/mqcluster/test/support/setup"
)

// connectorFill sets controls of the form, given as pairs of a name and a value. Of a list, it sets those of the last row.
func (b *browser) connectorFill(pairs ...string) {
	b.t.Helper()
	for i := 0; i < len(pairs); i += 2 {
		b.fill("main form [name="+js(pairs[i])+"]:not(.row:not(:last-child) *)", pairs[i+1])
	}
}

func (b *browser) connectorSubmit() {
	b.t.Helper()
	b.press("main form:not([aria-busy]) [type=submit]")
}

// connectorSave submits the form, and waits for the connector's own page.
func (b *browser) connectorSave(name string) {
	b.t.Helper()
	b.connectorSubmit()
	b.until("the page of "+name, `location.hash === `+js("#/admin/connector?name="+name)+` && document.querySelector('[data-tile=queued]')`)
}

// connectorLeave leaves a form that has unsaved input.
func (b *browser) connectorLeave() {
	b.t.Helper()
	b.press("form .buttons a")
	b.submit(nil)
	b.gone("main form")
}

// connectorCleanup removes a connector when the test ends, if it exists.
func (c *cluster) connectorCleanup(name string) {
	admin := c.api(c.token("admin"))
	c.t.Cleanup(func() { _, _, _ = admin.do(c.nodes[0], "DELETE", "connectors/"+name, "") })
}

// connectorSet creates or replaces a connector. Each file that its definition names is "secret", and contains sesame.
func (c *cluster) connectorSet(name, definition string) {
	c.t.Helper()
	c.connectorCleanup(name)
	c.api(c.token("admin")).want(200, c.nodes[0], "PUT", "connectors/"+name, `{"text":`+js("name: "+name+"\n"+definition)+`,"files":{"secret":"sesame"}}`)
}

func (c *cluster) connectorDefinition(name string) map[string]any {
	c.t.Helper()
	return c.api(c.token("admin")).want(200, c.nodes[0], "GET", "connectors/"+name+"/definition", "")
}

// connectorIs compares the stored definition with JSON.
func (c *cluster) connectorIs(name, want string) {
	c.t.Helper()
	var values any
	setup.Must(c.t, json.Unmarshal([]byte(want), &values))
	if got := js(c.connectorDefinition(name)["values"]); got != js(values) {
		c.t.Errorf("connector %s is\n%s, want\n%s", name, got, js(values))
	}
}

func TestConnectors(t *testing.T) {
	c := shared(t)
	b := c.open(t)
	for _, part := range []struct {
		name string
		run  func(*cluster, *browser)
	}{
		{"postgres", connectorPostgres}, {"kafka", connectorKafka}, {"bridge", connectorBridge}, {"webhook", connectorWebhook},
		{"edit", connectorEdit}, {"alternatives", connectorAlternatives}, {"leaving", connectorLeaving},
		{"chinese", connectorChinese}, {"viewer", connectorViewer},
	} {
		t.Run(part.name, func(t *testing.T) {
			c.t, b.t = t, t
			// A part that failed may have left unsaved input.
			defer func() {
				if t.Failed() {
					b.login(c.nodes[0], c.token("admin"))
				}
			}()
			part.run(c, b)
		})
	}
}

func connectorPostgres(c *cluster, b *browser) {
	db := pgtest.New(c.t)
	ca, err := os.ReadFile(db.CAFile)
	setup.Must(c.t, err)
	c.connectorCleanup("cn-pg")
	b.goTo("admin/connectors")
	b.click("Add connector")
	b.press(`.kinds a[href$="kind=postgres"]`)
	b.connectorFill("name", "cn-pg", "from", "cn-pg/+/readings", "postgres.server", db.Address, "postgres.database", "postgres",
		"postgres.user", pgtest.User, "postgres.password", "wrong", "postgres.table", "readings", "map.each", "payload.values")
	for _, column := range [][3]string{{"machine", "topic.2", ""}, {"celsius", "item.t", "float"}, {"40001", "payload.sim", "decimal"}} {
		b.click("Add a column")
		b.connectorFill("field.name", column[0], "field.source", column[1], "field.type", column[2])
	}
	b.click("Test")
	b.see(".trial .critical", "The server's certificate is from a CA that is not trusted: give the connector that CA's certificate")
	b.upload(`[data-for="postgres.ca"]`, "ca.pem", string(ca))
	b.until("the certificate", `document.querySelector('[name="postgres.ca"]').value.includes('CERTIFICATE')`)
	b.click("Test")
	b.see(".trial .critical", "The server refuses the login")

	const payload = `{"sim":89860012345678901234,"values":[{"t":"21,5"},{"t":""}]}`
	admin := c.api(c.token("admin"))
	c.t.Cleanup(func() { admin.want(200, c.nodes[0], "DELETE", "retained/cn-pg/m7/readings", "") })
	admin.want(200, c.nodes[0], "POST", "publish", `{"topic":"cn-pg/m7/readings","qos":1,"retain":true,"text":`+js(payload)+`}`)
	b.connectorFill("postgres.password", pgtest.Password)
	b.click("Test with a recent message")
	b.see(".trial .ok", "The login to PostgreSQL")
	b.see(".trial .ok", "The table does not exist yet, and will be created.")
	b.see(".trial .warning", `1 value of celsius cannot be read. "": It is not a number.`)
	b.manageColumn("machine", "m7", "m7")
	b.manageColumn("celsius", "21.5", "null")
	b.manageColumn("40001", "89860012345678901234", "89860012345678901234")
	b.shot("connector-dry-run-postgres")
	db.Wants("SELECT to_regclass('readings') IS NULL", "t")

	b.connectorSave("cn-pg")
	c.connectorIs("cn-pg", `{"from":["cn-pg/+/readings"], "map":{"each":"payload.values", "fields":{
		"machine":{"from":"topic.2"}, "celsius":{"from":"item.t","type":"float"}, "40001":{"from":"payload.sim","type":"decimal"}}},
		"postgres":{"url":"postgres://mqcluster@`+db.Address+`/postgres?sslmode=verify-full", "table":"readings",
		"password_file":"(stored)", "ca_pem":`+js(strings.TrimSpace(string(ca)))+`}}`)
	c.managePublish("cn-pg/m8/readings", payload)
	b.manageTiles(map[string]string{"delivered": "1"})
	db.Wants("SELECT machine FROM readings WHERE celsius = 21.5", "m8")

	// The dry run of an edit logs in with the stored password, and saving keeps the order of the columns.
	b.click("Edit")
	b.connectorFill("queue.max_messages", "5000")
	b.click("Test")
	b.see(".trial .ok", "The table exists, and fits the columns.")
	b.connectorSave("cn-pg")
	if got := fmt.Sprint(c.connectorDefinition("cn-pg")["fields"]); got != "[machine celsius 40001]" {
		c.t.Errorf("the columns are %s", got)
	}
}

func connectorKafka(c *cluster, b *browser) {
	kafka, err := kfake.NewCluster(kfake.NumBrokers(1), kfake.SeedTopics(1, "plant"), kfake.EnableSASL(), kfake.Superuser("PLAIN", "writer", "sesame"))
	setup.Must(c.t, err)
	c.t.Cleanup(kafka.Close)
	c.connectorCleanup("cn-kafka")
	address := kafka.ListenAddrs()[0]
	b.goTo("admin/connector/new?kind=kafka")
	b.click("Add a field")
	b.connectorFill("name", "cn-kafka", "from", "cn-kafka/a/#\ncn-kafka/b/#", "kafka.brokers", address, "kafka.topic", "plant", "kafka.plaintext", "true",
		"kafka.login", "password", "kafka.user", "writer", "kafka.password", "sesame", "kafka.sasl", "plain", "kafka.compression", "none",
		"field.name", "double", "field.how", "expr", "field.source", "payload.n * 2", "field.required", "true",
		"sample.topic", "cn-kafka/a/1", "sample.payload", `{"n":21}`)
	b.click("Test")
	b.see(".trial .ok", "The login worked, and the Kafka topic exists.")
	b.manageColumn("double", "42")
	b.see(".trial pre", "key: cn-kafka/a/1")

	// The cluster knows no message for these filters, so the dry run waits for one.
	b.click("Test with a recent message")
	b.see(".trial", "Waiting up to")
	await(c.t, "the live message", func() bool {
		c.managePublish("cn-kafka/b/2", `{"n":4}`)
		return eval[bool](b, says(".trial pre", "key: cn-kafka/b/2"))
	})
	b.manageColumn("double", "8")
	b.connectorSave("cn-kafka")
	c.connectorIs("cn-kafka", `{"from":["cn-kafka/a/#","cn-kafka/b/#"], "map":{"fields":{"double":{"expr":"payload.n * 2","required":true}}},
		"kafka":{"brokers":["`+address+`"], "topic":"plant", "plaintext":true, "user":"writer", "password_file":"(stored)", "sasl":"plain", "compression":"none"}}`)
}

// connectorBroker starts a server that accepts MQTT 5 logins with the password sesame, and ignores all else.
func connectorBroker(t *testing.T) string {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	setup.Must(t, err)
	t.Cleanup(func() { _ = listener.Close() })
	serve := func(client *rawmqtt.Client) {
		defer client.Close()
		for p, err := client.Read(patience); err == nil && p.Type != rawmqtt.DISCONNECT; p, err = client.Read(patience) {
			if p.Connect == nil {
				continue
			}
			const badPassword = 0x86
			reason := byte(badPassword)
			if p.Connect.Password != nil && *p.Connect.Password == "sesame" {
				reason = 0
			}
			_ = client.Send(rawmqtt.ConnackPacket(5, false, reason))
		}
	}
	go func() {
		for conn, err := listener.Accept(); err == nil; conn, err = listener.Accept() {
			go serve(rawmqtt.New(conn, 5))
		}
	}()
	return "tcp://" + listener.Addr().String()
}

func connectorBridge(c *cluster, b *browser) {
	address := connectorBroker(c.t)
	c.connectorCleanup("cn-bridge")
	b.goTo("admin/connector/new?kind=mqtt")
	b.connectorFill("name", "cn-bridge", "mqtt.address", address, "mqtt.user", "plant", "mqtt.password", "wrong", "topic.pattern", "cn-bridge/#")
	b.click("Test")
	b.see(".trial .critical", "The server refuses the login")
	b.connectorFill("mqtt.password", "sesame")
	b.click("Test")
	b.see(".trial .ok", "The login with MQTT 5 worked.")
	b.click("Add a topic")
	b.connectorFill("topic.pattern", "#", "topic.direction", "in", "topic.qos", "2", "topic.local", "cn bridge/")
	b.connectorSave("cn-bridge")
	const stored = `{"mqtt":{"address":%q, "user":"plant", %s "topics":[%s "# in 2 \"cn bridge/\" \"\""]}}`
	c.connectorIs("cn-bridge", fmt.Sprintf(stored, address, `"password_file":"(stored)",`, `"cn-bridge/# out 1",`))

	b.click("Edit")
	b.click("Remove")
	b.connectorFill("mqtt.password.remove", "true")
	b.connectorSave("cn-bridge")
	c.connectorIs("cn-bridge", fmt.Sprintf(stored, address, "", ""))
}

// connectorEdit changes one field of a definition that has many keys which the form does not show.
func connectorEdit(c *cluster, b *browser) {
	requests := make(chan string, 100)
	hook := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		requests <- fmt.Sprint(r.URL, " ", r.Header.Get("Authorization"), " ", r.Header.Get("X-Key"), " ", r.Header.Get("Mqtt-Topic"))
	}))
	c.t.Cleanup(hook.Close)
	definition := func(method string) string {
		return `from: [cn-edit/a/#, cn-edit/b/#]
qos0: [cn-edit/a/#]
map: {fields: {z: payload, 7: {from: received, unit: ms, required: false}}}
webhook: {url: "` + hook.URL + `/private?k=1", token_file: secret, header_files: {X-Key: secret}, headers: {Content-Type: text/plain}, method: ` + method + `,
  body: "\t{{.Topic}}\r\n\u0085", reject: [409], expect: {status: [200]}, user_properties: true, timeout: 1m}`
	}
	c.connectorSet("cn-edit", definition("POST"))
	before := c.connectorDefinition("cn-edit")["text"].(string)
	b.goTo("admin/connector/edit?name=cn-edit")
	if got := strings.Join(b.texts("form .notice .chip"), " "); got != "qos0 webhook.expect.status webhook.reject webhook.user_properties" {
		c.t.Errorf("the form lists the other keys %s", got)
	}
	b.connectorFill("webhook.method", "PUT")
	b.connectorSave("cn-edit")
	if got, want := c.connectorDefinition("cn-edit")["text"], strings.Replace(before, "POST", "PUT", 1); got != want {
		c.t.Errorf("the definition is\n%s\nwant\n%s", got, want)
	}

	// The YAML view has what was entered in the form, and no secret.
	b.click("Edit")
	b.connectorFill("webhook.rate", "100/s")
	b.click("Edit as YAML")
	text := eval[string](b, `document.querySelector('[name=text]').value`)
	if strings.Contains(text, "sesame") || strings.Contains(text, "private") {
		c.t.Errorf("the YAML shows a secret:\n%s", text)
	}
	b.connectorFill("text", strings.Replace(text, "409", "418", 1))
	b.connectorSave("cn-edit")
	if got := js(c.connectorDefinition("cn-edit")["values"]); !strings.Contains(got, `"rate":"100/s","reject":[418]`) {
		c.t.Errorf("the definition is %s", got)
	}
	c.managePublish("cn-edit/a/1", "x")
	await(c.t, "the request", func() bool { return len(requests) > 0 })
	if got := <-requests; got != "/private?k=1 Bearer sesame sesame cn-edit/a/1" {
		c.t.Errorf("the target got %q", got)
	}

	// Stored secrets do not follow a changed address, in a dry run either.
	b.click("Edit")
	b.connectorFill("webhook.url", "http://"+setup.FreeAddress(c.t)+"/other")
	b.click("Test")
	b.see(`.field:has([name="webhook.token"]) .mistake`, "Enter this again.")
	b.see(`.row:has([data-stored]) .mistake`, "Enter this again.")

	b.connectorFill("webhook.url", hook.URL+"/(stored)", "webhook.rate", "7/s")
	c.connectorSet("cn-edit", definition("PATCH"))
	b.connectorSubmit()
	b.see(".failure", "Somebody else has changed this connector")
	if got := js(c.connectorDefinition("cn-edit")["values"]); !strings.Contains(got, "PATCH") || strings.Contains(got, "7/s") {
		c.t.Errorf("after a refused edit, the definition is %s", got)
	}
	b.connectorLeave()

	// A lower queue limit asks before it discards messages.
	c.api(c.token("admin")).want(200, c.nodes[0], "PUT", "connectors/cn-edit/pause", "")
	for range 5 {
		c.managePublish("cn-edit/b/1", "x")
	}
	b.goTo("admin/connector/edit?name=cn-edit")
	b.connectorFill("queue.max_messages", "2")
	b.connectorSubmit()
	b.see("dialog", "would discard queued messages")
	b.submit(nil)
	b.see("main", "Rejected messages")
	if got := js(c.connectorDefinition("cn-edit")["values"]); !strings.Contains(got, `"max_messages":"2"`) {
		c.t.Errorf("after a confirmed edit, the definition is %s", got)
	}
}

// connectorAlternatives checks that choosing another login or body removes the keys of the former one.
func connectorAlternatives(c *cluster, b *browser) {
	nobody := "http://" + setup.FreeAddress(c.t)
	c.connectorCleanup("cn-choice")
	b.goTo("admin/connector/new?kind=webhook")
	b.connectorFill("name", "cn-choice", "from", "cn-choice", "webhook.url", nobody, "webhook.format", "template", "webhook.body", `{"t": {{.Payload}}}`,
		"webhook.login", "oauth", "webhook.oauth.token_url", nobody, "webhook.oauth.client_id", "plant", "webhook.oauth.client_secret", "sesame")
	b.click("Edit as YAML") // It takes over the secret.
	b.connectorSave("cn-choice")
	c.connectorIs("cn-choice", `{"from":["cn-choice"], "webhook":{"url":"`+nobody+`", "body":"{\"t\": {{.Payload}}}",
		"oauth":{"token_url":"`+nobody+`", "client_id":"plant", "client_secret_file":"(stored)"}}}`)
	b.click("Edit")
	b.click("Add a field")
	b.connectorFill("webhook.login", "password", "webhook.user", "plant", "webhook.password", "sesame",
		"webhook.format", "influx", "webhook.influx.measurement", "power", "field.name", "kw", "field.source", "payload")
	b.connectorSave("cn-choice")
	c.connectorIs("cn-choice", `{"from":["cn-choice"], "map":{"fields":{"kw":{"from":"payload"}}},
		"webhook":{"url":"`+nobody+`", "format":"influx", "influx":{"measurement":"power"}, "user":"plant", "password_file":"(stored)"}}`)
}

func connectorLeaving(_ *cluster, b *browser) {
	b.goTo("admin/connector/new?kind=kafka")
	b.connectorFill("name", "cn-unsaved")
	const kept = `location.hash.endsWith('kind=kafka') && document.querySelector('[name=name]').value === 'cn-unsaved'`
	for _, leave := range []string{".brand", "#logout"} {
		b.press(leave)
		b.see("dialog", "Leave without saving?")
		b.click("Cancel")
		b.gone("dialog")
		b.until("the input", kept)
	}
	b.click("Worker pools")
	b.click("Discard and leave")
	b.see("main h1", "Worker pools")
}
