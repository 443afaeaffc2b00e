//go:build linux

package postgres

import (
	"errors"
	"fmt"
	"io"
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/connector/sink"
)

func TestExactlyOnce(t *testing.T) {
	subtests(t, map[string]func(*testing.T, *connector){
		"reconnect":    testReconnect,
		"late_node":    testLateNode,
		"frozen_node":  testFrozenNode,
		"redelivered":  testRedelivered,
		"shared":       testSharedTable,
		"log_source":   testRowsWithTheLogAsSource,
		"several_rows": testSeveralRows,
		"slow_search":  testSlowSearch,
	})
}

func testReconnect(_ *testing.T, c *connector) {
	c.write(c.open(), messages(1, 2, 0, 3, 4)...)
	again := c.open()
	c.write(again, later(messages(1, 2), 1000*time.Hour)...)
	c.write(again, later(messages(3, 0, 0, 4, 5), 1000*time.Hour)...)
	c.positions("1 2 3 4 5")
	c.Wants("SELECT count(*) FROM reconnect WHERE at IS NULL", "3")
}

func testLateNode(_ *testing.T, c *connector) {
	late, successor := c.open(), c.open()
	c.write(late, messages(1)...)
	c.write(successor, messages(1, 2, 3)...)
	c.write(late, messages(2, 3, 4)...)
	c.write(successor, messages(4)...)
	c.positions("1 2 3 4")
}

// A node that stops in the middle of a COPY does not keep its successor waiting.
func testFrozenNode(t *testing.T, c *connector) {
	frozen := c.open()
	if err := frozen.begin(t.Context()); err != nil {
		t.Fatal(err)
	}
	rows, stalled := io.Pipe()
	ended := make(chan error)
	go func() {
		_, err := frozen.conn.CopyFrom(t.Context(), rows, "COPY frozen_node FROM STDIN")
		ended <- err
	}()
	for end := time.Now().Add(time.Minute); ; time.Sleep(250 * time.Millisecond) {
		successor := c.open()
		err := successor.Write(t.Context(), messages(1, 2))
		if successor.Close(); err == nil {
			break
		}
		if !errors.Is(err, errOtherWriter) || time.Now().After(end) {
			t.Error(err)
			break
		}
	}
	if stalled.Close(); <-ended == nil {
		t.Error("the frozen connection is still alive")
	}
	c.positions("1 2")
}

func testRedelivered(_ *testing.T, c *connector) {
	retry := func(at int) sink.Message {
		m := message(at, "again")
		m.Redelivered = true
		return m
	}
	table := c.open()
	c.write(table, messages(1, 3, 6)...)
	c.write(table, message(7, ""), retry(4), retry(2), retry(4), message(8, ""))
	c.write(table, later([]sink.Message{retry(2), retry(5)}, time.Hour)...)
	c.write(c.open(), later([]sink.Message{message(9, ""), retry(5), retry(4)}, 2*time.Hour)...)
	c.positions("1 2 3 4 5 6 7 8 9")
}

func testSharedTable(t *testing.T, c *connector) {
	c.SQL(fmt.Sprintf(firstTable, "shared") + "; ALTER TABLE shared ADD t real, ADD h real")
	other := newConnector(t, c.Server, c.table)
	c.more, other.name, other.more = "  columns: {t: payload.t}", "humidity", "  columns: {h: payload.h}"
	batch := []sink.Message{message(1, `{"t":1,"h":10}`), message(2, `{"t":2,"h":20}`)}
	for range 2 {
		c.write(c.open(), batch...)
		other.write(other.open(), batch...)
	}
	c.Wants("SELECT count(*), sum(t), sum(h), count(DISTINCT source) FROM shared", "4|3|30|2")
}

// A table may still have rows whose source is the ID of the Raft log, and not that of a connector.
func testRowsWithTheLogAsSource(_ *testing.T, c *connector) {
	c.SQL(fmt.Sprintf(firstTable+"; INSERT INTO log_source SELECT now(), %d, unnest('{1,3,4}'::int[])", c.table, testLog))
	table := c.open()
	c.write(table, messages(1, 3, 4, 5)...)
	c.write(c.open(), messages(3, 4, 5, 6)...)
	c.positions("1 3 4 5 6")
	c.Wants(fmt.Sprint("SELECT min(at) FROM log_source WHERE source <> ", testLog), "5")

	// This connector rejected 3, so the row is another's.
	retry := message(3, "mine")
	retry.Redelivered = true
	c.write(table, retry)
	c.write(table, retry)
	c.positions("1 3 3 4 5 6")
}

// The rows of a message fit the key of the first release, also when their times are equal.
func testSeveralRows(_ *testing.T, c *connector) {
	c.SQL(fmt.Sprintf(firstTable, c.table) + "; ALTER TABLE several_rows ADD v integer")
	c.more = "map: {each: payload, fields: {v: item.v}}"
	batch := []sink.Message{message(1, `[{"v":1},{"v":2},{"v":3}]`), message(2, `[{"v":4,"ts":1766822400},{"v":5,"ts":1766822400}]`)}
	late := c.open()
	c.write(late, batch[0])
	c.write(c.open(), batch...)
	c.write(late, batch[1])

	// An edit gives the message another time before it is acknowledged.
	c.more = "map: {each: payload, fields: {v: item.v, time: item.ts}}"
	c.write(c.open(), batch[1], message(3, `[{"v":6,"ts":1766822400}]`))
	c.Wants("SELECT string_agg(v::text, ' ' ORDER BY at, source), count(topic), min(time) FROM several_rows", "1 2 3 4 5 6|6|2025-12-27 08:00:00+00")
}

// A locked partition stands for old ones that take too long to search.
func testSlowSearch(t *testing.T, c *connector) {
	c.SQL(`CREATE TABLE slow_search (` + keyColumns + `) PARTITION BY RANGE (time);
		CREATE TABLE archive PARTITION OF slow_search FOR VALUES FROM (MINVALUE) TO ('2026-01-01');
		CREATE TABLE recent PARTITION OF slow_search FOR VALUES FROM ('2026-01-01') TO (MAXVALUE)`)
	first := c.open()
	c.write(first, messages(1, 2)...)
	if _, err := first.conn.exec(t.Context(), "BEGIN", "LOCK archive"); err != nil {
		t.Fatal(err)
	}
	table := c.open()
	table.searchTimeout = time.Second
	c.write(table, later(messages(2, 3), time.Hour)...)
	c.more = "map: {fields: {time: payload}}"
	table = c.open()
	table.searchTimeout = time.Second
	c.write(table, later([]sink.Message{message(3, "2026-04-03T11:00:00Z"), message(4, "2026-04-05T00:00:00Z")}, 1000*time.Hour)...)
	first.Close()
	c.positions("1 2 3 4")
}
