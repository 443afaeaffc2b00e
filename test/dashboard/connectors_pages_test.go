//go:build linux

package dashboard

import (
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"

	"github.com/mqcluster/mqcluster/test/support/setup"
)

// connectorWebhook follows a webhook from its form, through rejected messages and an outage, to its removal.
func connectorWebhook(c *cluster, b *browser) {
	var accepts atomic.Bool
	var delivered atomic.Value
	hook := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		switch {
		case r.Header.Get("Authorization") != "Bearer sesame" || r.Header.Get("X-Site") != "hall 1" || r.URL.Path != "/in":
			w.WriteHeader(http.StatusUnauthorized)
		case strings.Contains(string(body), "warm") && !accepts.Load():
			http.Error(w, "<b>too warm</b>", http.StatusUnprocessableEntity)
		case strings.Contains(string(body), "warm"):
			delivered.Store(string(body))
		}
	}))
	defer hook.Close()
	c.connectorCleanup("cn-hook")
	define := func(filter, token string) {
		b.goTo("admin/connector/new?kind=webhook")
		b.click("Add a header")
		b.connectorFill("name", "cn-hook", "from", filter, "webhook.url", hook.URL+"/in", "webhook.login", "token", "webhook.token", token,
			"header.name", "X-Site", "header.value", "hall 1")
	}
	define("cn-hook/first", "wrong")
	b.connectorFill("sample.topic", "cn-hook/first", "sample.payload", "你好")
	b.click("Test")
	b.see(".trial .ok", "No request was sent, so the path and the login are not checked.")
	b.see(".trial pre", "你好")
	b.connectorFill("sample.send", "true")
	b.click("Test")
	b.see(".trial .critical", "The server refuses the login")
	b.connectorFill("webhook.token", "sesame")
	b.gone(".trial .banner")
	b.click("Test")
	b.see(".trial .ok", "The message was sent, and the server responded with status 200.")
	b.connectorSave("cn-hook")
	b.goTo("admin/connectors?q=cn-hook")
	b.seeRow(map[string]string{"Connector": "cn-hook", "Kind": "Webhook", "Status": "Running", "Rejected": "0"})

	define("cn-hook/other", "other")
	b.connectorSubmit()
	b.see(".field:has([name=name]) .mistake", "already exists")
	b.connectorLeave()
	c.connectorIs("cn-hook", `{"from":["cn-hook/first"],
		"webhook":{"url":"`+hook.URL+`/(stored)", "token_file":"(stored)", "header_files":{"X-Site":"(stored)"}}}`)

	// The target still gets the secrets after an edit that does not repeat them.
	b.click("Edit cn-hook")
	b.connectorFill("from", "cn-hook/second")
	b.connectorSave("cn-hook")
	c.manageShows("cn-hook/second", "connector", "show", "cn-hook")
	reject := func(payload string) {
		c.managePublish("cn-hook/second", payload)
		c.managePublish("cn-hook/second", "fine")
	}
	reject("warm 1")
	b.goTo("admin/connectors?q=cn-hook")
	b.manageColumn("Rejected", "1")
	b.click("cn-hook")
	b.seeRow(map[string]string{"Topic": "cn-hook/second", "Reason": "<b>too warm</b>", "Payload": "warm 1"})
	b.manageOpen("Discard all")
	b.submit(nil)
	b.see(".empty", "No messages were rejected")
	reject("warm 2")
	b.manageOpen("View cn-hook/second")
	b.see("dialog pre", "warm 2")
	b.click("Close")
	accepts.Store(true)
	b.click("Retry all")
	b.see(".toast", "1 message is queued again")
	await(b.t, "the retried message", func() bool { return delivered.Load() != nil })
	if got := delivered.Load().(string); got != "warm 2" {
		b.t.Errorf("the target got %q", got)
	}
	b.manageTiles(map[string]string{"rejected": "0", "queued": "0", "delivered": "3"})

	hook.Close()
	c.managePublish("cn-hook/second", "late")
	b.see(".banner", "The server refuses the connection: it is not running, or the port is wrong.")
	b.see(".banner samp", "connection refused")
	b.goTo("admin/connectors?q=cn-hook")
	b.seeRow(map[string]string{"Status": "Cannot connect", "Target": "The server refuses the connection", "Queued": "1"})
	await(b.t, "the alarm", func() bool {
		return strings.Contains(fmt.Sprint(c.api(c.token("viewer")).want(200, c.nodes[0], "GET", "overview", "")["alarms"]), "Connector cn-hook cannot deliver")
	})
	b.manageOpen("Pause cn-hook")
	b.submit(nil)
	b.manageColumn("Status", "Paused")
	b.manageOpen("Delete cn-hook")
	b.see("dialog", "1 queued and 0 rejected")
	b.submit(nil)
	b.see(".empty", "Nothing matches")
}

// connectorChinese checks the cause of an outage, and that the server's refusals appear at their fields, in Chinese.
func connectorChinese(c *cluster, _ *browser) {
	b, nobody := c.open(c.t), setup.FreeAddress(c.t)
	b.language("zh")
	c.connectorSet("cn-down", "from: [cn-down]\npostgres: {url: 'postgres://u@"+nobody+"/plant', table: readings}")
	b.goTo("admin/connectors?q=cn-down")
	b.seeRow(map[string]string{"状态": "无法连接", "目标": "服务器拒绝连接：服务未运行，或端口不正确。"})

	// Each mistake is a control, a value for it, and words of the error.
	check := func(path string, valid []string, mistakes ...[3]string) {
		b.goTo(path)
		if !strings.Contains(path, "mqtt") {
			b.press(`[data-name="map.fields"] > button`)
			valid = append(valid, "from", "cn-zh/#", "field.name", "t", "field.source", "payload.t")
		}
		b.connectorFill(valid...)
		for _, m := range mistakes {
			control := "[name=" + js(m[0]) + "]"
			before := eval[string](b, `document.querySelector(`+js(control)+`).value`)
			b.connectorFill(m[0], m[1])
			b.press("#test")
			b.see(":is(.field, .row, .rows):has("+control+") > .mistake", m[2])
			b.connectorFill(m[0], before)
		}
		b.checkNoEnglish(path)
		b.connectorLeave()
	}
	check("admin/connector/edit?name=cn-down", nil,
		[3]string{"from", "a/#/b", "主题过滤器无效"}, [3]string{"postgres.database", "", "必填"}, [3]string{"postgres.server", "127.0.0.1:x", "主机和端口"},
		[3]string{"postgres.table", "a.b.c", "模式.表名"}, [3]string{"postgres.ca", "x", "不是 PEM"}, [3]string{"postgres.cert", "x", "同时提供"},
		[3]string{"field.name", "at", "由连接器自己使用"}, [3]string{"field.source", "paylod", "来源无效"}, [3]string{"field.zone", "Mars", "请填写时区"},
		[3]string{"field.format", "15:04", "2006 年"}, [3]string{"map.when", "1 +", "条件无效"}, [3]string{"map.each", "topic", "数组或对象的路径"},
		[3]string{"queue.max_messages", "1", "不小于 2"}, [3]string{"queue.max_bytes", "much", "1KiB"}, [3]string{"sample.topic", "other", "都不匹配"})
	check("admin/connector/new?kind=webhook", []string{"name", "cn-zh", "webhook.url", "http://" + nobody},
		[3]string{"name", "a b", "最多 64 个"}, [3]string{"webhook.url", nobody, "开头的 URL"}, [3]string{"webhook.timeout", "soon", "一分钟"},
		[3]string{"webhook.batch", "9999", "5000"}, [3]string{"webhook.parallel", "x", "整数"}, [3]string{"webhook.rate", "1/d", "每秒"},
		[3]string{"webhook.format", "payload", "请选择 JSON"}, [3]string{"since", "x", "请填写时长"})
	check("admin/connector/new?kind=kafka", []string{"name", "cn-zh", "kafka.brokers", nobody, "kafka.topic", "plant"},
		[3]string{"kafka.brokers", "127.0.0.1", "主机:端口"}, [3]string{"kafka.topic", "a/b", "只允许"})
	check("admin/connector/new?kind=mqtt", []string{"name", "cn-zh", "mqtt.address", "tcp://" + nobody, "topic.pattern", "cn-zh/#"},
		[3]string{"mqtt.address", nobody, "这样的地址"}, [3]string{"topic.pattern", "a#", "主题过滤器无效"}, [3]string{"topic.local", "+/", "前缀不能"},
		[3]string{"mqtt.ca", "x", "加密连接"})
}

func connectorViewer(c *cluster, _ *browser) {
	c.connectorSet("cn-seen", "from: [cn-seen]\nwebhook: {url: 'http://"+setup.FreeAddress(c.t)+"'}")
	b := c.openAs(c.t, "viewer")
	for _, path := range []string{"admin/connectors", "admin/connector?name=cn-seen"} {
		b.goTo(path)
		b.see("main", "cn-seen")
		if eval[bool](b, `document.querySelector('main :is(.heading .buttons, td.actions, .empty.bad)') !== null`) {
			c.t.Errorf("a viewer is offered a change, or sees an error, on the page %s", path)
		}
	}
	b.goTo("admin/connector/edit?name=cn-seen")
	b.see("main", "You do not have access")
}

// connectorSeed leaves a webhook with one rejected message and a sink that cannot connect, until the view has been checked.
func connectorSeed(c *cluster) {
	hook := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { http.Error(w, markup, http.StatusUnprocessableEntity) }))
	c.t.Cleanup(hook.Close)
	c.connectorSet("cnp-erp", "from: [cnp-erp/#]\nwebhook: {url: '"+hook.URL+"/in', token_file: secret, header_files: {X-Api-Key: secret}, reject: [409]}")
	c.connectorSet("cnp-historian", "from: ["+js("cnp-plant/+/readings")+", "+js("cnp-plant/"+markup)+`]
map: {each: payload.values, fields: {machine: topic.2, celsius: {from: item.t, type: float, required: false}, note: payload.note, time: {from: item.ts, unit: ms, required: false}}}
postgres: {url: 'postgres://mqcluster@`+setup.FreeAddress(c.t)+"/plant', password_file: secret, table: readings}")
	c.managePublish("cnp-erp/"+markup, markup)
}

// connectorEnter fills in a form for a view, and leaves it when the view has been checked.
func connectorEnter(b *browser, pairs ...string) {
	b.connectorFill(pairs...)
	b.t.Cleanup(b.connectorLeave)
}

var _ = register(
	view{name: "connectors", path: "admin/connectors?q=cnp-", seed: connectorSeed, ready: `document.querySelector('tbody .cause')`},
	view{name: "connector-rejected", path: "admin/connector?name=cnp-erp", seed: connectorSeed, ready: says("tbody", "cnp-erp/"), showsMarkup: true},
	view{name: "connector-down", path: "admin/connector?name=cnp-historian", seed: connectorSeed, ready: says(".banner samp", "refused"), showsMarkup: true},
	view{name: "connector-kinds", path: "admin/connector/new"},
	view{name: "connector-bridge", path: "admin/connector/new?kind=mqtt", open: func(b *browser) {
		b.connectorSubmit()
		b.until("the mistakes", `document.querySelectorAll('.mistake').length === 3`)
	}},
	view{name: "connector-kafka", path: "admin/connector/new?kind=kafka", open: func(b *browser) {
		connectorEnter(b, "kafka.login", "oauth")
		eval[bool](b, `document.querySelectorAll('details').forEach(e => e.open = true), true`)
	}},
	view{name: "connector-postgres", path: "admin/connector/edit?name=cnp-historian", seed: connectorSeed, showsMarkup: true, open: func(b *browser) {
		b.connectorFill("sample.topic", "cnp-plant/press-7/readings", "sample.payload", `{"note":`+js(markup)+`,"values":[{"t":21.5},{"t":"hot"}]}`)
		b.press("#test")
		b.seeRow(map[string]string{"machine": "press-7", "celsius": "21.5", "note": markup})
	}},
	view{name: "connector-webhook", path: "admin/connector/edit?name=cnp-erp", seed: connectorSeed, showsMarkup: true, open: func(b *browser) {
		b.connectorFill("sample.topic", "cnp-erp/orders", "sample.payload", markup)
		b.press("#test")
		b.see(".trial pre", markup)
	}},
	view{name: "connector-yaml", path: "admin/connector/edit?name=cnp-historian", seed: connectorSeed, showsMarkup: true, open: func(b *browser) {
		b.press("#switch-view")
		b.until("the YAML", `document.querySelector('[name=text]')`)
	}},
)
