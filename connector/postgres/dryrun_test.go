//go:build linux

package postgres

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/mqcluster/mqcluster/connector/sink"
)

func TestDryRun(t *testing.T) {
	subtests(t, map[string]func(*testing.T, *connector){
		"agrees":  testDryRunAgreesWithWrite,
		"samples": testDryRunShowsRows,
		"standby": testDryRunOnAStandby,
	})
}

func testDryRunAgreesWithWrite(t *testing.T, c *connector) {
	const fromPayload = "map: {fields: {v: payload}}"
	c.SQL(`CREATE USER u PASSWORD 'secret'; ALTER DEFAULT PRIVILEGES GRANT SELECT, INSERT ON TABLES TO u; CREATE SCHEMA own AUTHORIZATION u;
		CREATE FUNCTION fill() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN NEW.line = 1; RETURN NEW; END $$`)
	for _, tt := range []struct {
		table, create, more string
		works               bool
		says                string
	}{
		{table: "fresh", says: "permission denied for schema public"},
		{table: "nosuch.t", says: `schema "nosuch" does not exist`},
		{table: "own.fresh", works: true, says: "will be created; a test row was written and rolled back"},
		{table: "rls", create: "(%s); ALTER TABLE rls ENABLE ROW LEVEL SECURITY", says: "row-level security"},
		{table: "serial", create: "(id serial, %s)", says: "permission denied for sequence"},
		{table: "identity", create: "(id bigint GENERATED ALWAYS AS IDENTITY, %s)", works: true, says: "is compatible"},
		{table: "needs", create: "(line integer NOT NULL, %s)", says: "column line"},
		{table: "hides", create: "(v real NOT NULL, line integer NOT NULL, %s)", more: fromPayload, says: "column line"},
		{table: "strict", create: "(v real NOT NULL, %s)", more: fromPayload, works: true, says: "try again with a message"},
		{table: "filled", create: "(v real NOT NULL, line integer NOT NULL, %s); CREATE TRIGGER fill BEFORE INSERT ON filled FOR EACH ROW EXECUTE FUNCTION fill()", more: fromPayload, works: true, says: "is compatible"},
		{table: "epoch", create: "(%s); ALTER TABLE epoch ALTER time TYPE bigint USING 0", says: "must be timestamptz"},
		{table: "monthly", create: "(%s) PARTITION BY RANGE (time)", says: "create the partition"},
		{table: "listed", create: "(topic text, %s); ALTER TABLE listed RENAME TO model; CREATE TABLE listed (LIKE model, UNIQUE (source, at, topic)) PARTITION BY LIST (topic); CREATE TABLE a PARTITION OF listed FOR VALUES IN ('plant/a')", works: true, says: "try again with a message"},
		{table: "volatile", create: "(%s); ALTER TABLE volatile SET UNLOGGED", works: true, says: "unlogged"},
	} {
		t.Run(tt.table, func(t *testing.T) {
			c := newConnector(t, c.Server, tt.table)
			if c.user, c.more = "u", tt.more; tt.create != "" {
				c.SQL("CREATE TABLE " + tt.table + fmt.Sprintf(tt.create, keyColumns))
			}
			trial, err := DryRun(t.Context(), c.spec(), testLog, nil)
			if (err == nil) != tt.works || !strings.Contains(fmt.Sprint(trial.Found(), err), tt.says) {
				t.Errorf("the dry run says %q and %v, want %q", trial.Found(), err, tt.says)
			}
			if tt.create == "" {
				c.Wants("SELECT to_regclass('"+tt.table+"') IS NULL", "t")
			} else {
				c.positions("")
			}
			table, err := c.tryOpen()
			if err == nil {
				err = table.Write(t.Context(), c.mapped(message(1, "21.5")))
			}
			if (err == nil) != tt.works || isRejected(err) {
				t.Errorf("the write: %v", err)
			}
		})
	}
}

func testDryRunShowsRows(t *testing.T, c *connector) {
	c.SQL(`CREATE TABLE lines (n integer PRIMARY KEY); INSERT INTO lines VALUES (1), (2);
		CREATE TABLE samples (line integer REFERENCES lines DEFERRABLE INITIALLY DEFERRED, v numeric(3,1), site text DEFAULT 'north', hidden text, ` + keyColumns + `);
		CREATE USER viewer PASSWORD 'secret'; GRANT INSERT, SELECT (line, v, site, source, at) ON samples TO viewer`)
	c.user, c.more = "viewer", "map: {each: payload, fields: {line: item.0, v: {from: item.1, required: false}}}"
	samples := func() []sink.Message {
		return c.mapped(message(1, `[[1,"21,54"],[2,"x"]]`), message(2, `[[3,1]]`), message(3, `[[1,1]]`))
	}
	c.write(c.open(), samples()[0]) // the connector is running already

	trial, err := DryRun(t.Context(), c.spec(), testLog, later(samples(), time.Second))
	if each, is := errors.AsType[sink.Outcomes](err); !is || each[0] != nil || !isRejected(each[1]) || each[2] != nil {
		t.Errorf("outcomes: %#v", err)
	}
	want := []string{`{"line":1,"v":21.5,"site":"north"}`, `{"line":2,"v":null,"site":"north"}`, `{"line":1,"v":1.0,"site":"north"}`}
	if diff := cmp.Diff(want, trial.Written); diff != "" {
		t.Error(diff)
	}
	c.positions("1 1")
}

func testDryRunOnAStandby(t *testing.T, c *connector) {
	c.open()
	c.hosts = c.Standby().Address
	_, err := DryRun(t.Context(), c.spec(), testLog, nil)
	c.waits(err, "read only")
}
