package configuration

import (
	"strings"
	"testing"
)

func TestBackupDirectoryWarnings(t *testing.T) {
	for dir, want := range map[string]string{
		"":                           "",
		"/mnt/backup":                "",
		"/data/node-backups":         "",
		"/data/node/s3:/bucket":      "URL",
		"/data/node/nas.lan:/export": "HOST:PATH",
		"/data/node/user@host:dir":   "HOST:PATH",
		"/data/node/~/backups":       "not expanded",
		"/data/node/state":           "inside the data directory",
		"/data/node":                 "inside the data directory",
	} {
		c := Config{DataDir: "/data/node", Backup: Backup{Directory: dir}}
		if got := strings.Join(c.pathWarnings(), ""); !strings.Contains(got, want) || (got == "") != (want == "") {
			t.Errorf("%q: %q, want %q", dir, got, want)
		}
	}
}
