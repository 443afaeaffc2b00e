package cli

import (
	"encoding/json"
	"fmt"
	"unicode/utf8"

	"github.com/spf13/cobra"
)

// Output prints results in the format chosen with -o: table, wide or json.
type Output struct {
	*Console
	format string
}

// AddFlag binds o to a console, and adds the flag -o to cmd and its subcommands.
func (o *Output) AddFlag(app *Console, cmd *cobra.Command) {
	o.Console, o.format = app, "table"
	set := func(text string) error {
		if text != "table" && text != "wide" && text != "json" {
			return fmt.Errorf("must be table, wide or json")
		}
		o.format = text
		return nil
	}
	cmd.PersistentFlags().VarP(flagValue{"format", func() string { return o.format }, set}, "output", "o", "output format: table, wide (no truncation) or json")
	CompleteFlag(cmd, "output", "table", "wide", "json")
}

// JSON reports whether -o json was chosen.
func (o *Output) JSON() bool { return o.format == "json" }

// Wide reports whether -o wide was chosen, which turns off the truncation of table cells.
func (o *Output) Wide() bool { return o.format == "wide" }

// PrintJSON prints v as indented JSON.
func (o *Output) PrintJSON(v any) error {
	encoder := json.NewEncoder(o.Out)
	encoder.SetIndent("", "  ")
	encoder.SetEscapeHTML(false)
	if err := encoder.Encode(v); err != nil {
		return fmt.Errorf("cannot print the result: %w", err)
	}
	return nil
}

// Show returns err if it is not nil. Otherwise it prints v as JSON for -o json, or else calls printText.
func (o *Output) Show(v any, err error, printText func()) error {
	switch {
	case err != nil:
		return err
	case o.JSON():
		return o.PrintJSON(v)
	}
	printText()
	return nil
}

// List returns err if it is not nil. Otherwise it prints items as a JSON array, or as a table in which row
// supplies the cells of each item.
func List[T any](o *Output, items []T, err error, header string, row func(T) []any) error {
	if items == nil {
		items = []T{}
	}
	return o.Show(items, err, func() {
		t := o.Table(header)
		for _, item := range items {
			t.Row(row(item)...)
		}
		t.Flush()
	})
}

// Warn prints each text as a warning on standard error.
func (a *Console) Warn(texts ...string) {
	for _, text := range texts {
		fmt.Fprintln(a.Err, "warning:", Printable(text))
	}
}

// WarnAtLimit warns on standard error if a list has reached its limit. hint says how to get the rest.
func (o *Output) WarnAtLimit(found, limit int, hint string) {
	if found == limit {
		fmt.Fprintf(o.Err, "There may be more: %s.\n", hint)
	}
}

// PayloadText shortens a payload for a table. A binary one is shown in hexadecimal.
func PayloadText(p []byte) string {
	const maxCells = 60
	if !utf8.Valid(p) {
		if len(p) > maxCells/2 {
			return fmt.Sprintf("%x…", p[:maxCells/2])
		}
		return fmt.Sprintf("%x", p)
	}
	if text := Truncate(string(p), maxCells); len(text) < len(p) {
		return text + "…"
	}
	return string(p)
}

// LoginLink returns a link that logs in to the dashboard at a URL on the loopback interface.
// The API token is in the fragment, which browsers do not send.
func LoginLink(dashboard, token string) string { return dashboard + "#token=" + token }
