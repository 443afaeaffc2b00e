package migrate

import (
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/mqcluster/mqcluster/migrate/mosquitto"
)

func TestImportLoginOptions(t *testing.T) {
	const (
		secure   = "listener 8883\ncertfile c\nkeyfile k\ncafile ca\n"
		identity = secure + "require_certificate true\nuse_identity_as_username true\n"
		all      = "identity ignore_username allow_unknown_users"
	)
	keys := regexp.MustCompile(`identity|ignore_username|allow_unknown_users|username_as_client_id|allow_anonymous`)
	for _, tt := range []struct {
		conf, want string // want has the keys of the last listener
		needsUsers bool
	}{
		{identity, all, false},
		{"acl_file a\n" + identity, all, false},
		{identity + "use_username_as_clientid true\n", all + " username_as_client_id", false},
		{identity + "use_username_as_clientid true\nlistener 1883\n", "", false},
		{"listener 1883\nallow_anonymous true\nuse_username_as_clientid true\n", "username_as_client_id", false},
		{secure + "require_certificate true\n", "", false},
		{secure + "require_certificate true\nuse_subject_as_username true\n", "identity ignore_username", false},
		{secure + "use_identity_as_username true\n", "identity", true},
		{identity + "plugin mosquitto_dynamic_security.so\nplugin_opt_config_file d\n", "identity ignore_username", true},
		{identity + "plugin go-auth.so\n", "identity ignore_username", true},
		{"per_listener_settings true\nlistener 1883\nacl_file a\n" + identity + "acl_file a\n", all, false},
		{"per_listener_settings true\nlistener 1883\nacl_file a\n" + identity + "acl_file b\n", "identity ignore_username", true},
	} {
		p := plan(t, memoryFiles{"m.conf": tt.conf, "a": "pattern readwrite #\n", "b": "pattern read %u\n", "d": "{}"})
		text := p.listenerYAML(&p.cfg.Listeners[len(p.cfg.Listeners)-1], "", p.files.Path)
		if got := strings.Join(keys.FindAllString(text, -1), " "); got != tt.want {
			t.Errorf("%q: got %q, want %q", tt.conf, got, tt.want)
		}
		reported := slices.ContainsFunc(p.notes, func(n mosquitto.Note) bool {
			return n.Verdict == mosquitto.NotSupported && strings.Contains(n.Text, "allow_unknown_users")
		})
		if reported != tt.needsUsers {
			t.Errorf("%q: the report says that users are needed: %v", tt.conf, reported)
		}
	}
}
