package mosquitto

import (
	"strings"
	"testing"
)

// TestLines: what the installed mosquitto 2.0.11 accepts is taken, what it refuses is told.
func TestLines(t *testing.T) {
	for line, want := range map[string]string{
		"allow_anonymous true # for now":   "taken",
		"   allow_anonymous   true":        "taken",
		"\tallow_anonymous true":           "not supported: …the line has a tab",
		"allow_anonymous\ttrue":            "not supported: …the line has a tab",
		"  # a comment":                    "not needed: …first column",
		"allow_anonymous yes":              "not supported: …must be true or false",
		"max_connections 500 # enough":     "taken",
		"max_connections 5x":               "taken",
		"max_keepalive abc":                "not needed",
		"persistent_client_expiration 2w ": "taken",
		"listener 1884 # plant":            "taken",
		"auth_opt_pg_password hunter2":     "not needed: auth_opt_pg_password …",
		"auth_opt_pg_password=hunter2":     "not needed: auth_opt_pg_password …",
		"remote_pasword hunter2":           "not supported: remote_pasword …",
		"remote_passwort\thunter2":         "not supported: remote_passwort …",
	} {
		_, notes, err := ParseConfig("m", tree{"m": "port 1883\n" + line + "\n"})
		if err != nil || len(notes) != 2 {
			t.Fatal(line, notes, err)
		}
		got := strings.TrimPrefix(notes[1].String(), "m:2: ")
		begin, inside, _ := strings.Cut(want, "…")
		if strings.HasSuffix(want, "…") {
			begin, inside = want, ""
		}
		begin = strings.TrimSuffix(begin, ": ")
		if !strings.HasPrefix(got, begin) || !strings.Contains(got, inside) {
			t.Errorf("%q: %s, want %s", line, got, want)
		}
	}
}

// TestACLLines does the same for ACL files.
func TestACLLines(t *testing.T) {
	acl, notes := ParseACL("a", []byte("  topic read a/b\n  user  x y \n topic  write   c \n\ttopic d\n  # e\n"))
	if len(acl.Anonymous) != 1 || len(acl.Users) != 1 || acl.Users[0].Name != "x y" || len(acl.Users[0].Rules) != 1 {
		t.Fatalf("%+v %v", acl, notes)
	}
	for i, taken := range []bool{true, true, true, false, false} {
		if (notes[i].Verdict == Taken) != taken {
			t.Error(notes[i])
		}
	}
}
