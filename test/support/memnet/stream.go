package memnet

import (
	"bytes"
	"io"
	"net"
	"os"
	"sync"
	"syscall"
	"time"
)

const (
	// Window is how many bytes can be written and not yet read, like the socket buffers of both ends together.
	Window = 4 << 20
	// maxSegment is the most that arrives at once, so that a large write crosses a thin link bit by bit.
	maxSegment = 64 << 10
)

// Stream is one direction of a connection.
type Stream struct {
	link *Link

	mu             sync.Mutex
	reader, writer waiter
	segments       []segment
	buffered       int // the bytes in segments
	holds          int // while positive, nothing arrives
	writerClosed   bool
	readerClosed   bool
	readerLost     bool // the reader has lost its power, and the writer does not know
	reset          bool
}

// segment is data on its way. One without data is the end of the stream.
type segment struct {
	arrival time.Time
	data    []byte
}

// waiter is where the reader or the writer of a stream waits. It uses only channels, because a goroutine that
// waits for a mutex keeps virtual time from advancing.
type waiter struct {
	turn     chan struct{} // holds a value while a call is in progress
	wake     chan struct{}
	timer    *time.Timer // used only by the call in progress
	deadline time.Time   // guarded by Stream.mu
}

func newStream(link *Link) *Stream {
	s := &Stream{link: link}
	for _, w := range []*waiter{&s.reader, &s.writer} {
		w.turn, w.wake = make(chan struct{}, 1), make(chan struct{}, 1)
	}
	return s
}

func (w *waiter) signal() {
	select {
	case w.wake <- struct{}{}:
	default:
	}
}

// wait blocks until signal is called, linkChanged is closed, or a time that is not zero has come.
func (w *waiter) wait(until time.Time, linkChanged <-chan struct{}) {
	var due <-chan time.Time
	if !until.IsZero() {
		if w.timer == nil {
			w.timer = time.NewTimer(time.Until(until))
		} else {
			w.timer.Reset(time.Until(until))
		}
		defer w.timer.Stop()
		due = w.timer.C
	}
	select {
	case <-w.wake:
	case <-linkChanged:
	case <-due:
	}
}

func (w *waiter) timedOut() bool { return !w.deadline.IsZero() && !time.Now().Before(w.deadline) }

// update changes the stream, and lets a blocked reader and writer look at it again.
func (s *Stream) update(change func(*Stream)) {
	s.mu.Lock()
	defer s.mu.Unlock()
	change(s)
	s.reader.signal()
	s.writer.signal()
}

// setDeadline sets the deadline of the stream's reader or writer. Unlike update, it does not wake the other end,
// because nodes set a deadline for nearly every message.
func (s *Stream) setDeadline(w *waiter, t time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	w.deadline = t
	w.signal()
}

// Hold keeps data from arriving until Release, as when TCP waits for a retransmission. Holds can be nested.
func (s *Stream) Hold() { s.update(func(s *Stream) { s.holds++ }) }

// Release ends one Hold.
func (s *Stream) Release() { s.update(func(s *Stream) { s.holds-- }) }

// IsHeld reports whether a Hold lasts.
func (s *Stream) IsHeld() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.holds > 0
}

// Buffered returns how many bytes have been written and not yet read.
func (s *Stream) Buffered() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.buffered
}

// unacknowledged returns how many bytes have been written and have not arrived.
func (s *Stream) unacknowledged() int {
	largest, _ := s.link.state()
	s.mu.Lock()
	defer s.mu.Unlock()
	left := s.buffered
	for _, next := range s.segments {
		if s.holds > 0 || len(next.data) > largest || next.arrival.After(time.Now()) {
			break
		}
		left -= len(next.data)
	}
	return left
}

func (s *Stream) read(p []byte) (int, error) {
	s.reader.turn <- struct{}{}
	defer func() { <-s.reader.turn }()
	for {
		largest, linkChanged := s.link.state()
		s.mu.Lock()
		n, retry, err := s.take(p, largest)
		s.mu.Unlock()
		if n > 0 || err != nil || len(p) == 0 {
			s.link.countBytes(n)
			return n, err
		}
		if largest == maxSegment {
			linkChanged = nil // a cut is noticed when the next segment is due
		}
		s.reader.wait(retry, linkChanged)
	}
}

// take copies what has arrived into p. If nothing has, it returns when to try again, or zero. s.mu is held.
func (s *Stream) take(p []byte, largest int) (n int, retry time.Time, err error) {
	switch {
	case s.readerClosed:
		return 0, retry, net.ErrClosed
	case s.reset:
		return 0, retry, os.NewSyscallError("read", syscall.ECONNRESET)
	case s.reader.timedOut():
		return 0, retry, os.ErrDeadlineExceeded
	}
	retry = s.reader.deadline
	for now := time.Now(); s.holds == 0 && len(s.segments) > 0 && len(s.segments[0].data) <= largest && n < len(p); {
		next := &s.segments[0]
		if next.arrival.After(now) {
			if retry.IsZero() || next.arrival.Before(retry) {
				retry = next.arrival
			}
			break
		}
		if next.data == nil {
			if n == 0 {
				err = io.EOF
			}
			break
		}
		copied := copy(p[n:], next.data)
		n += copied
		if next.data = next.data[copied:]; len(next.data) == 0 {
			*next, s.segments = segment{}, s.segments[1:]
		}
	}
	if n > 0 && s.buffered >= s.link.network.window {
		s.writer.signal()
	}
	s.buffered -= n
	return n, retry, err
}

// write sends p. peerPowered reports whether anything answers at the reader's host.
func (s *Stream) write(p []byte, peerPowered func() bool) (written int, err error) {
	s.writer.turn <- struct{}{}
	defer func() { <-s.writer.turn }()
	for written < len(p) && err == nil {
		answers := !s.link.IsCut() && peerPowered()
		s.mu.Lock()
		var n int
		n, err = s.put(p[written:], answers)
		deadline := s.writer.deadline
		s.mu.Unlock()
		if written += n; n == 0 && err == nil {
			s.writer.wait(deadline, nil)
		}
	}
	return written, err
}

// put sends one segment of p, if the window has room. s.mu is held.
func (s *Stream) put(p []byte, peerAnswers bool) (int, error) {
	switch {
	case s.writerClosed:
		return 0, net.ErrClosed
	case s.reset:
		return 0, os.NewSyscallError("write", syscall.EPIPE)
	case s.writer.timedOut():
		return 0, os.ErrDeadlineExceeded
	case s.readerClosed:
		// As in TCP, the first write to a closed end succeeds. The answer to it makes the next one fail.
		s.reset = peerAnswers
		return len(p), nil
	}
	n := min(len(p), maxSegment, s.link.network.window-s.buffered)
	if n > 0 {
		s.send(bytes.Clone(p[:n]))
	}
	return n, nil
}

// send appends a segment, which does not overtake earlier ones. s.mu is held.
func (s *Stream) send(data []byte) {
	idle := len(s.segments) == 0 || !s.segments[len(s.segments)-1].arrival.After(time.Now())
	s.segments = append(s.segments, segment{s.link.transmit(len(data), idle), data})
	s.buffered += len(data)
	if len(s.segments) == 1 {
		s.reader.signal()
	}
}

// closeWriter ends the stream. If silent, the reader is not told.
func (s *Stream) closeWriter(silent bool) {
	s.update(func(s *Stream) {
		if !s.writerClosed && !silent {
			s.send(nil)
		}
		s.writerClosed = true
	})
}
