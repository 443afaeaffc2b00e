package app

import (
	"errors"
	"log/slog"
	"strings"
	"testing"
)

// loggedLine returns the line that the server log gets for one record.
func loggedLine(asJSON bool, message string, args ...any) (out string) {
	slog.New(newLineHandler(func(_ slog.Level, line []byte) error {
		out = string(line)
		return nil
	}, slog.LevelInfo, asJSON, true)).Info(message, args...)
	return out
}

// What clients chose to be called neither fills the log nor begins a line of it.
func TestLogOfForeignText(t *testing.T) {
	for _, asJSON := range []bool{false, true} {
		long := "begin\n\u009b" + strings.Repeat("x", 60_000) + "end"
		out := loggedLine(asJSON, "a client was refused", "client", long, "err", errors.New(long))
		if len(out) > 3*maxLogValue || strings.Count(out, "begin") != 2 || strings.Count(out, "end") != 2 {
			t.Errorf("JSON %v: %d bytes: %.200s", asJSON, len(out), out)
		}
		if strings.Count(out, "\n") != 1 || strings.Contains(out, "\u009b") {
			t.Errorf("JSON %v: it has what moves a cursor: %.200q", asJSON, out)
		}
	}
}

func TestLogHidesTheQueryOfAURL(t *testing.T) {
	for _, asJSON := range []bool{false, true} {
		const address = "https://127.0.0.1/check?v=1&key=hush"
		out := loggedLine(asJSON, "configuration changed", "old", address+strings.Repeat("x", maxLogValue)+"hush", "new", address)
		if strings.Contains(out, "hush") || strings.Count(out, "/check?[hidden]") != 2 {
			t.Errorf("JSON %v: %s", asJSON, out)
		}
	}
}
