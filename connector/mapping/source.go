package mapping

import (
	"errors"
	"fmt"
	"regexp"
	"strconv"
	"strings"

	"github.com/tidwall/gjson"

	"github.com/mqcluster/mqcluster/internal/fault"
)

// origin is the part of a message that a field is read from.
type origin uint8

const (
	fromExpression origin = iota
	fromTopic
	fromPayload
	fromItem
	fromIndex
	fromKey
	fromClient
	fromQoS
	fromRetain
	fromReceived
	fromProperty
	fromContentType
	fromResponseTopic
	fromCorrelationData
)

// source is the parsed key "from" of a field, such as topic.2 or payload.a.b.
type source struct {
	origin origin
	level  int    // topic level, from 1, or from -1 at the end; 0 is the whole topic
	path   string // a gjson path, or the name of a user property
	kind   Kind   // the kind of all its values, or Null if that varies
}

const maxSourceLen = 1024

func parseSource(from string) (s source, err error) {
	root, rest := from, ""
	if i := strings.IndexAny(from, ".["); i >= 0 {
		root, rest = from[:i], from[i:]
	}
	s, known := map[string]source{
		"topic": {origin: fromTopic, kind: String}, "payload": {origin: fromPayload}, "item": {origin: fromItem},
		"index": {origin: fromIndex, kind: Int}, "key": {origin: fromKey, kind: String},
		"client": {origin: fromClient, kind: String}, "qos": {origin: fromQoS, kind: Int}, "retain": {origin: fromRetain, kind: Bool},
		"received": {origin: fromReceived, kind: Time}, "properties": {origin: fromProperty, kind: String},
		"content_type": {origin: fromContentType, kind: String}, "response_topic": {origin: fromResponseTopic, kind: String},
		"correlation_data": {origin: fromCorrelationData, kind: Bytes},
	}[root]
	switch {
	case len(from) > maxSourceLen:
		err = fmt.Errorf("it is longer than %d bytes", maxSourceLen)
	case !known:
		err = errors.New("it must begin with topic, payload, item, index, key, client, qos, retain, received, properties, content_type, response_topic or correlation_data")
	case s.origin == fromProperty:
		if key, n := parseBracket(rest); n > 0 && n == len(rest) {
			s.path = key
		} else if s.path = strings.TrimPrefix(rest, "."); s.path == "" || s.path == rest {
			err = errors.New("specify a user property, such as properties.unit")
		}
	case rest == "":
	case s.origin == fromTopic:
		if s.level, err = strconv.Atoi(rest[1:]); err != nil || s.level == 0 {
			err = errors.New("use topic.1 for the first level, or topic.-1 for the last")
		}
	case s.origin == fromPayload || s.origin == fromItem:
		s.path, err = parsePath(rest)
	default:
		err = fmt.Errorf("%s has no subfields", root)
	}
	if err != nil {
		return s, fault.MapSourceInvalid.New(from, err)
	}
	return s, nil
}

// parseBracket parses a leading [0], ["key"] or ['key']. It returns the key and the bytes consumed, or 0.
func parseBracket(text string) (key string, n int) {
	m := regexp.MustCompile(`^\[(?:(\d+)|'([^']+)'|("(?:[^"\\]|\\.)+"))\]`).FindStringSubmatch(text)
	if m == nil {
		return "", 0
	}
	return m[1] + m[2] + gjson.Parse(m[3]).Str, len(m[0])
}

// parsePath converts the text after "payload" or "item" to a gjson path. It also accepts the brackets of
// expressions, and excludes the gjson features that build documents, because their size has no limit.
func parsePath(text string) (string, error) {
	var path []byte
	for depth := 0; text != ""; {
		n := 1
		switch c := text[0]; {
		case c == '\\' && len(text) > 1:
			n = 2
		case c == '"' && depth > 0:
			n = quotedLength(text)
		case c == '(' && (depth > 0 || strings.HasSuffix(string(path), ".#")):
			depth++
		case c == ')' && depth > 0:
			depth--
		case c == '[' && depth == 0:
			key, n := parseBracket(text)
			if n == 0 || n < len(text) && text[n] != '.' && text[n] != '[' {
				return "", errors.New(`brackets must contain an index or a quoted key, such as [0] or ["PM2.5"]`)
			}
			path, text = append(append(path, '.'), gjson.Escape(key)...), text[n:]
			continue
		case c == '.' && (len(text) == 1 || text[1] == '.' || text[1] == '['):
			return "", errors.New("a key is missing after a dot")
		case c == '|', c == '{', c == '[':
			return "", fmt.Errorf(`a key that contains %c requires brackets and quotes, such as ["a%cb"]`, c, c)
		case c == '@', depth == 0 && strings.IndexByte("!()", c) >= 0:
			path = append(path, '\\')
		}
		if path, text = append(path, text[:n]...), text[n:]; text == "" && depth > 0 {
			return "", errors.New("a parenthesis is not closed")
		}
	}
	return string(path[1:]), nil
}

// PayloadPath returns a Field.From that selects the given nested keys of the payload. It escapes the keys.
func PayloadPath(keys ...string) string {
	parts := []string{"payload"}
	for _, key := range keys {
		parts = append(parts, gjson.Escape(key))
	}
	return strings.Join(parts, ".")
}

// topicLevel returns level n of a topic, if it exists. Levels count from 1, or from -1 at the end.
func topicLevel(topic string, n int) (string, bool) {
	if n < 0 {
		n += strings.Count(topic, "/") + 2
	}
	for level := range strings.SplitSeq(topic, "/") {
		if n--; n == 0 {
			return level, true
		}
	}
	return "", false
}
