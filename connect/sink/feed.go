package sink

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/mqcluster/mqcluster/broker"
	"github.com/mqcluster/mqcluster/broker/codec"
	"github.com/mqcluster/mqcluster/broker/peer"
	"github.com/mqcluster/mqcluster/session"
)

// Feed passes what comes through a door on to a target.
type Feed struct {
	Target Target
	// Wall turns log time into wall time.
	Wall func(stamp int64) time.Time
	// Refuse returns when the log has the message among the refused ones.
	Refuse func(ctx context.Context, m *session.Message, at session.Pos, reason string) error
	// Written counts messages, and those among them that were not queued.
	Written func(all, unqueued int)

	size int // of the next write
}

const (
	batchBytes = 4 << 20
	// writeTime is how long a target may take for one batch.
	writeTime = time.Minute
)

// Run returns when the door or the target fails, and closes both. While one batch is written the
// next one gathers: there is no timer.
func (f *Feed) Run(door *broker.Door) error {
	var reader sync.WaitGroup
	defer f.Target.Close()
	defer reader.Wait()
	defer door.Close()
	ctx, local := door.Context(), peer.New(door, codec.Version5)
	f.size = f.Target.Batch()
	next := newTray(max(f.size, 64))
	door.SetWindow(2 * next.most)
	reader.Go(func() { next.fill(ctx, func() (Message, error) { return f.read(local) }) })
	var batch []Message
	for {
		var err error
		if batch, err = next.take(batch); err != nil {
			return err
		}
		for rest := batch; len(rest) > 0; {
			n, err := f.write(ctx, rest)
			if n > 0 {
				err = errors.Join(err, local.Write(acks(rest[:n])))
			}
			if err != nil {
				return err
			}
			rest = rest[n:]
		}
	}
}

func (f *Feed) read(local *peer.Conn) (m Message, err error) {
	frame, err := local.Next()
	if err != nil {
		return m, err
	}
	var p codec.PublishPacket
	if err := codec.ParsePublish(frame, codec.Version5, &p); err != nil {
		return m, err
	}
	from, properties, err := codec.CutOrigin(p.Properties)
	m.Message = session.Message{Topic: string(p.Topic), Payload: p.Payload, Properties: properties, QoS: from.QoS, Retain: p.Retain, Publisher: from.Publisher}
	if m.At, m.id, m.Time = from.Pos, p.PacketID, f.Wall(from.Stamp); m.Time.IsZero() {
		m.Time = time.Now()
	}
	return m, err
}

// write is done with the first n messages, which may be none. It halves a batch until the message
// is found that does not fit. Batches grow again only as they succeed, so that a thousand such
// messages cost a thousand writes of one, and not a thousand searches.
func (f *Feed) write(ctx context.Context, all []Message) (n int, err error) {
	ctx, cancel := context.WithTimeout(ctx, writeTime)
	defer cancel()
	n = min(f.size, len(all))
	err = f.Target.Write(ctx, all[:n])
	if each, is := errors.AsType[Outcomes](err); is {
		return f.settle(ctx, all[:n], each)
	}
	switch unfit, is := errors.AsType[*Unfit](err); {
	case is && n == 1:
		return f.settle(ctx, all[:1], Outcomes{unfit})
	case is:
		f.size = n / 2
		return 0, nil
	case err != nil:
		return 0, err
	}
	f.size = min(2*f.size, f.Target.Batch())
	unqueued := 0
	for i := range n {
		if all[i].At == 0 {
			unqueued++
		}
	}
	f.Written(n, unqueued)
	return n, nil
}

// settle is done with the messages before the first that is still to do.
func (f *Feed) settle(ctx context.Context, batch []Message, each Outcomes) (n int, err error) {
	for i, outcome := range each {
		switch unfit, is := errors.AsType[*Unfit](outcome); {
		case is:
			if err := f.Refuse(ctx, &batch[i].Message, batch[i].At, unfit.Reason); err != nil {
				return i, err
			}
		case outcome != nil:
			return i, each.failure()
		case batch[i].At == 0:
			f.Written(1, 1)
		default:
			f.Written(1, 0)
		}
	}
	return len(each), nil
}

func acks(done []Message) []byte {
	b := make([]byte, 0, 4*len(done))
	for i := range done {
		if id := done[i].id; id != 0 {
			b = codec.AppendAck(b, codec.Version5, codec.TypePuback, id, 0)
		}
	}
	return b
}

// tray is the batch that gathers.
type tray struct {
	most int

	mu       sync.Mutex
	changed  sync.Cond
	messages []Message
	bytes    int
	err      error
}

func newTray(most int) *tray {
	t := &tray{most: most}
	t.changed.L = &t.mu
	return t
}

// fill reads while there is room, until that fails or ctx ends.
func (t *tray) fill(ctx context.Context, read func() (Message, error)) {
	defer context.AfterFunc(ctx, func() { t.put(Message{}, ctx.Err()) })()
	for t.put(read()) {
	}
}

func (t *tray) put(m Message, err error) (more bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if err != nil {
		t.err = err
	}
	t.messages, t.bytes = append(t.messages, m), t.bytes+m.Size()
	t.changed.Broadcast()
	for t.err == nil && (len(t.messages) >= t.most || t.bytes >= batchBytes) {
		t.changed.Wait()
	}
	return t.err == nil
}

// take waits for a message and returns all that have come. The next ones gather in spare.
func (t *tray) take(spare []Message) ([]Message, error) {
	clear(spare)
	t.mu.Lock()
	defer t.mu.Unlock()
	for t.err == nil && len(t.messages) == 0 {
		t.changed.Wait()
	}
	batch := t.messages
	t.messages, t.bytes = spare[:0], 0
	t.changed.Broadcast()
	return batch, t.err
}
