package app

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"unicode"

	"github.com/mqcluster/mqcluster/admin"
	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/config"
	"github.com/mqcluster/mqcluster/test/support/require"
)

// verbs runs command lines at a node that pretends, and returns what they print.
func verbs(t *testing.T) func(args ...string) (out, errs string, code int) {
	t.Helper()
	return verbsWith(t, fakeApp().In, func(*api.Operations) {})
}

// verbsWith is verbs with a standard input, at a node to which extend adds operations.
func verbsWith(t *testing.T, in io.Reader, extend func(*api.Operations)) func(args ...string) (out, errs string, code int) {
	t.Helper()
	dir, err := os.MkdirTemp("", "mq") // a socket's path is short
	require.NoError(t, err)
	t.Cleanup(func() { _ = os.RemoveAll(dir) })
	socket := filepath.Join(dir, "s")
	f := &fakeNode{users: map[string]api.User{}, acls: map[string]api.Acl{}, tokens: map[string]api.TokenInfo{}}
	operations, s := f.operations(), fakeSessions{f}
	operations.Clients = api.Clients{
		SessionPage: s.SessionPage, EndSession: s.EndSession, ShowSession: s.ShowSession, KickClient: s.KickClient, PurgeSession: s.PurgeSession,
	}
	extend(&operations)
	server, err := admin.Open(t.Context(), admin.Config{Socket: socket}, admin.Deps{Operations: operations, Logger: slog.New(slog.DiscardHandler)})
	require.NoError(t, err)
	t.Cleanup(func() { _ = server.Close() })
	return func(args ...string) (string, string, int) {
		var out, errs bytes.Buffer
		app := fakeApp()
		app.In, app.Out, app.Err, app.Env = in, &out, &errs, []string{"MQCLUSTER_ADMIN_SOCKET=" + socket}
		code := app.Main(t.Context(), args)
		return out.String(), errs.String(), code
	}
}

// TestControlCharacters: what clients and files bring along reaches no terminal, begins
// no line, and is whole in JSON.
func TestControlCharacters(t *testing.T) {
	run := verbs(t)
	file := filepath.Join(t.TempDir(), "bad.yaml")
	require.NoError(t, os.WriteFile(file, fmt.Appendf(nil, "%q: 1\n", "lo\x1b[2J\u009b\ng"), 0o600))
	for _, args := range [][]string{
		{"ban", "add", "client", hostile, "--reason", hostile}, {"ban", "list"}, {"ban", "remove", "client", hostile}, {"ban", "remove", "client", hostile},
		{"session", "list", "--limit", "3"}, {"session", "show", hostile}, {"session", "end", hostile}, {"session", "purge", hostile},
		{"session", "kick", hostile}, {"session", "kick", "nobody" + hostile}, {"session", "purge", "nobody" + hostile},
		{"user", "add", hostile, "--no-password"}, {"user", "list"}, {"user", "disable", hostile}, {"user", "disable", "nobody" + hostile}, {"user", "remove", hostile},
		{"acl", "set", hostile, "allow both #"}, {"acl", "list"}, {"acl", "explain", hostile, "publish", hostile},
		{"api-token", "create", "--name", hostile, "--role", "viewer"}, {"token", "revoke", hostile}, {"setting", "set", hostile, "many"},
		{"config", "check", file}, {hostile}, {"session", hostile},
	} {
		for _, format := range []string{"table", "json"} {
			if format == "json" && len(args) > 1 && args[0] != "config" {
				args = append(args, "-o", "json")
			}
			out, errs, _ := run(args...)
			if out+errs == "" {
				t.Errorf("%q prints nothing", args)
			}
			if at := strings.IndexFunc(out+errs, func(r rune) bool { return unicode.IsControl(r) && r != '\n' }); at >= 0 {
				t.Errorf("%q prints %q", args, (out + errs)[at:])
			}
			for line := range strings.Lines(out + errs) {
				if strings.HasPrefix(line, "done") {
					t.Errorf("%q prints the client's own line %q", args, line)
				}
			}
		}
	}
	out, _, _ := run("session", "list", "--limit", "1", "-o", "json")
	var sessions []api.Session
	if err := json.Unmarshal([]byte(out), &sessions); err != nil || len(sessions) != 1 || sessions[0].User != hostile {
		t.Errorf("JSON brings %+v, %v", sessions, err)
	}
}

// TestLogControlCharacters: nor do they by the log, in either format.
func TestLogControlCharacters(t *testing.T) {
	for _, format := range []string{"text", "json"} {
		for _, output := range []string{"stderr", "journald"} {
			var errs bytes.Buffer
			app := fakeApp()
			app.Err, app.Env = &errs, nil
			log, done, err := app.openLog(config.Log{Level: "info", Format: format, Output: output}, new(slog.LevelVar))
			require.NoError(t, err)
			log.Info(hostile, "client", hostile, hostile, fmt.Errorf("no %s", hostile))
			done()
			line := errs.String()
			if strings.IndexFunc(line, unicode.IsControl) != len(line)-1 {
				t.Errorf("%s to %s: %q", format, output, line)
			}
			var fields map[string]string
			if format == "json" && output == "stderr" {
				if err := json.Unmarshal([]byte(line), &fields); err != nil || fields["client"] != hostile {
					t.Errorf("%q: %v", fields, err)
				}
			}
		}
	}
}

// TestCutLists: a list that has no more than was asked for says so.
func TestCutLists(t *testing.T) {
	run := verbs(t)
	for _, args := range [][]string{{"session", "list"}, {"session", "list", "--limit", "7"}, {"session", "list", "-o", "json"}, {"audit", "list", "--limit", "1"}} {
		if out, errs, code := run(args...); code != 0 || out == "" || !strings.HasPrefix(errs, "There may be more: raise --limit, or use --") {
			t.Errorf("%q says %q", args, errs)
		}
	}
	if _, errs, _ := run("audit", "list"); errs != "" {
		t.Errorf("a list that is whole says %q", errs)
	}
}

// The API reports that as a success with not_found.
func TestEndingAMissingSessionFails(t *testing.T) {
	if _, errs, code := verbs(t)("session", "end", "nobody"); code != 1 || !strings.Contains(errs, "has no session") {
		t.Errorf("exit code %d: %s", code, errs)
	}
}
