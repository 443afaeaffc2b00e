package topics

import (
	"strings"

	"github.com/mqcluster/mqcluster/internal/fault"
)

const (
	// MaxLength is the length limit of topics and filters, in bytes [MQTT-4.7.3-3].
	MaxLength = 65535
	// MaxLevels is how many levels a topic or a filter may have. MQTT sets no
	// limit; this one bounds the depth of the trie and so the cost of a match.
	MaxLevels = 128

	sharePrefix = "$share/"
)

// The errors that ValidTopic and ValidFilter wrap.
var (
	ErrEmpty     = fault.TopicEmpty.New()
	ErrTooLong   = fault.TopicTooLong.New(MaxLength)
	ErrTooDeep   = fault.TopicTooDeep.New(MaxLevels)
	ErrNUL       = fault.TopicHasNUL.New()
	ErrWildcard  = fault.TopicHasWildcard.New()
	ErrMultiEnd  = fault.FilterHashMisplaced.New()
	ErrPlusLevel = fault.FilterPlusMisplaced.New()
	ErrShareName = fault.FilterShareMalformed.New()
	ErrNested    = fault.FilterShareNested.New()
)

// ValidTopic returns an error unless topic is a valid topic name for PUBLISH [MQTT-4.7.3-1], [MQTT-4.7.3-2],
// [MQTT-3.3.2-2]. It does not check the UTF-8 encoding.
func ValidTopic(topic string) error {
	if err := checkText(topic); err != nil {
		return fault.TopicMalformed.New(err)
	}
	if strings.ContainsAny(topic, "+#") {
		return fault.TopicMalformed.New(ErrWildcard)
	}
	return nil
}

// ValidFilter returns an error unless filter is a valid plain or shared topic filter [MQTT-4.7.1-1],
// [MQTT-4.7.1-2], [MQTT-4.8.2-1], [MQTT-4.8.2-2]. It does not check the UTF-8 encoding.
func ValidFilter(filter string) error {
	if len(filter) > MaxLength {
		return fault.FilterMalformed.New(ErrTooLong)
	}
	group, inner, shared := SplitShared(filter)
	if shared {
		// The group is checked for NUL here, and the inner filter in checkText.
		if group == "" || strings.ContainsAny(group, "+#") || !strings.HasPrefix(filter[len(sharePrefix)+len(group):], "/") {
			return fault.FilterMalformed.New(ErrShareName)
		}
		if strings.IndexByte(group, 0) >= 0 {
			return fault.FilterMalformed.New(ErrNUL)
		}
		if strings.HasPrefix(inner, sharePrefix) {
			return fault.FilterMalformed.New(ErrNested)
		}
	}
	if err := checkText(inner); err != nil {
		return fault.FilterMalformed.New(err)
	}
	if err := checkWildcards(inner); err != nil {
		return fault.FilterMalformed.New(err)
	}
	return nil
}

func checkText(s string) error {
	switch {
	case s == "":
		return ErrEmpty
	case len(s) > MaxLength:
		return ErrTooLong
	case strings.IndexByte(s, 0) >= 0:
		return ErrNUL
	case strings.Count(s, "/") >= MaxLevels:
		return ErrTooDeep
	}
	return nil
}

func checkWildcards(filter string) error {
	for rest, more := filter, true; more; {
		var level string
		level, rest, more = strings.Cut(rest, "/")
		if strings.IndexByte(level, '#') >= 0 && (level != "#" || more) {
			return ErrMultiEnd
		}
		if strings.IndexByte(level, '+') >= 0 && level != "+" {
			return ErrPlusLevel
		}
	}
	return nil
}

// SplitShared splits "$share/group/inner" into its parts. For any other filter, inner is the filter itself.
// It does not validate, so group and inner may be empty.
func SplitShared(filter string) (group, inner string, shared bool) {
	rest, shared := strings.CutPrefix(filter, sharePrefix)
	if !shared {
		return "", filter, false
	}
	group, inner, _ = strings.Cut(rest, "/")
	return group, inner, true
}

// Match reports whether a valid filter without a $share prefix matches a valid topic. A leading wildcard does
// not match a topic that begins with $ [MQTT-4.7.2-1], and "a/#" matches "a" [MQTT-4.7.1-2]. It does not
// allocate.
func Match(filter, topic string) bool {
	return !isDollarExcluded(filter, topic) && matchLevels(filter, topic)
}

// matchLevels is Match without the rule for a leading $, so it also applies to the later levels of a topic.
func matchLevels(filter, topic string) bool {
	for {
		// Skip the common prefix byte by byte, without splitting it into levels.
		i := 0
		for i < len(filter) && i < len(topic) && filter[i] == topic[i] {
			i++
		}
		filter, topic = filter[i:], topic[i:]
		switch {
		case filter == "":
			return topic == ""
		case filter[0] == '#':
			return true
		case filter[0] != '+':
			return topic == "" && filter == "/#"
		}
		filter = filter[1:]
		n := strings.IndexByte(topic, '/')
		if n < 0 {
			return filter == "" || filter == "/#"
		}
		topic = topic[n:]
	}
}

// Covers reports whether filter matches every topic that the filter sub matches. Both must be valid and have
// no $share prefix. For a sub without wildcards it equals Match. It does not allocate.
func Covers(filter, sub string) bool {
	if isDollarExcluded(filter, sub) {
		return false
	}
	sub = canonicalFilter(sub)
	fmore, smore := true, true
	for fmore && smore {
		var f, s string
		f, filter, fmore = strings.Cut(filter, "/")
		if f == "#" {
			return true
		}
		s, sub, smore = strings.Cut(sub, "/")
		if s == "#" || f != s && f != "+" {
			return false
		}
	}
	return fmore == smore || fmore && filter == "#"
}

// Overlaps reports whether some topic matches both filters, which must be valid and have no $share prefix.
func Overlaps(a, b string) bool {
	if isDollarExcluded(a, b) || isDollarExcluded(b, a) {
		return false
	}
	a, b = canonicalFilter(a), canonicalFilter(b)
	for {
		var la, lb string
		var amore, bmore bool
		la, a, amore = strings.Cut(a, "/")
		lb, b, bmore = strings.Cut(b, "/")
		switch {
		case la == "#" || lb == "#":
			return true
		case la != lb && la != "+" && lb != "+":
			return false
		case !amore:
			return !bmore || b == "#"
		case !bmore:
			return a == "#"
		}
	}
}

// canonicalFilter rewrites "#" and "/#" as "+/#" and "/+/#", which are equivalent because no topic is empty.
func canonicalFilter(filter string) string {
	switch filter {
	case "#":
		return "+/#"
	case "/#":
		return "/+/#"
	}
	return filter
}

// isDollarExcluded reports whether filter begins with a wildcard and other with $, which rules out a match.
func isDollarExcluded(filter, other string) bool {
	return filter != "" && (filter[0] == '+' || filter[0] == '#') && other != "" && other[0] == '$'
}
