package api

import (
	"fmt"
	"time"
)

// The default and the longest time that a request waits for its reply.
const (
	DefaultRequestWait = 10 * time.Second
	MaxRequestWait     = time.Minute
)

// AuditRequest is the operation in the audit record of a DeviceRequest.
const AuditRequest = "request"

// DeviceRequest is a message to which a device is expected to reply. It must not have QoS 2, retain, an expiry, a
// response topic or correlation data.
type DeviceRequest struct {
	Message
	ReplyTopic string `json:"reply_topic"` // required; the topic on which the device replies, without wildcards
	// How the reply is recognised: correlation (by its MQTT 5 correlation data), json:FIELD (that field is equal in both
	// payloads) or any (the first message on the reply topic); default: correlation.
	Match string `json:"match,omitempty"`
	Wait  int    `json:"wait_ms,omitempty"` // how long to wait for the reply, at most 60,000; default 10,000
}

func (r DeviceRequest) AuditSubject() string { return r.Topic }

func (r DeviceRequest) AuditDetail() string {
	return fmt.Sprintf("%s, reply on %s", r.Message.AuditDetail(), r.ReplyTopic)
}

// The outcomes of a DeviceRequest.
const (
	RequestReplied = "replied"
	RequestTimeout = "timeout"
)

// RequestResult is the outcome of a request. A timeout does not prove that the device did nothing.
type RequestResult struct {
	Outcome string        `json:"outcome"`         // one of: replied or timeout
	Reply   *Reply        `json:"reply,omitempty"` // absent after a timeout
	Report  PublishReport `json:"report"`          // the subscribers at the time when the request was published
	// After a timeout: the request may have been written to a connection, from which a slow link or a proxy can still deliver it.
	MayStillArrive bool `json:"may_still_arrive,omitempty"`
}

// Reply is the message that answered a request.
type Reply struct {
	Topic      string           `json:"topic"`
	Payload    []byte           `json:"payload"`
	Text       string           `json:"text,omitempty"` // the payload again, if it is UTF-8 text
	QoS        int              `json:"qos"`
	Publisher  string           `json:"publisher"`
	Properties *ShownProperties `json:"properties,omitempty"`
}
