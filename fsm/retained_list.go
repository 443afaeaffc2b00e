package fsm

import (
	"bytes"
	"cmp"
	"errors"

	"github.com/cockroachdb/pebble/v2"

	"github.com/mqcluster/mqcluster/mqtt/session"
	"github.com/mqcluster/mqcluster/mqtt/topics"
)

// RetainedBytes estimates the disk space of the retained messages, without those that are not flushed yet.
func (s *Store) RetainedBytes() (uint64, error) {
	gen, err := s.acquireGeneration()
	if err != nil {
		return 0, err
	}
	defer gen.release()
	return gen.db.EstimateDiskUsage([]byte{keyRetained}, []byte{keyRetained + 1})
}

// RetainedLevels lists one level of the tree of retained topics, in key order. For each child of under, yield
// gets its name, its retained message or nil, and whether there are messages below it. under is "" or ends
// with a slash; "" leaves out topics that begin with $. It costs three seeks per child, whatever is below it.
func (s *Store) RetainedLevels(under string, yield func(level string, m *session.Message, below bool) bool) (err error) {
	v, err := s.view()
	if err != nil {
		return err
	}
	defer func() { err = cmp.Or(err, v.Close()) }()
	prefix := retainedKey(under) // shared by the keys of all topics that begin with under
	it, err := v.snap.NewIter(&pebble.IterOptions{LowerBound: prefix, UpperBound: prefixEnd(prefix)})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, it.Close()) }()
	for ok := it.First(); ok; {
		base, level, err := parseTopicLevel(it.Key(), len(prefix))
		if err != nil {
			return err
		}
		var m *session.Message
		if bytes.Equal(it.Key(), base) {
			if _, m, err = parseRetained(it.Value()); err != nil {
				return err
			}
			if m.ExpiresAt != 0 && m.ExpiresAt <= v.now {
				m = nil
			}
		}
		down := append(bytes.Clone(base), levelSeparatorByte)
		below := it.SeekGE(down) && bytes.HasPrefix(it.Key(), down)
		hidden := under == "" && len(level) > 0 && level[0] == '$'
		if (m != nil || below) && !hidden && !yield(level, m, below) {
			return nil
		}
		ok = it.SeekGE(append(base, afterSeparatorByte))
	}
	return it.Error()
}

// In a topic key (topics.AppendTopicKey), levelSeparatorByte stands for a slash. afterSeparatorByte is the
// escape byte, and a key followed by it sorts after all topics below that key.
const (
	levelSeparatorByte = 0x01
	afterSeparatorByte = 0x02
)

// parseTopicLevel decodes the topic level that begins at key[start]. base is a copy of key up to its end.
func parseTopicLevel(key []byte, start int) (base []byte, level string, err error) {
	end := start
	for end < len(key) && key[end] != levelSeparatorByte {
		if key[end] == afterSeparatorByte {
			end++ // an escaped byte follows
		}
		end++
	}
	if end > len(key) {
		return nil, "", topics.ErrTopicKey
	}
	if end > start {
		level, err = topics.TopicFromKey(key[start:end])
	}
	return bytes.Clone(key[:end]), level, err
}
