package transcript

import (
	"bufio"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"sync"
	"time"
)

// chunkSize is how many events are stored together. A long run has hundreds of megabytes of them. Copying those
// under the lock would stop all clients for seconds, which would be judged as an outage of the cluster.
const chunkSize = 4096

// Recorder keeps the events of one run, in memory and, if it has a file, there
// as JSON lines.
type Recorder struct {
	start time.Time

	mu     sync.Mutex
	chunks [][]Event
	nextAt time.Duration // the earliest stamp for the next event
	file   *os.File
	out    *bufio.Writer
	enc    *json.Encoder
	err    error // of the file; the first
	closed bool

	branches []*Recorder
}

// Open starts a run. path is the file to write, or "" for none.
func Open(path string) (*Recorder, error) {
	r := &Recorder{start: time.Now()}
	if path == "" {
		return r, nil
	}
	f, err := os.Create(path)
	if err != nil {
		return nil, fmt.Errorf("open the transcript: %w", err)
	}
	r.file, r.out = f, bufio.NewWriterSize(f, 64<<10)
	r.enc = json.NewEncoder(r.out)
	return r, nil
}

// Add stamps e and keeps it. It is safe for concurrent use; the order of the
// events is that of their stamps.
func (r *Recorder) Add(e Event) Event {
	r.mu.Lock()
	defer r.mu.Unlock()
	e.At = max(time.Since(r.start), r.nextAt) // A simulated clock stands still while anything is done.
	r.nextAt = e.At + 1
	if n := len(r.chunks); n == 0 || len(r.chunks[n-1]) == chunkSize {
		r.chunks = append(r.chunks, make([]Event, 0, chunkSize))
	}
	last := &r.chunks[len(r.chunks)-1]
	*last = append(*last, e)
	r.passToBranches(e)
	if r.enc != nil && r.err == nil && !r.closed {
		r.err = r.enc.Encode(e)
	}
	return e
}

// Kill notes that a node was killed, and Restart that it was started again; node
// is the address as clients know it.
func (r *Recorder) Kill(node string) { r.Add(Event{Kind: Killed, Node: node}) }

// Restart notes that a node was started again.
func (r *Recorder) Restart(node string) { r.Add(Event{Kind: Restarted, Node: node}) }

// Mark notes something else that was done to the cluster.
func (r *Recorder) Mark(note string) { r.Add(Event{Kind: Mark, Note: note}) }

// Drain notes that a node is told to stop in good order (SIGTERM).
func (r *Recorder) Drain(node string) { r.Add(Event{Kind: Draining, Node: node}) }

// Stop notes that a node is told to stop while it cannot reach everybody.
func (r *Recorder) Stop(node string) { r.Add(Event{Kind: Stopping, Node: node}) }

// Reset notes that every client's connection to a node is broken, just before it is.
func (r *Recorder) Reset(node string) { r.Add(Event{Kind: Reset, Node: node}) }

// ExpectProgress notes that no publisher may wait for longer than limit until EndProgress, even during a fault. With
// 0, the waits are only measured.
func (r *Recorder) ExpectProgress(limit time.Duration) { r.Add(Event{Kind: ProgressDue, Due: limit}) }

// EndProgress ends the time that ExpectProgress began.
func (r *Recorder) EndProgress() { r.Add(Event{Kind: ProgressOver}) }

// FaultBegin notes that a fault begins, just before it does. nodes are those that
// it touches, as clients know them; none means all. name is unique in the run.
func (r *Recorder) FaultBegin(name string, nodes ...string) {
	if len(nodes) == 0 {
		nodes = []string{""}
	}
	for _, n := range nodes {
		r.Add(Event{Kind: FaultBegin, Node: n, Note: name})
	}
}

// FaultEnd notes that what the fault of this name broke is repaired.
func (r *Recorder) FaultEnd(name string) { r.Add(Event{Kind: FaultEnd, Note: name}) }

// now is the time that an event gets if it is added now.
func (r *Recorder) now() time.Duration { return time.Since(r.start) }

// Events returns what was recorded so far.
func (r *Recorder) Events() []Event {
	return slices.Concat(r.snapshot()...)
}

// EachEvent iterates over what was recorded so far. Use it while a heavy load runs, because the allocation in Events
// can pause the whole process.
func (r *Recorder) EachEvent(yield func(Event) bool) {
	for _, chunk := range r.snapshot() {
		for _, e := range chunk {
			if !yield(e) {
				return
			}
		}
	}
}

// snapshot returns chunks that can be read without the lock, because a stored event never changes.
func (r *Recorder) snapshot() [][]Event {
	r.mu.Lock()
	defer r.mu.Unlock()
	return slices.Clone(r.chunks)
}

// Close writes the rest of the file. It is idempotent; the events stay.
func (r *Recorder) Close() error {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.file == nil || r.closed {
		return r.err
	}
	r.closed = true
	r.err = errors.Join(r.err, r.out.Flush(), r.file.Close())
	return r.err
}

// Read reads the events of a file that a Recorder wrote.
func Read(from io.Reader) ([]Event, error) {
	var events []Event
	for dec := json.NewDecoder(from); ; {
		var e Event
		switch err := dec.Decode(&e); {
		case err == io.EOF:
			return events, nil
		case err != nil:
			return events, fmt.Errorf("read the transcript after %d events: %w", len(events), err)
		}
		events = append(events, e)
	}
}
