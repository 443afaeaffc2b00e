package postgres

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/mqcluster/mqcluster/connect/spec"
	"github.com/mqcluster/mqcluster/session"
)

// key has the time in it because a table that is partitioned by time, as Timescale's are, takes
// no unique key without.
const key = "UNIQUE (source, at, time)"

func quote(name string) string { return `"` + strings.ReplaceAll(name, `"`, `""`) + `"` }

func quoteTable(name string) string { return strings.Replace(quote(name), ".", `"."`, 1) }

// prepare makes the table where it is missing, and finds out how to write to it.
func (t *Table) prepare(ctx context.Context, s *spec.Postgres) error {
	// A commit that the database may forget would be an acknowledged message that is lost.
	if _, err := t.query(ctx, "SELECT set_config('synchronous_commit', 'on', false) WHERE current_setting('synchronous_commit') = 'off'"); err != nil {
		return err
	}
	types, err := t.columnTypes(ctx)
	if err == nil && len(types) == 0 {
		if _, err := t.query(ctx, t.definition(s)); err != nil {
			return fmt.Errorf("table %s cannot be made: %w", s.Table, err)
		}
		types, err = t.columnTypes(ctx)
	}
	if err == nil {
		err = t.fit(ctx, s, types)
	}
	if err != nil {
		return err
	}
	found, err := t.query(ctx, fmt.Sprintf("SELECT coalesce(max(at), 0) FROM %s WHERE source = %d", t.name, t.source))
	if err != nil {
		return err
	}
	last, err := strconv.ParseUint(string(found[0][0]), 10, 64)
	t.written = session.Pos(last)
	return err
}

func (t *Table) definition(s *spec.Postgres) string {
	var parts []string
	for _, c := range columnsOf(s) {
		parts = append(parts, quote(c.name)+" "+c.Type)
	}
	return fmt.Sprintf("CREATE TABLE IF NOT EXISTS %s (%s, %s)", t.name, strings.Join(parts, ", "), key)
}

// columnsOf returns the columns that every message has, and those of the file, which may take
// their place.
func columnsOf(s *spec.Postgres) (all []column) {
	for i, c := range [][2]string{
		{"time", "timestamptz NOT NULL"}, {"source", "bigint NOT NULL"}, {"at", "bigint"},
		{"topic", "text"}, {"client", "text"}, {"qos", "smallint"}, {"retain", "boolean"}, {"payload", "bytea"},
	} {
		if _, replaced := s.Columns[c[0]]; !replaced {
			all = append(all, column{name: c[0], Column: spec.Column{From: c[0], Type: c[1]}, optional: i > 2})
		}
	}
	for _, name := range slices.Sorted(maps.Keys(s.Columns)) {
		all = append(all, column{name: name, Column: s.Columns[name]})
	}
	return all
}

// columnTypes returns none for a table that is not there.
func (t *Table) columnTypes(ctx context.Context) (map[string]string, error) {
	found, err := t.query(ctx, "SELECT attname, format_type(atttypid, NULL) FROM pg_attribute WHERE attrelid = to_regclass($1) AND attnum > 0 AND NOT attisdropped", []byte(t.name))
	types := map[string]string{}
	for _, row := range found {
		types[string(row[0])] = string(row[1])
	}
	return types, err
}

// fit chooses the columns to write, or says what the table lacks.
func (t *Table) fit(ctx context.Context, s *spec.Postgres, types map[string]string) error {
	var columns []column
	var names []string
	for _, c := range columnsOf(s) {
		kind, has := types[c.name]
		switch want := strings.TrimSuffix(c.Type, " NOT NULL"); {
		case !has && c.optional:
			continue
		case !has:
			return fmt.Errorf("table %s lacks a column: run ALTER TABLE %s ADD %s %s", s.Table, t.name, quote(c.name), want)
		case (c.name == "source" || c.name == "at") && kind != want:
			return fmt.Errorf("column %s of table %s is %s: it has to be %s", c.name, s.Table, kind, want)
		}
		c.Type = kind
		columns, names = append(columns, c), append(names, quote(c.name))
	}
	found, err := t.query(ctx, `SELECT has_any_column_privilege($1::text, 'INSERT') AND has_column_privilege($1::text, 'at', 'SELECT'), EXISTS (
		SELECT FROM pg_index, LATERAL (SELECT array_agg(attname::text) AS names FROM pg_attribute WHERE attrelid = indrelid AND attnum = ANY (indkey)) k
		WHERE indrelid = to_regclass($1::text) AND indisunique AND names @> '{source,at}')`, []byte(t.name))
	switch {
	case err != nil:
		return err
	case string(found[0][0]) != "t":
		return fmt.Errorf("the user may not read and write table %s: GRANT SELECT, INSERT ON %s to it", s.Table, t.name)
	case string(found[0][1]) != "t":
		return fmt.Errorf("table %s could get a message twice: run ALTER TABLE %s ADD %s", s.Table, t.name, key)
	}
	t.rows, t.copy = newRows(columns, t.source), fmt.Sprintf("COPY %s (%s) FROM STDIN", t.name, strings.Join(names, ", "))
	return nil
}
