package sink

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

// modelServer gives the same error for a bad message as for a failure of its own.
type modelServer struct {
	batch int
	// isDown decides for each request whether it fails regardless of its content. It may be nil.
	isDown func() bool
	// storesPart makes it store the messages before the first bad one of a batch.
	storesPart bool

	requests int
	stored   []string
}

func (s *modelServer) write(batch []Message) error {
	time.Sleep(10 * time.Millisecond) // An outage can then begin or end between any two requests.
	failure := &AmbiguousError{Err: errors.New("500")}
	if s.requests++; s.isDown != nil && s.isDown() {
		return failure
	}
	for _, m := range batch {
		if isBad(m) || !s.storesPart && slices.ContainsFunc(batch, isBad) {
			return failure
		}
		s.stored = append(s.stored, string(m.Payload))
	}
	return nil
}

// deliver runs feeds as a connector's runner does, until all payloads are acknowledged or limit has passed.
// It publishes one payload per interval, and returns those that were set aside and those that are still queued.
func (s *modelServer) deliver(t *testing.T, payloads []string, interval, limit time.Duration) (aside, queue []string) {
	began, published, last := time.Now(), 0, new(Feed)
	due := func() []string {
		from := published
		for published < len(payloads) && time.Since(began) >= time.Duration(published)*interval {
			published++
		}
		queue = append(queue, payloads[from:published]...)
		return payloads[from:published]
	}
	for failures := 0; time.Since(began) < limit && (len(queue) > 0 || published < len(payloads)); failures++ {
		r := newRig(t, s.batch, s.write)
		r.feed.StartSingle, r.feed.Failures, r.feed.StrictOrder = last.StartSingle, last.Failures, true
		due()
		r.publish(queue...)
		r.run()
		for acked := 0; len(r.ended) == 0 && time.Since(began) < limit && (acked < len(queue) || published < len(payloads)); {
			time.Sleep(time.Second / 4) // The fake clock advances.
			r.publish(due()...)
			r.with(func() { acked = len(r.acked) })
		}
		close(r.stop)
		<-r.ended
		synctest.Wait()
		for _, id := range r.acked {
			queue[id-1], failures = "", 0
		}
		queue, aside, last = slices.DeleteFunc(queue, func(p string) bool { return p == "" }), append(aside, r.aside...), r.feed
		time.Sleep(min(time.Second/4<<min(failures, 7), 30*time.Second)) // This is the runner's backoff.
	}
	return aside, queue
}

// lastCopies returns the stored payloads in the order of their last copies.
func (s *modelServer) lastCopies() (all []string) {
	for i, p := range s.stored {
		if !slices.Contains(s.stored[i+1:], p) {
			all = append(all, p)
		}
	}
	return all
}

func TestAmbiguousFailureOfBadMessages(t *testing.T) {
	for _, tt := range []struct{ batch, bad, maxRequests int }{{1, 1, 150}, {1000, 1, 70}, {1000, 5, 220}, {1000, 1000, 25_000}} {
		synctest.Test(t, func(t *testing.T) {
			s, bad, good := &modelServer{batch: tt.batch}, numbered("bad", tt.bad), numbered("m", 100)
			aside, queue := s.deliver(t, slices.Concat(good[:3], bad, good[3:]), 0, time.Hour)
			if !slices.Equal(aside, bad) || len(queue) > 0 || !slices.Equal(s.lastCopies(), good) || s.requests > tt.maxRequests {
				t.Errorf("%+v: %d set aside, %d queued, %d requests, stored %q", tt, len(aside), len(queue), s.requests, s.stored)
			}
			if tt.bad < maxProbes && len(s.stored) != len(good) {
				t.Errorf("%+v: there are duplicates in %q", tt, s.stored)
			}
		})
	}
}

func TestAmbiguousFailureWithoutEvidenceStaysQueued(t *testing.T) {
	for later := range maxStrikes {
		synctest.Test(t, func(t *testing.T) {
			s, good := &modelServer{batch: 10}, numbered("m", later)
			aside, queue := s.deliver(t, append([]string{"bad"}, good...), 10*time.Minute, time.Hour)
			if len(aside) > 0 || !slices.Equal(queue, []string{"bad"}) || !slices.Equal(s.stored, good) {
				t.Errorf("set aside %q, queued %q, stored %q", aside, queue, s.stored)
			}
		})
	}
}

func TestAmbiguousOutageSetsNothingAside(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		end, all := time.Now().Add(3*time.Hour), numbered("m", 200)
		s := &modelServer{batch: 100, isDown: func() bool { return time.Now().Before(end) }}
		aside, queue := s.deliver(t, all, 0, 4*time.Hour)
		if len(aside)+len(queue) > 0 || !slices.Equal(s.lastCopies(), all) || s.requests > 3*120*(maxProbes+3)+100 {
			t.Errorf("set aside %q, queued %q, %d requests, stored %q", aside, queue, s.requests, s.stored)
		}
	})
}

// Whatever the mix of bad messages and failures of the server, exactly the bad messages are set aside, and the
// last copies of the others are in order.
func TestAmbiguousFailuresAgainstAModel(t *testing.T) {
	for seed := range uint64(150) {
		synctest.Test(t, func(t *testing.T) {
			random := rand.New(rand.NewPCG(seed, 0))
			s := &modelServer{batch: 1 << random.IntN(8), storesPart: random.IntN(2) == 0}
			switch change, down, period := time.Now(), false, 2+random.IntN(6); seed % 4 {
			case 1: // Outages and recoveries last from 10 ms to 10 minutes.
				s.isDown = func() bool {
					for !time.Now().Before(change) {
						down, change = !down, change.Add(10*time.Millisecond<<random.IntN(17))
					}
					return down
				}
			case 2: // Only one of a load balancer's servers works.
				s.isDown = func() bool { return s.requests%period != 0 }
			case 3:
				s.isDown = func() bool { return random.IntN(2) == 0 }
			}
			var all, good, bad []string
			for range random.IntN(6) {
				for range random.IntN(1 << random.IntN(6)) {
					all = append(all, fmt.Sprint("bad", len(all)))
				}
				for range random.IntN(10) {
					all = append(all, fmt.Sprint("m", len(all)))
				}
			}
			all = append(all, numbered("last", 30)...)
			for _, p := range all {
				if strings.HasPrefix(p, "bad") {
					bad = append(bad, p)
				} else {
					good = append(good, p)
				}
			}
			aside, queue := s.deliver(t, all, time.Duration(random.IntN(3))*time.Second, 2*time.Hour)
			// An unreliable server may never give enough evidence, so bad messages may stay queued.
			if !slices.Equal(slices.Concat(aside, queue), bad) || s.isDown == nil && len(queue) > 0 || !slices.Equal(s.lastCopies(), good) {
				t.Errorf("seed %d: published %q, set aside %q, queued %q, stored %q", seed, all, aside, queue, s.lastCopies())
			}
		})
	}
}
