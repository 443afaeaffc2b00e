package devices

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/auth"
	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/mqtt/session"
	"github.com/mqcluster/mqcluster/test/support/seed"
)

func TestTopicSetKeepsTheFirstTopics(t *testing.T) {
	var set topicSet
	for _, i := range rand.New(rand.NewPCG(seed.Get(t), 0)).Perm(5 * maxTopics) {
		set.add(storedTopic(&session.Message{Topic: fmt.Sprint("t/", i), Payload: make([]byte, 1000)}, time.Now(), api.SourceRetained), 1)
	}
	items := set.trim()
	if len(items) != maxTopics || set.cutoff != fmt.Sprint("t/", maxTopics) {
		t.Fatalf("%d topics before %q", len(items), set.cutoff)
	}
	for i, m := range items {
		if m.Topic != fmt.Sprint("t/", i) || len(m.Payload) != maxValueBytes || m.Size != 1000 {
			t.Fatalf("item %d is %s, with %d of %d bytes", i, m.Topic, len(m.Payload), m.Size)
		}
	}

	set = topicSet{}
	for _, first := range []string{"a", "b"} {
		set.add(api.DeviceTopic{Topic: first + strings.Repeat("x", 60_000)}, 1)
	}
	if n := len(set.trim()); n != 1 || set.cutoff == "" {
		t.Errorf("%d long topics are kept", n)
	}
}

func TestTopicSetKeepsTheNewestMessage(t *testing.T) {
	value := func(source string, at int64, pos session.Pos) positionedTopic {
		return positionedTopic{storedTopic(&session.Message{Topic: "t"}, time.Unix(at, 0), source), pos}
	}
	ascending := []positionedTopic{
		value(api.SourceHistory, 9, 1), value(api.SourceRetained, 8, 2), value(api.SourceHistory, 7, 3),
		value(api.SourceLive, 1, 0), value(api.SourceLive, 2, 0),
	}
	for i, a := range ascending {
		for j, b := range ascending {
			var set topicSet
			set.add(a.DeviceTopic, a.pos)
			set.add(b.DeviceTopic, b.pos)
			if got := set.trim()[0]; !got.At.Equal(ascending[max(i, j)].At) {
				t.Errorf("of messages %d and %d, %+v is kept", i, j, got)
			}
		}
	}
}

// The history is endless. One record in each page is the device's, and the others only mention it.
func TestSearchOfHistoriesIsBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		record := func(topic, publisher string) fsm.StreamRecord {
			body := fsm.EncodeMessage(nil, &fsm.RecordedMessage{Message: session.Message{Publisher: publisher, Payload: []byte("dev")}})
			return fsm.StreamRecord{Record: fsm.Record{Topic: topic, Body: body}}
		}
		page := fsm.StreamPage{Records: []fsm.StreamRecord{record("own", "dev")}}
		for len(page.Records) < 1000 {
			page.Records = append(page.Records, record("other", "dev2"))
		}
		for delay, want := range map[time.Duration]int{0: maxSearchedMessages / 1000, searchTimeout: 2} {
			var found topicSet
			pages := 0
			partial, err := searchRecorded(t.Context(), func(fsm.StreamQuery) (fsm.StreamPage, error) {
				time.Sleep(delay) // the read's duration
				pages++
				return page, nil
			}, fsm.StreamQuery{}, "dev", &found)
			if items := found.trim(); err != nil || !partial || pages != want || len(items) != 1 || items[0].Topic != "own" {
				t.Errorf("%d pages of %v gave %+v, partial %t, %v", pages, delay, items, partial, err)
			}
		}
	})
}

func TestPublishFilters(t *testing.T) {
	policy := new(auth.Policy).WithACL(auth.ACL{Subject: "*", Rules: []auth.Rule{
		{Allow: true, Action: auth.Publish, Filter: "status"},
		{Allow: true, Action: auth.Subscribe, Filter: "cmd/%c"},
		{Allow: false, Action: auth.Publish, Filter: "secret/#"},
		{Allow: true, Action: auth.Both, Filter: "plant/%c/#"},
		{Allow: true, Action: auth.Both, Filter: "#"},
	}})
	if diff := cmp.Diff([]string{"plant/dev/#", "status"}, publishFilters(policy, auth.Who{ClientID: "dev"})); diff != "" {
		t.Error(diff)
	}
}
