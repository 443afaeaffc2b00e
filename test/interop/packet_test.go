//go:build linux

package interop

import (
	"encoding/hex"
	"fmt"
	"strconv"
	"strings"

	"github.com/mqcluster/mqcluster/test/support/rawmqtt"
)

// properties are those of MQTT 5, by the names that mosquitto's tools have for them.
var properties = []struct {
	name   string
	id     byte
	number bool
}{
	{"payload-format-indicator", rawmqtt.PayloadFormat, true},
	{"message-expiry-interval", rawmqtt.MessageExpiry, true},
	{"content-type", rawmqtt.ContentType, false},
	{"response-topic", rawmqtt.ResponseTopic, false},
	{"correlation-data", rawmqtt.CorrelationData, false},
	{"subscription-identifier", rawmqtt.SubscriptionIdentifier, true},
	{"session-expiry-interval", rawmqtt.SessionExpiry, true},
	{"server-keep-alive", rawmqtt.ServerKeepAlive, true},
	{"receive-maximum", rawmqtt.ReceiveMaximum, true},
	{"topic-alias-maximum", rawmqtt.TopicAliasMaximum, true},
	{"topic-alias", rawmqtt.TopicAlias, true},
	{"maximum-packet-size", rawmqtt.MaximumPacketSize, true},
	{"request-problem-information", rawmqtt.RequestProblemInfo, true},
}

// command is what a step sends: a packet's name, what stands first behind it, and
// settings in the form name or name=value.
type command struct {
	name  string
	first []string
	set   map[string]string
	err   error // the first one of reading a setting
}

// newCommand takes the first count words behind the name as they are.
func newCommand(words []string, count int) *command {
	c := &command{name: words[0], set: map[string]string{}}
	count = min(count, len(words)-1)
	c.first = words[1 : 1+count]
	for _, w := range words[1+count:] {
		key, value, _ := strings.Cut(w, "=")
		c.set[key] = value
	}
	return c
}

func (c *command) has(name string) bool { _, ok := c.set[name]; return ok }

// number is the value of a setting, or otherwise.
func (c *command) number(name string, otherwise int) int {
	if !c.has(name) {
		return otherwise
	}
	n, err := strconv.ParseInt(c.set[name], 0, 64)
	if err != nil && c.err == nil {
		c.err = fmt.Errorf("%s of %s: %w", name, c.name, err)
	}
	return int(n)
}

func (c *command) properties() (all []rawmqtt.Property) {
	for _, p := range properties {
		switch {
		case !c.has(p.name):
		case p.number:
			all = append(all, rawmqtt.Int(p.id, uint32(c.number(p.name, 0))))
		default:
			all = append(all, rawmqtt.Text(p.id, c.set[p.name]))
		}
	}
	if c.has("user-property") {
		key, value, _ := strings.Cut(c.set["user-property"], ":")
		all = append(all, rawmqtt.User(key, value))
	}
	return all
}

// packet returns the bytes that a step sends over a connection.
func (c *conn) packet(words []string) ([]byte, error) {
	counts := map[string]int{"PUBLISH": 2, "SUBSCRIBE": 1, "UNSUBSCRIBE": 1, "RAW": len(words)}
	s := newCommand(words, counts[words[0]])
	if len(s.first) < counts[s.name] && s.name != "RAW" {
		return nil, fmt.Errorf("%s wants %d words behind it", s.name, counts[s.name])
	}
	b, err := c.encode(s)
	if err == nil {
		err = s.err
	}
	return b, err
}

func (c *conn) encode(s *command) ([]byte, error) {
	switch s.name {
	case "CONNECT":
		return c.connect(s).Packet(), nil
	case "PUBLISH":
		p := rawmqtt.Publish{Topic: c.own(s.first[0]), Payload: []byte(s.first[1]), QoS: byte(s.number("qos", 0)),
			Retain: s.has("retain"), Dup: s.has("dup"), Properties: s.properties()}
		if p.QoS > 0 {
			p.ID = c.id(s)
		}
		return p.Packet(c.Version), nil
	case "SUBSCRIBE":
		options := byte(s.number("qos", 0) | s.number("retain-handling", 0)<<4)
		for name, bit := range map[string]byte{"no-local": 4, "retain-as-published": 8} {
			if s.has(name) {
				options |= bit
			}
		}
		return rawmqtt.SubscribePacket(c.Version, c.id(s), s.properties(), rawmqtt.Sub(c.own(s.first[0]), options)), nil
	case "UNSUBSCRIBE":
		return rawmqtt.UnsubscribePacket(c.Version, c.id(s), c.own(s.first[0])), nil
	case "PINGREQ":
		return []byte{rawmqtt.PINGREQ << 4, 0}, nil
	case "DISCONNECT":
		return rawmqtt.DisconnectPacket(c.Version, byte(s.number("reason", 0)), s.properties()...), nil
	case "RAW":
		digits := strings.Join(s.first, "")
		return hex.DecodeString(strings.TrimPrefix(digits, "v5"))
	}
	for kind := rawmqtt.PUBACK; kind <= rawmqtt.PUBCOMP; kind++ {
		if s.name == rawmqtt.TypeName(kind) {
			return rawmqtt.AckPacket(c.Version, kind, uint16(s.number("id", int(c.lastHeard()))), byte(s.number("reason", 0))), nil
		}
	}
	return nil, fmt.Errorf("there is no packet %s", s.name)
}

func (c *conn) connect(s *command) rawmqtt.Connect {
	o := rawmqtt.Connect{Version: c.Version, ClientID: c.slug + "-" + c.name, CleanStart: !s.has("persistent"),
		KeepAlive: uint16(s.number("keepalive", 60))}
	if s.has("id") {
		if o.ClientID = s.set["id"]; o.ClientID != "" {
			o.ClientID = c.slug + "-" + o.ClientID
		}
	}
	for name, to := range map[string]**string{"username": &o.Username, "password": &o.Password} {
		if value, ok := s.set[name]; ok {
			*to = &value
		}
	}
	if s.has("will-topic") {
		o.Will = &rawmqtt.Will{Topic: c.own(s.set["will-topic"]), Payload: []byte(s.set["will-payload"]),
			QoS: byte(s.number("will-qos", 0)), Retain: s.has("will-retain")}
		if s.has("will-delay-interval") {
			o.Will.Properties = []rawmqtt.Property{rawmqtt.Int(rawmqtt.WillDelay, uint32(s.number("will-delay-interval", 0)))}
		}
		if s.has("will-message-expiry-interval") {
			expiry := rawmqtt.Int(rawmqtt.MessageExpiry, uint32(s.number("will-message-expiry-interval", 0)))
			o.Will.Properties = append(o.Will.Properties, expiry)
		}
	}
	o.Properties = s.properties()
	return o
}

// ownIDs is the highest packet id that a script may choose; above are those of packets
// that name none, which their answers do not show.
const ownIDs = 1000

func (c *conn) id(s *command) uint16 {
	if s.has("id") {
		return uint16(s.number("id", 0))
	}
	c.ids++
	return ownIDs + c.ids
}

// own is a topic or filter below the one that this run of the case has for itself.
// What begins with a $ or a wildcard is meant as it stands.
func (c *conn) own(topic string) string {
	if rest, ok := strings.CutPrefix(topic, "$share/"); ok {
		if group, filter, ok := strings.Cut(rest, "/"); ok {
			return "$share/" + group + "/" + c.own(filter)
		}
	}
	if topic == "" || strings.ContainsRune("$+#", rune(topic[0])) {
		return topic
	}
	return c.slug + "/" + topic
}

// show writes down a packet as scripts have it: without what every broker chooses for
// itself (packet ids, limits, texts for people).
func (c *conn) show(p *rawmqtt.Packet) string {
	b := strings.Builder{}
	b.WriteString(rawmqtt.TypeName(p.Type))
	add := func(yes bool, format string, args ...any) {
		if yes {
			fmt.Fprintf(&b, " "+format, args...)
		}
	}
	switch p.Type {
	case rawmqtt.CONNACK:
		add(p.SessionPresent, "present")
		_, assigned := rawmqtt.Find(p.Properties, rawmqtt.AssignedClientID)
		add(assigned, "assigned")
	case rawmqtt.PUBLISH:
		add(true, "%s %q", quoted(strings.TrimPrefix(c.topic(p), c.slug+"/")), p.Payload)
		add(p.QoS > 0, "qos=%d", p.QoS)
		add(p.Dup, "dup")
		add(p.Retain, "retain")
		c.showProperties(&b, p)
	default:
		add(p.ID > 0 && p.ID <= ownIDs, "id=%d", p.ID)
	}
	for _, r := range p.Reasons {
		add(true, "%02x", r)
	}
	add(p.Reason != 0, "reason=0x%02x", p.Reason)
	return strings.ReplaceAll(b.String(), c.slug+"/", "")
}

func (c *conn) showProperties(b *strings.Builder, p *rawmqtt.Packet) {
	for _, known := range properties {
		for _, got := range p.Properties {
			switch {
			case got.ID != known.id, got.ID == rawmqtt.TopicAlias:
			case got.ID == rawmqtt.MessageExpiry:
				// What is left of it: some seconds may have gone.
				fmt.Fprintf(b, " %s=%d", known.name, (got.Int+9)/10*10)
			case known.number:
				fmt.Fprintf(b, " %s=%d", known.name, got.Int)
			default:
				fmt.Fprintf(b, " %s=%s", known.name, got.Text)
			}
		}
	}
	if got, ok := rawmqtt.Find(p.Properties, rawmqtt.UserProperty); ok {
		fmt.Fprintf(b, " user-property=%s:%s", got.Key, got.Text)
	}
}

// quoted is a word of a script, in quotes if it needs them.
func quoted(word string) string {
	if word == "" || strings.ContainsAny(word, " \"") {
		return strconv.Quote(word)
	}
	return word
}

// topic is the packet's topic, also where an alias stands for it.
func (c *conn) topic(p *rawmqtt.Packet) string {
	alias, ok := rawmqtt.Find(p.Properties, rawmqtt.TopicAlias)
	if !ok {
		return p.Topic
	}
	if p.Topic != "" {
		c.aliases[alias.Int] = p.Topic
	}
	return c.aliases[alias.Int]
}
