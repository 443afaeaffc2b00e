// Package postgres writes each message as one row of a table, once: a row has the message's
// place in the log, and a unique key refuses a second one.
package postgres

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/url"
	"slices"
	"strconv"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/mqcluster/mqcluster/connect/sink"
	"github.com/mqcluster/mqcluster/connect/spec"
	"github.com/mqcluster/mqcluster/outbound"
	"github.com/mqcluster/mqcluster/session"
)

// Table is a sink.Target.
type Table struct {
	conn   *pgconn.PgConn
	name   string // quoted
	source int64
	rows   *rows
	copy   string // the statement
	// written is the last place that the table had when it was opened.
	written session.Pos
	buf     []byte
}

// Open connects, and makes the table if it is not there. source tells the places of this log
// from those of another.
func Open(ctx context.Context, s *spec.Postgres, source int64) (_ *Table, err error) {
	t, err := connect(ctx, s)
	if err != nil {
		return nil, err
	}
	t.source = source
	if err = t.prepare(ctx, s); err != nil {
		t.Close()
		return nil, err
	}
	return t, nil
}

// Try logs in, changes nothing, and says what it found.
func Try(ctx context.Context, s *spec.Postgres) (string, error) {
	t, err := connect(ctx, s)
	if err != nil {
		return "", err
	}
	defer t.Close()
	found := "logged in to PostgreSQL " + t.conn.ParameterStatus("server_version") + "; table " + s.Table
	types, err := t.columnTypes(ctx)
	if err != nil || len(types) == 0 {
		return found + " is not there and will be made", err
	}
	return found + " fits", t.fit(ctx, s, types)
}

func connect(ctx context.Context, s *spec.Postgres) (*Table, error) {
	u, err := url.Parse(s.URL)
	if err != nil {
		return nil, err
	}
	q := u.Query()
	q.Set("sslmode", cmp.Or(q.Get("sslmode"), "verify-full"))
	if q.Get("sslmode") == "require" && s.CA != "" {
		q.Set("sslmode", "verify-ca") // as libpq does
	}
	q.Set("application_name", cmp.Or(q.Get("application_name"), "mqcluster"))
	q.Set("client_encoding", "UTF8")
	u.RawQuery = q.Encode()
	cfg, err := pgconn.ParseConfig(u.String())
	if err != nil {
		return nil, err
	}
	settings, err := s.TLS()
	if err != nil {
		return nil, err
	}
	// Whatever the library found in the node's home or environment is not the connector's.
	cfg.User, cfg.Password, cfg.DialFunc = cmp.Or(s.User, cfg.User), s.Secrets.Password, outbound.Dial
	for _, f := range append(slices.Clone(cfg.Fallbacks), &pgconn.FallbackConfig{TLSConfig: cfg.TLSConfig}) {
		if f.TLSConfig != nil {
			f.TLSConfig.RootCAs, f.TLSConfig.Certificates = settings.RootCAs, settings.Certificates
		}
	}
	if deadline, ok := ctx.Deadline(); ok && len(cfg.Fallbacks) > 0 {
		// Each host gets a share, or one that hangs would leave no time for the next.
		cfg.ConnectTimeout = time.Until(deadline) / time.Duration(1+len(cfg.Fallbacks))
	}
	conn, err := pgconn.ConnectConfig(ctx, cfg)
	if err != nil {
		return nil, cmp.Or(errors.Unwrap(err), err)
	}
	return &Table{conn: conn, name: quoteTable(s.Table)}, nil
}

// Batch implements sink.Target.
func (*Table) Batch() int { return 5000 }

// Close implements sink.Target.
func (t *Table) Close() {
	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	_ = t.conn.Close(ctx) // what was written is committed
}

const uniqueViolation = "23505"

// Write implements sink.Target. COPY is several times as fast as INSERT and knows no ON CONFLICT,
// so rows that may be there are looked for first: those that an earlier connection can have
// written, and, when the key refuses one, those of a node that woke up late.
func (t *Table) Write(ctx context.Context, batch []sink.Message) (err error) {
	if slices.ContainsFunc(batch, func(m sink.Message) bool { return m.At != 0 && m.At <= t.written }) {
		if batch, err = t.missing(ctx, batch); err != nil {
			return err
		}
	}
	for len(batch) > 0 {
		if t.buf, err = t.rows.appendAll(t.buf[:0], batch); err != nil {
			return err
		}
		_, err := t.conn.CopyFrom(ctx, bytes.NewReader(t.buf), t.copy)
		refusal, is := errors.AsType[*pgconn.PgError](err)
		if !is || !ofRow(refusal.Code) {
			return err
		}
		before := len(batch)
		if refusal.Code == uniqueViolation {
			if batch, err = t.missing(ctx, batch); err != nil {
				return err
			}
		}
		if len(batch) == before {
			return &sink.Unfit{Reason: refusal.Message + " (SQLSTATE " + refusal.Code + ")"}
		}
	}
	return nil
}

// ofRow reports whether an SQLSTATE blames the data: a bad value, a constraint, a value too large
// for an index or too deep, or a trigger that raises an exception.
func ofRow(code string) bool {
	return len(code) == 5 && slices.Contains([]string{"22", "23", "54"}, code[:2]) || code == "P0001"
}

// missing returns the messages that have no row yet. Their time does not count: what the cluster
// takes for the wall time of a message can be corrected after an outage.
func (t *Table) missing(ctx context.Context, batch []sink.Message) ([]sink.Message, error) {
	var first, last session.Pos
	for i := range batch {
		first, last = cmp.Or(first, batch[i].At), max(last, batch[i].At)
	}
	found, err := t.query(ctx, fmt.Sprintf("SELECT at FROM %s WHERE source = %d AND at BETWEEN %d AND %d", t.name, t.source, first, last))
	there := make(map[string]bool, len(found))
	for _, row := range found {
		there[string(row[0])] = true
	}
	return slices.DeleteFunc(slices.Clone(batch), func(m sink.Message) bool { return there[strconv.FormatUint(uint64(m.At), 10)] }), err
}

func (t *Table) query(ctx context.Context, sql string, args ...[]byte) ([][][]byte, error) {
	r := t.conn.ExecParams(ctx, sql, args, nil, nil, nil).Read()
	return r.Rows, r.Err
}
