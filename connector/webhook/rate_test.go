package webhook

import (
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mqcluster/mqcluster/connector/sink"
	"github.com/mqcluster/mqcluster/connector/sink/sinktest"
	"github.com/mqcluster/mqcluster/internal/ratelimit"
)

// robot is a chat robot that accepts 20 requests in any minute, and rejects those that contain "bad".
type robot struct {
	mu        sync.Mutex
	times     []time.Time
	lines     []string
	discarded int
}

func (r *robot) RoundTrip(req *http.Request) (*http.Response, error) {
	defer req.Body.Close()
	var post struct{ Text struct{ Content string } }
	if err := json.NewDecoder(req.Body).Decode(&post); err != nil {
		return nil, err
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	w := httptest.NewRecorder()
	r.times = append(r.times, time.Now())
	switch n := len(r.times); {
	case n > 20 && time.Since(r.times[n-21]) <= time.Minute:
		r.discarded++
		fmt.Fprint(w, `{"errcode":45009}`)
	case strings.Contains(post.Text.Content, "bad"):
		w.WriteHeader(http.StatusBadRequest)
	default:
		r.lines = slices.AppendSeq(r.lines, strings.Lines(post.Text.Content))
		fmt.Fprint(w, `{"errcode":0}`)
	}
	return w.Result(), nil
}

// TestChatRecipe sends 500 messages with the manual's recipe. The requests that isolate bad ones count too.
func TestChatRecipe(t *testing.T) {
	page, err := os.ReadFile("../../docs/guides/webhooks.md")
	recipe := regexp.MustCompile("(?s)name: robot\n.*?url: [^\n]*\n(.*?)```").FindSubmatch(page)
	if recipe == nil {
		t.Fatalf("the manual has no chat recipe: %v", err)
	}
	for _, parallel := range []int{1, 8} {
		s := sinktest.Spec(t, nil, "webhook:\n  url: %s\n  parallel: %d\n%s", serve(t, nil).URL, parallel, recipe[1])
		var pairs, want []string
		for i := range 500 {
			topic, payload := fmt.Sprint("plant/", i%7), fmt.Sprintf("%03d", i)
			if i%50 == 7 {
				payload = "bad"
			} else {
				want = append(want, topic+": "+payload+"\n")
			}
			pairs = append(pairs, topic, payload)
		}
		h, chat, todo := open(t, s), new(robot), sinktest.Messages(t, s, pairs...)
		synctest.Test(t, func(t *testing.T) {
			h.Pacer, h.client.Transport, h.sendPeriod = ratelimit.NewPacer(s.Rate().Limit()), chat, sendPeriod
			for range 500 {
				if len(todo) > 0 {
					todo = writeOnce(t, h, todo)
				}
			}
		})
		if parallel > 1 { // Only each topic keeps its order.
			byTopic := func(a, b string) int { return strings.Compare(a[:7], b[:7]) }
			slices.SortStableFunc(want, byTopic)
			slices.SortStableFunc(chat.lines, byTopic)
		}
		if len(todo) > 0 || chat.discarded > 0 || !slices.Equal(chat.lines, want) {
			t.Errorf("parallel %d: %d left, %d discarded, got %q", parallel, len(todo), chat.discarded, chat.lines)
		}
	}
}

// writeOnce writes a batch from the start of todo, and returns the messages that are still to be tried.
func writeOnce(t *testing.T, h *Hook, todo []sink.Message) (left []sink.Message) {
	t.Helper()
	n := min(len(todo), h.MaxBatch())
	each, _ := errors.AsType[sink.Outcomes](h.Write(t.Context(), todo[:n]))
	for i, err := range each {
		if _, rejected := errors.AsType[*sink.RejectedError](err); errors.Is(err, sink.ErrNotTried) {
			left = append(left, todo[i])
		} else if err != nil && !rejected {
			t.Fatal(err)
		}
	}
	return append(left, todo[n:]...)
}

func TestBisectionIsReported(t *testing.T) {
	s := sinktest.Spec(t, nil, "webhook: {url: '%s', batch: 4}", serve(t, nil).URL)
	h, reports := open(t, s), 0
	h.client.Transport = refusingRobot{}
	h.OnBisect = func(err error) {
		if reports++; !strings.Contains(err.Error(), "40058") {
			t.Errorf("the report is %v", err)
		}
	}
	err := h.Write(t.Context(), sinktest.Messages(t, s, "t", "1", "t", "2", "t", "3", "t", "4"))
	if err == nil || reports != 2 {
		t.Errorf("got %v after %d reports, want an error after 2", err, reports)
	}
}

type refusingRobot struct{}

func (refusingRobot) RoundTrip(req *http.Request) (*http.Response, error) {
	w := httptest.NewRecorder()
	fmt.Fprint(w, `{"errcode":40058}`)
	return w.Result(), req.Body.Close()
}
