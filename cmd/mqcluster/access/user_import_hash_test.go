package access

import (
	"testing"

	"github.com/mqcluster/mqcluster/auth"
	"github.com/mqcluster/mqcluster/auth/sheet"
)

// Only a password from this run gets the fast hash.
func TestImportSendsFastHash(t *testing.T) {
	for _, tt := range []struct {
		name   string
		repeat bool
		want   bool
	}{
		{"generated now", false, true},
		{"read back from the file", true, false},
	} {
		n, flags := newImportNode(t), importFlags{passwords: true, dir: t.TempDir()}
		text := "name,password\ngenerated,\nsupplied," + string(sheet.NewPassword()) + "\n"
		if tt.repeat {
			newImportNode(t).mustLoad(t, text, flags)
		}
		n.mustLoad(t, text, flags, "2 users added")
		for _, r := range n.requests {
			for _, e := range r.Users {
				if want := tt.want && e.Name == "generated"; auth.IsFastHash(e.Hash) != want {
					t.Errorf("%s: user %s is sent with the hash %q", tt.name, e.Name, e.Hash)
				}
			}
		}
	}
}

func TestImportKeepsNoPasswordThatWasNeverValid(t *testing.T) {
	const text = "name\nours\ntheirs\n"
	n, flags := newImportNode(t), importFlags{passwords: true, dir: t.TempDir()}
	n.passwords["theirs"], n.unlisted = "other", "theirs"
	n.mustLoad(t, text, flags, "1 users added", "1 skipped", "1 passwords generated")
	want := passwordsHeader + "ours," + n.passwords["ours"] + "\n"
	if got := importedFiles(t, flags.dir)[passwordsFile]; got != want {
		t.Errorf("the file has %q, want %q", got, want)
	}

	// A password from an earlier run may be on a device already, so it stays.
	n.passwords["ours"] = "changed"
	n.mustLoad(t, text, flags, "0 passwords generated", "line 2: the password in passwords.csv does not work")
	if got := importedFiles(t, flags.dir)[passwordsFile]; got != want {
		t.Errorf("after a second run the file has %q, want %q", got, want)
	}
}
