package consensus

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"sync"
	"time"

	"github.com/hashicorp/go-hclog"
)

func newRaftLogger(l *slog.Logger) hclog.Logger {
	log := hclog.NewInterceptLogger(&hclog.LoggerOptions{Name: "raft", Level: hclog.Off, Output: io.Discard})
	log.RegisterSink(&slogSink{log: l, seen: map[string]*seenMessage{}})
	return log
}

// repeatWindow is how long after a message the same one counts as a repeat. Raft reports every call to a peer
// that is down, several a second, and every election that a minority cannot win.
const repeatWindow = time.Minute

// slogSink forwards raft's log messages to slog, and lowers repeated ones to debug level.
type slogSink struct {
	log *slog.Logger

	mu   sync.Mutex
	seen map[string]*seenMessage // by message and first argument, such as the peer
}

// seenMessage records when raft last logged a message, and how often it has repeated it.
type seenMessage struct {
	last    time.Time
	repeats int // lowered to debug level since it was last logged normally
}

// Accept implements hclog.SinkAdapter. It logs one of raft's messages, with errors lowered to warnings.
func (s *slogSink) Accept(_ string, level hclog.Level, msg string, args ...any) {
	to := slog.LevelDebug
	switch level {
	case hclog.Info:
		to = slog.LevelInfo
	case hclog.Warn, hclog.Error:
		// Raft reports every call to an offline peer as an error, but that is no fault of this node.
		to = slog.LevelWarn
	}
	ctx := context.Background()
	if !s.log.Enabled(ctx, to) {
		return
	}
	for i, a := range args {
		if f, ok := a.(hclog.Format); ok && len(f) > 0 {
			args[i] = fmt.Sprintf(fmt.Sprint(f[0]), f[1:]...)
		} else if v, ok := a.(fmt.Stringer); ok { // JSON would show a value with unexported fields as {}
			args[i] = fmt.Sprint(v)
		}
	}
	if to > slog.LevelDebug {
		key := msg
		if len(args) > 1 {
			key += fmt.Sprint(" ", args[1])
		}
		repeats, isNew := s.countRepeat(key, time.Now())
		if !isNew {
			to = slog.LevelDebug
		} else if repeats > 0 {
			args = append(args, "unsaid", repeats)
		}
	}
	s.log.Log(ctx, to, "raft: "+msg, args...)
}

// countRepeat records an occurrence of a message. isNew is true if it has not occurred within repeatWindow,
// and repeats is how many earlier occurrences were lowered to debug level.
func (s *slogSink) countRepeat(key string, now time.Time) (repeats int, isNew bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if old := s.seen[key]; old != nil {
		isNew, repeats = now.Sub(old.last) > repeatWindow, old.repeats
		old.last = now
		old.repeats++
		if isNew {
			old.repeats = 0
		}
		return repeats, isNew
	}
	maps.DeleteFunc(s.seen, func(_ string, old *seenMessage) bool { return now.Sub(old.last) > repeatWindow })
	s.seen[key] = &seenMessage{last: now}
	return 0, true
}
