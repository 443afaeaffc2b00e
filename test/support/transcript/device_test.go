package transcript_test

import (
	"context"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/test/support/rawmqtt"
	"github.com/mqcluster/mqcluster/test/support/transcript"
	"github.com/mqcluster/mqcluster/test/support/transcript/judge"
)

// deviceRun has devices come and go on a broker, and reads in the end what is retained.
func deviceRun(t *testing.T, ctx context.Context, b *broker) *judge.Report {
	t.Helper()
	rec, _ := transcript.Open("")
	at := b.endpoint(transcript.Endpoint{Roam: true})
	var witnesses []*transcript.Subscriber
	for qos := range byte(3) {
		witnesses = append(witnesses, subscribe(t, ctx, rec, transcript.SubscriberConfig{Endpoint: at, Name: fmt.Sprintf("witness-%d", qos), Expiry: transcript.Never,
			Subscriptions: []rawmqtt.Subscription{rawmqtt.Sub("device/#", qos)}}))
	}
	var devices []*transcript.Device
	var topics []string
	for i := range 4 {
		cfg := transcript.DeviceConfig{Endpoint: at, Name: fmt.Sprintf("d%d", i), State: fmt.Sprintf("device/%d/state", i), Value: fmt.Sprintf("device/%d/value", i),
			QoS: byte(i % 2), Expiry: uint32(i/2) * 60, Stay: 30 * time.Millisecond}
		cfg.Version = byte(5 - i/3)
		devices = append(devices, transcript.StartDevice(ctx, rec, cfg))
		topics = append(topics, cfg.State, cfg.Value)
	}
	if err := witnesses[1].AwaitCount(ctx, 80); err != nil {
		t.Error(err)
	}
	for _, d := range devices {
		if err := d.Settle(ctx); err != nil {
			t.Error(err)
		}
	}
	if err := transcript.AwaitQuiet(ctx, 200*time.Millisecond, witnesses...); err != nil {
		t.Error(err)
	}
	if err := transcript.ReadRetained(ctx, rec, transcript.RetainedReaderConfig{Endpoint: at, Name: "last", Topics: topics, QoS: 1}); err != nil {
		t.Error(err)
	}
	for _, d := range devices {
		mustStop(t, ctx, d)
	}
	for _, w := range witnesses {
		w.Stop()
	}
	return judge.Check(rec.Events(), judge.Options{})
}

func TestDevices(t *testing.T) {
	withBroker(t, 2, func(t *testing.T, ctx context.Context, b *broker) {
		r := deviceRun(t, ctx, b)
		if !r.OK() || r.Stats.WillsFired < 10 || r.Stats.RetainedReads != 8 {
			t.Error(r)
		}
		t.Log(r)
	})
}

// Wills that fire a moment after their connections were replaced are found by those who
// watch, and by who reads in the end.
func TestDevicesFindLateWills(t *testing.T) {
	withBroker(t, 2, func(t *testing.T, ctx context.Context, b *broker) {
		b.late = 20 * time.Millisecond
		r := deviceRun(t, ctx, b)
		if !slices.ContainsFunc(r.Violations, func(v judge.Violation) bool { return v.Rule == judge.RuleHandover }) {
			t.Error(r)
		}
	})
}
