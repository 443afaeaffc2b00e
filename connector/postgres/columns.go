package postgres

import (
	"fmt"
	"slices"
	"strings"

	"github.com/mqcluster/mqcluster/connector/mapping"
	"github.com/mqcluster/mqcluster/connector/sink"
	"github.com/mqcluster/mqcluster/connector/sparkplug"
	"github.com/mqcluster/mqcluster/connector/spec"
	"github.com/mqcluster/mqcluster/internal/fault"
)

// column is a table column for which the connector has a value: a standard one or a mapped field.
type column struct {
	name string
	// from is the source of a field, or the default name of a standard column.
	from string
	// cell is the index of its field in a mapped row, or noCell for a standard column.
	cell int
	// strict marks a field from the key postgres.columns, where an unreadable value rejects the message.
	strict bool
	// sqlType is its type when the connector creates the table, or "" if it is then omitted.
	sqlType string
	// optional means that the column is written only if the table has it.
	optional bool

	// matchColumns sets these from the actual table.
	target     attribute
	kind       mapping.Kind
	part       *column // for the elements of an array or the bounds of a range
	moneyPoint string
}

const noCell = -1

// standardColumns returns the columns for which every message has a value, in the order of a new table.
func standardColumns(s *spec.Postgres) (all []column) {
	source, at := s.KeyColumns()
	for i, c := range [][3]string{
		{"time", "time", "timestamptz NOT NULL"}, {source, "source", "bigint NOT NULL"}, {at, "at", "bigint"},
		{"topic", "topic", "text"}, {"client", "client", "text"}, {"qos", "qos", "smallint"}, {"retain", "retain", "boolean"}, {"payload", "payload", "bytea"},
	} {
		if optional := i > 2; !optional || c[0] != source && c[0] != at {
			all = append(all, column{name: c[0], from: c[1], cell: noCell, sqlType: c[2], optional: optional})
		}
	}
	return all
}

// wantedColumns returns the standard columns and the configured ones, which replace any of the same name. If
// map has fields, a new table omits the optional standard columns, and an existing one may lack time.
func wantedColumns(s *spec.Spec) []column {
	all, fields, strict := standardColumns(s.Postgres), s.Mapping().Columns(), len(s.Postgres.Columns) > 0
	for i := range all {
		if c := &all[i]; len(fields) > 0 && !strict && c.optional {
			c.sqlType = ""
		} else if len(fields) > 0 && !strict && c.from == "time" {
			c.optional = true
		}
	}
	for i, f := range fields {
		c := column{name: f.Name, from: f.From, cell: i, strict: strict, sqlType: typeFor(f.Type)}
		c.optional = f.Name == mapping.QualityField && !strict && len(s.Map.Fields) == 0 // See checkQualityColumn.
		if strict {
			c.sqlType = s.Postgres.Columns[f.Name].Type
		}
		if f.Name == mapping.TimeField {
			c.sqlType = all[0].sqlType
			all[0] = c
			continue
		}
		all = append(slices.DeleteFunc(all, func(other column) bool { return other.name == c.name }), c)
	}
	return all
}

// matchColumns matches the wanted columns to the table's, and returns those to write. It returns an error
// with a remedy if the table is incompatible.
func (t *Table) matchColumns(l *layout) (fitted []column, err error) {
	// Go backwards, so that a configured column Topic takes precedence over the standard column topic.
	for _, c := range slices.Backward(t.wanted) {
		var has bool
		if c.target, has = l.find(c.name); !has {
			c.target, has = l.find(foldCase(c.name))
		}
		c.kind, c.moneyPoint = kindOf(c.target.kind), l.moneyPoint
		c.part = elementColumn(&c)
		taken := has && writesTo(fitted, c.target.name)
		switch want := strings.TrimSuffix(c.sqlType, " NOT NULL"); {
		case c.optional && (!has || taken):
			continue
		case taken:
			return nil, fmt.Errorf("column %s of table %s would receive two values: rename one in the connector file", c.target.name, t.spec.Table)
		case !has:
			return nil, fault.PostgresColumnMissing.New(t.spec.Table, fmt.Sprintf("ALTER TABLE %s ADD %s %s", t.name, quoteName(c.name), want))
		case c.cell == noCell && (c.from == "source" || c.from == "at") && c.target.kind != "bigint",
			c.cell == noCell && c.from == "time" && c.kind != mapping.Time && c.kind != mapping.String:
			return nil, fmt.Errorf("column %s of table %s has type %s, but must be %s", c.name, t.spec.Table, c.target.kind, want)
		}
		fitted = append(fitted, c)
	}
	slices.Reverse(fitted)
	if !l.hasKey {
		return nil, fmt.Errorf("table %s could store a message twice: run ALTER TABLE %s ADD %s", t.spec.Table, t.name, t.uniqueSQL(l.has("time")))
	}
	if name, instead := t.findRenamed(l, fitted); name != "" {
		return nil, fmt.Errorf("table %s has no column %s, and its column %s would stay empty: rename that column to %[2]s, map a value to it in the connector file, or give it a default", t.spec.Table, name, instead)
	}
	return fitted, nil
}

// findRenamed finds an optional standard column that the table seems to have under another name, and returns
// both names. A table may lack such a column, but a renamed one must not silently stay empty.
func (t *Table) findRenamed(l *layout, fitted []column) (name, instead string) {
	empty := slices.DeleteFunc(slices.Clone(l.columns), func(a attribute) bool { return a.hasDefault || writesTo(fitted, a.name) })
	hasContent := slices.ContainsFunc(fitted, func(c column) bool { return strings.HasPrefix(c.from, "payload") || c.cell != noCell && !c.strict })
	all := standardColumns(t.spec)
	inPlace := 0
	for i, c := range all {
		if a, _ := l.find(c.name); a.number == i+1 {
			inPlace++
		}
	}
	for i, c := range all {
		if !c.optional || l.has(c.name) || slices.ContainsFunc(fitted, func(f column) bool { return f.from == c.from }) {
			continue
		}
		for _, a := range empty {
			// Either a has the number and type that this column has in a table created by a connector, or a could
			// hold the payload, which would otherwise not be stored.
			renamed := inPlace >= len(all)-2 && a.number == i+1 && a.kind == c.sqlType
			if renamed || c.from == "payload" && !hasContent && slices.Contains([]string{"bytea", "text", "character varying", "json", "jsonb"}, a.kind) {
				return c.name, a.name
			}
		}
	}
	return "", ""
}

// writesTo reports whether one of columns is written to the table column with the given name.
func writesTo(columns []column, name string) bool {
	return slices.ContainsFunc(columns, func(c column) bool { return c.target.name == name })
}

// checkQualityColumn returns an error with the remedy if the table has no column for the default Sparkplug
// field quality. Earlier releases created such tables, and the connector's user may be unable to alter them.
func (t *Table) checkQualityColumn() error {
	const name = mapping.QualityField
	if t.layout.has(name) || !slices.ContainsFunc(t.wanted, func(c column) bool { return c.optional && c.name == name }) {
		return nil
	}
	return fault.PostgresQualityMissing.New(fmt.Sprintf("ALTER TABLE %s ADD %s bigint", t.name, name))
}

// checkLostQuality rejects a message with a quality other than good, if the table has no column for it. Its value
// would look like a good one there.
func (t *Table) checkLostQuality(batch []sink.Message) error {
	missing := t.checkQualityColumn()
	for i := 0; missing != nil && i < len(batch); i++ {
		for _, row := range batch[i].Rows {
			if c := row.Get(mapping.QualityField); c != nil && c.Kind() == mapping.Int && c.Int() != sparkplug.QualityGood {
				return &sink.RejectedError{Reason: c.MarkUnreadable(missing), Final: true}
			}
		}
	}
	return nil
}
