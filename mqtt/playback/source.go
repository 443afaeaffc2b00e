package playback

import (
	"context"
	"errors"
	"slices"

	"github.com/mqcluster/mqcluster/mqtt/codec"
	"github.com/mqcluster/mqcluster/mqtt/session"
)

// Source reads the recorded messages of all histories, merged in Raft log order. It is safe for concurrent
// use.
type Source interface {
	// Check returns ErrNotRecorded if the filter cannot be read. It does not block.
	Check(filter string) error
	// Locate returns the cursor at which a replay starts. Kind Last counts only messages up to upTo, unless
	// that is 0. It may block on the disk, and waits a short time for a missing segment.
	Locate(ctx context.Context, filters []string, from From, upTo session.Pos) (Cursor, error)
	// Read returns the next messages. It may block on the disk, but not on the network.
	Read(Query) (Page, error)
}

// ErrNotRecorded is the error of Source.Check.
var ErrNotRecorded = errors.New("no history records any topic of the filter")

// Cursor is the progress of a history replay: a point between two recorded messages.
type Cursor struct {
	// After is the Raft log position up to which everything was read. If it is 0, reading starts at the
	// oldest message that is kept, and older ones are not a gap.
	After session.Pos
	// Gap says that messages may be missing before the next one.
	Gap bool
	// GapReason is as in Record. It is not stored.
	GapReason string
	// Earliest says that the reader asked for the oldest message and has received none yet, so expired
	// messages are not a gap. It is not stored, because a reader that resumes may have received some of them.
	Earliest bool
	Skip     Skip
	// Removal is the position of the last removal of a history that needs no further gap, because
	// it was reported or came before the reader.
	Removal session.Pos
}

// Skip excludes the messages that come after a reader's start in the Raft log, but are older than the time
// that it asked for. Such messages exist only after a wrong clock. The zero value excludes nothing.
type Skip struct {
	Before  int64       // Unix time in ms
	Through session.Pos // messages after this position are never excluded
}

// Query asks for the messages after a cursor that match any of the filters.
type Query struct {
	Filters []string
	From    Cursor
	UpTo    session.Pos // the last position to read; 0 means no limit
	Until   int64       // excludes the messages from this Unix time on, in ms; 0 means no limit
	// Limit and Bytes limit the number and size of the messages. One message of any size always fits.
	Limit, Bytes int
}

// Page is the result of a Query. The work for one page is limited, so it may be empty although more follows.
type Page struct {
	Records []Record
	// Next is the cursor for the next Query. It also advances past messages that did not match.
	Next Cursor
	// Done says that Next has reached Query.UpTo, or every message that was applied before the call.
	Done bool
	// Waiting says that the next segment is being fetched from another node.
	Waiting bool
}

// Record is a recorded message.
type Record struct {
	Offset
	// Gap says that messages may be missing before this one.
	Gap bool
	// GapReason names the reason of a gap that the history lists. It is empty for others, such as trimmed messages.
	GapReason string
	Message   *session.Message
	User      string // of the publisher
	// Skip and Removal are those of the cursor before the message.
	Skip    Skip
	Removal session.Pos
}

// Before returns the cursor from which r is the next message.
func (r *Record) Before() Cursor {
	return Cursor{After: r.Pos - 1, Gap: r.Gap, GapReason: r.GapReason, Skip: r.Skip, Removal: r.Removal}
}

// GapProperty is the user property that tells an MQTT 5 subscriber of $history the reason of a gap.
const GapProperty = "mqcluster-gap"

// Properties returns the encoded properties with which r is replayed.
func (r *Record) Properties() []byte {
	if r.GapReason == "" {
		return r.Message.Properties
	}
	return codec.AppendUserProperty(slices.Clip(r.Message.Properties), GapProperty, r.GapReason)
}
