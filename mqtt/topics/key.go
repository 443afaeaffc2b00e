package topics

import (
	"bytes"
	"errors"
	"strings"
)

// A topic key is the levels of a topic joined by keySep. Within a level, keyEscape precedes each keySep and
// keyEscape byte. keySep therefore sorts below any content of a level, keys sort like their lists of levels,
// and the keys from prefix+keySep up to prefix+keyEscape are exactly the topics below prefix.
const (
	keySep    = 0x01
	keyEscape = 0x02
)

// ErrTopicKey means that a key was not produced by AppendTopicKey.
var ErrTopicKey = errors.New("invalid topic key: the store is corrupt or was written by a different version")

// AppendTopicKey appends the storage key of a valid topic to dst. Keys sort by level: a topic, then all
// topics below it, then its next sibling.
func AppendTopicKey(dst []byte, topic string) []byte {
	for i := range len(topic) {
		switch c := topic[i]; c {
		case '/':
			dst = append(dst, keySep)
		case keySep, keyEscape:
			dst = append(dst, keyEscape, c)
		default:
			dst = append(dst, c)
		}
	}
	return dst
}

// TopicFromKey is the inverse of AppendTopicKey. Its error is ErrTopicKey.
func TopicFromKey(key []byte) (string, error) {
	if len(key) == 0 {
		return "", ErrTopicKey
	}
	var b strings.Builder
	b.Grow(len(key))
	for i := 0; i < len(key); i++ {
		switch c := key[i]; c {
		case keySep:
			b.WriteByte('/')
		case keyEscape:
			i++
			if i == len(key) || key[i] != keySep && key[i] != keyEscape {
				return "", ErrTopicKey
			}
			b.WriteByte(key[i])
		case 0, '/':
			return "", ErrTopicKey
		default:
			b.WriteByte(c)
		}
	}
	return b.String(), nil
}

// TopicScan finds the topics that one filter matches among sorted topic keys,
// by seeks. The caller drives it:
//
//	for ok := store.SeekGE(scan.Start()); ok; {
//		match, seek, done := scan.Next(store.Key())
//		if match { ... }
//		if done { break }
//		if seek != nil { ok = store.SeekGE(seek) } else { ok = store.Next() }
//	}
//
// It is for one goroutine.
type TopicScan struct {
	levels []scanLevel
	start  []byte
	seek   []byte // the buffer for the seek key that Next returns
	starts []int  // the offset of each level in the current key
	// hide is set if the filter begins with a wildcard, and so matches no topic that begins with $.
	hide bool
}

type scanLevel struct {
	key  []byte // encoded; nil for a wildcard
	kind byte   // '+', '#' or 0
	// lastPlus is the index of the last '+' level at or before this one, or -1.
	lastPlus int
}

// NewTopicScan returns a scan for a valid filter without a $share prefix.
func NewTopicScan(filter string) *TopicScan {
	s := &TopicScan{}
	plus := -1
	for rest, more := filter, true; more; {
		var level string
		level, rest, more = strings.Cut(rest, "/")
		l := scanLevel{}
		switch level {
		case "+":
			l.kind = '+'
			plus = len(s.levels)
		case "#":
			l.kind = '#'
		default:
			l.key = AppendTopicKey([]byte{}, level)
		}
		l.lastPlus = plus
		s.levels = append(s.levels, l)
	}
	s.hide = s.levels[0].kind != 0
	s.start = s.appendLiterals(nil, 0)
	return s
}

// Start returns the first key to seek to. An empty key means the start of all topics.
func (s *TopicScan) Start() []byte { return s.start }

// Next reports whether key matches the filter, and how to continue: stop if done, otherwise seek to seek, or
// step to the next key if that is nil. seek is greater than key, and valid until the next call.
func (s *TopicScan) Next(key []byte) (match bool, seek []byte, done bool) {
	if s.hide && len(key) > 0 && key[0] == '$' {
		// Skip all topics that begin with $.
		s.seek = append(s.seek[:0], '$'+1)
		return false, s.seek, false
	}
	s.starts = s.starts[:0]
	at, ended := 0, false
	for i, l := range s.levels {
		if l.kind == '#' {
			return true, nil, false
		}
		if ended {
			// The key has fewer levels than the filter, so matches can only be below it.
			s.seek = append(append(s.seek[:0], key...), keySep)
			s.seek = s.appendLiterals(s.seek, i)
			return false, s.seek, false
		}
		end := levelEnd(key, at)
		if l.kind == 0 {
			switch c := bytes.Compare(key[at:end], l.key); {
			case c < 0:
				s.seek = s.appendLiterals(append(s.seek[:0], key[:at]...), i)
				return false, s.seek, false
			case c > 0:
				seek, done = s.nextSiblingKey(key, l.lastPlus)
				return false, seek, done
			}
		}
		s.starts = append(s.starts, at)
		at, ended = end+1, end == len(key)
		// "a/#" matches "a".
		if ended && i == len(s.levels)-2 && s.levels[i+1].kind == '#' {
			return true, nil, false
		}
	}
	last := s.levels[len(s.levels)-1]
	if ended && last.kind == '+' {
		// The next key is most likely the next sibling, so a step is cheaper than a seek.
		return true, nil, false
	}
	seek, done = s.nextSiblingKey(key, last.lastPlus)
	return ended, seek, done
}

// nextSiblingKey returns the key that skips all topics which share the levels of key up to index plus, a '+'
// level of the filter. If plus is -1, no later key can match, and the scan is done.
func (s *TopicScan) nextSiblingKey(key []byte, plus int) (seek []byte, done bool) {
	if plus < 0 {
		return nil, true
	}
	end := levelEnd(key, s.starts[plus])
	s.seek = append(append(s.seek[:0], key[:end]...), keyEscape)
	return s.seek, false
}

// appendLiterals appends the encoded levels of the filter from index i up to its next wildcard. The result is
// a prefix of every matching key that begins with dst.
func (s *TopicScan) appendLiterals(dst []byte, i int) []byte {
	for first := true; i < len(s.levels); i++ {
		l := s.levels[i]
		if l.kind == '#' {
			break // without keySep: the parent matches too
		}
		if !first {
			dst = append(dst, keySep)
		}
		if l.kind == '+' {
			break
		}
		dst, first = append(dst, l.key...), false
	}
	return dst
}

func levelEnd(key []byte, at int) int {
	for i := at; i < len(key); i++ {
		switch key[i] {
		case keySep:
			return i
		case keyEscape:
			i++
		}
	}
	return len(key)
}
