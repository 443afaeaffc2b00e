// Package postgres writes messages as table rows, exactly once. Each row identifies its connector and its
// message's position in the Raft log, and a message that may already be stored is looked up first. Each batch
// is one transaction, which relies on earlier ones only for the highest position written.
package postgres

import (
	"bytes"
	"cmp"
	"context"
	"time"

	"github.com/mqcluster/mqcluster/connector/mapping"
	"github.com/mqcluster/mqcluster/connector/sink"
	"github.com/mqcluster/mqcluster/connector/spec"
)

// Table is a sink.Target that writes to one PostgreSQL table over one connection.
type Table struct {
	// OnRepaired, if set, is called for each stored row whose standard column payload had to be changed.
	OnRepaired func(*sink.Message, *mapping.Unreadable)

	conn          *connection
	spec          *spec.Postgres
	origin        Origin
	wanted        []column
	name          string // the table's quoted name
	searchTimeout time.Duration

	// These are replaced when the table is altered.
	layout   layout
	encoder  *rowEncoder
	progress progress

	buf []byte
}

// Open connects, creates the table if it does not exist, and checks that it can be written to.
func Open(ctx context.Context, s *spec.Spec, origin Origin) (*Table, error) {
	t, err := newTable(ctx, s, origin)
	if err != nil {
		return nil, err
	}
	created, err := t.prepare(ctx)
	if err == nil && created {
		err = t.commit(ctx)
	} else if err == nil {
		err = t.rollback(ctx)
	}
	if err != nil {
		t.Close()
		return nil, err
	}
	return t, nil
}

func newTable(ctx context.Context, s *spec.Spec, origin Origin) (*Table, error) {
	conn, err := connect(ctx, s.Postgres)
	return &Table{conn: conn, spec: s.Postgres, origin: origin, wanted: wantedColumns(s), searchTimeout: searchTimeout}, err
}

// prepare begins a transaction, creates the table if needed, checks it, and leaves the transaction open. An
// empty COPY detects what would block all rows, such as a missing privilege or row-level security.
func (t *Table) prepare(ctx context.Context) (created bool, err error) {
	if _, err := t.conn.exec(ctx, beginSQL, settingsSQL); err != nil {
		return false, err
	}
	if created, err = t.findOrCreate(ctx); err != nil {
		return false, err
	}
	results, err := t.conn.exec(ctx, t.layoutQueries()...)
	if err == nil {
		err = t.updateLayout(results)
	}
	if err == nil {
		source, at := t.keyColumns()
		_, err = t.conn.exec(ctx, "SELECT "+source+", "+at+" FROM ONLY "+t.name+" LIMIT 0")
	}
	if err == nil {
		err = t.copyRows(ctx, nil)
	}
	return created, t.addPrivilegeHint(err)
}

// MaxBatch returns the maximum number of messages for one Write.
func (*Table) MaxBatch() int { return 5000 }

// Close closes the connection.
func (t *Table) Close() { t.conn.close() }

// Write stores a batch in one transaction. It uses COPY, which is several times as fast as INSERT but has no
// ON CONFLICT. After a unique violation, which a stalled node's late write can cause, it looks the batch up
// and retries with the missing messages, as long as their number decreases.
func (t *Table) Write(ctx context.Context, batch []sink.Message) error {
	var writeErr error
	for lastCount := len(batch) + 1; ; {
		todo, err := t.beginBatch(ctx, batch, writeErr != nil)
		switch {
		case err != nil:
			return t.addPrivilegeHint(err) // This is the table's fault, whatever its SQLSTATE.
		case len(todo) < lastCount:
			writeErr = t.insertAndCommit(ctx, todo)
		}
		if writeErr == nil {
			return nil
		}
		if err := t.rollback(ctx); err != nil || !hasCode(writeErr, uniqueViolation) || len(todo) >= lastCount {
			return cmp.Or(err, t.classifyError(writeErr))
		}
		lastCount = len(todo)
	}
}

// beginBatch begins a transaction and returns the messages that are not in the table yet. It searches the
// table only if lookUp is set or a message may be a duplicate.
func (t *Table) beginBatch(ctx context.Context, batch []sink.Message, lookUp bool) ([]sink.Message, error) {
	err := t.begin(ctx)
	if err == nil && !t.progress.known {
		err = t.readProgress(ctx)
	}
	if err != nil || !lookUp && !t.progress.mayContain(batch) {
		return batch, err
	}
	todo, err := t.findMissing(ctx, batch)
	if err == nil && len(todo) < len(batch) {
		err = t.forceStandbyWait(ctx)
	}
	return todo, err
}

func (t *Table) insertAndCommit(ctx context.Context, todo []sink.Message) error {
	if err := t.insert(ctx, todo); err != nil {
		return err
	}
	for i := range todo {
		t.progress.last = max(t.progress.last, todo[i].At)
	}
	if err := t.commit(ctx); err != nil || t.OnRepaired == nil {
		return err
	}
	for _, m := range t.encoder.repaired {
		t.OnRepaired(m, &mapping.Unreadable{Field: "payload", Reason: errRepaired})
	}
	return nil
}

func (t *Table) insert(ctx context.Context, todo []sink.Message) (err error) {
	if err := t.checkLostQuality(todo); err != nil {
		return err
	}
	if t.buf, err = t.encoder.appendAll(t.buf[:0], todo, t.origin.ownSource()); err != nil || len(t.buf) == 0 {
		return err
	}
	return t.copyRows(ctx, t.buf)
}

func (t *Table) copyRows(ctx context.Context, rows []byte) error {
	_, err := t.conn.CopyFrom(ctx, bytes.NewReader(rows), "COPY "+t.name+" ("+t.encoder.columnList()+") FROM STDIN")
	return err
}
