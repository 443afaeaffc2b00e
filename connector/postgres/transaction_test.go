//go:build linux

package postgres

import (
	"context"
	"errors"
	"testing"

	"github.com/mqcluster/mqcluster/test/support/pgtest"
)

func TestCommitIsDurableBehindPgBouncer(t *testing.T) {
	t.Parallel()
	c := newConnector(t, pgtest.New(t), "pooled")
	c.Set("wal_writer_delay", "10s") // until then an asynchronous commit is only in memory
	c.Set("synchronous_commit", "off")
	c.hosts = c.Bouncer()
	table := c.open()
	for at := range 5 {
		c.write(table, messages(at+1)...)
	}
	c.write(c.open(), messages(5, 6)...)
	c.Crash()
	c.Start()
	c.positions("1 2 3 4 5 6")
}

func TestCommitWaitsForTheSynchronousStandby(t *testing.T) {
	t.Parallel()
	c := newConnector(t, pgtest.New(t), "replicated")
	c.SQL("CREATE TABLE replicated (" + keyColumns + "); CREATE USER plain PASSWORD 'secret'; GRANT SELECT, INSERT ON replicated TO plain")
	c.SQL("ALTER USER plain SET synchronous_commit = local; ALTER USER plain SET client_min_messages = error")
	standby := c.Standby()
	c.user, c.hosts = "plain", standby.Address+","+c.Address // the standby comes first
	c.Set("synchronous_standby_names", "*")
	c.Await("SELECT sync_state FROM pg_stat_replication", "sync")
	c.write(c.open(), messages(1)...)
	standby.Crash()

	const waiting = " FROM pg_stat_activity WHERE wait_event = 'SyncRep'"
	start := func(ctx context.Context) <-chan error {
		c.Await("SELECT count(*) FROM pg_locks WHERE locktype = 'advisory'", "0")
		table, done := c.open(), make(chan error, 1)
		go func() { done <- table.Write(ctx, messages(2)) }()
		c.Await("SELECT count(*)"+waiting, "1")
		return done
	}

	// The connector gives up, which makes the row visible on the primary alone.
	ctx, cancel := context.WithCancel(t.Context())
	done := start(ctx)
	cancel()
	c.waits(<-done, "not confirmed in time")
	c.Await("SELECT count(*) FROM replicated", "2")

	// Finding the row is not enough, and neither is a commit whose wait was cancelled.
	done = start(t.Context())
	c.SQL("SELECT pg_cancel_backend(pid)" + waiting)
	if err := <-done; !errors.Is(err, errUnconfirmed) {
		t.Fatalf("after a cancelled wait: %v", err)
	}

	done = start(t.Context())
	c.Crash()
	c.waits(<-done, "")
	standby.Start()
	standby.Wants("SELECT pg_promote()", "t")
	c.Server = standby
	c.positions("1")
	c.write(c.open(), messages(2)...)
	c.positions("1 2")

	// With a standby that answers, a row that is found is confirmed.
	c.Standby()
	c.Set("synchronous_standby_names", "*")
	c.write(c.open(), messages(2)...)
	c.positions("1 2")
}
