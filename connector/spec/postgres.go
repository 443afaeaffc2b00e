package spec

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"net/url"
	"regexp"
	"slices"
	"strings"

	"github.com/mqcluster/mqcluster/connector/mapping"
	"github.com/mqcluster/mqcluster/internal/fault"
)

// Postgres configures a sink that writes a table row for each message, or for each of its mapped rows.
type Postgres struct {
	URL     string `yaml:"url" json:"url"`
	Login   `yaml:",inline"`
	Table   string            `yaml:"table" json:"table"`
	Columns map[string]Column `yaml:"columns,omitempty" json:"columns,omitempty"`
	// SourceColumn and AtColumn rename the two columns that identify a row.
	SourceColumn string `yaml:"source_column,omitempty" json:"source_column,omitempty"`
	AtColumn     string `yaml:"at_column,omitempty" json:"at_column,omitempty"`
}

// KeyColumns returns the names of the two columns that identify a row: its connector and Raft log position.
func (p *Postgres) KeyColumns() (source, at string) {
	return cmp.Or(p.SourceColumn, "source"), cmp.Or(p.AtColumn, "at")
}

// TableParts splits Table into the schema, if any, and the table name. A part may be in double quotes as in
// SQL, which are kept. It returns nil if Table is malformed.
func (p *Postgres) TableParts() []string {
	const part = `("(?:[^"]|"")+"|[^.]+)`
	for _, pattern := range []string{`^("(?:[^"]|"")+")$`, "^" + part + `(?:\.` + part + ")?$"} {
		if found := regexp.MustCompile(pattern).FindStringSubmatch(p.Table); found != nil {
			return slices.DeleteFunc(found[1:], func(s string) bool { return s == "" })
		}
	}
	return nil
}

// Unquote removes the SQL double quotes from an element of TableParts, and reports whether it had any.
func Unquote(part string) (name string, quoted bool) {
	if !fullMatch(`"([^"]|"")+"`, part) {
		return part, false
	}
	return strings.ReplaceAll(part[1:len(part)-1], `""`, `"`), true
}

func (p *Postgres) check() error {
	u, err := url.Parse(p.URL)
	if err != nil || !fullMatch(`postgres(ql)?`, u.Scheme) || u.Hostname() == "" || len(u.Path) < 2 || u.User.Username()+p.User == "" {
		return fault.PostgresURLInvalid.New()
	}
	if _, has := u.User.Password(); has {
		return errors.New("postgres.url contains a password, which anyone could read: put it in a file and set password_file")
	}
	// Other parameters could make the node read its local files.
	for _, key := range slices.Sorted(maps.Keys(u.Query())) {
		if !fullMatch(`sslmode|application_name|target_session_attrs|options|channel_binding`, key) {
			return fmt.Errorf("postgres.url has the unsupported parameter %.40q: the supported parameters are sslmode, application_name, target_session_attrs, options and channel_binding", key)
		}
	}
	mode := u.Query().Get("sslmode")
	if !fullMatch(`|verify-full|verify-ca|require|disable`, mode) {
		return fmt.Errorf("postgres.url has the unsupported sslmode=%.20s: use verify-full, verify-ca, require or disable", mode)
	}
	if mode == "verify-ca" && p.CAFile == "" {
		return fault.PostgresCAMissing.New()
	}
	return cmp.Or(p.checkNames(), p.Login.check(mode != "disable", u.User.Username()+p.User))
}

func (p *Postgres) checkNames() error {
	bad := func(part string) bool { name, _ := Unquote(part); return isInvalidName(name) }
	if parts := p.TableParts(); parts == nil || slices.ContainsFunc(parts, bad) {
		return fault.PostgresTableInvalid.New(p.Table)
	}
	source, at := p.KeyColumns()
	if isInvalidName(source) || isInvalidName(at) || source == at || source == "time" || at == "time" {
		return errors.New("postgres.source_column and at_column must be two different names of at most 63 bytes, and neither may be time")
	}
	for _, name := range slices.Sorted(maps.Keys(p.Columns)) {
		if isInvalidName(name) || name == "time" || name == source || name == at || p.Columns[name].From == "" {
			return fmt.Errorf("invalid entry %.80q in postgres.columns: a column needs a name of at most 63 bytes other than time, %s and %s, and a value such as topic.2", name, source, at)
		}
	}
	return nil
}

// isInvalidName reports whether PostgreSQL would reject or truncate an identifier, even in quotes.
func isInvalidName(name string) bool {
	return name == "" || len(name) > 63 || strings.ContainsRune(name, 0)
}

// Column is an entry of postgres.columns, written as "SOURCE [TYPE]". From is "topic.2", "payload" or
// "payload.a.b", for example. Type is the SQL type to use if the connector creates the table.
type Column struct {
	From string
	Type string
}

// columnTypes matches the allowed SQL types, which are inserted into CREATE TABLE verbatim.
const columnTypes = "text|boolean|smallint|integer|bigint|real|double precision|numeric|timestamptz|date|uuid|json|jsonb|bytea"

// UnmarshalText parses "SOURCE [TYPE]". The default type is text.
func (c *Column) UnmarshalText(text []byte) error {
	from, kind, _ := strings.Cut(string(text), " ")
	*c = Column{From: from, Type: cmp.Or(strings.ToLower(strings.TrimSpace(kind)), "text")}
	if !fullMatch(`topic\.[1-9]\d{0,2}|payload(\.[^.]+){0,32}`, from) {
		return fmt.Errorf("column %.80q: use topic.N for a topic level (starting at 1), payload, or payload.KEY for a JSON value", text)
	}
	if !fullMatch(columnTypes, c.Type) {
		return fmt.Errorf("column %.80q: the supported types are %s; for any other type, create the table yourself, and for a key that contains a space, use map", text, strings.ReplaceAll(columnTypes, "|", ", "))
	}
	return nil
}

// MarshalText is the reverse of UnmarshalText.
func (c Column) MarshalText() ([]byte, error) { return []byte(c.From + " " + c.Type), nil }

// columnsAsMapping returns a copy of the section map, which may be nil, with a field for each of p.Columns.
// The fields have no type, because the table's column types apply.
func (p *Postgres) columnsAsMapping(section *mapping.Config) *mapping.Config {
	c := *cmp.Or(section, new(mapping.Config))
	c.Fields, c.KeepsPayload = nil, true // Only the sink knows whether the table stores the payload.
	for _, name := range slices.Sorted(maps.Keys(p.Columns)) {
		from := p.Columns[name].From
		if path, is := strings.CutPrefix(from, "payload."); is {
			from = mapping.PayloadPath(strings.Split(path, ".")...)
		}
		field := mapping.Field{Name: name, From: from}
		if name != mapping.TimeField {
			field.Required = new(false) // The sink decides, after it has let the server try the value.
		}
		c.Fields = append(c.Fields, field)
	}
	return &c
}

// checkFields checks that the fields of the section map are usable as column names.
func (p *Postgres) checkFields(section *mapping.Config) error {
	fields := section.Columns()
	if len(p.Columns) > 0 && section != nil && (len(fields) > 0 || section.Each != "") {
		return fault.PostgresColumnsAndMap.New()
	}
	source, at := p.KeyColumns()
	for _, f := range fields {
		switch {
		case f.Name == source || f.Name == at:
			return fault.PostgresFieldReserved.New(f.Name)
		case isInvalidName(f.Name):
			return fault.PostgresFieldTooLong.New(f.Name)
		}
	}
	return nil
}
