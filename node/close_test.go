package node

import (
	"context"
	"log/slog"
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/config"
	"github.com/mqcluster/mqcluster/internal/datadir"
	"github.com/mqcluster/mqcluster/test/support/require"
)

func TestCloseWaitsForTasksBeforeItClosesTheState(t *testing.T) {
	n := &Node{dir: datadir.Dir(t.TempDir()), log: slog.New(slog.DiscardHandler), mem: &memoryMonitor{limit: 128 << 20}}
	n.cfg.Store(new(config.Config))
	n.ctx, n.cancel = context.WithCancel(t.Context())
	require.NoError(t, n.openStore(t.Context()))
	var err error
	n.wg.Go(func() {
		<-n.ctx.Done()
		time.Sleep(100 * time.Millisecond) // the rest of a walk over all sessions
		_, err = n.store.NewTrimmer().Plan(0)
	})
	require.NoError(t, n.Close())
	require.NoError(t, err)
}
