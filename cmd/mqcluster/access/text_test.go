package access

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"unicode/utf16"

	"github.com/mqcluster/mqcluster/auth/sheet"
	"github.com/mqcluster/mqcluster/cmd/mqcluster/cli"
)

// savedAs returns text as other programs save it.
func savedAs(text string) map[string][]byte {
	wide := []byte("\xff\xfe")
	for _, unit := range utf16.Encode([]rune(strings.ReplaceAll(text, "\n", "\r\n"))) {
		wide = binary.LittleEndian.AppendUint16(wide, unit)
	}
	return map[string][]byte{
		"plain": []byte(text), "mark": []byte("\xef\xbb\xbf" + text), "Windows": []byte(strings.ReplaceAll(text, "\n", "\r\n")),
		"UTF-16": wide,
	}
}

func TestBlankBehindPassword(t *testing.T) {
	path := filepath.Join(t.TempDir(), "file")
	for text, warns := range map[string]bool{"a:b \n": true, "a:b\t\nc:d\n": true, "a : b\n": false} {
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		var said bytes.Buffer
		if _, err := readImport((&cli.Console{Err: &said}), path, sheet.Options{}); err != nil || strings.Contains(said.String(), "line 1: the password ends with whitespace") != warns {
			t.Errorf("%q: %q, %v", text, said.String(), err)
		}
	}
}

// What a person saved is read the same, whatever program saved it, and what is in no
// encoding of ours is refused by its line.
func TestSavedTexts(t *testing.T) {
	a := &cli.Console{}
	path := filepath.Join(t.TempDir(), "file")
	for _, tt := range []struct {
		name, text string
		read       func() (any, error)
	}{
		{"password", "geheim ä\n", func() (any, error) { return (&cli.PasswordFlags{File: path}).Read(a) }},
		{"rules", "allow both grün/#\n", func() (any, error) { return a.ReadLines(path) }},
		{"rule sets", "user:grün:\n  - allow both ä/#\n", func() (any, error) { return readRuleSets(a, path) }},
	} {
		want := ""
		for _, form := range []string{"plain", "mark", "Windows", "UTF-16"} {
			if err := os.WriteFile(path, savedAs(tt.text)[form], 0o600); err != nil {
				t.Fatal(err)
			}
			got, err := tt.read()
			text := fmt.Sprintf("%q", got)
			if form == "plain" {
				want = text
			}
			if err != nil || text != want {
				t.Errorf("%s, %s: %s, %v; want %s", tt.name, form, text, err, want)
			}
		}
		if err := os.WriteFile(path, []byte("#\n\xe4"+tt.text), 0o600); err != nil {
			t.Fatal(err)
		}
		if got, err := tt.read(); err == nil || !strings.Contains(err.Error(), "is not UTF-8: see line 2") {
			t.Errorf("%s in an old code page: %q, %v", tt.name, got, err)
		}
	}
}
