//go:build linux

package postgres

import (
	"errors"
	"strings"
	"testing"

	"github.com/mqcluster/mqcluster/connector/mapping"
	"github.com/mqcluster/mqcluster/connector/sink"
)

func TestBadReadings(t *testing.T) {
	subtests(t, map[string]func(*testing.T, *connector){"whole": testWholePayloadLosesNoRow, "by_row": testErrorsThatDependOnTheRow})
}

func testWholePayloadLosesNoRow(t *testing.T, c *connector) {
	payloads := []string{`{"dateCode":"2021\u0000\u0000"}`, `{"\u0000":"\udead"}`, `{"a":1e999999}`, "{\"u\":\"\xb0C\"}"}
	deep := strings.Repeat("[", 5000) + "1e131071,1e-16383" + strings.Repeat("]", 5000)
	for _, more := range []string{"", "  columns: {payload: payload jsonb}", "map: {fields: {payload: {from: payload, type: json, required: false}}}"} {
		c.more = more
		c.SQL("DROP TABLE IF EXISTS whole; CREATE TABLE whole (payload jsonb, " + keyColumns + ")")
		table, counted := c.open(), 0
		table.OnRepaired = func(*sink.Message, *mapping.Unreadable) { counted++ }
		batch := []sink.Message{message(1, deep)}
		for i, payload := range payloads {
			batch = append(batch, message(i+2, payload))
		}
		c.write(table, batch...)
		for _, m := range batch {
			if m.Rows != nil && m.Rows[0][0].Problem() != nil {
				counted++
			}
		}
		c.positions("1 2 3 4 5")
		c.Wants("SELECT payload->>'dateCode' FROM whole WHERE at = 2", "2021\uFFFD\uFFFD")
		if table.Close(); counted != len(payloads) {
			t.Errorf("%q: %d values are counted, want %d", more, counted, len(payloads))
		}
	}
}

func testErrorsThatDependOnTheRow(t *testing.T, c *connector) {
	c.SQL(`CREATE TABLE by_row (code text, ` + keyColumns + `) PARTITION BY RANGE (time);
		CREATE TABLE this_year PARTITION OF by_row FOR VALUES FROM ('2026-01-01') TO ('2027-01-01');
		CREATE FUNCTION fail() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN RAISE 'no' USING ERRCODE = NEW.code; END $$;
		CREATE TRIGGER fail BEFORE INSERT ON by_row FOR EACH ROW WHEN (NEW.code <> '') EXECUTE FUNCTION fail()`)
	c.more = "map: {fields: {code: payload.code, time: {from: payload.ts, required: false}}}"
	table := c.open()
	for payload, want := range map[string]bool{
		`{"ts":"2010-01-01T00:00:00Z"}`: true, `{"code":"P0002"}`: true, `{"code":"XX000"}`: true, `{"code":"42P01"}`: true,
		`{"code":"53100"}`: false,
	} {
		err := table.Write(t.Context(), c.mapped(message(1, payload)))
		if _, is := errors.AsType[*sink.AmbiguousError](err); err == nil || is != want {
			t.Errorf("%s: %v is ambiguous: %t", payload, err, is)
		}
	}
	c.write(table, message(2, `{}`))
	c.write(table, message(1, `{}`), message(2, `{}`))
	c.positions("1 2")
}
