// Package load keeps a deployed cluster busy with QoS 1 messages while a test changes it, and checks that none is lost.
package load

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/internal/poll"
	"github.com/mqcluster/mqcluster/test/support/rawmqtt"
	"github.com/mqcluster/mqcluster/test/support/require"
	"github.com/mqcluster/mqcluster/test/support/transcript"
	"github.com/mqcluster/mqcluster/test/support/transcript/judge"
)

// The load: in all 200 messages a second at QoS 1, each to one subscriber with a
// persistent session.
const (
	subscribers = 10
	publishers  = 20
	rate        = 200.0 / publishers
)

// patience only guards against a hang.
const patience = 5 * time.Minute

// A Load is clients that work while something is done to the cluster.
type Load struct {
	t        testing.TB
	Recorder *transcript.Recorder
	subs     []*transcript.Subscriber
	pubs     []*transcript.Publisher
}

// Start connects the clients. Their user needs every permission below load/.
func Start(t testing.TB, at transcript.Endpoint) *Load {
	t.Helper()
	rec, err := transcript.Open("")
	if err != nil {
		t.Fatal(err)
	}
	l := &Load{t: t, Recorder: rec}
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	for i := range subscribers {
		at.Version = 4 + byte(i%2)
		s, err := transcript.StartSubscriber(ctx, rec, transcript.SubscriberConfig{Endpoint: at, Name: fmt.Sprintf("sub-%d", i), Expiry: 3600,
			Subscriptions: []rawmqtt.Subscription{rawmqtt.Sub(fmt.Sprintf("load/%d/#", i), 1)}})
		t.Cleanup(s.Disconnect)
		if err != nil {
			t.Fatal(err)
		}
		l.subs = append(l.subs, s)
	}
	for i := range publishers {
		at.Version = 4 + byte(i/2%2)
		l.pubs = append(l.pubs, transcript.StartPublisher(t.Context(), rec, transcript.PublisherConfig{Endpoint: at, Name: fmt.Sprintf("pub-%d", i), Expiry: 3600, QoS: 1,
			Topics: []string{fmt.Sprintf("load/%d/%d", i%subscribers, i)}, Rate: rate, Window: 200, Size: 64}))
	}
	return l
}

func (l *Load) acked() (sum int) {
	for _, p := range l.pubs {
		sum += p.Acked()
	}
	return sum
}

// More waits until as much is acknowledged as is to be sent in d.
func (l *Load) More(d time.Duration) {
	l.t.Helper()
	want := l.acked() + int(rate*publishers*d.Seconds())
	require.NoError(l.t, poll.UntilNil(patience, 100*time.Millisecond, func() error {
		if n := l.acked(); n < want {
			return fmt.Errorf("%d messages are acknowledged, not %d", n, want)
		}
		return nil
	}))
}

// Finish ends the load and has its history judged: nothing acknowledged is lost, of at least minAcked messages.
func (l *Load) Finish(minAcked int) {
	l.t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	for _, p := range l.pubs {
		if err := p.Stop(ctx); err != nil {
			l.t.Error(err)
		}
	}
	if err := transcript.AwaitQuiet(ctx, 1500*time.Millisecond, l.subs...); err != nil {
		l.t.Error(err)
	}
	for _, s := range l.subs {
		s.Stop()
	}
	report := judge.Check(l.Recorder.Events(), judge.Options{MinAcked: minAcked, MinOwed: minAcked})
	if !report.OK() {
		l.t.Errorf("%s", report)
	}
	l.t.Logf("%s", strings.TrimSpace(report.String()))
}
