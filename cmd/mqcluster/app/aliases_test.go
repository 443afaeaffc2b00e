package app

import (
	"bytes"
	"strings"
	"testing"

	"github.com/mqcluster/mqcluster/cmd/mqcluster/reference"
)

func TestAliasesResolve(t *testing.T) {
	root := fakeApp().Root()
	for typed, want := range map[string]string{
		"user create": "user add", "user delete": "user rm", "user remove": "user rm", "user ls": "user list",
		"acl list": "acl get", "acl ls": "acl get",
		"token add": "token create", "token delete": "token revoke", "api-token delete": "api-token rm",
		"ban create": "ban add", "ban delete": "ban remove",
		"cert create": "cert issue", "cert delete": "cert revoke", "enrollment rm": "enrolment revoke",
		"connector create": "connector set", "connector delete": "connector remove",
		"retained list": "retained get", "retained delete": "retained clear",
		"session delete": "session end", "setting reset": "setting unset",
		"migrate status": "move status", "auth-backend test": "source test",
	} {
		got, rest, err := root.Find(strings.Fields(typed))
		if err != nil || len(rest) > 0 || got.CommandPath() != "mqcluster "+want {
			t.Errorf("%s: found %s, rest %q, error %v; want %s", typed, got.CommandPath(), rest, err, want)
		}
	}
	for path := range aliases {
		if got, _, _ := root.Find(strings.Fields(path)); got.CommandPath() != "mqcluster "+path {
			t.Errorf("there are aliases for %q, which is not a command", path)
		}
	}
}

// Cobra silently picks the first of two commands that share a name.
func TestAliasesAreUnambiguous(t *testing.T) {
	for _, parent := range reference.VisibleCommands(fakeApp().Root()) {
		owners := map[string]string{}
		for _, c := range parent.Commands() {
			for _, name := range append([]string{c.Name()}, c.Aliases...) {
				if other, taken := owners[name]; taken {
					t.Errorf("%s %s means both %s and %s", parent.CommandPath(), name, other, c.Name())
				}
				owners[name] = c.Name()
			}
		}
	}
}

func TestAliasesInHelp(t *testing.T) {
	for line, want := range map[string]string{
		"user create --help": "Aliases:\n  add, create\n",
		"migrate --help":     "Aliases:\n  move, migrate\n",
		"--help":             "--version",
		"--version":          "\nfeature level ",
	} {
		app := fakeApp()
		var out bytes.Buffer
		app.Out, app.Err = &out, &out
		if code := app.Main(t.Context(), strings.Fields(line)); code != 0 || !strings.Contains(out.String(), want) {
			t.Errorf("%s: exit code %d, want 0 and %q in:\n%s", line, code, want, &out)
		}
	}
	usage := fakeApp().problemsCommand().Flag("kind").Usage
	for alias, kind := range kindAliases {
		if want := alias + " (or " + kind + ")"; !strings.Contains(usage, want) {
			t.Errorf("the help of problems --kind lacks %q", want)
		}
	}
}
