package admin

import (
	"context"
	"fmt"
	"net/http"
	"reflect"
	"sync"
	"time"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/internal/fault"
)

// streamWriter writes a streamed response. It sends the header with the first Write, so that an earlier
// error can still get its own status.
type streamWriter struct {
	w         http.ResponseWriter
	control   *http.ResponseController
	mediaType string
	begun     bool
	written   int64
}

func newStreamWriter(w http.ResponseWriter, mediaType string) *streamWriter {
	s := &streamWriter{w: w, control: http.NewResponseController(w), mediaType: mediaType}
	// The server's read deadline would end a long stream.
	_ = s.control.SetReadDeadline(time.Time{}) // it fails only on a connection without deadlines
	return s
}

func (s *streamWriter) Write(p []byte) (int, error) {
	if !s.begun {
		s.begun = true
		s.w.Header().Set("Content-Type", s.mediaType)
		s.w.Header().Set("Cache-Control", "no-store")
		s.w.Header().Set("X-Accel-Buffering", "no")
		s.w.WriteHeader(http.StatusOK)
		// Without a flush, a short response would get a Content-Length and could not have the error trailer.
		if err := s.control.Flush(); err != nil {
			return 0, err
		}
	}
	n, err := s.w.Write(p)
	s.written += int64(n)
	return n, err
}

// keepAliveInterval is how often a stream sends a comment, so that proxies and phones keep it open, and how
// often its credentials are checked again.
const keepAliveInterval = 5 * time.Second

// eventWriter writes server-sent events (text/event-stream) or, if lines is set, one JSON value per line.
type eventWriter struct {
	mu    sync.Mutex
	out   *streamWriter
	lines bool
}

// send writes one event. It fails if the client has gone or has stopped reading.
func (e *eventWriter) send(event string, v any) error {
	if e.lines {
		return e.write("%s\n", marshalOrProblem(v))
	}
	return e.write("event: %s\ndata: %s\n\n", event, marshalOrProblem(v)) // the JSON has no line break
}

// comment writes a server-sent events comment, which browsers ignore. It does nothing for JSON lines.
func (e *eventWriter) comment(text string) error {
	if e.lines {
		return nil
	}
	return e.write(": %s\n\n", text)
}

func (e *eventWriter) write(format string, args ...any) error {
	e.mu.Lock()
	defer e.mu.Unlock()
	if _, err := fmt.Fprintf(e.out, format, args...); err != nil {
		return err
	}
	return e.out.control.Flush()
}

// sendError reports why the stream ends: as an error response if it has not begun, or else as an event.
func (e *eventWriter) sendError(err error) {
	switch {
	case !e.out.begun:
		writeError(e.out.w, err)
	case !e.lines:
		_ = e.send("problem", toProblem(err))
	}
}

var errAccessEnded = fault.Errorf(fault.Unauthenticated, "the session or API token is no longer valid: log in again")

// keepAlive periodically sends a comment, and cancels the stream if that fails or the caller has lost access.
func (e *eventWriter) keepAlive(ctx context.Context, cancel context.CancelCauseFunc) {
	tick := time.Tick(keepAliveInterval)
	for {
		select {
		case <-ctx.Done():
			return
		case <-tick:
		}
		if !hasStreamAccess(ctx) {
			e.sendError(errAccessEnded)
			cancel(errAccessEnded)
			return
		}
		if err := e.comment("beat"); err != nil {
			cancel(err)
			return
		}
	}
}

// watchHandler serves an operation that streams events. The stream ends with the request, with Close, or when
// the caller loses access.
func (r *route) watchHandler(s *Server) http.HandlerFunc {
	return func(w http.ResponseWriter, req *http.Request) {
		q := r.newRequest()
		memory := &reservation{requestMemory: s.memory}
		defer memory.release()
		if err := r.readRequest(w, req, memory, q.Interface(), nil); err != nil {
			writeError(w, err)
			return
		}
		ctx, cancel := context.WithCancelCause(req.Context())
		defer cancel(nil)
		// Close ends streams instead of waiting for them.
		defer context.AfterFunc(s.streamCtx, func() { cancel(nil) })()
		out := &eventWriter{out: newStreamWriter(w, r.MediaType()), lines: r.Event == ""}
		// A client may act as soon as the stream has begun, and expects to see the result.
		begin := sync.OnceFunc(func() {
			if err := out.comment("mqcluster"); err != nil {
				cancel(err)
			}
		})
		if r.Method != http.MethodGet {
			begin()
		}
		var beating sync.WaitGroup
		beating.Go(func() { out.keepAlive(ctx, cancel) })
		auditCtx, done := s.beginAudit(api.OnListening(ctx, begin), r, q.Elem().Interface())
		yield := reflect.MakeFunc(r.Func.Type().In(2), func(args []reflect.Value) []reflect.Value {
			begin()
			err := out.send(r.Event, args[0].Interface())
			return []reflect.Value{reflect.ValueOf(&err).Elem()}
		})
		_, err := r.call(auditCtx, q.Elem(), yield)
		done(err)
		begin()
		cancel(nil)
		beating.Wait()
		if err != nil && req.Context().Err() == nil {
			out.sendError(err)
		}
	}
}

// downloadHandler serves a backup as a raw byte stream. An error after the first byte is sent in a trailer.
func (r *route) downloadHandler(s *Server) http.HandlerFunc {
	download := r.Func.Interface().(api.Download)
	return func(w http.ResponseWriter, req *http.Request) {
		var q api.BackupRequest
		memory := &reservation{requestMemory: s.memory}
		defer memory.release()
		if err := r.readRequest(w, req, memory, &q, nil); err != nil {
			writeError(w, err)
			return
		}
		out := newStreamWriter(w, r.MediaType())
		start := time.Now()
		ctx, a := newAuditRecord(req.Context(), r.Audit, q)
		err := download(ctx, q, out)
		if s.auditor != nil {
			s.auditor.Audited(ctx, a, err)
		}
		switch {
		case err == nil:
			s.log.Info("requested backup completed", "bytes", out.written, "took", time.Since(start).Round(time.Millisecond), "ca_key", q.CAKey)
		case !out.begun:
			s.log.Warn("requested backup failed", "err", err)
			writeError(w, err)
		default:
			s.log.Warn("requested backup was interrupted", "bytes", out.written, "err", err)
			w.Header().Set(http.TrailerPrefix+api.TrailerError, string(marshalOrProblem(toProblem(err))))
		}
	}
}
