package spec

import (
	"cmp"
	"fmt"
	"strconv"
	"strings"
)

// Column says what a column of a table gets: "topic.2", "payload" or "payload.a.b", and behind a
// blank the type that it has if the connector makes the table.
type Column struct {
	From  string
	Level int      // of the topic, from 1; 0: it is of the payload
	Path  []string // keys and indexes into JSON; none: the whole payload
	Type  string
}

// columnTypes go into CREATE TABLE as they are.
const columnTypes = "text|boolean|smallint|integer|bigint|real|double precision|numeric|timestamptz|date|uuid|json|jsonb|bytea"

// UnmarshalText reads a column.
func (c *Column) UnmarshalText(text []byte) error {
	from, kind, _ := strings.Cut(string(text), " ")
	*c = Column{From: from, Type: cmp.Or(strings.ToLower(strings.TrimSpace(kind)), "text")}
	if !matches(`topic\.[1-9]\d{0,2}|payload(\.[^.]+){0,32}`, from) {
		return fmt.Errorf("column %.80q: write topic.N for a level from 1, payload, or payload.KEY for a value in JSON", text)
	}
	if !matches(columnTypes, c.Type) {
		return fmt.Errorf("column %.80q: the types are %s; for another one make the table yourself", text, strings.ReplaceAll(columnTypes, "|", ", "))
	}
	if parts := strings.Split(from, "."); parts[0] == "topic" {
		c.Level, _ = strconv.Atoi(parts[1]) // they are digits
	} else {
		c.Path = parts[1:]
	}
	return nil
}

// MarshalText is the reverse of UnmarshalText.
func (c Column) MarshalText() ([]byte, error) { return []byte(c.From + " " + c.Type), nil }
