package fsm

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/test/support/require"
	"github.com/mqcluster/mqcluster/test/support/seed"
)

func (r *tape) expectEvery(d time.Duration, filters ...string) StreamID {
	return r.defineHistory(&logpb.HistoryPut{Name: "meters", Filters: filters, ExpectEvery: d.Milliseconds()})
}

func (r *tape) report(topic string) {
	r.mustApply(&logpb.Item{Kind: &logpb.Item_AdminPublish{AdminPublish: &logpb.AdminPublish{Topic: topic, Payload: []byte("1")}}})
}

func forgetTopicsItem(id StreamID, filter string) *logpb.Item {
	return &logpb.Item{Kind: &logpb.Item_HistoryForget{HistoryForget: &logpb.HistoryForget{Stream: uint64(id), Filter: filter}}}
}

// silentTopics returns the silent topics of the history meters, and the number of all that it watches.
func (r *tape) silentTopics() (silent []string, watched int) {
	h := r.store.Catalogue().History("meters")
	err := r.store.EachWatchedTopic(h, func(t WatchedTopic) bool {
		if watched++; h.IsSilent(t, r.stamp) {
			silent = append(silent, t.Topic)
		}
		return true
	})
	require.NoError(r.t, err)
	return silent, watched
}

func goldenSilentTopics(r *tape) {
	id := r.expectEvery(time.Hour, "meters/#")
	for _, topic := range []string{"meters/1", "meters/2", "meters/" + strings.Repeat("x", MaxWatchedTopicBytes)} {
		r.report(topic)
	}
	r.admin("a", forgetTopicsItem(id, "meters/2"))
}

// A topic is never silent within the interval, even after that was shortened, and always is after 1.1 intervals.
func TestSilentTopicsFollowAModel(t *testing.T) {
	for seed := range seed.Cases(uint64(5)) {
		r, random := newTape(t), rand.New(rand.NewPCG(seed, 0))
		every, slack, last := time.Hour, time.Duration(0), map[string]int64{}
		id := r.expectEvery(every, "meters/#")
		for range 400 {
			switch topic := fmt.Sprint("meters/", random.IntN(4)); random.IntN(20) {
			case 0:
				r.mustApply(forgetTopicsItem(id, topic))
				delete(last, topic)
			case 1:
				next := time.Duration(1+random.IntN(60)) * time.Minute
				if next < every && len(last) > 0 {
					slack += every / topicTimeDivisor
				}
				every = next
				r.expectEvery(every, "meters/#")
			case 2, 3, 4, 5, 6, 7, 8, 9:
				r.elapse(time.Duration(random.Int64N(int64(every / 2))))
			default:
				r.report(topic)
				last[topic] = r.stamp
			}
			silent, watched := r.silentTopics()
			for topic, at := range last {
				age, is := time.Duration(r.stamp-at)*time.Millisecond, slices.Contains(silent, topic)
				if watched != len(last) || is && age <= every || !is && age > every+every/topicTimeDivisor+slack {
					t.Fatalf("seed %d: %s after %v of %v: silent: %t; %d of %d are watched", seed, topic, age, every, is, watched, len(last))
				}
			}
		}
		r.same()
	}
}

func TestWillsAndDeletionsAreNoSignOfLife(t *testing.T) {
	r := newTape(t)
	r.expectEvery(time.Minute, "meters/#")
	r.report("meters/1")
	r.elapse(2 * time.Minute)
	_, epoch := r.connect("a", &logpb.Claim{Client: "gateway", Will: &logpb.Will{Topic: "meters/1", Payload: []byte("gone")}})
	r.retain("a", "gateway", epoch, "meters/1", "")
	r.admin("a", releaseOf("gateway", epoch, ReasonKeepAlive))
	if n := r.streamOf(r.store.Catalogue().History("meters").Messages).Count; n != 3 {
		t.Fatalf("%d messages are recorded", n)
	}
	if silent, _ := r.silentTopics(); !slices.Equal(silent, []string{"meters/1"}) {
		t.Errorf("silent: %q", silent)
	}
}

func TestTopicTimesEndWithTheirDefinition(t *testing.T) {
	r := newTape(t)
	id := r.expectEvery(time.Minute, "a/#", "b/#")
	for _, topic := range []string{"a/1", "b/1", "a/" + strings.Repeat("x", MaxWatchedTopicBytes)} {
		r.report(topic)
	}
	r.expectEvery(time.Minute, "a/#")
	loaded, err := loadState(r.store.gen.Load().db, "a")
	if s := loaded.histories.streams.byID[id]; err != nil || len(s.topicTimes) != 1 || s.topicTimes["a/1"] != r.stamp || s.UnwatchedTime != r.stamp {
		t.Fatalf("after a restart: %v, %v", s.topicTimes, err)
	}
	r.expectEvery(0, "a/#")
	if _, watched := r.silentTopics(); watched != 0 {
		t.Errorf("%d topics are watched without an interval", watched)
	}
	r.expectEvery(time.Minute, "a/#")
	r.report("a/1")
	r.mustApply(&logpb.Item{Kind: &logpb.Item_HistoryRemove{HistoryRemove: &logpb.HistoryRemove{Name: "meters"}}})
	if state := everything(t, r.store); strings.Contains(state, "\n\"V") {
		t.Errorf("a topic's time outlives its history:\n%s", state)
	}
}

func TestHistoryCutShort(t *testing.T) {
	r := newTape(t)
	put := &logpb.HistoryPut{Name: "h", Filters: []string{"t"}, MaxBytes: MinHistoryBytes, MaxAge: (10 * time.Hour).Milliseconds()}
	id := r.defineHistory(put)
	publish := func(count int, every time.Duration) {
		for range count {
			r.elapse(every)
			r.mustApply(&logpb.Item{Kind: &logpb.Item_AdminPublish{AdminPublish: &logpb.AdminPublish{Topic: "t", Payload: make([]byte, 1000)}}})
		}
	}
	want := func(when string, want bool) {
		t.Helper()
		c := r.store.Catalogue()
		if reach, is := c.CutShort(c.History("h"), time.UnixMilli(r.stamp)); is != want {
			t.Errorf("%s: it reaches back %v, and is cut short: %t", when, reach, is)
		}
	}
	publish(30, time.Hour)
	want("limited by age", false)
	put.MaxAge *= 2
	r.defineHistory(put)
	want("with a higher age that fits", false)
	publish(100, time.Minute)
	want("limited by size", true)
	put.MaxBytes *= 4
	r.defineHistory(put)
	want("with room to grow", false)
	publish(150, time.Minute)
	want("filling up again", true)
	put.MaxBytes *= 8
	r.defineHistory(put)
	want("with a size that suffices", false)
	r.mustApply(&logpb.Item{Kind: &logpb.Item_HistoryTrim{HistoryTrim: &logpb.HistoryTrim{Stream: uint64(id), Before: r.stamp - 1}}})
	want("after a trim", false)
}
