package postgres

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/mqcluster/mqcluster/connector/mapping"
	"github.com/mqcluster/mqcluster/connector/sink"
	"github.com/mqcluster/mqcluster/connector/spec"
	"github.com/mqcluster/mqcluster/internal/fault"
)

// DryRun does what Open and Write would do with the samples, in one transaction that it never commits.
func DryRun(ctx context.Context, s *spec.Spec, logID int64, samples []sink.Message) (trial sink.DryRunResult, err error) {
	// No connector can have this name, so the rows do not collide with those of a running one.
	t, err := newTable(ctx, s, Origin{LogID: logID, Connector: "dry run of " + s.Name})
	if err != nil {
		return trial, err
	}
	defer t.Close()
	created, err := t.prepare(ctx)
	if err == nil {
		_, err = t.conn.exec(ctx, "SET CONSTRAINTS ALL IMMEDIATE")
	}
	if err != nil {
		return trial, err
	}
	table := fault.FoundTable
	if created {
		table = fault.FoundNoTable
	} else if t.layout.unlogged {
		table = fault.FoundUnloggedTable
	}
	trial.Findings = []error{fault.FoundPostgres.New(t.conn.ParameterStatus("server_version")), table.New(t.spec.Table)}
	if missing := t.checkQualityColumn(); missing != nil {
		trial.Findings = append(trial.Findings, missing)
	}
	if len(samples) == 0 {
		finding, err := t.writeTestRow(ctx, len(s.Mapping().Columns()))
		if err == nil {
			trial.Findings = append(trial.Findings, finding)
		}
		return trial, err
	}
	trial.Findings = append(trial.Findings, fault.FoundRolledBack.New())
	trial.Written, err = t.writeSamples(ctx, samples)
	return trial, err
}

// writeSamples inserts each sample without committing, and returns the stored rows as JSON.
func (t *Table) writeSamples(ctx context.Context, samples []sink.Message) (written []string, err error) {
	query, err := t.readBackQuery(ctx)
	if err != nil {
		return nil, err
	}
	each := make(sink.Outcomes, len(samples))
	for i := range samples {
		if each[i] = t.classifyError(t.tryInsert(ctx, samples[i])); isRejected(each[i]) {
			continue
		} else if each[i] != nil {
			return nil, each[i]
		}
		found, err := t.conn.query(ctx, query(&samples[i]))
		if err != nil {
			return nil, err
		}
		for _, row := range found {
			written = append(written, string(row[0]))
		}
	}
	if cmp.Or(each...) != nil {
		return written, each
	}
	return written, nil
}

// tryInsert inserts a message inside a savepoint, so that the transaction stays usable if that fails.
func (t *Table) tryInsert(ctx context.Context, m sink.Message) error {
	if _, err := t.conn.exec(ctx, "SAVEPOINT sample"); err != nil {
		return err
	}
	insertErr := t.insert(ctx, []sink.Message{m})
	if insertErr == nil || t.conn.IsClosed() {
		return insertErr
	}
	_, err := t.conn.exec(ctx, "ROLLBACK TO sample")
	return cmp.Or(err, insertErr)
}

// readBackQuery returns a function that builds the query for a message's stored rows as JSON. It selects the
// columns that the user may read, except source and at, whose values are artificial in a dry run.
func (t *Table) readBackQuery(ctx context.Context) (func(*sink.Message) string, error) {
	source, at := t.keyColumns()
	found, err := t.conn.query(ctx, fmt.Sprintf(`SELECT attname FROM pg_attribute WHERE attrelid = %s::regclass
		AND attnum > 0 AND NOT attisdropped AND has_column_privilege(attrelid, attnum, 'SELECT') ORDER BY attnum`, quoteLiteral(t.name)))
	var shown []string
	for _, row := range found {
		if name := quoteName(string(row[0])); name != source && name != at {
			shown = append(shown, "stored."+name)
		}
	}
	return func(m *sink.Message) string {
		return fmt.Sprintf("SELECT row_to_json(shown.*) FROM %[1]s stored, LATERAL (SELECT %[2]s) shown WHERE stored.%[3]s BETWEEN %[4]d AND %[5]d AND stored.%[6]s = %[7]d ORDER BY stored.%[3]s",
			t.name, strings.Join(shown, ", "), source, t.origin.ownSource(), t.origin.ownSource()+int64(len(rowsOf(m)))-1, at, m.At)
	}, err
}

// writeTestRow inserts a synthetic row, with the current time in time fields and NULL in the others, and
// describes the result. A table may rightly reject it, so only a fault that affects every row is an error.
func (t *Table) writeTestRow(ctx context.Context, fields int) (finding, err error) {
	m := sink.Message{At: 1, Time: time.Now(), Rows: []mapping.Row{make(mapping.Row, fields)}}
	m.Topic, m.Publisher, m.QoS, m.Payload = "mqcluster/dry-run", "mqcluster", 1, []byte("{}")
	for _, c := range t.encoder.columns {
		if c.cell != noCell && c.kind == mapping.Time {
			m.Rows[0][c.cell].Value = mapping.TimeValue(m.Time)
		}
	}
	insertErr := t.tryInsert(ctx, m)
	if insertErr == nil {
		return fault.FoundRowWritten.New(), nil
	}
	if err := t.classifyError(insertErr); !isRejected(err) && !isMissingPartition(insertErr) {
		return nil, err
	}
	found, err := t.conn.query(ctx, fmt.Sprintf(`SELECT
		EXISTS (SELECT FROM pg_trigger WHERE tgrelid = ANY (tables) AND tgtype & 7 = 7), -- before the insert of each row
		EXISTS (SELECT FROM pg_partitioned_table JOIN pg_attribute ON attrelid = partrelid AND attnum = ANY (partattrs) JOIN pg_type ON pg_type.oid = atttypid
			WHERE partrelid = ANY (tables) AND typcategory <> 'D')
		FROM (SELECT array(SELECT relid::oid FROM pg_partition_tree(%[1]s)) || %[1]s::regclass::oid AS tables) tree`, quoteLiteral(t.name)))
	if err != nil {
		return nil, err
	}
	triggered, partitionedByValue := isTrue(found[0][0]), isTrue(found[0][1])
	if isMissingPartition(insertErr) && !partitionedByValue {
		return nil, t.classifyError(insertErr)
	}
	// The server reports only the first fault of a row, so look for unfilled NOT NULL columns too.
	i := slices.IndexFunc(t.layout.columns, func(a attribute) bool { return a.notNull && !a.hasDefault && !writesTo(t.encoder.columns, a.name) })
	if i >= 0 && !triggered {
		return nil, t.notNullError(t.layout.columns[i].name)
	}
	return fault.FoundRowRejected.New(insertErr), nil
}

func isRejected(err error) bool {
	_, is := errors.AsType[*sink.RejectedError](err)
	return is
}
