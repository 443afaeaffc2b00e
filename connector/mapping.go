package connector

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/mqcluster/mqcluster/api/connector"
	"github.com/mqcluster/mqcluster/auth"
	"github.com/mqcluster/mqcluster/connector/mapping"
	"github.com/mqcluster/mqcluster/connector/sink"
	"github.com/mqcluster/mqcluster/connector/spec"
	"github.com/mqcluster/mqcluster/mqtt/session"
)

// transformer applies a connector's mapping, and holds the state that it needs. One goroutine uses it.
type transformer struct {
	mapper *mapping.Mapper // nil if messages pass unchanged
	births *birthCache     // nil without Sparkplug

	lastRejected session.Pos
}

func (m *Manager) newTransformer(s *spec.Spec) (_ *transformer, err error) {
	st, config := new(transformer), s.Mapping()
	if config == nil {
		return st, nil
	}
	if config.Sparkplug {
		st.births = &birthCache{store: m.Store, connector: s.Name}
	}
	st.mapper, err = mapping.Compile(config)
	return st, err
}

// transform maps m and sets m.Rows. rejected is a fault of the message, and err a failure of this node.
func (st *transformer) transform(m *sink.Message) (out mapping.Output, rejected *mapping.Unreadable, err error) {
	if st.mapper == nil {
		return out, nil, nil
	}
	in := mapping.Input{Message: &m.Message, Received: m.Time}
	if st.births != nil {
		if in.Birth, err = st.births.birthFor(m); err != nil {
			return out, nil, err
		}
	}
	out, rejected = st.mapper.Map(in)
	m.Rows = out.Rows
	return out, rejected, nil
}

// mappingTarget is a sink.Target that maps messages and passes them to the embedded target.
type mappingTarget struct {
	sink.Target
	transformer *transformer
	status      *runStatus
}

// withMapping wraps target in the connector's mapping, if it has one. On an error it closes target.
func (r *runner) withMapping(s *spec.Spec, target sink.Target) (_ sink.Target, err error) {
	if s.Mapping() == nil {
		return target, nil
	}
	if r.transformer == nil {
		st, err := r.m.newTransformer(s)
		if err != nil {
			target.Close()
			return nil, err
		}
		r.transformer = st
	}
	return &mappingTarget{Target: target, transformer: r.transformer, status: &r.status}, nil
}

// mapBatchTimeout cuts a batch short if its mapping is slow, so that time remains for the target.
const mapBatchTimeout = time.Second

// mappedBatch is the result of mapping a batch. passed holds the messages to write to the target.
type mappedBatch struct {
	outcomes  sink.Outcomes
	passed    []sink.Message
	indexes   []int // of each passed message in the batch
	transient []int // for each message, the number of Sparkplug metrics that were left out
}

// Write maps the batch and writes the messages that pass. It counts a message's unreadable values only once
// its outcome is known, because a failed batch is mapped again.
func (t *mappingTarget) Write(ctx context.Context, batch []sink.Message) error {
	b, err := t.mapBatch(batch)
	if err == nil && len(b.passed) > 0 {
		err = t.Target.Write(ctx, b.passed)
	}
	theirs, is := errors.AsType[sink.Outcomes](err)
	if _, rejected := errors.AsType[*sink.RejectedError](err); rejected && len(b.passed) == 1 {
		theirs, is = sink.Outcomes{err}, true
	}
	if err != nil && !is {
		return err
	}
	for i, outcome := range theirs {
		b.outcomes[b.indexes[i]] = outcome
	}
	t.status.updateUnreadable(func(unread *unreadableFields) {
		for i := range batch {
			// Count a rejected message only once, although it is read again if an earlier one fails.
			u, _ := errors.AsType[*mapping.Unreadable](b.outcomes[i])
			if m := &batch[i]; u != nil && (m.At == 0 || m.Redelivered || m.At > t.transformer.lastRejected) {
				t.transformer.lastRejected = max(t.transformer.lastRejected, m.At)
				unread.add(m, u)
			}
			if b.outcomes[i] == nil || errors.Is(b.outcomes[i], sink.ErrFiltered) {
				t.status.run.Transient += int64(b.transient[i])
			}
		}
		for i := range b.passed {
			if b.outcomes[b.indexes[i]] == nil {
				unread.addRows(&b.passed[i])
			}
		}
	})
	if !is && len(b.passed) == len(batch) {
		return nil
	}
	return b.outcomes
}

func (t *mappingTarget) mapBatch(batch []sink.Message) (b mappedBatch, err error) {
	b.outcomes = make(sink.Outcomes, len(batch))
	b.passed, b.indexes, b.transient = make([]sink.Message, 0, len(batch)), make([]int, 0, len(batch)), make([]int, len(batch))
	size, began := 0, time.Now()
	for i := range batch {
		if i > 0 && (size >= mapping.MaxSize || time.Since(began) > mapBatchTimeout) {
			b.outcomes[i] = sink.ErrNotTried
			continue
		}
		out, rejected, err := t.transformer.transform(&batch[i])
		b.transient[i] = out.Transient
		switch size += out.Size; {
		case err != nil:
			return b, err
		case rejected != nil:
			b.outcomes[i] = &sink.RejectedError{Reason: rejected, Final: true}
		case out.Filtered:
			b.outcomes[i] = sink.ErrFiltered
		default:
			b.passed, b.indexes = append(b.passed, batch[i]), append(b.indexes, i)
		}
	}
	return b, nil
}

func (s *runStatus) countUnreadable(m *sink.Message, u *mapping.Unreadable) {
	s.updateUnreadable(func(unread *unreadableFields) { unread.add(m, u) })
}

func (s *runStatus) updateUnreadable(update func(*unreadableFields)) {
	s.withLock(func() {
		unread := unreadableFields(slices.Clone(s.run.Unreadable)) // Readers of the status may hold the old slice.
		update(&unread)
		s.run.Unreadable = unread
	})
}

// unreadableFields counts, for each field of a mapping, the values that could not be read.
type unreadableFields []connector.Unreadable

func (all *unreadableFields) add(m *sink.Message, u *mapping.Unreadable) {
	i := slices.IndexFunc(*all, func(known connector.Unreadable) bool { return known.Field == u.Field })
	if i < 0 {
		i, *all = len(*all), append(*all, connector.Unreadable{})
	}
	reason, code := describe(u.Reason)
	(*all)[i] = connector.Unreadable{
		Field: u.Field, Count: (*all)[i].Count + 1, Reason: reason, ReasonCode: code,
		Example: u.Example, Topic: auth.Shorten(m.Topic, 256), At: m.Time,
	}
}

// addRows counts the unreadable values in m.Rows. Call it after the write, since the target may find more.
func (all *unreadableFields) addRows(m *sink.Message) {
	for _, row := range m.Rows {
		for i := range row {
			if u := row[i].Problem(); u != nil {
				all.add(m, u)
			}
		}
	}
}
