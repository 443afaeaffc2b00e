package main

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/mqcluster/mqcluster/internal/localcluster"
	"github.com/mqcluster/mqcluster/loadgen"
	"github.com/mqcluster/mqcluster/loadgen/bench"
	"github.com/mqcluster/mqcluster/test/support/rawmqtt"
	"github.com/mqcluster/mqcluster/test/support/transcript"
	"github.com/mqcluster/mqcluster/test/support/transcript/judge"
)

const (
	// failingSync is how long a sync takes on a failing disk, and failingFor is for how long a case runs with it.
	failingSync = 1500 * time.Millisecond
	failingFor  = 25 * time.Second
	// promptAck is the longest wait for a PUBACK with which a device counts as served.
	promptAck = 500 * time.Millisecond
)

// slowDiskCase measures for how long devices are not served promptly when the disk of the leader or of a follower
// fails slowly. Each node has a publisher, which knows the addresses of the others.
func (s *starter) slowDiskCase(name string, onLeader bool) bench.Case {
	return bench.Case{Name: name, Fresh: true, Run: func(ctx context.Context, t bench.Target, _ loadgen.Config) (report loadgen.Report, err error) {
		leader, others, err := s.leaderOf(ctx, t.Name)
		if err != nil {
			return report, err
		}
		defer s.clusters[t.Name].Kill()
		nodes, victim := append(others, leader), others[0]
		if onLeader {
			victim = leader
		}
		rec, err := transcript.Open("")
		if err != nil {
			return report, err
		}
		finish, err := startRecordedLoad(ctx, rec, nodes)
		if err != nil {
			return report, err
		}
		err = pause(ctx, time.Second)
		began := rec.Add(transcript.Event{Kind: transcript.FaultBegin}).At
		if err = errors.Join(err, failDisk(s.clusters[t.Name], victim), pause(ctx, failingFor), finish()); err != nil {
			return report, err
		}
		verdict := judge.Check(rec.Events(), judge.Options{MinAcked: 100, MinOwed: 100})
		report.AddFigure("served after", "s", (lastSlowAck(rec.Events()) - began).Seconds())
		report.AddFigure("acknowledged", "messages", float64(verdict.Stats.Acked))
		if !verdict.OK() {
			err = fmt.Errorf("%s", verdict)
		}
		return report, err
	}}
}

// startRecordedLoad starts a subscriber, and a publisher on each node. finish waits for the last message, and ends them.
func startRecordedLoad(ctx context.Context, rec *transcript.Recorder, nodes []*localcluster.Node) (finish func() error, err error) {
	endpoint := func(first int) (e transcript.Endpoint) {
		for i := range nodes {
			e.Addresses = append(e.Addresses, nodes[(first+i)%len(nodes)].Clients)
		}
		return e
	}
	sub, err := transcript.StartSubscriber(ctx, rec, transcript.SubscriberConfig{
		Endpoint: endpoint(1), Name: "sub", Expiry: 3600, Subscriptions: []rawmqtt.Subscription{rawmqtt.Sub("load", 1)},
	})
	if err != nil {
		return nil, err
	}
	var pubs []*transcript.Publisher
	for i := range nodes {
		pubs = append(pubs, transcript.StartPublisher(ctx, rec, transcript.PublisherConfig{
			Endpoint: endpoint(i), Name: fmt.Sprint("pub", i), Topics: []string{"load"}, QoS: 1, Rate: 50, Window: 1000, Size: 64, Expiry: 3600,
		}))
	}
	return func() (err error) {
		defer sub.Stop()
		ctx, cancel := context.WithTimeout(ctx, readyIn)
		defer cancel()
		for _, p := range pubs {
			err = errors.Join(err, p.Stop(ctx))
		}
		return errors.Join(err, transcript.AwaitQuiet(ctx, time.Second, sub))
	}, nil
}

// lastSlowAck returns when the last acknowledgement came that took longer than promptAck.
func lastSlowAck(events []transcript.Event) (last time.Duration) {
	due := map[string]time.Duration{}
	for _, e := range events {
		switch _, sent := due[e.Message]; {
		case e.Kind == transcript.FaultBegin:
			last = e.At
		case e.Kind == transcript.PublishSent && !sent:
			due[e.Message] = e.Due
		case e.Kind == transcript.PublishAcked && e.At-due[e.Message] > promptAck:
			last = e.At
		}
	}
	return last
}
