package bootstrap

import (
	"log/slog"
	"os"
	"strings"
	"testing"

	"github.com/mqcluster/mqcluster/config"
	"github.com/mqcluster/mqcluster/internal/datadir"
)

// Root does not leave files in the directory of the service's user that this user
// cannot open.
func TestRootLeavesOthersDirectoriesAlone(t *testing.T) {
	if os.Geteuid() != 0 {
		t.Skip("only root may give a directory away")
	}
	dir := t.TempDir()
	must(t, os.Chown(dir, 65534, 65534))
	config := config.Defaults()
	config.DataDir, config.Node.ID = dir, "a"
	_, err := Init(t.Context(), config, slog.New(slog.DiscardHandler))
	if err == nil || !strings.Contains(err.Error(), "run this command as that user (runuser -u ") {
		t.Errorf("init: %v", err)
	}
	if _, err := datadir.Dir(dir).Lock(); err == nil {
		t.Error("root has locked it")
	}
	left, err := os.ReadDir(dir)
	if err != nil || len(left) > 0 {
		t.Errorf("left: %v, %v", left, err)
	}
}
