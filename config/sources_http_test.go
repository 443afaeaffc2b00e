package config

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestReadHeaders(t *testing.T) {
	for text, want := range map[string]string{
		"\ufeff# the key\r\nx-api-key: hidden: 1\r\n\r\nX-From:EMQX": "map[X-Api-Key:[hidden: 1] X-From:[EMQX]]",
		"a: 1\nhidden":                "line 2 of auth.sources.http.headers_file is not a header",
		`"X-Key" = "hidden:1"`:        "is not a header",
		"X-User: hidden${username}":   "has a placeholder",
		"content-type: text/hidden":   "the node sets those",
		"transfer-encoding: hidden":   "the node sets those",
		"connection: hidden":          "the node sets those",
		"authorization: Basic hidden": "as token_file does",
	} {
		h := HTTPSource{HeadersFile: filepath.Join(t.TempDir(), "headers"), TokenFile: "token"}
		if err := os.WriteFile(h.HeadersFile, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		headers, err := h.ReadHeaders()
		if got := fmt.Sprint(headers, err); !strings.Contains(got, want) || err != nil && strings.Contains(got, "hidden") {
			t.Errorf("%q: got %s, want %s", text, got, want)
		}
	}
}
