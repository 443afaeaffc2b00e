package fsm

import (
	"cmp"
	"slices"
	"strings"

	"github.com/cockroachdb/pebble/v2"
	"google.golang.org/protobuf/proto"

	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/mqtt/session"
)

// These limit the messages that LostPayloads lists, and the queues of each.
const (
	maxLostListed = 100
	maxLostQueues = 5
)

// LostPayloads describes the queued messages that Config.DropLostPayloads deletes.
type LostPayloads struct {
	// Messages and Bytes are the totals. Oldest lists the first 100.
	Messages int           `json:"messages"`
	Bytes    uint64        `json:"bytes"`
	Oldest   []LostPayload `json:"oldest"`
}

// LostPayload is a queued message whose payload was only in a Raft log entry that cannot be read.
type LostPayload struct {
	Position  string `json:"position"`
	Topic     string `json:"topic"`
	Publisher string `json:"publisher"`
	Bytes     uint32 `json:"bytes"`
	// Queues has the client IDs or share groups that have not acknowledged it. MoreQueues says that there are others.
	Queues     []string `json:"queues"`
	MoreQueues bool     `json:"more_queues,omitempty"`
}

// InspectLostPayloads returns the messages of the state in dir that somebody still waits for, and whose payloads
// cannot be read from the Raft log. It changes nothing. The node must be stopped.
func InspectLostPayloads(dir string, openLog func() LogReader) (LostPayloads, error) {
	return readStopped(dir, func(db pebble.Reader) (LostPayloads, error) { return findLostPayloads(db, openLog) })
}

func findLostPayloads(db pebble.Reader, openLog func() LogReader) (lost LostPayloads, err error) {
	var oldest uint64
	if err := readUint64(db, referenceMarkerKey, &oldest); err != nil || oldest == 0 {
		return lost, err
	}
	readers, err := loadQueueReaders(db)
	if err != nil {
		return lost, err
	}
	err = eachReference(db, oldest, openLog(), func(r resolvedReference) error {
		if r.lost == nil {
			return nil
		}
		var m logpb.Message
		err := proto.Unmarshal(r.message, &m)
		lost.add(r.pos, &m, r.size, readers.waitingFor(r.pos, m.Filters))
		return err
	})
	return lost, err
}

// add counts a message, unless it was acknowledged in all its queues and only waits for the collector.
func (l *LostPayloads) add(p session.Pos, m *logpb.Message, size uint32, queues []string) {
	if len(queues) == 0 {
		return
	}
	l.Messages, l.Bytes = l.Messages+1, l.Bytes+uint64(size)
	if len(l.Oldest) < maxLostListed {
		l.Oldest = append(l.Oldest, LostPayload{
			Position: Offset{Pos: p}.String(), Topic: m.Topic, Publisher: m.Publisher, Bytes: size,
			Queues: queues[:min(len(queues), maxLostQueues)], MoreQueues: len(queues) > maxLostQueues,
		})
	}
}

// queueReader is a session or share group that needs the messages of a filter after a position.
type queueReader struct {
	name  string
	after session.Pos
}

// queueReaders has the readers of each filter ID, the slowest first.
type queueReaders map[uint64][]queueReader

func loadQueueReaders(db pebble.Reader) (queueReaders, error) {
	all := queueReaders{}
	err := eachRecord(db, keySubscription, func(k, v []byte) error {
		var rec logpb.SessionSubscription
		if err := proto.Unmarshal(v, &rec); err != nil || rec.Subscription.GetQos() == 0 && !rec.Waits {
			return err
		}
		name, filter, _ := cutClient(string(k))
		var cursor uint64
		if err := readUint64(db, string(namedKey(keyCursor, name)), &cursor); err != nil {
			return err
		}
		if strings.HasPrefix(filter, "$share/") {
			name = filter
		}
		all[rec.FilterId] = append(all[rec.FilterId], queueReader{name, session.Pos(max(cursor, rec.Since))})
		return nil
	})
	for _, readers := range all {
		slices.SortStableFunc(readers, func(a, b queueReader) int { return cmp.Compare(a.after, b.after) })
	}
	return all, err
}

// waitingFor names the readers of the filters that need the message at p, up to one more than maxLostQueues.
func (all queueReaders) waitingFor(p session.Pos, filters []uint64) (names []string) {
	for _, id := range filters {
		for _, r := range all[id] {
			if r.after >= p || len(names) > maxLostQueues {
				break
			}
			if !slices.Contains(names, r.name) {
				names = append(names, r.name)
			}
		}
	}
	return names
}
