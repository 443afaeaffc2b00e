package config

import (
	"strings"
	"testing"
)

func TestListenerLoginOptions(t *testing.T) {
	for keys, want := range map[string]string{
		"kind: tls, identity: cn, allow_unknown_users: true, ignore_username: true, username_as_client_id: true": "",
		"kind: wss, identity: san, allow_unknown_users: true":                                                    "",
		"kind: tcp, allow_plaintext: true, username_as_client_id: true":                                          "",

		"kind: tls, allow_unknown_users: true":                                  "allow_unknown_users is set but",
		"kind: tls, tls: {require_client_cert: true}, ignore_username: true":    "ignore_username is set but",
		"kind: tcp, allow_plaintext: true, identity: cn, ignore_username: true": "has no client certificates",
		"kind: tls, allow_anonymous: true, username_as_client_id: true":         "an anonymous client has no user name",
	} {
		_, file := write(t, "node: {id: a}\nlisteners: [{address: ':1', "+keys+"}]\n")
		loaded, err := Load(Input{File: file})
		switch {
		case want == "" && err != nil, want != "" && (err == nil || !strings.Contains(err.Error(), want)):
			t.Errorf("%s: got %v, want %q", keys, err, want)
		case err == nil && loaded.AllowsUnknownUsers() != strings.Contains(keys, "allow_unknown_users"):
			t.Errorf("%s: AllowsUnknownUsers is %v", keys, loaded.AllowsUnknownUsers())
		}
	}
}
