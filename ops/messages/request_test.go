package messages

import (
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/internal/fault"
	"github.com/mqcluster/mqcluster/mqtt/session"
)

func TestCheckRequest(t *testing.T) {
	valid := api.DeviceRequest{Message: api.Message{Topic: "cmd", QoS: 1}, ReplyTopic: "reply", Wait: 60_000}
	if err := checkRequest(valid); err != nil {
		t.Fatal(err)
	}
	for name, spoil := range map[string]func(*api.DeviceRequest){
		"no reply topic":   func(q *api.DeviceRequest) { q.ReplyTopic = "" },
		"the same topic":   func(q *api.DeviceRequest) { q.ReplyTopic = "cmd" },
		"wildcard":         func(q *api.DeviceRequest) { q.ReplyTopic = "reply/#" },
		"long wait":        func(q *api.DeviceRequest) { q.Wait++ },
		"negative wait":    func(q *api.DeviceRequest) { q.Wait = -1 },
		"retain":           func(q *api.DeviceRequest) { q.Retain = true },
		"QoS 2":            func(q *api.DeviceRequest) { q.QoS = 2 },
		"expiry":           func(q *api.DeviceRequest) { q.Expiry = new(uint32(5)) },
		"correlation data": func(q *api.DeviceRequest) { q.Properties = &api.MessageProperties{CorrelationData: []byte("x")} },
	} {
		q := valid
		spoil(&q)
		if err := checkRequest(q); fault.KindOf(err) != fault.Invalid {
			t.Errorf("%s: %v", name, err)
		}
	}
}

func TestReplyMatch(t *testing.T) {
	q := api.DeviceRequest{Message: api.Message{Payload: []byte(`{"id":9007199254740993,"head":{"@id":"a"}}`)}, ReplyTopic: "reply"}
	m, other := requestMessage(q, time.Millisecond), requestMessage(q, time.Second)
	if *m.Expiry != 1 || *other.Expiry != 1 {
		t.Errorf("the expiries are %d and %d", *m.Expiry, *other.Expiry)
	}
	for _, c := range []struct {
		method, payload string
		properties      *api.MessageProperties
		want            bool
	}{
		{"correlation", "", m.Properties, true},
		{"correlation", "", other.Properties, false},
		{"correlation", "", nil, false},
		{"any", "x", nil, true},
		{"json:id", `{"ok":true, "id": 9007199254740993}`, nil, true},
		{"json:id", `{"id":9007199254740992}`, nil, false},
		{"json:id", `{"id":"9007199254740993"}`, nil, false},
		{"json:id", "ok", nil, false},
		{"json:head.@id", `{"head":{"@id":"\u0061"}}`, nil, true},
	} {
		match, err := replyMatch(c.method, m)
		reply := &session.Message{Payload: []byte(c.payload), Properties: encodeProperties(c.properties)}
		if err != nil || (match.KeyOf(reply) == match.Key) != c.want {
			t.Errorf("%+v: %v", c, err)
		}
	}
	for _, method := range []string{"first", "json:", "json:absent", "json:head", "json:i*"} {
		if _, err := replyMatch(method, m); fault.KindOf(err) != fault.Invalid {
			t.Errorf("%s: %v", method, err)
		}
	}
}
