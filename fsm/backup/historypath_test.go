package backup

import (
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/test/support/require"
)

func TestHistoryPath(t *testing.T) {
	d, now := Directory{Path: "/mnt/backup", Prefix: "id-a-"}, time.Unix(1e9, 0)
	for file, want := range map[string]string{
		"cluster.mqb":                 "cluster-history",
		"old.mqb/cluster":             "old.mqb/cluster-history",
		d.FilePath(Entry{Taken: now}): d.HistoryDir(),
		d.FilePath(Entry{Taken: now, Incomplete: true}): d.HistoryDir(),
	} {
		if got := HistoryPath(file); got != want {
			t.Errorf("%s: got %s, want %s", file, got, want)
		}
	}
}

func TestFindHistory(t *testing.T) {
	file := filepath.Join(t.TempDir(), "cluster.mqb")
	for _, step := range []struct{ create, want string }{
		{filepath.Dir(file), ""},
		{HistoryPath(file), ""},
		{filepath.Join(HistoryPath(file), "key"), HistoryPath(file)},
	} {
		require.NoError(t, os.MkdirAll(step.create, 0o700))
		if got, err := FindHistory(Disk{}, file); got != step.want || err != nil {
			t.Errorf("with %s: got %q, want %q", step.create, got, step.want)
		}
	}
}
