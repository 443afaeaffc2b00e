package spec

import (
	"cmp"
	"errors"
	"fmt"
	"net/url"
	"slices"
	"strings"
	"unicode"

	"github.com/mqcluster/mqcluster/connector/body"
	"github.com/mqcluster/mqcluster/connector/mapping"
	"github.com/mqcluster/mqcluster/internal/fault"
)

// The formats of a webhook's body. FormatTemplate is implied by the key body.
const (
	FormatPayload  = "payload"
	FormatJSON     = "json"
	FormatNDJSON   = "ndjson"
	FormatInflux   = "influx"
	FormatTemplate = "template"
)

// Influx configures how a row becomes a point in InfluxDB's line protocol.
type Influx struct {
	// Measurement is the connector's name if empty.
	Measurement string `yaml:"measurement,omitempty" json:"measurement,omitempty"`
	// Tags names the fields that become tags. If it is empty, the MQTT topic is the only tag.
	Tags []string `yaml:"tags,omitempty" json:"tags,omitempty"`
}

// TopicTag is the default InfluxDB tag. It holds the MQTT topic, so devices do not overwrite others' points.
const TopicTag = "topic"

// WebhookFormat returns the configured format of the request body, or the default for the other settings.
func (s *Spec) WebhookFormat() string {
	switch w := s.Webhook; {
	case w.Body != "":
		return FormatTemplate
	case w.Format != "":
		return w.Format
	case w.Batch > 1 || len(s.FieldNames()) > 0:
		return FormatJSON
	}
	return FormatPayload
}

// FieldNames returns the names of the mapped fields, in order.
func (s *Spec) FieldNames() (names []string) {
	for _, f := range s.Mapping().Columns() {
		names = append(names, f.Name)
	}
	return names
}

// IsMultiRow reports whether one message can yield more than one row.
func (s *Spec) IsMultiRow() bool { return s.Map.IsMultiRow() }

func (s *Spec) checkWebhookBody() error {
	switch w, format := s.Webhook, s.WebhookFormat(); {
	case !fullMatch(`|payload|json|ndjson|influx`, w.Format):
		return fmt.Errorf("invalid webhook.format %.20q: use payload, json, ndjson or influx", w.Format)
	case w.Format != "" && w.Body != "":
		return errors.New("a webhook can have a format or a body, but not both: the Content-Type header determines how a body is escaped")
	case format != FormatInflux && (w.Influx.Measurement != "" || len(w.Influx.Tags) > 0):
		return errors.New("webhook.influx requires format: influx")
	case format == FormatPayload && (w.Batch > 1 || len(s.FieldNames()) > 0):
		return fault.WebhookFormatUnfit.New()
	case format == FormatInflux:
		return s.checkInflux()
	case format == FormatTemplate:
		_, err := s.WebhookTemplate()
		return err
	}
	return nil
}

func (s *Spec) checkInflux() error {
	in, fields := s.Webhook.Influx, s.FieldNames()
	tags := in.Tags
	if len(tags) == 0 {
		tags = []string{TopicTag}
	}
	for i, tag := range in.Tags {
		if !slices.Contains(fields, tag) || tag == mapping.TimeField || slices.Contains(in.Tags[:i], tag) {
			return fault.InfluxTagInvalid.New(tag)
		}
	}
	if !slices.ContainsFunc(fields, func(name string) bool { return name != mapping.TimeField && !slices.Contains(tags, name) }) {
		return fault.InfluxFieldMissing.New()
	}
	// InfluxDB versions differ in how they read a backslash, and a line that begins with # is a comment.
	for _, name := range append(fields, in.Measurement) {
		if strings.ContainsAny(name, `\"`) || strings.ContainsFunc(name, unicode.IsControl) || strings.HasPrefix(name, "#") {
			return fault.InfluxNameInvalid.New(name)
		}
	}
	if u, err := url.Parse(s.Webhook.URL); err == nil && !fullMatch(`|n|ns|nanosecond`, u.Query().Get("precision")) {
		return fault.InfluxPrecisionSet.New()
	}
	return nil
}

// WebhookTemplate compiles webhook.body, and checks that the names it uses exist for this connector.
func (s *Spec) WebhookTemplate() (*body.Template, error) {
	const ofMessage = "Topic Client QoS Retain Time ID Payload JSON Base64 Properties Row"
	fields, used := s.FieldNames(), map[string]bool{}
	t, err := body.Parse(s.Webhook.Body, cmp.Or(s.Webhook.ContentType, "application/json"), func(names []string) error {
		for i, name := range names {
			switch {
			case name == "Properties":
				used[name] = true
				return nil // Publishers choose the names below it.
			case slices.Contains(fields, name) && i > 0:
				return nil
			case i > 0 && names[i-1] == "Row":
				return fmt.Errorf("map.fields has no field %.80q", name)
			case !slices.Contains(fields, name) && !slices.Contains(strings.Fields(ofMessage+" Rows Messages"), name):
				return fmt.Errorf("unknown field .%.80s: a message has %s and Rows; use map.fields to get values from its payload", name, ofMessage)
			}
			used[name] = true
		}
		return nil
	})
	uses := func(names ...string) bool { return slices.ContainsFunc(names, func(n string) bool { return used[n] }) }
	ownNames := slices.DeleteFunc(strings.Fields(ofMessage), func(n string) bool { return slices.Contains(fields, n) })
	otherFields := slices.DeleteFunc(slices.Clone(fields), func(n string) bool { return slices.Contains(strings.Fields(ofMessage), n) })
	switch batched := s.Webhook.Batch > 1; {
	case err != nil:
	case uses("Row", "Rows") && len(fields) == 0:
		err = errors.New(".Row and .Rows require map.fields")
	case uses("Row") && s.IsMultiRow():
		err = errors.New("a message may have several rows: use range .Rows")
	case uses(otherFields...) && !uses("Row", "Rows"):
		err = errors.New("refer to a mapped field as .Row.NAME")
	case batched && uses(ownNames...) && !uses("Messages"):
		err = errors.New("the body of a batch contains several messages: use range .Messages")
	case !batched && uses("Messages"):
		err = errors.New(".Messages requires a batch size greater than 1")
	}
	if err != nil {
		return nil, fault.WebhookBodyInvalid.New(err)
	}
	return t, nil
}
