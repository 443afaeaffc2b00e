package migrate

import (
	"strings"
	"testing"
)

func TestImportOrigins(t *testing.T) {
	const web = "protocol websockets\n"
	cert, key := selfSigned(t)
	secure := web + "certfile " + cert + "\nkeyfile " + key + "\ncafile " + cert + "\n"
	for _, tt := range []struct{ conf, origins, verdict string }{
		{"", "", ""},
		{"websockets_origin https://a.example", "", ""},
		{web, `["*"]`, "taken"},
		{secure, `["*"]`, "taken"},
		{web + "allow_anonymous true", "", "not supported"},
		{web + "listener_allow_anonymous true", "", "not supported"},
		{secure + "require_certificate true", "", "not supported"},
		{secure + "use_identity_as_username true", "", "not supported"},
		{web + "allow_anonymous true\nwebsockets_origin http://a.example:81\nwebsockets_origin null", `["http://a.example:81","null"]`, ""},
		{web + "websockets_origin *", "", ""},
		{web + "websockets_origin https://*.example\nwebsockets_origin file://", `["file://"]`, ""},
	} {
		p := plan(t, memoryFiles{"m.conf": "listener 9001\n" + tt.conf + "\n"})
		fragment := p.configFragment()
		_, origins, _ := strings.Cut(fragment, "allowed_origins: ")
		if origins, _, _ = strings.Cut(origins, "\n"); origins != tt.origins || !strings.HasPrefix(fragment, "listeners:") {
			t.Errorf("%q: want a valid listener with the origins %q:\n%s", tt.conf, tt.origins, fragment)
		}
		verdict := ""
		for _, n := range p.notes {
			if n.Text == "web pages of any origin on port 9001" && strings.Contains(n.Why, "allowed_origins") {
				verdict = n.Verdict.String()
			}
		}
		if verdict != tt.verdict {
			t.Errorf("%q: the report says %q, want %q", tt.conf, verdict, tt.verdict)
		}
	}
}
