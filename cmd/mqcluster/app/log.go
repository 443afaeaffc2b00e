package app

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"log/slog"
	"log/syslog"
	"sync"

	"github.com/mqcluster/mqcluster/cmd/mqcluster/cli"
	"github.com/mqcluster/mqcluster/config"
	"github.com/mqcluster/mqcluster/internal/escape"
	"github.com/mqcluster/mqcluster/internal/redact"
)

// openLog returns the configured server logger and a function that closes it. It sets level, which the caller
// may change later. Under systemd, lines on standard error get the priority prefix that journald understands.
func (a *App) openLog(config config.Log, level *slog.LevelVar) (*slog.Logger, func(), error) {
	if err := level.UnmarshalText([]byte(config.Level)); err != nil {
		return nil, nil, fmt.Errorf("log.level: %w", err)
	}
	done := func() {}
	var sink func(slog.Level, []byte) error
	withTime := true
	switch {
	case config.Output == "syslog":
		writer, err := syslog.New(syslog.LOG_DAEMON|syslog.LOG_INFO, "mqcluster")
		if err != nil {
			return nil, nil, fmt.Errorf("cannot connect to syslog: start a syslog daemon or set log.output to stderr: %w", err)
		}
		done, withTime = func() { _ = writer.Close() }, false
		sink = func(level slog.Level, line []byte) error { return writeSyslog(writer, level, string(line)) }
	case config.Output == "journald" || cli.Getenv(a.Env, "JOURNAL_STREAM") != "":
		withTime = false
		sink = func(level slog.Level, line []byte) error {
			_, err := fmt.Fprintf(a.Err, "<%d>%s", syslogSeverity(level), line)
			return err
		}
	default:
		sink = func(_ slog.Level, line []byte) error {
			_, err := a.Err.Write(line)
			return err
		}
	}
	return slog.New(newLineHandler(sink, level, config.Format == "json", withTime)), done, nil
}

func writeSyslog(w *syslog.Writer, level slog.Level, line string) error {
	switch syslogSeverity(level) {
	case 3:
		return w.Err(line)
	case 4:
		return w.Warning(line)
	case 6:
		return w.Info(line)
	}
	return w.Debug(line)
}

func syslogSeverity(level slog.Level) int {
	switch {
	case level >= slog.LevelError:
		return 3
	case level >= slog.LevelWarn:
		return 4
	case level >= slog.LevelInfo:
		return 6
	}
	return 7
}

// lineHandler is a slog.Handler that passes each formatted record to a sink together with its level, which
// the standard handlers do not pass to their writer.
type lineHandler struct {
	slog.Handler
	line *lineBuffer
}

// lineBuffer is the formatting buffer and sink that a lineHandler shares with the handlers derived from it.
type lineBuffer struct {
	mu   sync.Mutex
	text bytes.Buffer
	sink func(slog.Level, []byte) error
}

// newLineHandler returns a text or JSON handler. withTime is false if the receiver adds its own timestamps.
func newLineHandler(sink func(slog.Level, []byte) error, level slog.Leveler, asJSON, withTime bool) *lineHandler {
	line := &lineBuffer{sink: sink}
	options := &slog.HandlerOptions{Level: level, ReplaceAttr: func(groups []string, attribute slog.Attr) slog.Attr {
		if !withTime && len(groups) == 0 && attribute.Key == slog.TimeKey {
			return slog.Attr{}
		}
		return truncateLongValue(attribute)
	}}
	var inner slog.Handler = slog.NewTextHandler(io.Writer(&line.text), options)
	if asJSON {
		inner = slog.NewJSONHandler(&line.text, options)
	}
	return &lineHandler{Handler: inner, line: line}
}

// maxLogValue limits the length of a value in the server log. Client IDs and topics can have 65,535 bytes.
const maxLogValue = 1 << 10

func truncateLongValue(a slog.Attr) slog.Attr {
	text := ""
	switch v := a.Value.Any().(type) {
	case string:
		text = v
	case error:
		text = v.Error()
	}
	if len(text) > maxLogValue {
		a.Value = slog.StringValue(cli.Shorten(text, maxLogValue))
	}
	return a
}

// Handle formats the record, redacts secrets, escapes control characters, and passes the line to the sink.
func (h *lineHandler) Handle(ctx context.Context, record slog.Record) error {
	h.line.mu.Lock()
	defer h.line.mu.Unlock()
	h.line.text.Reset()
	if err := h.Handler.Handle(ctx, record); err != nil {
		return err
	}
	return h.line.sink(record.Level, escape.Text([]byte(redact.Text(h.line.text.String()))))
}

func (h *lineHandler) WithAttrs(attributes []slog.Attr) slog.Handler {
	return &lineHandler{Handler: h.Handler.WithAttrs(attributes), line: h.line}
}

func (h *lineHandler) WithGroup(name string) slog.Handler {
	return &lineHandler{Handler: h.Handler.WithGroup(name), line: h.line}
}
