package webhook

import (
	"encoding/json"
	"fmt"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"pgregory.net/rapid"

	"github.com/mqcluster/mqcluster/connector/sink"
	"github.com/mqcluster/mqcluster/connector/sink/sinktest"
	"github.com/mqcluster/mqcluster/test/support/seed"
)

// counting has n messages that go round the topics, with their index as the payload.
func counting(n, topics int) (pairs []string) {
	for i := range n {
		pairs = append(pairs, fmt.Sprint("t", i%topics), strconv.Itoa(i))
	}
	return pairs
}

func TestRequestsAreParallel(t *testing.T) {
	for _, batch := range []int{1, 5} {
		const parallel = 8
		var flying, arrived atomic.Int32
		all := make(chan struct{})
		srv := serve(t, func(http.ResponseWriter, request) {
			defer flying.Add(-1)
			if n := flying.Add(1); n > parallel {
				t.Errorf("%d requests at once", n)
			}
			switch arrived.Add(1) {
			case 1:
				return // the first goes alone
			case 1 + parallel:
				close(all)
			}
			select {
			case <-all:
			case <-t.Context().Done():
			}
		})
		_ = write(t, sinktest.Spec(t, nil, "webhook: {url: '%s', timeout: 1m, parallel: %d, batch: %d}", srv.URL, parallel, batch), strings.Repeat("d", 80), counting(80, 16)...)
		if got := len(srv.requests()); got != 80/batch {
			t.Errorf("%d requests with batches of %d", got, batch)
		}
	}
}

// TestOrder: whatever the server refuses or fails at, each message is taken or rejected exactly
// once, in the order of its topic, and without parallel in the order of all.
func TestOrder(t *testing.T) {
	var handle atomic.Pointer[func(http.ResponseWriter, request)]
	srv := serve(t, func(w http.ResponseWriter, r request) { (*handle.Load())(w, r) })
	seed.Check(t, func(rt *rapid.T) {
		parallel, size := rapid.IntRange(1, 4).Draw(rt, "parallel"), rapid.IntRange(1, 6).Draw(rt, "batch")
		topics := rapid.SliceOfN(rapid.SampledFrom([]string{"a", "b", "c", "d", "e"}), 1, 30).Draw(rt, "topics")
		faults := rapid.MapOfN(rapid.IntRange(0, len(topics)-1), rapid.SampledFrom([]int{400, 500, 503}), 0, 4).Draw(rt, "faults")
		var pairs []string
		want, got := map[string][]int{}, map[string][]int{}
		lane := func(i int) string { return topics[i][:min(parallel-1, 1)] }
		for i, topic := range topics {
			if pairs = append(pairs, topic, strconv.Itoa(i)); faults[i] != 400 {
				want[lane(i)] = append(want[lane(i)], i)
			}
		}
		var mu sync.Mutex
		handle.Store(new(func(w http.ResponseWriter, r request) {
			mu.Lock()
			defer mu.Unlock()
			var numbers []int
			_ = json.Unmarshal([]byte(r.Body), &numbers)
			for _, i := range numbers[1:] {
				if code := faults[i]; code != 0 {
					if w.WriteHeader(code); code != 400 {
						delete(faults, i)
					}
					return
				}
			}
			for _, i := range numbers[1:] {
				got[lane(i)] = append(got[lane(i)], i)
			}
		}))
		body := "[0,{{.JSON}}]"
		if size > 1 {
			body = "[0{{range .Messages}},{{.JSON}}{{end}}]"
		}
		s := sinktest.Spec(t, nil, "webhook: {url: '%s', timeout: 1m, parallel: %d, batch: %d, body: '%s'}", srv.URL, parallel, size, body)
		h := open(t, s)
		defer h.Close()
		if rapid.Bool().Draw(rt, "short turns") {
			h.sendPeriod = 0
		}
		for todo := sinktest.Messages(t, s, pairs...); len(todo) > 0; {
			var rest []sink.Message
			fates := sinktest.OutcomeLetters(h.Write(t.Context(), todo), len(todo))
			if strings.Trim(fates, "-") == "" {
				rt.Fatal("a write tried nothing")
			}
			for i, fate := range fates {
				if fate == 'f' || fate == '-' {
					rest = append(rest, todo[i])
				}
			}
			todo = rest
		}
		mu.Lock()
		defer mu.Unlock()
		if diff := cmp.Diff(want, got); diff != "" {
			rt.Fatal(diff)
		}
	})
}

// TestPoisonComesFirst: the oldest message that stays is the one that crashes the server, so that
// an operator sets aside the right one.
func TestPoisonComesFirst(t *testing.T) {
	srv := serve(t, func(w http.ResponseWriter, r request) {
		if strings.Contains(r.Body, "poison") {
			w.WriteHeader(http.StatusInternalServerError)
		}
	})
	pairs := []string{"a", "1", "b", "2", "b", "3", "b", "4", "a", "poison", "a", "6"}
	for _, keys := range []string{"batch: 6", "parallel: 2", "batch: 3, parallel: 2"} {
		_ = write(t, sinktest.Spec(t, nil, "webhook: {url: '%s', %s}", srv.URL, keys), "ddddf-", pairs...)
	}
	_ = write(t, sinktest.Spec(t, nil, "webhook: {url: '%s', parallel: 2}", srv.URL), "f-", "a", "poison", "b", "1")
}

func TestBatchEndsAtItsSize(t *testing.T) {
	srv := serve(t, nil)
	large := strings.Repeat("x", 400_000)
	_ = write(t, sinktest.Spec(t, nil, "webhook: {url: '%s', timeout: 1m, batch: 100}", srv.URL), "dddd", "a", large, "a", large, "a", large+large+large, "a", "1")
	var counts []int
	keys := map[string]bool{}
	for _, r := range srv.requests() {
		counts, keys[r.Header.Get("Idempotency-Key")] = append(counts, strings.Count(r.Body, `"topic"`)), true
	}
	if !slices.Equal(counts, []int{2, 1, 1}) || len(keys) != 3 {
		t.Errorf("requests of %v messages with the keys %v", counts, keys)
	}
}

// BenchmarkSlowEndpoint sends 1,000 messages of 100 topics, one to a request, to a server that takes 50 ms.
func BenchmarkSlowEndpoint(b *testing.B) {
	for _, parallel := range []int{32, 64, 128} {
		b.Run(fmt.Sprint("parallel=", parallel), func(b *testing.B) {
			srv := serve(b, func(http.ResponseWriter, request) { time.Sleep(50 * time.Millisecond) })
			s := sinktest.Spec(b, nil, "webhook: {url: '%s', parallel: %d}", srv.URL, parallel)
			h, batch := open(b, s), sinktest.Messages(b, s, counting(1000, 100)...)
			for b.Loop() {
				if err := h.Write(b.Context(), batch); err != nil {
					b.Fatal(err)
				}
			}
			b.ReportMetric(float64(b.N*len(batch))/b.Elapsed().Seconds(), "msgs/s")
		})
	}
}
