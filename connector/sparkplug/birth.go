// Package sparkplug decodes Sparkplug B payloads. A data message may identify its metrics by alias and omit
// their types; the preceding birth message supplies both. The package keeps no state and is not a Sparkplug
// host application: it publishes nothing.
package sparkplug

import (
	"fmt"
	"strings"

	"github.com/mqcluster/mqcluster/mqtt/topics"
)

// Limits on a payload.
const (
	maxDepth = 16       // nesting of templates
	maxSize  = 32 << 20 // decoded size in bytes
)

var errTooLarge = fmt.Errorf("the metrics exceed %d MiB", maxSize>>20)

// splitTopic returns the levels of a Sparkplug B topic: the namespace with any prefix, group, message type, edge node
// and, optionally, device. It returns nil for any other topic.
func splitTopic(topic string) []string {
	prefix, rest, ok := topics.CutSparkplug(topic)
	all := strings.SplitN(rest, "/", 6)
	if !ok || len(all) < 4 {
		return nil
	}
	all[0] = prefix + all[0]
	return all
}

// splitMetricsTopic is splitTopic for birth and data topics only.
func splitMetricsTopic(topic string) []string {
	all := splitTopic(topic)
	if all == nil {
		return nil
	}
	if kind := all[2]; len(all) == 4 && (kind == "NBIRTH" || kind == "NDATA") || len(all) == 5 && (kind == "DBIRTH" || kind == "DDATA") {
		return all
	}
	return nil
}

// HasMetrics reports whether topic is a Sparkplug birth or data topic, and not a command, death or state.
func HasMetrics(topic string) bool { return splitMetricsTopic(topic) != nil }

// BirthTopic returns the birth topic of the edge node or device that publishes on a birth or data topic. It
// returns "" for any other topic.
func BirthTopic(topic string) string {
	all := splitMetricsTopic(topic)
	if all == nil {
		return ""
	}
	all[2] = all[2][:1] + "BIRTH"
	return strings.Join(all, "/")
}

// Birth holds the metric names, aliases, types and transient flags from the birth message of an edge node or a device.
type Birth struct {
	// names maps each alias to its metric's name, or to "" if two metrics have that alias.
	names     map[uint64]string
	types     map[string]dataType
	transient map[string]bool
	size      int
}

// ParseBirth decodes the payload of an NBIRTH or DBIRTH message.
func ParseBirth(payload []byte) (*Birth, error) {
	b := &Birth{names: map[uint64]string{}, types: map[string]dataType{}, transient: map[string]bool{}}
	if err := b.addMetrics(payload, "", false, maxDepth); err != nil {
		return nil, err
	}
	return b, nil
}

// Size returns the approximate size of b in memory, in bytes.
func (b *Birth) Size() int { return b.size }

// addMetrics records the metrics of a payload or template, down to depth nested templates.
func (b *Birth) addMetrics(message []byte, prefix string, transient bool, depth int) error {
	return eachMetric(message, func(m metric) error {
		if m.name == "" || m.variant == templateValue && isDefinition(m.bytes) {
			return nil
		}
		name := prefix + m.name
		if b.size += len(name) + 64; b.size > maxSize {
			return errTooLarge
		}
		b.types[name] = m.kind
		if transient || m.transient {
			b.transient[name] = true
		}
		if other, taken := b.names[m.alias]; m.hasAlias && taken && other != name {
			b.names[m.alias] = ""
		} else if m.hasAlias {
			b.names[m.alias] = name
		}
		switch {
		case m.variant != templateValue:
			return nil
		case depth == 0:
			return errTooDeep
		}
		return b.addMetrics(m.bytes, name+"/", b.transient[name], depth-1)
	})
}

var errTooDeep = fmt.Errorf("templates are nested more than %d deep", maxDepth)

// resolve sets m's full name, from its alias if necessary, and adds its type and transient flag. b may be nil.
func (b *Birth) resolve(m *metric, prefix string) error {
	switch {
	case m.name != "":
		m.name = prefix + m.name
	case !m.hasAlias:
		return fmt.Errorf("%w: a metric has neither a name nor an alias", errMalformed)
	case b == nil:
		return fmt.Errorf("alias %d is unknown because the connector has no birth message that precedes this message: request a rebirth", m.alias)
	default:
		name, known := b.names[m.alias]
		if !known {
			return fmt.Errorf("alias %d is not in the last birth message: request a rebirth", m.alias)
		}
		if m.name = name; name == "" {
			return fmt.Errorf("the last birth message assigns alias %d to two metrics", m.alias)
		}
	}
	if m.kind == unknownType && b != nil {
		m.kind = b.types[m.name]
	}
	m.transient = m.transient || b != nil && b.transient[m.name]
	return nil
}

// DeviceTopics returns the birth topic of the device or edge node that a Sparkplug B topic belongs to, and a filter
// for all its messages. Unlike BirthTopic, it also accepts command and death topics.
func DeviceTopics(topic string) (birth, filter string, ok bool) {
	all := splitTopic(topic)
	if all == nil {
		return "", "", false
	}
	prefix := map[int]string{4: "N", 5: "D"}[len(all)]
	kind, found := strings.CutPrefix(all[2], prefix)
	if prefix == "" || !found || kind != "BIRTH" && kind != "DATA" && kind != "CMD" && kind != "DEATH" {
		return "", "", false
	}
	all[2] = prefix + "BIRTH"
	birth = strings.Join(all, "/")
	all[2] = "+"
	return birth, strings.Join(all, "/"), true
}
