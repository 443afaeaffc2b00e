package importer

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/spf13/cobra"

	"github.com/mqcluster/mqcluster/cmd/mqcluster/cli"
)

// TestImportContainer: the paths of a container are found below --map and --root, and one
// that is missing is one line.
func TestImportContainer(t *testing.T) {
	dir := t.TempDir()
	write := func(name, text string) string {
		t.Helper()
		file := filepath.Join(dir, name)
		if err := os.MkdirAll(filepath.Dir(file), 0o700); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		return file
	}
	conf := write("mosquitto/config/mosquitto.conf", "listener 1883\nallow_anonymous true\nacl_file /mosquitto/config/acl\ninclude_dir /mosquitto/more\n"+
		"persistence true\npersistence_location /mosquitto/data\n")
	write("mosquitto/config/acl", "topic read from/file\n")
	write("mosquitto/more/a.conf", "max_keepalive 600\n")
	write("mosquitto/data/mosquitto.db", "")
	folder := filepath.Join(dir, "mosquitto")
	for _, tt := range []struct {
		args []string
		want []string
		fail bool
	}{
		{nil, []string{"acl_file /mosquitto/config/acl: the file does not exist", "--map /mosquitto=./mosquitto", "included directory cannot be read"}, true},
		{[]string{"--map", "/mosquitto=" + folder}, []string{"a rule of anonymous", "1 files were read", "the database is empty"}, false},
		{[]string{"--root", dir}, []string{"a rule of anonymous", "1 files were read", "the database is empty"}, false},
		{[]string{"--map", "/mosquitto/more=" + folder + "/more", "--root", dir}, []string{"a rule of anonymous", "1 files were read"}, false},
		{[]string{"--map", "/mosquitto"}, []string{"use PATH=FOLDER"}, true},
		{[]string{"--root", dir + "/nowhere"}, []string{"not a directory on this machine"}, true},
	} {
		var out strings.Builder
		app := &cli.Console{Out: &out, Err: &out}
		code := app.Run(t.Context(), func() *cobra.Command { return Command(app) }, append([]string{"mosquitto", "--config", conf, "--dry-run"}, tt.args...))
		if (code != 0) != tt.fail {
			t.Errorf("%v: exit code %d", tt.args, code)
		}
		for _, want := range tt.want {
			if !strings.Contains(out.String(), want) {
				t.Errorf("%v: want %q in\n%s", tt.args, want, out.String())
			}
		}
	}
}

// TestImportEncodings: UTF-16 is read, what is not a text file grants nothing.
func TestImportEncodings(t *testing.T) {
	wide := func(text string) string {
		var b strings.Builder
		b.WriteString("\xff\xfe")
		for _, r := range []byte(text) {
			b.WriteString(string([]byte{r, 0}))
		}
		return b.String()
	}
	for name, tt := range map[string]struct{ conf, acl, want string }{
		"UTF-16":          {wide("listener 1883\r\nallow_anonymous true\r\nacl_file ACL\r\n"), wide("topic read a\r\n"), "a rule of anonymous"},
		"a mark":          {"\xef\xbb\xbflistener 1883\nallow_anonymous true\nacl_file ACL\n", "\xef\xbb\xbftopic read a\n", "a rule of anonymous"},
		"cp1252":          {"listener 1883\nallow_anonymous true\nacl_file ACL\n", "topic read gr\xfcn\n", "no permissions are granted"},
		"a program":       {"\x7fELF\x00\x00", "", "is not a text file"},
		"cp1252 in front": {"# f\xfcr\nlistener 1883\n", "", "save it as UTF-8"},
	} {
		dir := t.TempDir()
		acl, conf := filepath.Join(dir, "acl"), filepath.Join(dir, "m.conf")
		text := strings.ReplaceAll(tt.conf, "ACL", acl)
		if strings.HasPrefix(tt.conf, "\xff") {
			text = strings.ReplaceAll(tt.conf, "A\x00C\x00L\x00", wide(acl)[2:])
		}
		for file, content := range map[string]string{acl: tt.acl, conf: text} {
			if err := os.WriteFile(file, []byte(content), 0o600); err != nil {
				t.Fatal(err)
			}
		}
		var out strings.Builder
		app := &cli.Console{Out: &out, Err: &out}
		app.Run(t.Context(), func() *cobra.Command { return Command(app) }, []string{"mosquitto", "--config", conf, "--dry-run"})
		if !strings.Contains(out.String(), tt.want) || strings.Contains(out.String(), "the rules of * give every client full access") {
			t.Errorf("%s: want %q in\n%s", name, tt.want, out.String())
		}
	}
}
