package redact

import (
	"encoding/base32"
	"encoding/base64"
	"encoding/json"
	"encoding/pem"
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
)

func TestText(t *testing.T) {
	for text, want := range map[string]string{
		`no token "MQA1.k3f5a7bcde.AbC-_9"`:                   `no token "MQA1.k3f5a7bcde.[hidden]"`,
		`"-----BEGIN PRIVATE KEY-----\x0aMIGH\x0aAgEA\x0a"`:   `"-----BEGIN PRIVATE KEY-----[hidden]"`,
		"postgres://app:s3cret@db:5432/plant":                 "postgres://app:[hidden]@db:5432/plant",
		"postgres://app:p@ss@db/plant":                        "postgres://app:[hidden]@db/plant",
		"redis://:ab/cd@db and jo@example.org":                "redis://:[hidden]@db and jo@example.org",
		`the URL "https://app:cut-short" is bad`:              `the URL "https://app:[hidden]" is bad`,
		`old="" new="https://auth/check?key=k&v=1" clients=0`: `old="" new="https://auth/check?[hidden]" clients=0`,
		`{"err":"Get \"https://auth?k=1\u0026key=k\": EOF"}`:  `{"err":"Get \"https://auth?[hidden]\": EOF"}`,
		"https://app:s3cret@auth/keys?k: connection refused":  "https://app:[hidden]@auth/keys?[hidden]: connection refused",
		`malformed HTTP status code "/check?password=p"`:      `malformed HTTP status code "/check?[hidden]"`,
		"postgres://app@db/plant?sslmode=require&password=p":  "postgres://app@db/plant?[hidden]",
	} {
		if got := Text(text); got != want || Text(got) != got {
			t.Errorf("Text(%q) = %q, want %q", text, got, want)
		}
	}
}

func TestOrdinaryTextIsKept(t *testing.T) {
	for _, text := range []string{
		"send Authorization: Bearer MQA1.…", "MQ1.<pin>.<secret>", "MQ1.example.org", "MQ1.plant.line-7", "mqa1.production.example.org", "mqe1.example.org",
		`invalid --api "https://host:port"`, `"https://[2001:db8::1]:9443"`, "https://host:8443/users/jo@example.org",
		"serial 5f1c0e8a9b7d4c3e2f1a0b9c8d7e6f5a4b3c2d1e", "production.mqcluster-headless.svc.cluster.local",
		"the file must begin with -----BEGIN PRIVATE KEY-----: convert it",
		"postgres://app@db/plant?sslmode=verify-full", "is the proxy at https://host/path? Check it", "the topic plant/a?b=c",
	} {
		if got := Text(text); got != text || HasCredential(text) {
			t.Errorf("%q became %q, or counts as a credential", text, got)
		}
	}
}

func TestRandomSecretsAreHidden(t *testing.T) {
	source := rand.NewChaCha8([32]byte{58})
	random := func(n int) []byte {
		b := make([]byte, n)
		_, _ = source.Read(b)
		return b
	}
	url64 := func() string { return base64.RawURLEncoding.EncodeToString(random(32)) }
	text32 := func(n int) string { return base32.StdEncoding.EncodeToString(random(40))[:n] }
	for range 100 {
		id, key := strings.ToLower(text32(10)), string(pem.EncodeToMemory(&pem.Block{Type: "EC PRIVATE KEY", Bytes: random(120)}))
		for _, tt := range []struct {
			before, secret, after string
			credential            bool
		}{
			{"MQA1." + id + ".", url64(), "", true},
			{"MQ1." + url64() + ".", url64(), "", true},
			{"MQE1.", text32(26), "", true},
			{"AGE-SECRET-KEY-1", text32(58), "", true},
			{key[:31], key[31:160], key[160:], true},
			{"eyJhbGciOiJIUzI1NiJ9.eyJzdWIiOiJhIn0.", url64(), "", false},
			{id + ".", url64(), "", false},
			{"", text32(52), "", false},
			{"https://app:", "p" + url64(), "@host/path", false},
		} {
			whole := tt.before + tt.secret + tt.after
			if HasCredential(whole) != tt.credential {
				t.Fatalf("HasCredential(%q) = %v", whole, !tt.credential)
			}
			if lower := strings.ToLower(whole); tt.before != "" && Text(lower) == lower {
				t.Fatalf("%q is not hidden", lower)
			}
			for _, format := range []string{"%s", "/v1/users/%s/x", "no user %q", "no user %.60q", "no user %.80q"} {
				text := fmt.Sprintf(format, whole)
				line, _ := json.Marshal(text)
				for _, got := range []string{Text(text), Text(string(line))} {
					if strings.Contains(got, tt.secret[:8]) || strings.Contains(got, tt.secret[len(tt.secret)-8:]) || Text(got) != got {
						t.Fatalf("%q became %q, and then %q", text, got, Text(got))
					}
				}
				if got := Text(string(line)); !json.Valid([]byte(got)) {
					t.Fatalf("%s became %s", line, got)
				}
			}
		}
	}
}
