package postgres

import (
	"context"
	"fmt"
	"reflect"
	"slices"
	"strconv"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/mqcluster/mqcluster/connector/spec"
	"github.com/mqcluster/mqcluster/internal/fault"
)

// layout describes the table, as read from the PostgreSQL catalog.
type layout struct {
	oid      string
	unlogged bool
	columns  []attribute
	// hasKey means that a unique index includes both columns that identify a row.
	hasKey bool
	// moneyPoint is the server's decimal separator for the type money.
	moneyPoint string
}

// attribute describes a column of the actual table (a row of pg_attribute).
type attribute struct {
	number int // from 1; unchanged when the column is renamed or an earlier one is dropped
	name   string
	// kind is the SQL type without modifiers, or the base type of a domain. For an array or a range it is the
	// kind of the elements, followed by arraySuffix or rangeSuffix.
	kind       string
	hasDefault bool
	notNull    bool
	inKey      bool
}

func (l *layout) find(name string) (attribute, bool) {
	if i := slices.IndexFunc(l.columns, func(a attribute) bool { return a.name == name }); i >= 0 {
		return l.columns[i], true
	}
	return attribute{}, false
}

func (l *layout) has(name string) bool {
	_, has := l.find(name)
	return has
}

// candidateNames returns the quoted names under which to look for the configured table, in order: with any
// quotes as part of the name, because earlier releases created such tables; with its case preserved; and
// folded to lower case as in SQL. A new table gets the second name.
func candidateNames(s *spec.Postgres) []string {
	var kept, folded []string
	for _, part := range s.TableParts() {
		name, quoted := spec.Unquote(part)
		if kept = append(kept, quoteName(name)); !quoted {
			name = foldCase(name)
		}
		folded = append(folded, quoteName(name))
	}
	return []string{strings.Replace(quoteName(s.Table), ".", `"."`, 1), strings.Join(kept, "."), strings.Join(folded, ".")}
}

// foldCase lower-cases a name as PostgreSQL does if it is unquoted, that is, only its ASCII letters.
func foldCase(name string) string {
	return strings.Map(func(r rune) rune {
		if 'A' <= r && r <= 'Z' {
			r += 'a' - 'A'
		}
		return r
	}, name)
}

// findOrCreate sets t.name to the table's actual name, and creates the table if it does not exist.
func (t *Table) findOrCreate(ctx context.Context) (created bool, err error) {
	names := candidateNames(t.spec)
	for _, t.name = range names {
		found, err := t.conn.query(ctx, "SELECT to_regclass("+quoteLiteral(t.name)+") IS NOT NULL")
		if err != nil || isTrue(found[0][0]) {
			return false, t.addPrivilegeHint(err)
		}
	}
	t.name = names[1]
	if _, err := t.conn.exec(ctx, t.createSQL()); err != nil {
		return false, fault.PostgresTableMissing.New(t.spec.Table, err)
	}
	return true, nil
}

// keyColumns returns the quoted names of the two columns that identify a row.
func (t *Table) keyColumns() (source, at string) {
	source, at = t.spec.KeyColumns()
	return quoteName(source), quoteName(at)
}

// uniqueSQL returns the UNIQUE constraint that prevents duplicate rows. It can include the column time,
// because a table that is partitioned by time, as in TimescaleDB, requires that in every unique key.
func (t *Table) uniqueSQL(withTime bool) string {
	names := []string{"source", "at"}
	if t.spec.SourceColumn+t.spec.AtColumn != "" {
		names[0], names[1] = t.keyColumns()
	}
	if withTime {
		names = append(names, "time")
	}
	return "UNIQUE (" + strings.Join(names, ", ") + ")"
}

func (t *Table) createSQL() string {
	var parts []string
	for _, c := range t.wanted {
		if c.sqlType != "" {
			parts = append(parts, quoteName(c.name)+" "+c.sqlType)
		}
	}
	return fmt.Sprintf("CREATE TABLE IF NOT EXISTS %s (%s, %s)", t.name, strings.Join(parts, ", "), t.uniqueSQL(true))
}

// layoutQueries returns the catalog queries whose results updateLayout parses. The first locks the table
// against ALTER TABLE. Unlike LOCK TABLE, it works for a user who has only column privileges.
func (t *Table) layoutQueries() []string {
	source, at := t.spec.KeyColumns()
	oid := quoteLiteral(t.name) + "::regclass"
	return []string{
		"SELECT FROM ONLY " + t.name + " LIMIT 0",
		"SELECT oid, relpersistence <> 'p', 1.5::money::text FROM pg_class WHERE oid = " + oid,
		fmt.Sprintf(`SELECT unnest(indkey) FROM pg_index WHERE indrelid = %s AND indisunique AND 2 =
			(SELECT count(*) FROM pg_attribute WHERE attrelid = indrelid AND attnum = ANY (indkey) AND attname IN (%s, %s))`,
			oid, quoteLiteral(source), quoteLiteral(at)),
		// Each recursive step goes from a domain, array or range to its inner type. Before PostgreSQL 14,
		// pg_range has no column rngmultitypid.
		`WITH RECURSIVE c AS (
			SELECT attnum, attname, atttypid AS kind, ''::text AS ending, 0 AS depth, atthasdef OR attidentity <> '' AS filled, attnotnull FROM pg_attribute
			WHERE attrelid = ` + oid + ` AND attnum > 0 AND NOT attisdropped
			UNION ALL SELECT attnum, attname, (SELECT CASE WHEN typtype = 'd' THEN typbasetype
				WHEN typtype IN ('r', 'm') THEN (SELECT rngsubtype FROM pg_range r WHERE rngtypid = kind OR to_jsonb(r) ->> 'rngmultitypid' = kind::text)
				WHEN format_type(kind, NULL) LIKE '%[]' THEN typelem END FROM pg_type WHERE oid = kind),
			(SELECT CASE WHEN typtype = 'd' THEN '' WHEN typtype IN ('r', 'm') THEN '` + rangeSuffix + `' ELSE '` + arraySuffix + `' END FROM pg_type WHERE oid = kind) || ending,
			depth + 1, filled, attnotnull FROM c WHERE kind IS NOT NULL)
		SELECT DISTINCT ON (attnum) attnum, attname, format_type(kind, NULL) || ending, filled, attnotnull FROM c WHERE kind IS NOT NULL ORDER BY attnum, depth DESC`,
	}
}

// updateLayout parses the results of layoutQueries. If the table has changed, it matches the columns again
// and resets t.progress.
func (t *Table) updateLayout(results []*pgconn.Result) error {
	class, key, columns := results[1].Rows[0], results[2].Rows, results[3].Rows
	now := layout{oid: string(class[0]), unlogged: isTrue(class[1]), hasKey: len(key) > 0, moneyPoint: parseMoneyPoint(string(class[2]))}
	for _, row := range columns {
		number, _ := strconv.Atoi(string(row[0])) // It is a smallint.
		now.columns = append(now.columns, attribute{
			number: number, name: string(row[1]), kind: string(row[2]), hasDefault: isTrue(row[3]), notNull: isTrue(row[4]),
			inKey: slices.ContainsFunc(key, func(k [][]byte) bool { return string(k[0]) == string(row[0]) }),
		})
	}
	if reflect.DeepEqual(now, t.layout) {
		return nil
	}
	fitted, err := t.matchColumns(&now)
	if err == nil {
		t.layout, t.encoder, t.progress = now, newRowEncoder(fitted, t.conn.ParameterStatus("DateStyle")), progress{}
	}
	return err
}
