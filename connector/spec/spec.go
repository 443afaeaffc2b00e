// Package spec parses and validates the YAML file that defines a connector, and separates its secrets from
// the public part. It makes no connections.
package spec

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"net/url"
	"regexp"
	"strconv"
	"strings"
	"time"

	"go.yaml.in/yaml/v3"

	"github.com/mqcluster/mqcluster/connector/mapping"
	"github.com/mqcluster/mqcluster/internal/fault"
	"github.com/mqcluster/mqcluster/internal/moment"
	"github.com/mqcluster/mqcluster/internal/units"
	"github.com/mqcluster/mqcluster/mqtt/session"
	"github.com/mqcluster/mqcluster/mqtt/topics"
)

// Spec is the definition of one connector: a bridge (MQTT) or a sink (Postgres, Kafka or Webhook). Exactly
// one of those four is set. Its JSON is stored in the Raft log.
type Spec struct {
	Name string `yaml:"name" json:"name"`
	// From lists the topic filters that a sink subscribes to. QoS0 lists the filters whose QoS 0 messages are
	// queued too, and defaults to From.
	From []string `yaml:"from,omitempty" json:"from,omitempty"`
	QoS0 []string `yaml:"qos0,omitempty" json:"qos0,omitempty"`
	// Since makes a new sink start with recorded messages: earliest, a duration or a time.
	Since string `yaml:"since,omitempty" json:"since,omitempty"`
	// Map converts the messages of a sink to rows.
	Map *mapping.Config `yaml:"map,omitempty" json:"map,omitempty"`
	// Queue limits the messages that are queued for the connector.
	Queue *Queue `yaml:"queue,omitempty" json:"queue,omitempty"`

	MQTT     *MQTT     `yaml:"mqtt,omitempty" json:"mqtt,omitempty"`
	Postgres *Postgres `yaml:"postgres,omitempty" json:"postgres,omitempty"`
	Kafka    *Kafka    `yaml:"kafka,omitempty" json:"kafka,omitempty"`
	Webhook  *Webhook  `yaml:"webhook,omitempty" json:"webhook,omitempty"`
}

// MaxFileSize is the maximum size in bytes of a connector file, and of each file that it refers to.
const MaxFileSize = 256 << 10

// Parse parses and validates a connector file. It does not read the files that this refers to.
func Parse(text []byte) (*Spec, error) {
	if len(text) > MaxFileSize {
		return nil, fmt.Errorf("it exceeds the limit of %d bytes for a connector file", MaxFileSize)
	}
	var tree yaml.Node
	if err := yaml.Unmarshal(text, &tree); err != nil {
		return nil, fmt.Errorf("%w; use plain spaces instead of tabs, and quote any filter that begins with #", err)
	}
	if err := checkEmptyItems(&tree); err != nil {
		return nil, err
	}
	s, in := new(Spec), yaml.NewDecoder(bytes.NewReader(text))
	in.KnownFields(true)
	if err := in.Decode(s); err != nil && !errors.Is(err, io.EOF) {
		return nil, rewordYAMLError(err)
	}
	var more any
	if _ = in.Decode(&more); more != nil {
		return nil, errors.New("it contains a second YAML document: use one file per connector")
	}
	if s.QoS0 == nil {
		s.QoS0 = s.From
	}
	return s, s.check()
}

// checkEmptyItems rejects an empty list item, which the decoder would skip: "- # both 1" is a YAML comment.
func checkEmptyItems(n *yaml.Node) error {
	for _, c := range n.Content {
		if n.Kind == yaml.SequenceNode && c.Tag == "!!null" {
			return fmt.Errorf(`line %d: the item is empty: a filter that begins with # must be quoted, as in - "# both 1"`, c.Line)
		}
		if err := checkEmptyItems(c); err != nil {
			return err
		}
	}
	return nil
}

// rewordYAMLError replaces the Go type names in a YAML decoding error with advice for the user.
func rewordYAMLError(err error) error {
	e, ok := errors.AsType[*yaml.TypeError](err)
	if !ok {
		return err
	}
	text := e.Errors[0]
	if line, _, _ := strings.Cut(text, "cannot unmarshal "); strings.HasSuffix(text, " into time.Duration") {
		return fmt.Errorf("%s%w", line, fault.ConnectorDurationInvalid.New())
	}
	for _, r := range [][2]string{
		{`field (password|token|proxy_password|client_secret) not found.*`, "secrets are not allowed in this file: put the secret in a separate file and set ${1}_file"},
		{`field rate not found.*`, "only bridges and webhooks have a rate: set it as mqtt.rate or webhook.rate, or remove it"},
		{`field (.*) not found.*`, "unknown key $1: see mqcluster connector set --help"},
		{`cannot unmarshal .* into (\[\].*|spec.Rules)`, "expected a list, such as [a, b]"},
		{`cannot unmarshal .*`, "the value has the wrong type: see mqcluster connector set --help"},
	} {
		text = regexp.MustCompile(r[0]).ReplaceAllString(text, r[1])
	}
	return errors.New(text)
}

// EncodeYAML returns s as the YAML of a connector file.
func (s *Spec) EncodeYAML() ([]byte, error) { return yaml.Marshal(s) }

// DescribeTarget returns the connector's kind, such as "kafka", and a description of its destination for display.
func (s *Spec) DescribeTarget() (kind, where string) {
	switch {
	case s.MQTT != nil:
		return "mqtt", s.MQTT.Address
	case s.Postgres != nil:
		server, table, _ := s.TargetParts()
		return "postgres", strings.TrimPrefix(server+", table "+table, ", ")
	case s.Kafka != nil:
		server, _, topic := s.TargetParts()
		return "kafka", server + ", topic " + topic
	case s.Webhook != nil:
		return "webhook", s.Webhook.URL
	}
	return "unknown", ""
}

// TargetParts returns the server of a sink for PostgreSQL or Kafka, with its table or topic.
func (s *Spec) TargetParts() (server, table, topic string) {
	switch {
	case s.Kafka != nil:
		return strings.Join(s.Kafka.Brokers, " "), "", s.Kafka.Topic
	case s.Postgres == nil:
		return "", "", ""
	}
	if u, err := url.Parse(s.Postgres.URL); err == nil {
		server = u.Host + u.Path
	}
	return server, s.Postgres.Table, ""
}

// Topics returns the filters of a sink or the topic rules of a bridge, as written in a connector file.
func (s *Spec) Topics() (lines []string) {
	if s.MQTT == nil {
		return s.From
	}
	for _, r := range s.MQTT.Topics {
		lines = append(lines, r.String())
	}
	return lines
}

// Subscriptions returns the subscriptions of the connector's session in this cluster. A sink receives only
// new messages, and no existing retained ones.
func (s *Spec) Subscriptions() (subs []session.Subscription) {
	if s.MQTT != nil {
		return s.MQTT.Subscriptions(Out)
	}
	for _, filter := range s.From {
		subs = append(subs, session.Subscription{Filter: filter, QoS: 1, RetainAsPublished: true, RetainHandling: 2})
	}
	return subs
}

// SinceMillis resolves Since relative to now, and returns it in Unix milliseconds, or 0 for "earliest".
func (s *Spec) SinceMillis(now time.Time) (int64, error) {
	if s.Since == "earliest" {
		return 0, nil
	}
	t, err := moment.Parse(s.Since, now)
	if err != nil {
		return 0, fault.ConnectorSinceInvalid.New(err)
	}
	return max(t.UnixMilli(), 0), nil
}

// Queue limits a connector's queued messages. The same limits apply separately to its rejected messages.
type Queue struct {
	MaxMessages string `yaml:"max_messages,omitempty" json:"max_messages,omitempty"`
	MaxBytes    string `yaml:"max_bytes,omitempty" json:"max_bytes,omitempty"`
}

// Limits parses the two limits. A limit that is not set is 0. q may be nil.
func (q *Queue) Limits() (messages, bytes uint64, err error) {
	if q == nil {
		return 0, 0, nil
	}
	if messages, err = strconv.ParseUint(q.MaxMessages, 10, 63); q.MaxMessages != "" && (err != nil || messages < 2) {
		return 0, 0, fault.ConnectorMaxMessagesInvalid.New(q.MaxMessages)
	}
	size, err := units.ParseSize(q.MaxBytes)
	if q.MaxBytes != "" && (err != nil || size < units.KiB) {
		return 0, 0, fault.ConnectorMaxBytesInvalid.New(q.MaxBytes)
	}
	return messages, uint64(size), nil
}

// check validates the limits, and makes MaxBytes canonical, because its text is stored and compared.
func (q *Queue) check() error {
	_, bytes, err := q.Limits()
	if bytes != 0 {
		q.MaxBytes = units.Size(bytes).Canonical(q.MaxBytes)
	}
	return err
}

// Duration is a time.Duration whose YAML follows the grammar of package units. Its JSON, which is replicated,
// is a number of nanoseconds.
type Duration time.Duration

func (d Duration) String() string { return time.Duration(d).String() }

func (d Duration) MarshalYAML() (any, error) { return d.String(), nil }

func (d *Duration) UnmarshalYAML(n *yaml.Node) error {
	parsed, err := units.ParseDuration(n.Value)
	if *d = Duration(parsed); err != nil {
		return n.Decode((*time.Duration)(d)) // The decoder's error has the line number.
	}
	return nil
}

// Mapping returns the effective mapping from messages to rows, or nil if the sink gets messages unchanged.
func (s *Spec) Mapping() *mapping.Config {
	if s.Postgres != nil && len(s.Postgres.Columns) > 0 {
		return s.Postgres.columnsAsMapping(s.Map)
	}
	if s.Map == nil {
		return nil
	}
	effective := *s.Map
	if s.Webhook != nil && s.Webhook.Format == FormatInflux {
		effective.Points, effective.Tags = true, s.Webhook.Influx.Tags
	}
	for _, filter := range s.From {
		if s.Map.Sparkplug && topics.NamesSparkplugPrefix(filter) {
			effective.Prefixed = append(effective.Prefixed, filter)
		}
	}
	return &effective
}
