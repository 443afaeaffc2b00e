//go:build linux

package dashboard

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/test/support/rawmqtt"
	"github.com/mqcluster/mqcluster/test/support/setup"
)

// manageRefused waits for the error of the open dialog, and closes it.
func (b *browser) manageRefused(words string) {
	b.t.Helper()
	b.see("dialog .fail", words)
	b.click("Cancel")
	b.gone("dialog")
}

// manageOpen clicks a button, and waits for its dialog.
func (b *browser) manageOpen(label string) {
	b.t.Helper()
	b.gone("dialog")
	b.click(label)
	b.until("the dialog of "+label, `document.querySelector('dialog[open]')`)
}

// manageNewRoles types roles into the open dialog, and confirms that they are new.
func (b *browser) manageNewRoles(roles string) {
	b.t.Helper()
	b.fill("dialog [name=roles]", roles)
	b.fill("dialog [name=roles_new]", "on")
}

// manageShows fails unless the output of a command contains the words.
func (c *cluster) manageShows(words string, args ...string) {
	c.t.Helper()
	if out := c.cli(c.nodes[0], args...); !strings.Contains(out, words) {
		c.t.Errorf("%s does not show %q:\n%s", args, words, out)
	}
}

func (c *cluster) managePublish(topic, text string) {
	c.t.Helper()
	c.api(c.token("admin")).want(200, c.nodes[0], "POST", "publish", fmt.Sprintf(`{"topic":%s,"text":%s,"qos":1}`, js(topic), js(text)))
}

const manageConflict = "Somebody else has changed this"

func TestAdministration(t *testing.T) {
	c := shared(t)
	b := c.open(t)
	for _, part := range []struct {
		name string
		run  func(*cluster, *browser)
	}{
		{"users", manageUsers}, {"acls", manageACLs}, {"bans", manageBans}, {"tokens", manageTokens},
		{"settings", manageSettings}, {"histories", manageHistories}, {"bulk actions", manageBulk}, {"viewer", manageViewer},
	} {
		t.Run(part.name, func(t *testing.T) {
			c.t, b.t = t, t
			part.run(c, b)
		})
	}
}

// TestErrorsInChinese follows a code from the server to a dialog and to the audit log.
func TestErrorsInChinese(t *testing.T) {
	c := shared(t)
	b := c.open(t)
	b.goTo("admin/users?q=zh-twice")
	b.language("zh")
	for range 2 {
		b.manageOpen("添加用户")
		b.submit(map[string]string{"name": "zh-twice", "login": "typed", "password": "pässword"})
		b.see("tbody", "zh-twice")
	}
	b.see("dialog .fail", "用户“zh-twice”已存在")
	b.click("取消")
	b.goTo("admin/audit?q=zh-twice")
	b.see("tbody", "用户“zh-twice”已存在")
	b.seeRow(map[string]string{"操作者": "令牌 duty", "详情": "新密码，无角色"})

	// These sentences contain others, which have their own codes.
	b.goTo("admin/settings?q=queue.max_bytes")
	b.manageOpen("编辑 queue.max_bytes")
	b.submit(map[string]string{"value": "lots"})
	b.see("dialog .fail", "queue.max_bytes 的值“lots”不是有效的大小")
	c.cli(c.nodes[0], "acl", "set", "user:zh-twice", "allow publish zh/%c/#", "deny publish zh/+/valve")
	b.goTo("admin/explain?user=zh-twice&topic=zh/1/valve")
	b.see(".answer", "根据 user:zh-twice 的第 2 条规则“deny publish zh/+/valve”，用户“zh-twice”不能发布到“zh/1/valve”；"+
		"user:zh-twice 的第 1 条规则“allow publish zh/%c/#”被跳过：%c 所需的客户端 ID 为空")
}

func manageUsers(c *cluster, b *browser) {
	n := c.nodes[0]
	b.goTo("admin/users?q=mg-user")
	b.manageOpen("Add user")
	b.manageNewRoles("mg-a, mg-b，mg-c")
	b.submit(map[string]string{"name": "mg-user", "login": "typed", "password": "pässword"})
	b.until("the roles", `[...document.querySelectorAll('tbody .chip')].map(e => e.textContent).join(' ') === 'mg-a mg-b mg-c'`)
	b.manageOpen("Add user")
	b.submit(map[string]string{"name": "mg-user"})
	b.manageRefused("exists already")
	c.manageShows("mg-c", "user", "list")
	if manageLogin(b.t, n, "mg-user", "pässword") == nil {
		b.t.Error("adding a user again has replaced its password")
	}

	b.manageOpen("Edit mg-user")
	c.cli(c.nodes[1], "user", "roles", "mg-user", "mg-theirs")
	b.manageNewRoles("mg-ours")
	b.submit(nil)
	b.manageRefused(manageConflict)
	b.seeRow(map[string]string{"User": "mg-user", "Roles": "mg-theirs"})
	b.manageOpen("Edit mg-user")
	b.manageNewRoles("mg-ours")
	b.submit(map[string]string{"connections": "3"})
	b.seeRow(map[string]string{"User": "mg-user", "Roles": "mg-ours"})
	if u := c.api(c.token("viewer")).want(200, n, "GET", "users/mg-user", ""); fmt.Sprint(u["limits"]) != "map[connections:3]" {
		b.t.Errorf("the user is %v", u)
	}

	b.openMenuOf("mg-user")
	b.manageOpen("Disable mg-user")
	b.submit(nil)
	b.seeRow(map[string]string{"User": "mg-user", "Status": "Disabled"})
	b.openMenuOf("mg-user")
	b.click("Enable mg-user")
	b.seeRow(map[string]string{"User": "mg-user", "Status": "Enabled"})
	b.openMenuOf("mg-user")
	b.manageOpen("Delete mg-user")
	b.submit(nil)
	b.see(".empty", "Nothing matches")
}

func manageACLs(c *cluster, b *browser) {
	n := c.nodes[0]
	c.cli(n, "acl", "set", "role:mg-pump", "allow publish mg/#")
	for i, user := range []string{"mg-pump-10", "mg-pump-9", "mg-pump-off"} {
		c.run("secret\n", "user", "add", user, "--stdin", "--role", "mg-pump", "--data-dir", n.Dir)
		if i == 2 {
			break
		}
		client := manageLogin(b.t, c.nodes[i+1], user, "secret")
		if client == nil {
			b.t.Fatal(user, "cannot log in")
		}
		_, err := client.Subscribe(1, rawmqtt.Sub("mg/orders/"+user, 1))
		setup.Must(b.t, err)
	}
	b.goTo("admin/acls?q=role:mg-")
	b.manageOpen("Add rules")
	b.submit(map[string]string{"subject": "role:mg-pump", "rules": "allow subscribe firmware/#"})
	b.manageRefused("already has rules")

	b.manageOpen("Edit role:mg-pump")
	b.submit(map[string]string{"rules": "# pumps\nallow publish mg/#\nallow publish more/#"})
	b.see("dialog .effect", "No known client would lose access")
	// An edit after the preview needs another preview.
	b.submit(map[string]string{"rules": "deny publish mg/level\ndeny subscribe mg/orders/#"})
	b.see("dialog .effect", "2 clients would lose access")
	b.see("dialog .effect", "apply to 3 users")
	b.see("dialog .removed", "allow publish mg/#")
	b.seeRow(map[string]string{"Client ID": "mg-pump-9", "Can no longer publish to": "mg/level", "No longer receives": "mg/orders/mg-pump-9"})
	c.manageShows("allow publish mg/#", "acl", "get", "role:mg-pump")
	c.cli(c.nodes[1], "acl", "set", "role:mg-pump", "allow publish theirs/#")
	b.click("Save rules")
	b.manageRefused(manageConflict)
	b.manageColumn("Rules", "allow publish theirs/#")

	b.manageOpen("Edit role:mg-pump")
	b.submit(map[string]string{"rules": "deny publish dev/${username}/cfg"})
	b.see("dialog .effect", "as plain text")
	b.click("Save rules")
	b.see(".toast", "as plain text")
	b.manageColumn("Rules", "deny publish dev/${username}/cfg")
	b.manageOpen("Edit role:mg-pump")
	b.submit(map[string]string{"rules": ""})
	b.click("Save rules")
	b.see(".empty", "Nothing matches")
}

func manageBans(c *cluster, b *browser) {
	b.goTo("admin/bans?q=mg-outcast")
	b.manageOpen("Add ban")
	b.submit(map[string]string{"kind": "client", "value": "mg-outcast", "hours": "0", "reason": "it shouts"})
	b.seeRow(map[string]string{"Name or address": "mg-outcast", "Kind": "Client ID", "Reason": "it shouts", "Expires": "Never"})
	if _, err := connect(c.nodes[1].Clients, "mg-outcast", true); err == nil {
		b.t.Error("a banned client was let in")
	}
	b.manageOpen("Add ban")
	b.submit(map[string]string{"kind": "client", "value": "mg-outcast"})
	b.manageRefused("already banned")
	b.manageColumn("Expires", "Never")
	b.manageOpen("Lift mg-outcast")
	b.submit(nil)
	b.see(".empty", "Nothing matches")
	b.goTo("admin/audit?operation=ban&q=mg-outcast")
	b.manageColumn("Operation", "ban/remove", "ban/add", "ban/add")
	b.seeRow(map[string]string{"By": "token duty", "Object": "client mg-outcast", "Details": "for 1 day", "Outcome": "Refused: "})
}

func manageTokens(c *cluster, b *browser) {
	n := c.nodes[0]
	c.manageShows("https://"+n.web+"/", "api-token", "create", "--name", "mg-printed", "--role", "viewer")
	b.goTo("admin/tokens?q=mg-script")
	b.manageOpen("Create an API token")
	b.submit(map[string]string{"name": "mg-script", "role": "operator"})
	script := c.api(b.text("dialog .secret"))
	b.click("Close")
	b.seeRow(map[string]string{"Name": "mg-script", "Role": "operator", "Status": "Valid"})
	script.want(200, n, "GET", "users", "")
	script.want(403, n, "POST", "user-sheets/plan", "{}")
	script.want(403, n, "POST", "acl/preview", "{}")
	b.manageOpen("Delete mg-script")
	b.submit(nil)
	b.see(".empty", "Nothing matches")
	script.want(401, n, "GET", "users", "")
}

func manageSettings(c *cluster, b *browser) {
	const key = "queue.total_messages"
	c.cli(c.nodes[0], "setting", "set", key, "50000000")
	b.goTo("admin/settings?q=" + key)
	b.manageColumn("Value", "50000000 modified")
	b.manageOpen("Edit " + key)
	b.submit(map[string]string{"value": "many"})
	b.see("dialog .fail", "is not a valid message count")
	c.cli(c.nodes[1], "setting", "set", key, "60000000")
	b.submit(map[string]string{"value": "70000000"})
	b.manageRefused(manageConflict)
	b.manageColumn("Value", "60000000 modified")
	b.manageOpen("Edit " + key)
	b.submit(map[string]string{"value": "70000000"})
	b.manageColumn("Value", "70000000 modified")
	c.manageShows("70000000", "setting", "list")
	b.manageOpen("Edit " + key)
	b.submit(map[string]string{"value": "50000000"})
	b.see("dialog .effect", "the largest sessions lose their oldest messages")
	b.click("Cancel")
	b.manageOpen("Reset " + key)
	b.submit(nil)
	b.manageColumn("Value", "0")

	// The change is not confirmed, because other tests have queues too.
	c.topicsOffline("mg-backlog", "mg/backlog")
	for range 40 {
		c.managePublish("mg/backlog", "x")
	}
	b.goTo("admin/settings?q=queue.max_")
	b.manageOpen("Edit queue.max_messages")
	b.submit(map[string]string{"value": "30"})
	b.see("dialog .effect", "Queues over the new limit: 1. Messages to be deleted: 10. Each keeps its newest 30 messages.")
	b.see("dialog .danger", "Delete data and save")
	b.click("Cancel")
	b.manageOpen("Edit queue.max_age")
	b.submit(map[string]string{"value": "1h30m"})
	b.see("dialog .effect", "older than this are deleted")
	b.click("Cancel")
	b.manageColumn("Value", "0", "0", "0")
	c.api(c.token("admin")).want(200, c.nodes[0], "DELETE", "sessions/mg-backlog", "")

	b.goTo("admin/settings?q=per session")
	b.manageColumn("Setting", "Messages queued per session\nqueue.max_messages", "Bytes queued per session\nqueue.max_bytes")
	b.see("main h2", "Queues and retained messages")
	if rows := manageCSV(b.t, b.download(func() { b.click("Export CSV") })); len(rows) != 3 || rows[2][0] != "queue.max_bytes" || rows[2][1] != "0" {
		b.t.Errorf("the export is %q", rows)
	}

	// A node of a later version has a setting that this dashboard does not know.
	eval[bool](b, `(original => {
		window.fetch = async (url, options) => {
			if (!String(url).includes('setting/list')) return original(url, options);
			window.fetch = original;
			const all = await (await original(url, options)).json();
			return Response.json([...all, { key: 'later.limit', value: '7', default: '7', changed: false, help: 'a new limit' }]);
		};
		return true;
	})(fetch.bind(window))`)
	b.goTo("admin/settings")
	b.see(".setting-group:last-child h2", "Other settings")
	b.seeRow(map[string]string{"Setting": "later.limit", "Value": "7", "Description": "A new limit."})
}

func manageHistories(c *cluster, b *browser) {
	b.goTo("admin/histories?q=mg-log")
	b.manageOpen("Add history")
	b.submit(map[string]string{"name": "mg-log", "filters": "mg/log/#", "age": "36", "age_unit": "3600", "size": "64", "size_unit": "1048576", "receipts": "on"})
	b.seeRow(map[string]string{"Name": "mg-log", "Topic filters": "mg/log/#", "Maximum age": "1 day 12 h", "Size": "/ 64 MiB", "Receipts": "Yes"})
	b.manageOpen("Add history")
	b.submit(map[string]string{"name": "mg-log", "filters": "mg/other/#"})
	b.manageRefused("already exists")
	for range 3 {
		c.managePublish("mg/log/a", "x")
	}
	recorded := time.Now()
	b.goTo("admin/histories?q=mg-log")
	b.manageColumn("Messages", "3")

	b.manageOpen("Edit mg-log")
	c.api(c.token("admin")).want(200, c.nodes[1], "PUT", "histories/mg-log", `{"qos0":false}`)
	b.submit(map[string]string{"age": "48"})
	b.manageRefused(manageConflict)
	b.manageColumn("QoS 0", "No")
	b.manageOpen("Edit mg-log")
	b.submit(map[string]string{"age": "48"})
	b.seeRow(map[string]string{"Maximum age": "2 days", "QoS 0": "No", "Messages": "3"})

	b.manageOpen("Edit mg-log")
	await(b.t, "the messages to exceed the new age", func() bool { return time.Since(recorded) > 2*time.Second })
	b.submit(map[string]string{"age": "1", "age_unit": "1"})
	b.see("dialog .effect", "up to 3 of the 3 recorded messages")
	b.see("dialog .danger", "Delete messages and save")
	b.click("Cancel")
	b.manageOpen("Delete mg-log")
	b.see("dialog", "3 recorded messages are deleted")
	b.click("Cancel")
	b.manageOpen("Trim mg-log")
	const local = "2006-01-02T15:04:05"
	b.submit(map[string]string{"before": time.Now().Add(-time.Hour).In(manageZone).Format(local)})
	b.see("dialog .effect", "This deletes no messages")
	b.submit(map[string]string{"before": recorded.Add(time.Second).In(manageZone).Format(local)})
	b.see("dialog .effect", "up to 3 of the 3 recorded messages")
	b.click("Trim")
	b.manageColumn("Oldest message", "–")
	b.manageOpen("Delete mg-log")
	b.submit(nil)
	b.see(".empty", "Nothing matches")
}

func manageViewer(c *cluster, _ *browser) {
	b := c.openAs(c.t, "viewer")
	for _, path := range []string{"users", "acls", "certificates", "bans", "histories", "settings", "backups", "tokens"} {
		b.goTo("admin/" + path)
		if eval[bool](b, `document.querySelector('main :is(.heading .buttons, td.actions, .pick, .empty.bad)') !== null`) {
			b.t.Errorf("a viewer is offered a change, or sees an error, on the page %s", path)
		}
	}
	for _, path := range []string{"admin/import", "admin/configuration"} {
		b.goTo(path)
		b.see("main", "You do not have access")
	}
}
