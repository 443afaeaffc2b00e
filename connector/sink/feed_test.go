package sink

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mqcluster/mqcluster/internal/wakeup"
	"github.com/mqcluster/mqcluster/mqtt/client"
	"github.com/mqcluster/mqcluster/mqtt/codec"
	"github.com/mqcluster/mqcluster/mqtt/session"
)

const retrier = "$connect/k/refused"

// rig plays the engine, the log and the target of a Feed. Messages are known by their payloads.
type rig struct {
	net.Conn
	t      *testing.T
	ctx    context.Context //nolint:containedctx // that of a SessionConn
	cancel context.CancelFunc
	engine *client.Conn
	feed   *Feed
	stop   chan struct{}
	ended  chan error
	sent   chan struct{} // has a value when the window may have room
	// started is used only by the feed's goroutine.
	started bool

	mu       sync.Mutex
	batch    int
	answer   func([]Message) error
	queue    []session.Message // the position of each is its index + 1
	next     int
	window   int
	acked    []int
	expired  []uint16
	writes   [][]Message
	taken    []string
	aside    []string
	settled  []Settlement
	cursor   session.Pos
	trimming bool
	reason   string
	checking error
	ahead    int
}

func newRig(t *testing.T, batch int, answer func([]Message) error) *rig {
	near, far := net.Pipe()
	r := &rig{Conn: near, t: t, engine: client.New(far, codec.Version5), batch: batch, answer: answer,
		stop: make(chan struct{}), ended: make(chan error, 1), sent: make(chan struct{}, 1)}
	r.ctx, r.cancel = context.WithCancel(t.Context())
	context.AfterFunc(r.ctx, func() { _ = near.Close() })
	r.feed = &Feed{
		Target: rigTarget{r}, Queue: r, RetryClientID: retrier, WallTime: time.UnixMilli, Stop: r.stop, OnWritten: func(int, int) {},
		OnRejecting: func(reason error, _ time.Time) {
			r.with(func() {
				if r.reason = ""; reason != nil {
					r.reason = reason.Error()
				}
			})
		},
		OnChecking: func(failure error, ahead int, _ time.Time) { r.with(func() { r.checking, r.ahead = failure, ahead }) },
	}
	return r
}

func (r *rig) with(f func()) {
	r.mu.Lock()
	defer r.mu.Unlock()
	f()
}

func (r *rig) Context() context.Context { return r.ctx }
func (r *rig) Close() error             { r.cancel(); return nil }

// SetWindow, when first called, waits until the feed has read all messages that fit. Otherwise, the
// size of the first batch would depend on the scheduler.
func (r *rig) SetWindow(n int) {
	r.with(func() { r.window = n })
	wakeup.Signal(r.sent)
	if !r.started {
		r.started = true
		time.Sleep(time.Nanosecond) // synctest's clock advances only when all goroutines wait
	}
}

func (r *rig) MarkExpired(id uint16) { r.with(func() { r.expired = append(r.expired, id) }) }

func (r *rig) Cursor() (p session.Pos) { r.with(func() { p = r.cursor }); return p }
func (r *rig) IsTrimming() (is bool)   { r.with(func() { is = r.trimming }); return is }

func (r *rig) Settle(_ context.Context, s Settlement) error {
	r.with(func() {
		r.settled = append(r.settled, s)
		for _, m := range s.Rejected {
			r.aside = append(r.aside, string(m.Payload))
		}
	})
	return nil
}

type rigTarget struct{ *rig }

func (r rigTarget) MaxBatch() int { return r.batch }
func (r rigTarget) Close()        {}

func (r rigTarget) Write(_ context.Context, batch []Message) error {
	var answer func([]Message) error
	r.with(func() { answer, r.writes = r.answer, append(r.writes, slices.Clone(batch)) })
	err := answer(batch)
	each, told := errors.AsType[Outcomes](err)
	r.with(func() {
		for i := range batch {
			if err == nil || told && i < len(each) && each[i] == nil {
				r.taken = append(r.taken, string(batch[i].Payload))
			}
		}
	})
	return err
}

// run starts the feed. Its first batch has all that was published before, as far as that fits.
func (r *rig) run() {
	go func() {
		for r.ctx.Err() == nil {
			if frames := r.frames(); len(frames) > 0 {
				_ = r.engine.Write(frames) // it fails when the connection closes
				continue
			}
			select {
			case <-r.sent:
			case <-r.ctx.Done():
			}
		}
	}()
	go func() {
		for frame, err := r.engine.ReadPacket(); err == nil; frame, err = r.engine.ReadPacket() {
			ack, _ := client.ParseAck(frame)
			r.with(func() { r.acked = append(r.acked, int(ack.PacketID)) })
			wakeup.Signal(r.sent)
		}
	}()
	go func() { r.ended <- r.feed.Run(r) }()
	time.Sleep(time.Nanosecond) // until the first SetWindow has returned
	synctest.Wait()
}

func (r *rig) frames() (b []byte) {
	r.with(func() {
		for ; r.next < len(r.queue) && r.next-len(r.acked) < r.window; r.next++ {
			m := r.queue[r.next]
			m.Properties = append(codec.AppendOrigin(nil, codec.Origin{Pos: session.Pos(r.next + 1), Stamp: 5000, QoS: 1, Publisher: m.Publisher, Deadline: m.Deadline}), m.Properties...)
			b = codec.AppendPublish(b, codec.Version5, &m, codec.PublishOptions{QoS: 1, PacketID: uint16(r.next + 1)})
		}
	})
	return b
}

func (r *rig) add(all ...session.Message) {
	r.with(func() { r.queue = append(r.queue, all...) })
	wakeup.Signal(r.sent)
	synctest.Wait()
}

func (r *rig) publish(payloads ...string) {
	var all []session.Message
	for _, p := range payloads {
		all = append(all, session.Message{Topic: "t", Payload: []byte(p), Publisher: "device"})
	}
	r.add(all...)
}

func (r *rig) want(taken, aside []string, acked int) {
	r.t.Helper()
	synctest.Wait()
	r.mu.Lock()
	defer r.mu.Unlock()
	if !slices.Equal(r.taken, taken) || !slices.Equal(r.aside, aside) || len(r.acked) != acked {
		r.t.Fatalf("taken %q, set aside %q, %d acknowledged; want %q, %q, %d", r.taken, r.aside, len(r.acked), taken, aside, acked)
	}
}

func (r *rig) rejecting() (reason string) { r.with(func() { reason = r.reason }); return reason }

func numbered(prefix string, n int) (all []string) {
	for i := range n {
		all = append(all, fmt.Sprint(prefix, i))
	}
	return all
}

func isBad(m Message) bool { return strings.HasPrefix(string(m.Payload), "bad") }

func takesGood(batch []Message) error {
	if slices.ContainsFunc(batch, isBad) {
		return &RejectedError{Reason: errors.New("bad value")}
	}
	return nil
}

func takesNothing([]Message) error { return &RejectedError{Reason: errors.New("no partition")} }

func TestOrdinaryDeliveryWritesNothingToTheLog(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, 100, takesGood)
		r.run()
		r.publish(numbered("m", 1000)...)
		r.want(numbered("m", 1000), nil, 1000)
		if first := r.writes[0][0]; len(r.settled) > 0 || first.At != 1 || first.Time.UnixMilli() != 5000 || first.Publisher != "device" || len(first.Properties) > 0 {
			t.Errorf("%d settlements, and the first message is %+v", len(r.settled), first)
		}
	})
}

func TestBadMessageIsSetAside(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, 100, takesGood)
		r.publish("a", "bad1", "b", "bad2")
		r.run()
		r.want([]string{"a", "b"}, []string{"bad1"}, 3)
		time.Sleep(RejectDelay)
		r.want([]string{"a", "b"}, []string{"bad1", "bad2"}, 4)
		if r.rejecting() != "" {
			t.Error("two bad messages raise the alarm")
		}
	})
}

func TestTargetThatRejectsEverythingLosesNothing(t *testing.T) {
	for _, batch := range []int{1, 5000} {
		synctest.Test(t, func(t *testing.T) {
			r := newRig(t, batch, takesNothing)
			r.run()
			r.publish(numbered("m", 300)...)
			time.Sleep(time.Hour)
			if r.want(nil, nil, 0); r.rejecting() != "no partition" || len(r.writes) > 1200 {
				t.Errorf("the reason is %q after %d writes", r.rejecting(), len(r.writes))
			}
			r.with(func() { r.answer = takesGood })
			r.publish("new")
			time.Sleep(maxProbeDelay)
			if r.want(append(numbered("m", 300), "new"), nil, 301); r.rejecting() != "" {
				t.Error("the alarm stays")
			}
		})
	}
}

// Rejections that come one by one are set aside until there are StallThreshold of them.
func TestSlowRunOfRejections(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, all := newRig(t, 10, takesNothing), numbered("m", 30)
		r.run()
		for _, p := range all {
			r.publish(p)
			time.Sleep(time.Minute)
		}
		r.want(nil, all[:StallThreshold-1], StallThreshold-1)
		r.with(func() { r.answer = takesGood })
		time.Sleep(maxProbeDelay)
		r.want(all[StallThreshold-1:], all[:StallThreshold-1], 30)
	})
}

func TestLongRunOfBadMessagesDoesNotBlock(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, 1, takesGood)
		r.publish(append(numbered("bad", 1000), "good")...)
		r.run()
		time.Sleep(maxProbeDelay)
		r.want([]string{"good"}, numbered("bad", 1000), 1001)
	})
}

func TestFilteredMessagesDoNotKeepAStall(t *testing.T) {
	for _, final := range []bool{true, false} {
		synctest.Test(t, func(t *testing.T) {
			r := newRig(t, 5000, func(batch []Message) error {
				each := make(Outcomes, len(batch))
				for i, m := range batch {
					if isBad(m) {
						each[i] = &RejectedError{Reason: errors.New("bad value"), Final: final}
					} else if string(m.Payload) == "normal" {
						each[i] = ErrFiltered
					}
				}
				return each
			})
			odd := numbered("bad", StallThreshold+2)
			r.publish(odd...)
			r.run()
			if stalled := r.rejecting() != ""; stalled == final {
				t.Errorf("final: %t, stalled: %t", final, stalled)
			}
			r.publish(append(slices.Repeat([]string{"normal"}, maxHeld+5000), "high")...)
			time.Sleep(3 * maxProbeDelay)
			if r.want([]string{"high"}, odd, len(odd)+maxHeld+5001); r.rejecting() != "" {
				t.Error("the alarm stays")
			}
		})
	}
}

func TestBrokenTargetBehindAFilterSetsNothingAside(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		broken := true
		r := newRig(t, 5000, nil)
		r.answer = func(batch []Message) error {
			each := make(Outcomes, len(batch))
			r.with(func() {
				for i, m := range batch {
					if string(m.Payload) == "normal" {
						each[i] = ErrFiltered
					} else if broken {
						each[i] = &RejectedError{Reason: errors.New("no partition")}
					}
				}
			})
			return each
		}
		const passing, every = 60, maxHeld / 40
		for _, high := range numbered("high", passing) {
			r.publish(append([]string{high}, slices.Repeat([]string{"normal"}, every-1)...)...)
		}
		r.run()
		time.Sleep(3 * maxProbeDelay)
		r.with(func() { broken = false })
		time.Sleep(3 * maxProbeDelay)
		r.with(func() {
			if len(r.taken) != passing || len(r.aside) != 0 {
				t.Errorf("%d messages were delivered, and %d set aside", len(r.taken), len(r.aside))
			}
		})
	})
}

func TestRepairIsNoticedBehindABadMessage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, 100, takesNothing)
		r.run()
		r.publish(append([]string{"bad"}, numbered("m", 20)...)...)
		time.Sleep(time.Minute)
		r.with(func() { r.answer = takesGood })
		time.Sleep(3 * maxProbeDelay)
		r.with(func() { slices.Sort(r.taken) })
		r.want(slices.Sorted(slices.Values(numbered("m", 20))), []string{"bad"}, 21)
	})
}

// Whenever the repair comes, a strict feed keeps the order, and what it cannot deliver so is set aside.
func TestStrictFeedKeepsTheOrder(t *testing.T) {
	all := append([]string{"bad"}, numbered("m", 30)...)
	for _, tt := range []struct{ rejections, aside int }{{20, 20}, {len(all), 1}, {len(all) + StallThreshold, 1}} {
		synctest.Test(t, func(t *testing.T) {
			writes := 0
			r := newRig(t, 1, func(batch []Message) error {
				if writes++; writes <= tt.rejections {
					return takesNothing(batch)
				}
				return takesGood(batch)
			})
			r.feed.StrictOrder = true
			r.publish(all...)
			r.run()
			time.Sleep(3 * maxProbeDelay)
			r.want(all[tt.aside:], all[:tt.aside], len(all))
		})
	}
}

func TestPurgeEndsTheAlarm(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, 100, takesNothing)
		r.run()
		r.publish(numbered("m", 50)...)
		time.Sleep(time.Minute)
		r.with(func() { r.cursor = 50 })
		time.Sleep(maxProbeDelay)
		if r.want(nil, nil, 50); r.rejecting() != "" {
			t.Error("the alarm stays")
		}
	})
}

func TestRedeliveredMessages(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, 100, takesGood)
		r.run()
		own := codec.AppendUserProperty(nil, "k", "v")
		wrapped := RedeliveryProperties(&Message{At: 77, Message: session.Message{Stamp: 1234, QoS: 2, Publisher: "device", Properties: own}})
		r.add(session.Message{Topic: "t", Payload: []byte("again"), Publisher: retrier, Properties: wrapped})
		r.add(session.Message{Topic: "t", Payload: []byte("feigned"), Publisher: "device", Properties: wrapped})
		if m := r.writes[0][0]; !m.Redelivered || m.At != 77 || m.Time.UnixMilli() != 1234 || m.QoS != 2 || m.Publisher != "device" || !slices.Equal(m.Properties, own) {
			t.Errorf("the redelivered message is %+v", m)
		}
		if m := r.writes[1][0]; m.Redelivered || m.At != 2 {
			t.Errorf("a client has chosen the position: %+v", m)
		}
		for _, p := range numbered("bad", 30) {
			r.add(session.Message{Topic: "t", Payload: []byte(p), Publisher: retrier, Properties: wrapped})
		}
		r.want([]string{"again", "feigned"}, numbered("bad", 30), 32)
		if m := r.settled[0].Rejected[0]; m.At != 77 || m.Pos() != 3 {
			t.Errorf("it is rejected again as %d at %d", m.At, m.Pos())
		}
	})
}

// byPayload answers with the outcome that each payload names. A held message goes at its second try.
func byPayload() func([]Message) error {
	tried := map[session.Pos]bool{}
	return func(batch []Message) error {
		each := make(Outcomes, len(batch))
		for i, m := range batch {
			each[i] = map[string]error{"bad": &RejectedError{Reason: errors.New("bad")}, "down": errDown, "filtered": ErrFiltered}[string(m.Payload)]
			if string(m.Payload) == "held" && !tried[m.At] {
				each[i], tried[m.At] = ErrNotTried, true
			}
		}
		return each
	}
}

var errDown = errors.New("down")

// inOneBatch has the messages written together, behind a first one.
func (r *rig) inOneBatch(payloads ...string) {
	gate, answer := make(chan struct{}), r.answer
	r.answer = func(batch []Message) error { <-gate; return answer(batch) }
	r.publish("first")
	r.run()
	r.publish(payloads...)
	close(gate)
	synctest.Wait()
}

func TestOutcomesOfOneBatch(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, 100, byPayload())
		r.inOneBatch("a", "held", "filtered", "bad", "b")
		r.want([]string{"first", "a", "b", "held"}, []string{"bad"}, 6)
		if s := r.settled[0]; len(r.settled) != 1 || s.UpTo != 6 || !slices.Equal(s.Filtered, []uint64{4}) {
			t.Errorf("the log is told %+v", r.settled)
		}
	})
}

// The cursor must not pass the failed message, and those delivered behind it need no repeat.
func TestFailureInABatch(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, 100, byPayload())
		r.inOneBatch("a", "down", "bad", "b")
		if err := <-r.ended; !errors.Is(err, errDown) || !slices.Equal(r.acked, []int{1, 2, 5}) || len(r.settled) > 0 {
			t.Errorf("%v, acknowledged %v, settled %+v", err, r.acked, r.settled)
		}
	})
}

func TestFaultyOutcomesEndTheConnection(t *testing.T) {
	for _, each := range []Outcomes{{}, {ErrNotTried}} {
		synctest.Test(t, func(t *testing.T) {
			r := newRig(t, 1, func([]Message) error { return each })
			r.publish("a")
			r.run()
			if err := <-r.ended; err == nil || len(r.acked) > 0 {
				t.Errorf("%v, acknowledged %v", err, r.acked)
			}
		})
	}
}

// Each connection gets further, until the message that makes batches fail is the oldest.
func TestCarefulStartFindsTheBlockingMessage(t *testing.T) {
	left, careful := append(append(numbered("m", 37), "bad"), numbered("n", 20)...), false
	for range 8 {
		synctest.Test(t, func(t *testing.T) {
			r := newRig(t, 100, func(batch []Message) error {
				if slices.ContainsFunc(batch, isBad) {
					return errDown
				}
				return nil
			})
			r.feed.StartSingle = careful
			r.publish(left...)
			r.run()
			<-r.ended
			left, careful = left[len(r.acked):], r.feed.StartSingle
		})
	}
	if left[0] != "bad" {
		t.Errorf("the oldest message is %s", left[0])
	}
}

func TestTrimWhileWriting(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var r *rig
		r = newRig(t, 1, func([]Message) error { r.with(func() { r.cursor, r.trimming = 3, true }); return nil })
		r.inOneBatch("dropped", "dropped", "kept")
		r.want([]string{"first", "kept"}, nil, 4)
		if !slices.Equal(r.settled[0].Delivered, []uint64{1}) {
			t.Errorf("the log is told %+v", r.settled)
		}
	})
}

func TestStopFinishesTheWrite(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var r *rig
		r = newRig(t, 1, func([]Message) error { close(r.stop); return nil })
		r.inOneBatch("second")
		if err := <-r.ended; !errors.Is(err, ErrStopped) {
			t.Error(err)
		}
		r.want([]string{"first"}, nil, 1)
	})
}
