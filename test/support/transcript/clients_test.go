package transcript_test

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/internal/poll"
	"github.com/mqcluster/mqcluster/test/support/rawmqtt"
	"github.com/mqcluster/mqcluster/test/support/transcript"
	"github.com/mqcluster/mqcluster/test/support/transcript/judge"
)

// await waits until something is so.
func await(t *testing.T, ctx context.Context, what string, is func() bool) {
	t.Helper()
	deadline, _ := ctx.Deadline()
	if !poll.Until(time.Until(deadline), 5*time.Millisecond, is) {
		t.Fatalf("%s: %v", what, ctx.Err())
	}
}

func mustStop(t *testing.T, ctx context.Context, drivers ...interface{ Stop(context.Context) error }) {
	t.Helper()
	for _, d := range drivers {
		if err := d.Stop(ctx); err != nil {
			t.Error(err)
		}
	}
}

func subscribe(t *testing.T, ctx context.Context, rec *transcript.Recorder, cfg transcript.SubscriberConfig) *transcript.Subscriber {
	t.Helper()
	s, err := transcript.StartSubscriber(ctx, rec, cfg)
	if err != nil {
		t.Fatal(err)
	}
	return s
}

// Writers and readers of all versions on a faultless broker, with cuts: nothing to
// complain of, and reads that saw values and reads that saw none.
func TestRetainedClients(t *testing.T) {
	withBroker(t, 3, func(t *testing.T, ctx context.Context, b *broker) {
		rec, _ := transcript.Open("")
		at := b.endpoint(transcript.Endpoint{Roam: true})
		old := b.endpoint(transcript.Endpoint{Roam: true, Version: 4})
		topics := []string{"r/0", "r/1"}
		watch := []rawmqtt.Subscription{rawmqtt.Sub("r/#", 2)}
		subs := []*transcript.Subscriber{
			subscribe(t, ctx, rec, transcript.SubscriberConfig{Endpoint: at, Name: "stays", Expiry: transcript.Never, Subscriptions: watch}),
			subscribe(t, ctx, rec, transcript.SubscriberConfig{Endpoint: old, Name: "stays4", Expiry: transcript.Never, Subscriptions: watch}),
			subscribe(t, ctx, rec, transcript.SubscriberConfig{Endpoint: at, Name: "clean", Subscriptions: watch}),
			subscribe(t, ctx, rec, transcript.SubscriberConfig{Endpoint: at, Name: "comes-and-goes", Expiry: transcript.Never, Subscriptions: watch,
				Up: 50 * time.Millisecond, Away: 50 * time.Millisecond}),
		}
		var writers []*transcript.RetainedWriter
		for qos := range byte(3) {
			writers = append(writers, transcript.StartRetainedWriter(ctx, rec, transcript.RetainedWriterConfig{Endpoint: at, Name: fmt.Sprintf("w%d", qos), Topics: topics, QoS: qos, Rate: 100, ClearEvery: 2}))
		}
		writers = append(writers, transcript.StartRetainedWriter(ctx, rec, transcript.RetainedWriterConfig{Endpoint: old, Name: "w4", Topics: topics, QoS: 1, Rate: 100}))
		readers := []*transcript.RetainedReader{
			transcript.StartRetainedReader(ctx, rec, transcript.RetainedReaderConfig{Endpoint: at, Name: "r", Topics: topics, QoS: 1, Rate: 50}),
			transcript.StartRetainedReader(ctx, rec, transcript.RetainedReaderConfig{Endpoint: at, Name: "c", Topics: topics, QoS: 2, Rate: 50, Clean: true}),
			transcript.StartRetainedReader(ctx, rec, transcript.RetainedReaderConfig{Endpoint: old, Name: "r4", Topics: topics, QoS: 1, Rate: 50}),
		}
		for n := 30; n <= 90; n += 30 {
			await(t, ctx, "writes", func() bool { return writers[1].Acked() >= n && writers[2].Acked() >= n && writers[3].Acked() >= n })
			b.cut()
		}
		for _, r := range readers {
			await(t, ctx, "reads", func() bool { return r.Reads() >= 10 })
			mustStop(t, ctx, r)
		}
		for _, w := range writers {
			mustStop(t, ctx, w)
		}
		for _, s := range subs {
			if err := s.Stay(ctx); err != nil {
				t.Error(err)
			}
			if err := transcript.AwaitQuiet(ctx, 200*time.Millisecond, s); err != nil {
				t.Error(err)
			}
			s.Stop()
		}
		r := judge.Check(rec.Events(), judge.Options{MinAcked: 200, MinOwed: 200})
		if !r.OK() || r.Stats.RetainedReads < 30 {
			t.Error(r)
		}
		t.Log(r)
	})
}

// Bearers of wills end in all ways; a witness sees what it must.
func TestWillBearers(t *testing.T) {
	withBroker(t, 2, func(t *testing.T, ctx context.Context, b *broker) {
		rec, _ := transcript.Open("")
		at := b.endpoint(transcript.Endpoint{})
		witness := subscribe(t, ctx, rec, transcript.SubscriberConfig{Endpoint: at, Name: "witness", Expiry: transcript.Never, Subscriptions: []rawmqtt.Subscription{rawmqtt.Sub("will/#", 2)}})
		var bearers []*transcript.WillBearer
		for i, c := range []transcript.WillBearerConfig{
			{Name: "a", QoS: 1},
			{Name: "b", QoS: 2, Expiry: 60},
			{Name: "c", QoS: 1, Expiry: 60, Delay: 1, Retain: true},
			{Name: "d", QoS: 1, Expiry: 60, Endpoint: transcript.Endpoint{Version: 4}},
		} {
			c.Endpoint, c.Topic, c.Stay = b.endpoint(c.Endpoint), fmt.Sprintf("will/%d", i), 100*time.Millisecond
			bearers = append(bearers, transcript.StartWillBearer(ctx, rec, c))
		}
		if err := witness.AwaitCount(ctx, 12); err != nil {
			t.Error(err)
		}
		for _, w := range bearers {
			mustStop(t, ctx, w)
		}
		if err := transcript.AwaitQuiet(ctx, 2*time.Second, witness); err != nil {
			t.Error(err)
		}
		witness.Stop()
		r := judge.Check(rec.Events(), judge.Options{WillLate: 500 * time.Millisecond})
		if !r.OK() || r.Stats.WillsDue < 8 || r.Stats.WillsFired < 12 {
			t.Error(r)
		}
		t.Log(r)
	})
}

// Rivals take a client id from each other, with a session and without.
func TestRivals(t *testing.T) {
	for _, expiry := range []uint32{0, transcript.Never} {
		withBroker(t, 2, func(t *testing.T, ctx context.Context, b *broker) {
			rec, _ := transcript.Open("")
			at := b.endpoint(transcript.Endpoint{Roam: true})
			sub := subscribe(t, ctx, rec, transcript.SubscriberConfig{Endpoint: at, Name: "s", Expiry: transcript.Never, Subscriptions: []rawmqtt.Subscription{rawmqtt.Sub("rivals", 2)}})
			var rivals []*transcript.Rival
			for i := range 3 {
				rivals = append(rivals, transcript.StartRival(ctx, rec, transcript.RivalConfig{Endpoint: at, Name: fmt.Sprintf("rival%d", i), ClientID: "it", Topic: "rivals", QoS: 2,
					Expiry: expiry, Rate: 500, Stay: 50 * time.Millisecond}))
			}
			if err := sub.AwaitCount(ctx, 300); err != nil {
				t.Error(err)
			}
			// A takeover can come between a delivery and its acknowledgement.
			await(t, ctx, "acknowledgements", func() bool { return judge.Check(rec.Events(), judge.Options{}).Stats.Acked >= 200 })
			for _, r := range rivals {
				mustStop(t, ctx, r)
			}
			if err := transcript.AwaitQuiet(ctx, 200*time.Millisecond, sub); err != nil {
				t.Error(err)
			}
			sub.Stop()
			r := judge.Check(rec.Events(), judge.Options{MinAcked: 200})
			if !r.OK() || r.Stats.Connections < 10 {
				t.Error(r)
			}
		})
	}
}

// A user is changed by a Run that fails now and then, before or after it has done
// its work.
func TestUserDriver(t *testing.T) {
	withBroker(t, 2, func(t *testing.T, ctx context.Context, b *broker) {
		rec, _ := transcript.Open("")
		calls := 0
		var parked string // of a user who is disabled
		run := func(_ context.Context, stdin string, args ...string) error {
			b.mu.Lock()
			defer b.mu.Unlock()
			calls++
			if calls%7 == 0 {
				return errors.New("before it was done")
			}
			user := args[2]
			secret, there := b.secrets[user]
			switch verb := args[1]; {
			case verb == "add" && there, verb != "add" && !there:
				return errors.New("no such user, or there already")
			case verb == "add":
				b.secrets[user], parked = stdin[:len(stdin)-1], ""
			case verb == "passwd" && parked != "":
				parked = stdin[:len(stdin)-1]
			case verb == "passwd":
				b.secrets[user] = stdin[:len(stdin)-1]
			case verb == "disable" && parked == "":
				b.secrets[user], parked = "", secret
			case verb == "enable" && parked != "":
				b.secrets[user], parked = parked, ""
			case verb == "rm":
				delete(b.secrets, user)
			}
			if calls%5 == 0 {
				return errors.New("after it was done")
			}
			return nil
		}
		u := transcript.StartUserDriver(ctx, rec, transcript.UserDriverConfig{Endpoint: b.endpoint(transcript.Endpoint{}), Name: "u", User: "ada", Rate: 1000, Run: run})
		await(t, ctx, "changes", func() bool { return u.Changes() >= 60 })
		mustStop(t, ctx, u)
		if r := judge.Check(rec.Events(), judge.Options{}); !r.OK() || r.Stats.UserReads < 100 {
			t.Error(r)
		}
	})
}

// Few packet ids, a Receive Maximum of one, and a rate.
func TestFewIDs(t *testing.T) {
	for _, quota := range []uint16{1, 65535} {
		withBroker(t, 1, func(t *testing.T, ctx context.Context, b *broker) {
			rec, _ := transcript.Open("")
			at := b.endpoint(transcript.Endpoint{ReceiveMaximum: quota})
			sub := subscribe(t, ctx, rec, transcript.SubscriberConfig{Endpoint: at, Name: "s", Expiry: transcript.Never, Subscriptions: []rawmqtt.Subscription{rawmqtt.Sub("t", 2)}})
			pub := transcript.StartPublisher(ctx, rec, transcript.PublisherConfig{Endpoint: at, Name: "p", Topics: []string{"t"}, QoS: 2, Count: 200, Rate: 2000, IDs: 3, Expiry: transcript.Never})
			await(t, ctx, "messages", func() bool { return pub.Acked() > 50 })
			b.cut()
			if err := pub.Wait(ctx); err != nil {
				t.Fatal(err)
			}
			if err := sub.AwaitCount(ctx, 200); err != nil {
				t.Error(err)
			}
			sub.Stop()
			events := rec.Events()
			if r := judge.Check(events, judge.Options{MinAcked: 200, MinOwed: 200, MinShare: 1}); !r.OK() {
				t.Error(r)
			}
			for _, e := range events {
				if e.Kind == transcript.PublishSent && e.PacketID > 3 {
					t.Fatalf("%v: only 3 ids are to be used", e)
				}
			}
		})
	}
}
