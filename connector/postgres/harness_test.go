//go:build linux

package postgres

import (
	"errors"
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/connector/mapping"
	"github.com/mqcluster/mqcluster/connector/sink"
	"github.com/mqcluster/mqcluster/connector/spec"
	"github.com/mqcluster/mqcluster/mqtt/session"
	"github.com/mqcluster/mqcluster/test/support/pgtest"
)

const (
	testLog = 4711
	// keyColumns are the least that a table needs.
	keyColumns = "time timestamptz, source bigint, at bigint, UNIQUE (source, at, time)"
	// firstTable is what the first release created, with %s for its name.
	firstTable = `CREATE TABLE %s ("time" timestamptz NOT NULL, "source" bigint NOT NULL, "at" bigint, "topic" text, "client" text, "qos" smallint, "retain" boolean, "payload" bytea, UNIQUE (source, at, time))`
)

var noon = time.Date(2026, 4, 3, 12, 0, 0, 0, time.UTC)

// connector is a file and the server that it leads to.
type connector struct {
	*pgtest.Server
	t testing.TB

	name, user, table string
	hosts             string // "": the server's own address, with TLS
	more              string // lines of the file; those of the section postgres are indented
}

func newConnector(t testing.TB, s *pgtest.Server, table string) *connector {
	return &connector{Server: s.For(t), t: t, name: "history", user: pgtest.User, table: table}
}

func (c *connector) spec() *spec.Spec {
	c.t.Helper()
	url := fmt.Sprintf("postgres://%s@%s/postgres", c.user, c.Address)
	if c.hosts != "" {
		url = fmt.Sprintf("postgres://%s@%s/postgres?sslmode=disable", c.user, c.hosts)
	}
	s, err := spec.Parse(fmt.Appendf(nil, "name: %s\nfrom: [plant/#]\npostgres:\n  url: %s\n  table: %q\n%s\n", c.name, url, c.table, c.more))
	if err != nil {
		c.t.Fatal(err)
	}
	ca, err := os.ReadFile(c.CAFile)
	if err != nil {
		c.t.Fatal(err)
	}
	s.Postgres.CA, s.Postgres.Secrets.Password = string(ca), pgtest.Password
	return s
}

func (c *connector) origin() Origin {
	return Origin{LogID: testLog, Connector: c.name}
}

func (c *connector) tryOpen() (*Table, error) {
	table, err := Open(c.t.Context(), c.spec(), c.origin())
	if err == nil {
		c.t.Cleanup(table.Close)
	}
	return table, err
}

func (c *connector) open() *Table {
	c.t.Helper()
	table, err := c.tryOpen()
	if err != nil {
		c.t.Fatal(err)
	}
	return table
}

func (c *connector) write(table *Table, batch ...sink.Message) {
	c.t.Helper()
	if err := table.Write(c.t.Context(), c.mapped(batch...)); err != nil {
		c.t.Fatal(err)
	}
}

// mapped gives the messages their rows, as the runner does.
func (c *connector) mapped(batch ...sink.Message) []sink.Message {
	c.t.Helper()
	config := c.spec().Mapping()
	if config == nil {
		return batch
	}
	mapper, err := mapping.Compile(config)
	if err != nil {
		c.t.Fatal(err)
	}
	for i := range batch {
		out, rejected := mapper.Map(mapping.Input{Message: &batch[i].Message, Received: batch[i].Time})
		if rejected != nil {
			c.t.Fatal(rejected)
		}
		batch[i].Rows = out.Rows
	}
	return batch
}

// waits checks that err has the connector wait, and rejects no message.
func (c *connector) waits(err error, want string) {
	c.t.Helper()
	if unfit := isRejected(err); err == nil || unfit || !strings.Contains(err.Error(), want) {
		c.t.Fatalf("got %v (rejected: %t), want to wait with %q", err, unfit, want)
	}
}

func (c *connector) rejects(table *Table, m sink.Message, want string) {
	c.t.Helper()
	err := table.Write(c.t.Context(), c.mapped(m))
	if unfit, is := errors.AsType[*sink.RejectedError](err); !is || !strings.Contains(unfit.Error(), want) {
		c.t.Errorf("%q: got %v (rejected: %t), want it rejected with %q", m.Payload, err, is, want)
	}
}

// positions checks which messages have a row.
func (c *connector) positions(want string) {
	c.t.Helper()
	c.Wants("SELECT string_agg(at::text, ' ' ORDER BY at) FROM "+c.table, want)
}

func message(at int, payload string) sink.Message {
	return sink.Message{Message: session.Message{Topic: "plant/a", Publisher: "dev", QoS: 1, Payload: []byte(payload)}, At: session.Pos(at), Time: noon}
}

func messages(positions ...int) (batch []sink.Message) {
	for _, at := range positions {
		batch = append(batch, message(at, "21.5"))
	}
	return batch
}

// later is the batch after the cluster has corrected its clock, which the key does not catch.
func later(batch []sink.Message, by time.Duration) []sink.Message {
	for i := range batch {
		batch[i].Time = batch[i].Time.Add(by)
	}
	return batch
}

// subtests runs each test with a connector whose table has the test's name.
func subtests(t *testing.T, tests map[string]func(*testing.T, *connector)) {
	t.Parallel()
	s := pgtest.New(t)
	for name, test := range tests {
		t.Run(name, func(t *testing.T) { test(t, newConnector(t, s, name)) })
	}
}
