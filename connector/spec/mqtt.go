package spec

import (
	"cmp"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/mqcluster/mqcluster/auth"
	"github.com/mqcluster/mqcluster/internal/dial"
	"github.com/mqcluster/mqcluster/internal/fault"
	"github.com/mqcluster/mqcluster/mqtt/session"
	"github.com/mqcluster/mqcluster/mqtt/topics"
)

// MQTT configures a bridge to another MQTT broker.
type MQTT struct {
	Address  string `yaml:"address" json:"address"`
	Login    `yaml:",inline"`
	ClientID string `yaml:"client_id,omitempty" json:"client_id,omitempty"`
	// Version is "5" or "3.1.1". If it is empty, the bridge tries 5 and then 3.1.1.
	Version    string `yaml:"version,omitempty" json:"version,omitempty"`
	TryPrivate *bool  `yaml:"try_private,omitempty" json:"try_private,omitempty"`
	// ALPN is the protocol name that the TLS handshake offers.
	ALPN string `yaml:"alpn,omitempty" json:"alpn,omitempty"`
	// Retain, if false, clears the retain flag of outgoing messages.
	Retain *bool `yaml:"retain,omitempty" json:"retain,omitempty"`
	// ConnectProperties controls the user properties in CONNECT. If nil, they are sent unless refused.
	ConnectProperties *bool `yaml:"connect_properties,omitempty" json:"connect_properties,omitempty"`
	// First is the side whose retained messages win when a two-way rule starts: local or remote (default).
	First     string   `yaml:"first,omitempty" json:"first,omitempty"`
	Window    int      `yaml:"window,omitempty" json:"window,omitempty"`
	KeepAlive Duration `yaml:"keep_alive,omitempty" json:"keep_alive,omitempty"`
	Rate      Rate     `yaml:"rate,omitempty" json:"rate,omitempty"`
	Topics    Rules    `yaml:"topics" json:"topics"`
	// Passwords verifies the passwords of unknown users against the other broker, during a live migration.
	Passwords bool `yaml:"passwords,omitempty" json:"passwords,omitempty"`
	// LeaveSessions keeps a live migration from taking over clients' sessions at the other broker.
	LeaveSessions bool `yaml:"leave_sessions,omitempty" json:"leave_sessions,omitempty"`
}

func (m *MQTT) check() error {
	_, secure, err := dial.BrokerAddress(m.Address)
	switch {
	case err != nil:
		return fault.BridgeAddressInvalid.New(err)
	case len(m.Topics) == 0:
		return errors.New("mqtt.topics is missing: add a line such as - plant/# both 1")
	case !fullMatch(`|5|3\.1\.1`, m.Version):
		return fmt.Errorf("invalid mqtt.version %.20q: use 5 or 3.1.1, or omit it", m.Version)
	case !fullMatch(`|local|remote`, m.First):
		return fmt.Errorf("invalid mqtt.first %.20q: use local or remote", m.First)
	case m.First == "local" && m.Version == "3.1.1":
		return errors.New("mqtt.first: local requires version 5: an MQTT 3.1.1 broker always sends its retained messages")
	case m.ALPN != "" && !secure:
		return errors.New("mqtt.alpn requires TLS: use a tls:// or wss:// address, or omit it")
	case !fullMatch(`[!-+\--~]{0,255}`, m.ALPN):
		return fmt.Errorf("invalid mqtt.alpn %.80q: use a single protocol name, such as x-amzn-mqtt-ca", m.ALPN)
	case m.Window < 0 || m.Window > MaxWindow:
		return fmt.Errorf("invalid mqtt.window %d: use 1 to %d", m.Window, MaxWindow)
	case m.KeepAlive != 0 && (m.KeepAlive < Duration(time.Second) || m.KeepAlive > Duration(18*time.Hour)):
		return fmt.Errorf("invalid mqtt.keep_alive %v: use 1s to 18h", m.KeepAlive)
	}
	return m.Login.check(secure, m.User)
}

// Direction is the direction in which a bridge forwards messages, seen from this cluster.
type Direction byte

// Out is from this cluster to the other broker, and In is the reverse.
const (
	Out Direction = 1 << iota
	In
	Both = Out | In
)

func (w Direction) String() string { return [...]string{"", "out", "in", "both"}[w] }

// Rule is a bridge's topic rule, as in mosquitto.conf: PATTERN [out|in|both [QOS [LOCAL [REMOTE]]]].
type Rule struct {
	Pattern       string
	Direction     Direction
	QoS           byte
	Local, Remote string // topic prefixes in this cluster and on the other broker
}

// Rules lists the topic rules of a bridge. The first rule that matches a topic applies.
type Rules []Rule

// UnmarshalText parses a rule. A word in double quotes may be empty or contain spaces.
func (r *Rule) UnmarshalText(line []byte) error {
	if err := r.parse(string(line)); err != nil {
		return fault.BridgeTopicInvalid.New(string(line), err)
	}
	return nil
}

func (r *Rule) parse(line string) error {
	words, given := []string{"", "out", "0", "", ""}, regexp.MustCompile(`"[^"]*"|\S+`).FindAllString(line, 6)
	if len(given) == 0 || len(given) > len(words) {
		return errors.New("expected PATTERN in|out|both QOS, optionally followed by LOCAL and REMOTE prefixes")
	}
	for i, word := range given {
		words[i] = strings.Trim(word, `"`)
	}
	way, qos := slices.Index([]string{"out", "in", "both"}, strings.ToLower(words[1])), slices.Index([]string{"0", "1", "2"}, words[2])
	*r = Rule{words[0], Direction(way + 1), byte(qos), words[3], words[4]}
	switch {
	case way < 0:
		return errors.New("the direction (second word) must be in, out or both")
	case qos < 0:
		return errors.New("the QoS (third word) must be 0, 1 or 2")
	case strings.ContainsAny(r.Local+r.Remote, "+#"):
		return fault.BridgePrefixInvalid.New()
	case strings.Contains(r.Pattern+r.Local+r.Remote, `"`):
		return errors.New("quotes must enclose whole words")
	case r.Direction&In != 0 && auth.Reserved(r.Filter(Out)):
		return fault.BridgePrefixReserved.New()
	}
	return cmp.Or(checkFilter(r.Filter(Out)), checkFilter(r.Filter(In)))
}

// MarshalText is the reverse of UnmarshalText.
func (r Rule) MarshalText() ([]byte, error) { return []byte(r.String()), nil }

func (r Rule) String() string {
	word := func(s string) string {
		if s == "" || strings.ContainsAny(s, " \t\n\f\r") {
			return `"` + s + `"`
		}
		return s
	}
	line := fmt.Sprintf("%s %s %d", word(r.Pattern), r.Direction, r.QoS)
	if r.Local+r.Remote != "" {
		line += " " + word(r.Local) + " " + word(r.Remote)
	}
	return line
}

func (r Rule) prefixes(w Direction) (from, to string) {
	if w == Out {
		return r.Local, r.Remote
	}
	return r.Remote, r.Local
}

// Filter returns the topic filter to subscribe to on the side where messages in direction w originate.
func (r Rule) Filter(w Direction) string {
	from, _ := r.prefixes(w)
	return from + r.Pattern
}

// Map returns the topic on the other side for a message in direction w, and the QoS of the matching rule.
func (all Rules) Map(w Direction, topic string) (mapped string, qos byte, ok bool) {
	for _, r := range all {
		if r.Direction&w == 0 || !topics.Match(r.Filter(w), topic) {
			continue
		}
		from, to := r.prefixes(w)
		rest, below := strings.CutPrefix(topic, from)
		if !below { // "site/#" matches "site" as well
			return strings.TrimSuffix(to, "/"), r.QoS, true
		}
		return to + rest, r.QoS, true
	}
	return "", 0, false
}

// Subscriptions returns the subscriptions on the side where messages in direction w originate. For a two-way
// rule only one side sends its retained messages, because otherwise the two would swap values.
func (m *MQTT) Subscriptions(w Direction) (subs []session.Subscription) {
	for _, r := range m.Topics {
		s := session.Subscription{Filter: r.Filter(w), QoS: r.QoS, NoLocal: true, RetainAsPublished: true, RetainHandling: 1}
		if r.Direction == Both && (w == Out) != (m.First == "local") {
			s.RetainHandling = 2
		}
		if r.Direction&w != 0 && !slices.ContainsFunc(subs, func(o session.Subscription) bool { return o.Filter == s.Filter }) {
			subs = append(subs, s)
		}
	}
	return subs
}

// loopsVia reports whether the bridge other would bring m's outgoing messages back, for m to send again.
func (m *MQTT) loopsVia(other *MQTT) bool {
	return m.Address == other.Address && slices.ContainsFunc(m.Topics, func(out Rule) bool {
		return out.Direction&Out != 0 && slices.ContainsFunc(other.Topics, func(in Rule) bool {
			return in.Direction&In != 0 && topics.Overlaps(out.Filter(In), in.Filter(In)) && topics.Overlaps(out.Filter(Out), in.Filter(Out))
		})
	})
}

// CheckConflict returns an error if m would form a loop or share a client ID with the named other bridge.
func (m *MQTT) CheckConflict(name string, other *MQTT) error {
	switch {
	case m.loopsVia(other) || other.loopsVia(m):
		return fault.BridgeLoop.New(name)
	case m.Address == other.Address && m.ClientID != "" && m.ClientID == other.ClientID:
		return fault.BridgeClientIDTaken.New(name)
	}
	return nil
}
