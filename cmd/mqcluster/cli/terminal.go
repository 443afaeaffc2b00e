package cli

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/term"

	"github.com/mqcluster/mqcluster/internal/backoff"
	"github.com/mqcluster/mqcluster/internal/escape"
)

// escapingWriter escapes control characters, so that text from clients cannot control a terminal. The output
// of all commands and the server log pass through it.
type escapingWriter struct {
	escaped, raw io.Writer
	firstErr     atomic.Pointer[error]
}

func (s *escapingWriter) Write(p []byte) (int, error) {
	n, err := s.escaped.Write(p)
	if err != nil {
		s.firstErr.CompareAndSwap(nil, &err)
	}
	return n, err
}

// NewEscapingWriter returns a writer that escapes control characters before it writes to w.
func NewEscapingWriter(w io.Writer) io.Writer {
	if s, is := w.(*escapingWriter); is {
		return s
	}
	return &escapingWriter{escaped: escape.Writer(w), raw: w}
}

// Printable escapes control characters and line breaks, so that a name from a client stays on one line.
func Printable(text string) string { return escape.Line(text) }

// RawOut returns standard output without escaping, for binary data and terminal escape sequences.
func (a *Console) RawOut() io.Writer {
	if s, is := a.Out.(*escapingWriter); is {
		return s.raw
	}
	return a.Out
}

// ArchiveOut returns unescaped standard output for a binary archive, or an error if it is a terminal.
func (a *Console) ArchiveOut() (io.Writer, error) {
	if isTerminal(a.RawOut()) {
		return nil, Usagef("standard output is a terminal: redirect it to a file or a pipe, and run kubectl exec or docker exec without -t")
	}
	return a.RawOut(), nil
}

// PayloadOut returns standard output for MQTT payloads. It escapes control characters only on a terminal.
func (a *Console) PayloadOut() io.Writer {
	raw := a.RawOut()
	if isTerminal(raw) {
		return NewEscapingWriter(raw)
	}
	return raw
}

// Progress is a status line that is redrawn in place. It prints nothing unless the output is a terminal, so
// that logs and pipes contain only results.
type Progress struct {
	w         io.Writer // nil if the output is not a terminal
	updatedAt time.Time
	visible   bool
}

func NewProgress(w io.Writer) *Progress {
	if s, is := w.(*escapingWriter); is {
		w = s.raw
	}
	if isTerminal(w) {
		return &Progress{w: w}
	}
	return &Progress{}
}

// StartPhase is like Update, but is not rate limited, so that the start of a new phase is always shown.
func (p *Progress) StartPhase(format string, args ...any) {
	p.updatedAt = time.Time{}
	p.Update(format, args...)
}

// Update replaces the line, unless the last update was less than 200 ms ago.
func (p *Progress) Update(format string, args ...any) {
	if p.w == nil || time.Since(p.updatedAt) < 200*time.Millisecond {
		return
	}
	p.updatedAt, p.visible = time.Now(), true
	const maxCells = 78 // A line that wraps cannot be replaced.
	fmt.Fprint(p.w, "\r\x1b[K", Truncate(Printable(fmt.Sprintf(format, args...)), maxCells))
}

// CountDown shows every second how many objects a long request has left to delete, until stop is called.
func (p *Progress) CountDown(ctx context.Context, objects string, count func(context.Context) (int, error)) (stop func()) {
	return RunInBackground(ctx, func(ctx context.Context) {
		defer p.Clear()
		for p.w != nil && backoff.Sleep(ctx, time.Second) {
			if left, err := count(ctx); err == nil {
				p.Update("deleting: %d %s left", left, objects)
			}
		}
	})
}

// Clear erases the line. It may be called more than once.
func (p *Progress) Clear() {
	if p.visible {
		fmt.Fprint(p.w, "\r\x1b[K")
		p.visible = false
	}
}

// RunInBackground runs work in a goroutine. stop cancels its context, and waits until it has returned.
func RunInBackground(ctx context.Context, work func(context.Context)) (stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	var wg sync.WaitGroup
	wg.Go(func() { work(ctx) })
	return func() {
		cancel()
		wg.Wait()
	}
}

// CanAsk reports whether standard input is a terminal.
func (a *Console) CanAsk() bool { return isTerminal(a.In) }

func isTerminal(stream any) bool {
	file, is := stream.(*os.File)
	return is && term.IsTerminal(int(file.Fd()))
}

// ConfirmByName says what a command is about to do, and returns an error unless the operator then types the name of the
// object. Without a terminal, the error asks for --yes.
func (a *Console) ConfirmByName(what, kind, name string) error {
	return a.confirm(what, "name", "the "+kind, name)
}

// ConfirmByCount is ConfirmByName for a selection that has no name. The operator types how many objects it has.
func (a *Console) ConfirmByCount(what, objects string, count int) error {
	return a.confirm(what, "number", objects, strconv.Itoa(count))
}

func (a *Console) confirm(what, property, of, answer string) error {
	if !a.CanAsk() {
		return errors.New(what + ": add --yes to confirm")
	}
	fmt.Fprintf(a.Err, "%s.\nType the %s of %s to continue: ", what, property, of)
	if line, _ := bufio.NewReader(a.In).ReadString('\n'); strings.TrimSpace(line) != answer {
		return errors.New("the " + property + " does not match: nothing was changed")
	}
	return nil
}
