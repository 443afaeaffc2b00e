package messages

import (
	"cmp"
	"context"
	"crypto/rand"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/tidwall/gjson"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/broker"
	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/internal/fault"
	"github.com/mqcluster/mqcluster/mqtt/codec"
	"github.com/mqcluster/mqcluster/mqtt/session"
	"github.com/mqcluster/mqcluster/ops/explore"
)

const correlationBytes = 16

// Request publishes a message and waits for the reply. It reports a timeout only after the message's deadline, from
// which no node sends it.
func (s *Service) Request(ctx context.Context, q api.DeviceRequest) (out api.RequestResult, err error) {
	if err := checkRequest(q); err != nil {
		return out, err
	}
	// A tenant's device gets no response topic outside its tenant, and could not publish there.
	if all := s.Store.Tenants(); all.OfTopic(q.Topic) != nil && all.OfTopic(q.Topic) != all.OfTopic(q.ReplyTopic) {
		return out, fault.Errorf(fault.Invalid, "the topic is a tenant's, so the reply topic must begin with %q too", all.OfTopic(q.Topic).Prefix)
	}
	wait := cmp.Or(time.Duration(q.Wait)*time.Millisecond, api.DefaultRequestWait)
	m := requestMessage(q, wait)
	if err := s.checkMessage(ctx, &m); err != nil {
		return out, err
	}
	match, err := replyMatch(cmp.Or(q.Match, "correlation"), m)
	if err != nil {
		return out, err
	}
	replies, stop := s.Broker.ExpectReply(match)
	defer stop()
	var deadline time.Time
	out.Report, err = s.Explorer.Report(ctx, m, func() (fsm.Result, error) {
		if len(replies) > 0 {
			<-replies // It came before the request.
		}
		deadline = time.Now().Add(wait)
		item := PublishItem(m)
		item.GetAdminPublish().Publisher = s.publisherID(ctx)
		item.GetAdminPublish().Deadline = deadline.UnixMilli()
		return s.proposeAudited(ctx, item)
	})
	if err != nil {
		return out, err
	}
	timeout := time.After(time.Until(deadline))
	if len(replies) > 0 {
		timeout = nil // The report may have outlasted the wait.
	}
	select {
	case reply := <-replies:
		out.Outcome, out.Reply = api.RequestReplied, toAPIReply(reply)
	case <-timeout:
		out.Outcome, out.MayStillArrive = api.RequestTimeout, s.mayHaveLeft(out.Report)
	case <-ctx.Done():
		return out, ctx.Err()
	}
	return out, nil
}

// mayHaveLeft reports whether a request may have been written to a connection. That is ruled out only if all who could
// get it were offline when it was published, and still are.
func (s *Service) mayHaveLeft(report api.PublishReport) bool {
	offline := 0
	for _, r := range report.Recipients {
		if r.State == api.RecipientQueued && r.Client != "" && !r.Shortened && s.Store.Holder(r.Client).Node == "" {
			offline++
		}
	}
	return report.Connected > 0 || report.Queued > offline || len(report.Unreachable) > 0
}

// checkRequest refuses what a request may not have, beyond the checks of any message.
func checkRequest(q api.DeviceRequest) error {
	switch p := q.Properties; {
	case q.ReplyTopic == "" || q.ReplyTopic == q.Topic:
		return fault.ReplyTopicInvalid.New()
	case q.Wait < 0 || int64(q.Wait) > api.MaxRequestWait.Milliseconds():
		return fault.Errorf(fault.Invalid, "wait_ms is %d: use 1 to %d", q.Wait, api.MaxRequestWait.Milliseconds())
	case q.Retain:
		return fault.Errorf(fault.Invalid, "a request cannot be retained, because later subscribers would get it: omit retain")
	case q.QoS == 2:
		// Many clients act on a message at its PUBREL, which a resumed session must get however late it is.
		return fault.Errorf(fault.Invalid, "a request cannot have QoS 2, whose delivery can complete after the wait: use QoS 0 or 1")
	case q.Expiry != nil, p != nil && (p.ResponseTopic != "" || len(p.CorrelationData) > 0):
		return fault.Errorf(fault.Invalid, "a request sets expiry_s, response_topic and correlation_data itself: omit them")
	}
	return checkPublishTopic(q.ReplyTopic)
}

// requestMessage returns the message of q with its response topic, new correlation data and an expiry.
func requestMessage(q api.DeviceRequest, wait time.Duration) api.Message {
	m, p := q.Message, *cmp.Or(q.Properties, &api.MessageProperties{})
	p.ResponseTopic, p.CorrelationData = q.ReplyTopic, make([]byte, correlationBytes)
	_, _ = rand.Read(p.CorrelationData) // It never fails.
	m.Properties = &p
	m.Expiry = new(uint32((wait + time.Second - 1) / time.Second)) // The deadline ends it to the millisecond.
	return m
}

// replyMatch returns how to recognise the reply to m, given the match field of its request.
func replyMatch(method string, m api.Message) (broker.ReplyMatch, error) {
	match := broker.ReplyMatch{Topic: m.Properties.ResponseTopic, Method: method}
	switch field, isJSON := strings.CutPrefix(method, "json:"); {
	case method == "correlation":
		match.Key = string(m.Properties.CorrelationData)
		match.KeyOf = func(reply *session.Message) string { return string(codec.CorrelationData(reply.Properties)) }
	case method == "any":
		match.KeyOf = func(*session.Message) string { return "" }
	case isJSON:
		// Of gjson's path syntax, only the dots between nested fields are allowed.
		path := strings.ReplaceAll(gjson.Escape(field), `\.`, ".")
		match.Key = jsonKey(m.Payload, path)
		match.KeyOf = func(reply *session.Message) string { return jsonKey(reply.Payload, path) }
		if match.Key == "" {
			return match, fault.MatchFieldMissing.New(field)
		}
	default:
		return match, fault.Errorf(fault.Invalid, "match is %.80q: use correlation, json:FIELD or any", method)
	}
	return match, nil
}

// jsonKey returns the type and the value of the string or number at path, or "" if there is none.
func jsonKey(payload []byte, path string) string {
	v := gjson.GetBytes(payload, path)
	if v.Type != gjson.String && v.Type != gjson.Number {
		return ""
	}
	return v.Type.String() + " " + v.String()
}

func toAPIReply(m *session.Message) *api.Reply {
	reply := &api.Reply{
		Topic: m.Topic, Payload: m.Payload, QoS: int(m.QoS), Publisher: m.Publisher,
		Properties: explore.DecodeProperties(m.Properties),
	}
	if utf8.Valid(m.Payload) {
		reply.Text = string(m.Payload)
	}
	return reply
}
