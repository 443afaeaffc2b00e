package migrate

import (
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/mqcluster/mqcluster/migrate/mosquitto"
)

const everything = "*: allow both #; allow subscribe $SYS/#; allow both $+/#\n"

// TestImportGrants: everybody may do everything only where mosquitto allowed it, and the
// report says what it did.
func TestImportGrants(t *testing.T) {
	const open = "listener 1883\nallow_anonymous true\n"
	acl := memoryFiles{"a": "topic read a/b\n"}
	onlyFile := "anonymous: allow receive a/b\n*: allow request #; allow request $SYS/#; allow request $+/#\n"
	for name, tt := range map[string]struct {
		conf  string
		files memoryFiles
		want  string
		says  string
	}{
		"open":                  {open, nil, everything, "accepts any user name"},
		"of its own machine":    {"persistence false\n", nil, everything, "accepts any user name"},
		"2.x lets nobody in":    {"listener 1883\n", nil, "", "1.x gave every client full access"},
		"nobody may come":       {"listener 1883\nallow_anonymous false\n", nil, "", "refuses every client"},
		"a module":              {open + "auth_plugin /go-auth.so\nauth_opt_mysql_password hunter2\n", nil, "", "so no permissions are granted"},
		"a module and an ACL":   {open + "auth_plugin /go-auth.so\nacl_file a\n", acl, onlyFile, "if this plugin denied"},
		"a module for another":  {"per_listener_settings true\n" + open + "listener 1884\nplugin /x.so\n", nil, "", "so no permissions are granted"},
		"plugin_use":            {"plugin_load x /x.so\n" + open + "plugin_use x\n", nil, "", "so no permissions are granted"},
		"a missing ACL":         {open + "acl_file /mosquitto/acl\n", nil, "", "--map /mosquitto="},
		"a missing include":     {open + "include_dir /mosquitto/conf.d\n", nil, "", "so no permissions are granted"},
		"a missing dynsec":      {open + "plugin mosquitto_dynamic_security.so\nplugin_opt_config_file d\n", nil, "", "no permissions are granted"},
		"ACLs by a plugin":      {open + "plugin /usr/lib/mosquitto_acl_file.so\nplugin_opt_acl_file a\n", acl, onlyFile, "a rule of anonymous"},
		"a plugin without file": {open + "plugin /usr/lib/mosquitto_acl_file.so\n", nil, "", "so no permissions are granted"},
		"SQLite":                {open + "plugin /usr/lib/mosquitto_persist_sqlite.so\nplugin_opt_sync normal\n", nil, everything, "SQLite database are not imported"},
		"not all have an ACL":   {"per_listener_settings true\n" + open + "acl_file a\nlistener 1884\nallow_anonymous true\n", acl, onlyFile, "listener 1884 has no acl_file"},
	} {
		files := memoryFiles{"m.conf": tt.conf}
		maps.Copy(files, tt.files)
		p := plan(t, files)
		if diff := cmp.Diff(tt.want, rules(p.acls)); diff != "" {
			t.Errorf("%s: %s", name, diff)
		}
		var report strings.Builder
		for _, n := range p.notes {
			report.WriteString(n.String() + "\n")
		}
		if !strings.Contains(report.String(), tt.says) || strings.Contains(report.String(), "hunter2") {
			t.Errorf("%s: want %q in\n%s", name, tt.says, report.String())
		}
	}
	for _, text := range []string{"", "# all of it\n", "hello world\n"} {
		if _, err := ReadPlan("m.conf", memoryFiles{"m.conf": text}, time.Now()); err == nil || !strings.Contains(err.Error(), "contains no mosquitto settings") {
			t.Errorf("%q: %v", text, err)
		}
	}
}

// TestImportDynsecNames: 2.1 takes %u and %c for names, 2.0 does not; 2.0 takes a wildcard
// for $SYS.
func TestImportDynsecNames(t *testing.T) {
	role := func(more string) string {
		return `{"roles": [{"rolename": "r"` + more + `, "acls": [
			{"acltype": "publishClientSend", "topic": "dev/%c/#", "allow": true},
			{"acltype": "subscribeLiteral", "topic": "a/b", "allow": true},
			{"acltype": "subscribePattern", "topic": "#", "allow": true}]}]}`
	}
	for more, want := range map[string]string{
		"":                             "allow request a/b; allow request #; allow request $SYS/#; allow request $+/#",
		`, "allowwildcardsubs": true`:  "allow publish dev/%c/#; allow request a/b; allow request #",
		`, "allowwildcardsubs": false`: "allow publish dev/%c/#; allow request a/b; deny request #; deny request $SYS/#; deny request $+/#",
	} {
		p := plan(t, memoryFiles{"m.conf": "listener 1883\nplugin mosquitto_dynamic_security.so\nplugin_opt_config_file d\n", "d": role(more)})
		got := strings.Split(strings.TrimPrefix(rules(p.acls), "role:r: "), "; ")
		slices.Sort(got)
		wanted := strings.Split(want+"\n", "; ")
		slices.Sort(wanted)
		if diff := cmp.Diff(wanted, got); diff != "" {
			t.Errorf("%s: %s", more, diff)
		}
	}
}

// TestImportKept: lines whose rules were not taken say so.
func TestImportKept(t *testing.T) {
	p := plan(t, memoryFiles{"m.conf": "listener 1883\nallow_anonymous true\nacl_file a\n", "a": "topic a\npattern read b/%c\n"})
	p.rejected[mosquitto.RulesKey("*")] = "they stay"
	p.markRejectedNotes()
	for _, n := range p.notes {
		if lost := strings.HasPrefix(n.Text, "pattern"); n.File == "a" && (n.Verdict == mosquitto.Taken) == lost {
			t.Error(n)
		}
	}
}

// TestImportPorts: a node starts with what is suggested.
func TestImportPorts(t *testing.T) {
	for conf, want := range map[string]string{
		"listener 1883\nlistener 9883\nprotocol http_api\n": "",
		"listener 1883\nlistener 9883\n":                    "#  - kind: tcp\n#    address: \"0.0.0.0:9883\"",
		"listener 1883\nlistener 1883 127.0.0.1\n":          "have the same address 127.0.0.1:1883",
		"listener 1883 # plant\n":                           "address: \"0.0.0.0:1883\"",
		"listener 1883\nmessage_size_limit 0\n":             "max_packet_size: 16777216",
		"listener 1883\nmax_packet_size 20\n":               "max_packet_size: 1024",
		"listener 8883\ncertfile /nowhere\nkeyfile /none\n": "# Correct this listener and add it:",
		"listener 8883\npsk_hint x\n":                       "kind: tls",
	} {
		p := plan(t, memoryFiles{"m.conf": conf})
		text := p.configFragment()
		for _, n := range p.notes {
			if strings.Contains(conf, "http_api") && strings.Contains(n.Text, "9883") && n.Verdict == mosquitto.Taken {
				t.Error(n)
			}
		}
		if !strings.Contains(text, want) || want == "" && strings.Contains(text, "9883") {
			t.Errorf("%q: want %q in\n%s", conf, want, text)
		}
		if why := (placement{}).check(text); why != "" {
			t.Errorf("%q: a node refuses\n%s\n%s", conf, text, why)
		}
	}
}
