package bootstrap

import (
	"os"
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/fsm/backup"
)

func TestReleasedGenerationsKeepTheirBackupNames(t *testing.T) {
	for _, generation := range []string{"", "0123456789abcdef"} {
		if got := BackupPrefix("id", generation, "n1"); got != "id-n1-" {
			t.Errorf("generation %q has the prefix %q", generation, got)
		}
	}
}

func TestGenerationsRotateOnlyTheirOwnBackups(t *testing.T) {
	path, generations := t.TempDir(), []string{"", newGeneration(), newGeneration()}
	for i := range 2 * len(generations) {
		dir := backup.Directory{Storage: backup.Disk{}, Path: path, Prefix: BackupPrefix("id", generations[i%len(generations)], "n1")}
		entry := backup.Entry{Taken: time.Unix(int64(i), 0)}
		must(t, os.WriteFile(dir.FilePath(entry), nil, 0o600))
		must(t, dir.Rotate(entry, 1))
	}
	if files, err := os.ReadDir(path); err != nil || len(files) != len(generations) {
		t.Errorf("want one backup of each generation, got %v, %v", files, err)
	}
}
