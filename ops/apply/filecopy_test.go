package apply

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/api"
)

func TestFileCopyWaitsForItsWriter(t *testing.T) {
	dir, now := t.TempDir(), time.Now()
	in := func(name string) string { return filepath.Join(dir, name) }
	path, c := in("f"), new(fileCopy)
	write := func(name, text string) error { return os.WriteFile(in(name), []byte(text), 0o600) }
	// The clock of a file system is too coarse to order the steps of a test.
	writtenLast := func() error { return os.Chtimes(dir, now, time.Unix(1, 0)) }
	swap := func(version string) error {
		return errors.Join(os.Mkdir(in(version), 0o700), write(version+"/f", version), os.Symlink(version, in("..new")), os.Rename(in("..new"), in("..data")))
	}
	step := func(what string, after time.Duration, want bool, errs ...error) {
		t.Helper()
		if err := errors.Join(errs...); err != nil {
			t.Fatal(err)
		}
		if now = now.Add(after); c.pollComplete(path, now) != want {
			t.Errorf("%s: complete should be %t", what, want)
		}
	}
	step("being written at the start", 0, false, write("f", "a"), writtenLast())
	step("renamed", 0, true, write("new", "whole"), os.Rename(in("new"), path))
	whole := c.version()
	step("half written", time.Second, false, write("f", "wh"))
	step("the writer pauses", inPlaceDelay-time.Second, false)
	if c.version() == whole {
		t.Error("another content has the same version")
	}
	step("finished", 0, false, write("f", "whole"))
	step("the wait began again", inPlaceDelay-time.Second, false)
	step("unchanged for long enough", time.Second, true)
	if c.version() != whole {
		t.Error("the same content has another version")
	}
	step("created again", 0, false, os.Rename(path, in("old")), write("f", "w"), writtenLast())
	step("missing, which is an error to report", 0, true, os.Remove(path))
	if c.version() != unreadableCopy {
		t.Errorf("a missing file has version %q", c.version())
	}
	c = new(fileCopy)
	step("a ConfigMap at the start", 0, true, swap("v1"), os.Symlink("..data/f", path))
	step("a ConfigMap changes", 0, true, swap("v2"))
	step("written through the link", 0, false, write("f", "x"))
	c = new(fileCopy)
	step("old at the start", time.Hour, true, writtenLast(), os.Chtimes(in("v2"), now, time.Unix(1, 0)))
}

func TestCopiesDiffer(t *testing.T) {
	members := []api.Member{
		{Node: "a", Role: api.RoleVoter, Up: true}, {Node: "b", Role: api.RoleVoter, Up: true},
		{Node: "down", Role: api.RoleVoter}, {Node: "without a vote", Up: true},
	}
	var s Service
	now := time.Now()
	for i, tt := range []struct {
		after   time.Duration
		b, want string
	}{
		{0, "1", "[]"}, {time.Hour, "1", "[]"}, {0, "2", "[]"}, {copiesDifferDelay - 1, "2", "[]"}, {1, "2", "[a 1 b 2]"},
		{0, "", "[a 1 b none]"}, {0, "1", "[]"}, {time.Hour, "2", "[]"},
	} {
		now = now.Add(tt.after)
		if got := fmt.Sprint(s.DifferingCopies(members, []string{"1", tt.b, "", ""}, now)); got != tt.want {
			t.Errorf("step %d: got %s, want %s", i, got, tt.want)
		}
	}
}
