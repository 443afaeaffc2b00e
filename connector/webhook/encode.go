package webhook

import (
	"bytes"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"mime"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/mqcluster/mqcluster/connector/body"
	"github.com/mqcluster/mqcluster/connector/mapping"
	"github.com/mqcluster/mqcluster/connector/sink"
	"github.com/mqcluster/mqcluster/connector/spec"
	"github.com/mqcluster/mqcluster/mqtt/codec"
)

// encoder builds request bodies, whose structure depends on the configuration but not on the message count.
type encoder struct {
	format            string
	source            int64
	batched, manyRows bool
	template          *body.Template
	influx            *influxEncoder
}

func newEncoder(s *spec.Spec, source int64) (e *encoder, err error) {
	e = &encoder{format: s.WebhookFormat(), source: source, batched: s.Webhook.Batch > 1, manyRows: s.IsMultiRow()}
	switch e.format {
	case spec.FormatTemplate:
		e.template, err = s.WebhookTemplate()
	case spec.FormatInflux:
		e.influx = newInfluxEncoder(s)
	}
	return e, err
}

// encode returns a body and its Content-Type. Any error is caused by one of the messages.
func (e *encoder) encode(messages []*sink.Message) (content []byte, mediaType string, err error) {
	for _, m := range messages {
		if err := m.CheckFinite(); err != nil {
			return nil, "", err
		}
	}
	switch e.format {
	case spec.FormatPayload:
		return messages[0].Payload, payloadType(messages[0]), nil
	case spec.FormatInflux:
		for _, m := range messages {
			if content, err = e.influx.appendLines(content, m); err != nil {
				return nil, "", err
			}
		}
		return content, "text/plain; charset=utf-8", nil
	case spec.FormatTemplate:
		if content, err = e.template.Render(e.templateData(messages)); err != nil {
			err = fmt.Errorf("webhook.body: %w", err)
		}
		return content, "application/json", err
	}
	objects, err := e.jsonObjects(messages)
	switch {
	case err != nil:
		return nil, "", err
	case e.format == spec.FormatNDJSON:
		return append(bytes.Join(objects, []byte("\n")), '\n'), "application/x-ndjson", nil
	case e.batched || e.manyRows:
		return fmt.Appendf(nil, "[%s]", bytes.Join(objects, []byte(","))), "application/json", nil
	}
	return objects[0], "application/json", nil
}

// jsonObjects returns one line of JSON for each row, or for each message that is not mapped.
func (e *encoder) jsonObjects(messages []*sink.Message) (all [][]byte, err error) {
	for _, m := range messages {
		if m.Rows == nil {
			object, err := messageView{m, e.source}.MarshalJSON()
			if err != nil {
				return nil, err
			}
			all = append(all, object)
		}
		for _, row := range m.Rows {
			var line bytes.Buffer // A JSON value may contain line breaks.
			if err := json.Compact(&line, row.AppendJSON(nil)); err != nil {
				return nil, err
			}
			all = append(all, line.Bytes())
		}
	}
	return all, nil
}

func (e *encoder) templateData(messages []*sink.Message) any {
	if !e.batched {
		return messageView{messages[0], e.source}
	}
	var b batchView
	for _, m := range messages {
		b.Messages = append(b.Messages, messageView{m, e.source})
	}
	return b
}

// payloadType returns the message's MQTT Content Type, normalised to a valid header value, or else a guess.
func payloadType(m *sink.Message) string {
	if kind, parameters, err := mime.ParseMediaType(codec.ContentType(m.Properties)); err == nil && strings.Contains(kind, "/") {
		return mime.FormatMediaType(kind, parameters)
	}
	if json.Valid(m.Payload) {
		return "application/json"
	}
	return "application/octet-stream"
}

// messageView exposes a message to a body template. Its method names are part of the template syntax:
// spec.WebhookTemplate lists them, and docs/guides/webhooks.md describes them.
type messageView struct {
	m      *sink.Message
	source int64
}

func (v messageView) Topic() string   { return v.m.Topic }
func (v messageView) Client() string  { return v.m.Publisher }
func (v messageView) QoS() int        { return int(v.m.QoS) }
func (v messageView) Retain() bool    { return v.m.Retain }
func (v messageView) Time() time.Time { return v.m.Time.UTC() }
func (v messageView) Payload() string { return string(v.m.Payload) }
func (v messageView) Base64() string  { return base64.StdEncoding.EncodeToString(v.m.Payload) }

// ID identifies the message across redeliveries by its Raft log position. It is "" if it was not queued.
func (v messageView) ID() string {
	if v.m.At == 0 {
		return ""
	}
	return fmt.Sprintf("%d-%d", v.source, v.m.At)
}

func (v messageView) JSON() (json.RawMessage, error) {
	if !json.Valid(v.m.Payload) || !utf8.Valid(v.m.Payload) {
		return nil, errors.New("the payload is not JSON")
	}
	return v.m.Payload, nil
}

// Properties returns the MQTT user properties. Of duplicate names the first wins, as in a mapping.
func (v messageView) Properties() map[string]any {
	all := map[string]any{}
	for name, value := range codec.UserProperties(v.m.Properties) {
		if all[string(name)] == nil {
			all[string(name)] = string(value)
		}
	}
	return all
}

func (v messageView) Row() map[string]any { return rowView(v.m.Rows[0]) }

func (v messageView) Rows() (all []map[string]any) {
	for _, row := range v.m.Rows {
		all = append(all, rowView(row))
	}
	return all
}

// MarshalJSON encodes the message for the formats json and ndjson. The payload's key shows its encoding, so
// that the text ON differs from the JSON string "ON".
func (v messageView) MarshalJSON() ([]byte, error) {
	object := struct {
		ID         string          `json:"id,omitempty"`
		Time       time.Time       `json:"time"`
		Topic      string          `json:"topic"`
		Client     string          `json:"client"`
		QoS        int             `json:"qos"`
		Retain     bool            `json:"retain"`
		Properties map[string]any  `json:"properties,omitempty"`
		JSON       json.RawMessage `json:"payload,omitempty"`
		Text       *string         `json:"payload_text,omitempty"`
		Binary     []byte          `json:"payload_base64,omitempty"`
	}{ID: v.ID(), Time: v.Time(), Topic: v.Topic(), Client: v.Client(), QoS: v.QoS(), Retain: v.Retain(), Properties: v.Properties()}
	switch document, err := v.JSON(); {
	case err == nil:
		object.JSON = document
	case utf8.Valid(v.m.Payload):
		object.Text = new(v.Payload())
	default:
		object.Binary = v.m.Payload
	}
	return body.JSON(object)
}

// rowView returns a row's values by name for a template. As in the format json, times are UTC and NaN is nil.
func rowView(row mapping.Row) map[string]any {
	values := make(map[string]any, len(row))
	for i := range row {
		switch c := &row[i]; {
		case c.Kind() == mapping.Time:
			values[c.Name] = c.Time().UTC()
		case (c.Kind() == mapping.Float || c.Kind() == mapping.Decimal) && string(c.AppendJSON(nil)) == "null":
			values[c.Name] = nil
		default:
			values[c.Name] = c.Any()
		}
	}
	return values
}

// batchView exposes a batch of messages to a body template.
type batchView struct {
	Messages []messageView `json:"messages"`
}

func (b batchView) Rows() (all []map[string]any) {
	for _, m := range b.Messages {
		all = append(all, m.Rows()...)
	}
	return all
}
