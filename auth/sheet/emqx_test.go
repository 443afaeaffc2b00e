package sheet

import (
	"archive/tar"
	"bytes"
	"crypto/sha256"
	"crypto/sha512"
	"encoding/base64"
	"fmt"
	"strings"
	"testing"

	"github.com/mqcluster/mqcluster/auth"
)

const emqx4Salt = "\x01\x9f\x00\x42"

func sha256Hex(text string) string { return fmt.Sprintf("%x", sha256.Sum256([]byte(text))) }
func toBase64(text string) string  { return base64.StdEncoding.EncodeToString([]byte(text)) }

func emqx4Export(password string) string {
	return fmt.Sprintf(`{"version":"4.4","users":[{"username":"admin"}],"auth_mnesia":[{"login":"a","type":"username","password":%q}]}`, password)
}

func TestEMQXUsersKeepTheirPasswords(t *testing.T) {
	salted := toBase64(emqx4Salt + sha256Hex(emqx4Salt+"secret"))
	suffix := auth.EMQX{Algorithm: "sha256", SaltPosition: auth.SaltSuffix}
	for name, c := range map[string]struct {
		file   string
		hashes auth.EMQX
		note   string
	}{
		"4":             {file: emqx4Export(salted)},
		"4 with flags":  {file: emqx4Export(salted), hashes: suffix},
		"4 sha512":      {file: emqx4Export(toBase64(fmt.Sprintf("%s%x", emqx4Salt, sha512.Sum512([]byte(emqx4Salt+"secret")))))},
		"4 unsalted":    {file: emqx4Export(toBase64(sha256Hex("secret")))},
		"4.1":           {file: emqx4Export(sha256Hex("secret"))},
		"4 plain":       {file: emqx4Export(toBase64(emqx4Salt + emqx4Salt + "secret")), hashes: auth.EMQX{Algorithm: Plain}},
		"4.2":           {file: `{"auth_username":[{"username":"a","password":"` + salted + `"}],"blacklist":[{"who":{}}]}`, note: "bans (1)"},
		"4 client ID":   {file: `{"auth_clientid":[{"clientid":"a","password":"` + salted + `"}]}`, note: "send its ID as its user name"},
		"4 both kinds":  {file: strings.Replace(emqx4Export(salted), `[{"login"`, `[{"login":"a","type":"clientid"},{"login"`, 1), note: "skipped"},
		"5":             {file: "\ufeff[\r\n {\"user_id\": \"a\", \"salt\": \"ab\", \"password_hash\": \"" + sha256Hex("secretab") + "\"}]", hashes: suffix},
		"5 a superuser": {file: `[{"user_id":"a","password":"secret","is_superuser":true}]`, note: "ordinary user"},
	} {
		s, err := Read([]byte(c.file), Options{Hashes: c.hashes})
		if err != nil || len(s.Users) != 1 || s.Users[0].Name != "a" {
			t.Errorf("%s: %v, %v", name, s, err)
			continue
		}
		u := s.Users[0]
		if right, _ := auth.Verify(u.Hash, []byte("secret")); right == (string(u.Password) == "secret") {
			t.Errorf("%s: the password does not work: %+v", name, u)
		}
		if notes := fmt.Sprint(s.Notes); !strings.Contains(notes, c.note) || c.note == "" && len(s.Notes) > 0 {
			t.Errorf("%s: the notes are %s, want %q", name, notes, c.note)
		}
	}
}

func TestOtherEMQXFilesAreNamed(t *testing.T) {
	var archive bytes.Buffer
	if err := tar.NewWriter(&archive).WriteHeader(&tar.Header{Name: "META.hocon"}); err != nil {
		t.Fatal(err)
	}
	for file, want := range map[string]string{
		"\x1f\x8b\x08\x00":                            "data export of EMQX 5",
		archive.String():                              "data export of EMQX 5",
		"\x01\x02\x03\x04cXM\x00":                     "data export of EMQX 5",
		`{"data":[{"user_id":"a"}],"meta":{}}`:        "REST API",
		`{"version":"4.4","auth_mnesia":[]}`:          "no MQTT users",
		`{"clients":[{"username":"a"}]}`:              "neither a data export",
		`[{"name":"a","password":"Hidden"}]`:          "neither a data export",
		`[{"user_id":"a","password":["Hidden"]}]`:     "neither a data export",
		"[{\"user_id\":\"a\",\n\"password\":\"Hidden": "invalid at line 2",
		"[]": "no users",
		emqx4Export(toBase64(emqx4Salt + "Hidden")):                       "--hash-algorithm plain",
		emqx4Export("Hidden!"):                                            "not in the format of EMQX 4",
		`[{"user_id":"a","password_hash":"Hidden"}]`:                      "--hash-algorithm",
		`[{"user_id":"a","password":"` + sha256Hex("") + `"}]`:            "looks like a hash",
		`[{"user_id":"a","password":"1"},{"user_id":"a","password":"2"}]`: "line 2 has the same name as line 1",
	} {
		if s, err := Read([]byte(file), Options{}); err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "Hidden") {
			t.Errorf("%.60q: %v, %v; want %q", file, s, err, want)
		}
	}
}

func TestNullFromADatabase(t *testing.T) {
	o := Options{Hashes: auth.EMQX{Algorithm: "sha256", SaltPosition: auth.SaltSuffix}}
	for _, null := range []string{"NULL", `\N`, "null", "Null", "[NULL]", "(null)", "<null>"} {
		s, err := Read([]byte("user_id,password_hash,salt\na,"+sha256Hex("secret")+","+null), o)
		if err != nil {
			t.Fatal(err)
		}
		if right, _ := auth.Verify(s.Users[0].Hash, []byte("secret")); !right {
			t.Errorf("%s is taken for a salt", null)
		}
		if _, err := Read([]byte("name,password\na,"+null), Options{}); err == nil {
			t.Errorf("%s is taken for a password", null)
		}
		if _, err := Read([]byte("name,password\na,\""+null+"\""), Options{}); err != nil {
			t.Errorf("a quoted %s: %v", null, err)
		}
		s, err = Read([]byte("user_id,password_hash,salt\na,"+sha256Hex("secret"+null)+`,"`+null+`"`), o)
		if err != nil {
			t.Fatal(err)
		}
		if right, _ := auth.Verify(s.Users[0].Hash, []byte("secret")); !right || len(s.Notes) != 1 {
			t.Errorf("a quoted %s is the salt: %t, with the notes %q", null, right, s.Notes)
		}
		s, err = Read([]byte("name,password,roles,location\nnull,nullable"+strings.Repeat(","+null, 2)), Options{})
		if err != nil {
			t.Errorf("%s in the other columns: %v", null, err)
		} else if u := s.Users[0]; u.Name != "null" || u.Roles != nil || u.Description != "" {
			t.Errorf("%s in the other columns: %+v", null, u)
		}
	}
	if _, err := Read([]byte(emqx4Export(toBase64(emqx4Salt+sha256Hex("")))), Options{Hashes: auth.EMQX{Algorithm: Plain}}); err == nil {
		t.Error("a hash is taken for a password")
	}
}
