package postgres

import (
	"context"
	"fmt"
	"math"
	"slices"
	"strconv"
	"time"

	"github.com/cespare/xxhash/v2"

	"github.com/mqcluster/mqcluster/connector/sink"
	"github.com/mqcluster/mqcluster/mqtt/session"
)

// Origin determines the value of the column source, which identifies a row together with the message's
// position in the Raft log (the column at).
type Origin struct {
	// LogID distinguishes this Raft log from others, in which the same positions occur. It is also the source
	// of the rows that were written below feature level 15, by whichever connector, so lookups include it.
	LogID     int64
	Connector string
}

// ownSource returns the connector's source value for the first row of a message. Further rows count up from
// it, so that (source, at) stays unique. It has 52 bits, so JavaScript represents it exactly.
func (o Origin) ownSource() int64 {
	return int64(xxhash.Sum64String(strconv.FormatInt(o.LogID, 10)+" "+o.Connector) >> 12)
}

// progress records up to which Raft log position the table may already have this connector's rows.
type progress struct {
	known bool
	// last is the highest position that may have a row.
	last session.Pos
	// timedOut means that searching by position alone is too slow, so lookups also limit the time.
	timedOut bool
}

const (
	searchTimeout = 5 * time.Second
	// timeSlack is how far the time of a row is expected to move between two deliveries.
	timeSlack = 25 * time.Hour
)

// readProgress sets t.progress from the highest position in the table. The query has no time range, because a
// redelivered message can have a different time: the cluster corrects its clock after an outage, and a map
// can be edited. If the query times out, as it may with many compressed partitions, every batch is looked up
// instead, within a range around its times.
func (t *Table) readProgress(ctx context.Context) error {
	source, at := t.keyColumns()
	highest := func(of int64) string {
		return fmt.Sprintf("(SELECT max(%s) FROM %s WHERE %s = %d)", at, t.name, source, of)
	}
	if _, err := t.conn.exec(ctx, "SAVEPOINT search", fmt.Sprintf("SET LOCAL statement_timeout = %d", t.searchTimeout.Milliseconds())); err != nil {
		return err
	}
	found, err := t.conn.query(ctx, fmt.Sprintf("SELECT greatest(%s, %s, 0)", highest(t.origin.ownSource()), highest(t.origin.LogID)))
	switch {
	case hasCode(err, queryCanceled):
		t.progress = progress{known: true, last: math.MaxUint64, timedOut: true}
	case err != nil:
		return err
	default:
		last, err := strconv.ParseUint(string(found[0][0]), 10, 64)
		if err != nil {
			return err
		}
		t.progress = progress{known: true, last: session.Pos(last)}
	}
	_, err = t.conn.exec(ctx, "ROLLBACK TO search", "RELEASE search")
	return err
}

// mayContain reports whether a message of the batch may already be in the table.
func (p progress) mayContain(batch []sink.Message) bool {
	return slices.ContainsFunc(batch, func(m sink.Message) bool { return m.At != 0 && (m.Redelivered || m.At <= p.last) })
}

// findMissing queries the table and returns the messages that have no rows yet, without duplicates. All rows
// of a message are written in one transaction, so it looks only for the first.
func (t *Table) findMissing(ctx context.Context, batch []sink.Message) ([]sink.Message, error) {
	var positions []byte
	for i := range batch {
		positions = append(strconv.AppendUint(positions, uint64(batch[i].At), 10), ',')
	}
	source, at := t.keyColumns()
	query := fmt.Sprintf("SELECT %[1]s, %[2]s = %[3]d FROM %[4]s WHERE %[2]s IN (%[3]d, %[5]d) AND %[1]s = ANY ('{%[6]s}')",
		at, source, t.origin.ownSource(), t.name, t.origin.LogID, positions[:len(positions)-1])
	if t.progress.timedOut {
		query += t.timeCondition(batch)
	}
	found, err := t.conn.query(ctx, query)
	if err != nil {
		return nil, err
	}
	own, older := map[session.Pos]bool{}, map[session.Pos]bool{}
	for _, row := range found {
		pos, _ := strconv.ParseUint(string(row[0]), 10, 64) // It is one of positions.
		if isTrue(row[1]) {
			own[session.Pos(pos)] = true
		} else {
			older[session.Pos(pos)] = true
		}
	}
	var todo []sink.Message
	for _, m := range batch {
		// A redelivered message was rejected before, so a pre-upgrade row for it is another connector's.
		if m.At == 0 || !own[m.At] && (!older[m.At] || m.Redelivered) {
			todo, own[m.At] = append(todo, m), true
		}
	}
	return todo, nil
}

// timeCondition returns an SQL AND clause that limits a lookup to the batch's time partitions, or "".
func (t *Table) timeCondition(batch []sink.Message) string {
	column, first, last, ok := t.encoder.timeRange(batch)
	if !ok {
		return ""
	}
	return fmt.Sprintf(" AND %s BETWEEN '%s' AND '%s'", quoteName(column), appendTime(nil, first.Add(-timeSlack)), appendTime(nil, last.Add(timeSlack)))
}
