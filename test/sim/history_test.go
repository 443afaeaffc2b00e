package sim

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"path"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/history/receipts"
	"github.com/mqcluster/mqcluster/test/support/rawmqtt"
	"github.com/mqcluster/mqcluster/test/support/transcript"
	"github.com/mqcluster/mqcluster/test/support/transcript/judge"
)

const (
	historyName = "sim"
	// historyDir is where a node keeps its segment files, on its disk.
	historyDir = "history"
)

// recordedFilters leave out r/#, because a message that clears a retained one has no name in its payload.
func recordedFilters() []string { return []string{"t/#", "will/#", "device/#", "jobs/#"} }

// withHistory adds a history with receipts, and its readers. The limit is so small that segments are
// sealed and trimmed within seconds.
func (p *plan) withHistory(r *rand.Rand) {
	p.historyBytes = fsm.MinHistoryBytes
	for _, pub := range p.load.publishers {
		p.historyBytes = max(p.historyBytes, 64*uint64(pub.Size)) // four large messages in a segment
	}
	w := crew{Rand: r, load: p.load}
	if w.IntN(3) > 0 {
		// Without this one, the segments are compressed so well that most runs end before a trim.
		w.load.publishers = append(w.load.publishers, transcript.PublisherConfig{
			Endpoint: w.endpoint(), Name: "noise", Topics: []string{"t/noise"}, QoS: 1, Rate: 8, Size: 3000, Noise: true, Expiry: 3600,
		})
	}
	reader := func(name, from, filter string, expiry uint32) transcript.SubscriberConfig {
		return transcript.SubscriberConfig{
			Endpoint: w.endpoint(), Name: name, Expiry: expiry, Subscriptions: []rawmqtt.Subscription{rawmqtt.Sub(transcript.ReplayFilter(from, filter), 1)},
		}
	}
	w.listen(reader("follower", "earliest", "#", 3600), act(w.IntN(2)))
	// This one is away for so long that it reads from files, and that a trim may overtake it.
	late := reader("latecomer", "latest", []string{"t/#", "t/0", "+/1"}[w.IntN(3)], []uint32{0, 3600}[w.IntN(2)])
	late.Roam, late.ByOffset, late.Up, late.Away = true, late.Expiry == 0, time.Second, between(r, 500*time.Millisecond, 6*time.Second)
	w.listen(late, stays)
	// This one misses messages, because its session ends while it is away.
	w.listen(transcript.SubscriberConfig{
		Endpoint: w.endpoint(), Name: "visitor", Expiry: uint32(w.IntN(2)), Up: 500 * time.Millisecond, Away: 2 * time.Second,
		Subscriptions: []rawmqtt.Subscription{rawmqtt.Sub("t/#", byte(w.IntN(3)))},
	}, stays)
	p.load = w.load
}

// defineHistory runs before the first client connects.
func (c *cluster) defineHistory() error {
	if c.plan.historyBytes == 0 {
		return nil
	}
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	for _, item := range []*logpb.Item{
		{Kind: &logpb.Item_SettingPut{SettingPut: &logpb.SettingPut{Key: "devices.max_bytes", Value: "256KiB"}}},
		{Kind: &logpb.Item_HistoryPut{HistoryPut: &logpb.HistoryPut{Name: historyName, Filters: recordedFilters(), MaxBytes: c.plan.historyBytes, Receipts: true}}},
	} {
		if err := c.node(nodes()[0]).cluster.Propose(ctx, item); err != nil {
			return err
		}
	}
	for _, filter := range recordedFilters() {
		c.rec.RecordHistory(filter)
	}
	return await(patience, c.ready)
}

// receivers are the client IDs whose receipts are judged.
func (p *plan) receivers() (ids []string) {
	for _, s := range p.load.subscribers {
		ids = append(ids, s.Name)
	}
	return ids
}

// askReceiptsMeanwhile asks about recent messages during the faults, when answers are most likely premature.
func (p *process) askReceiptsMeanwhile() {
	clients := p.c.plan.receivers()
	for rest(p.ctx, time.Second+rand.N(2*time.Second)) {
		ctx, cancel := context.WithTimeout(p.ctx, time.Second)
		_ = p.askReceipts(ctx, clients[rand.IntN(len(clients))], time.Now().Add(-2*time.Second).UnixMilli()) // there may be no leader
		cancel()
	}
}

func (p *process) askReceipts(ctx context.Context, client string, since int64) error {
	asked := p.c.rec.Inspect(p.name)
	if err := p.barrier(ctx); err != nil {
		return err
	}
	for q := (receipts.Query{Client: client, Topic: "#", Since: since, Limit: 1000}); ; {
		page, err := p.receipts.Answer(ctx, q)
		if err != nil || p.dead.Load() {
			return err
		}
		for _, r := range page.Receipts {
			asked.Answered(client, offsetOf(r.Time, fsm.Offset{Pos: r.Pos}), transcript.Answer(r.Answer), string(r.Reason))
		}
		if q.After = page.Next; q.After == 0 {
			return nil
		}
	}
}

// barrier returns when the node has applied everything that was acknowledged before.
func (p *process) barrier(ctx context.Context) error {
	return p.cluster.Propose(ctx, &logpb.Item{Kind: &logpb.Item_Progress{Progress: &logpb.Progress{}}})
}

func offsetOf(millis int64, at fsm.Offset) transcript.Offset {
	return transcript.Offset{Millis: millis, Pos: transcript.PositionAt(at.Pos.Index(), at.Pos.Item())}
}

// readHistories reads the whole history on every node, after one of them has lost its files.
func (c *cluster) readHistories() error {
	if c.plan.historyBytes == 0 {
		return nil
	}
	if err := await(patience, c.sealed); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	var errs []error
	for i := range nodes() {
		// The others come first, so that they have fetched whatever only the last one had.
		p := c.node(nodes()[(c.plan.seed+uint64(i))%uint64(len(nodes()))])
		if i == len(nodes())-1 {
			errs = append(errs, p.loseSegments())
		}
		errs = append(errs, p.readHistory(ctx))
	}
	time.Sleep(time.Second) // for readers that have waited for a segment
	return errors.Join(errs...)
}

// sealed returns an error unless every node has every segment in a file.
func (c *cluster) sealed() error {
	if err := c.ready(); err != nil {
		return err
	}
	for _, n := range nodes() {
		p := c.node(n)
		all := p.store.Catalogue()
		count := 0
		for _, stream := range all.Streams {
			count += len(stream.Segments)
		}
		if have := p.history.Status().Segments; len(all.Closed()) > 0 || have != count {
			return fmt.Errorf("%s has files of %d of %d segments, and %d are not sealed", n, have, count, len(all.Closed()))
		}
	}
	return nil
}

// hasSegment returns an error if the plan has a history that has not sealed any messages yet.
func (c *cluster) hasSegment() error {
	if c.plan.historyBytes == 0 {
		return nil
	}
	if stream := c.messages(); len(stream.Segments) == 0 || stream.Segments[0].State != fsm.SegmentSealed {
		return errors.New("the history has no sealed segment")
	}
	return nil
}

func (c *cluster) messages() *fsm.Stream {
	all := c.node(nodes()[0]).store.Catalogue()
	return all.Stream(all.History(historyName).Messages)
}

func (p *process) loseSegments() error {
	p.c.note("%s loses its history segments", p.name)
	names, err := p.disk.fs.List(historyDir)
	for _, name := range names {
		err = errors.Join(err, p.disk.fs.Remove(path.Join(historyDir, name)))
	}
	return err
}

func (p *process) readHistory(ctx context.Context) error {
	asked := p.c.rec.Inspect(p.name)
	if err := p.barrier(ctx); err != nil {
		return err
	}
	var broken error
	// With a start, a trim is reported as a gap.
	q := fsm.StreamQuery{Streams: []fsm.StreamID{p.store.Catalogue().History(historyName).Messages}, Since: 1}
	_, gap, err := p.history.Scan(ctx, q, func(r fsm.StreamRecord) bool {
		m, err := fsm.DecodeMessage(r.Record)
		if broken = err; err == nil {
			asked.Stored(offsetOf(r.Time, r.Offset), r.Gap, r.Topic, m.Payload)
		}
		return err == nil
	})
	if err = errors.Join(err, broken); err != nil {
		return fmt.Errorf("read the history on %s: %w", p.name, err)
	}
	asked.StoredAll(gap.Found)
	return nil
}

// askAboutClients reads receipts and timelines when all clients have left.
func (c *cluster) askAboutClients() error {
	if c.plan.historyBytes == 0 {
		return nil
	}
	if err := await(patience, c.sealed); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	var errs []error
	clients := c.plan.receivers()
	if len(c.plan.load.devices) > 0 {
		clients = append(clients, "last-"+nodes()[0]) // it has received retained messages
	}
	for i, client := range clients {
		errs = append(errs, c.node(nodes()[i%len(nodes())]).askReceipts(ctx, client, 0))
	}
	for _, d := range c.plan.load.devices {
		clients = append(clients, d.Name)
	}
	for _, client := range clients {
		for _, n := range nodes() {
			errs = append(errs, c.node(n).readTimeline(ctx, client))
		}
	}
	return errors.Join(errs...)
}

func (p *process) readTimeline(ctx context.Context, client string) error {
	asked := p.c.rec.Inspect(p.name)
	var entries []transcript.TimelineEntry
	var broken error
	_, _, err := p.history.Scan(ctx, fsm.StreamQuery{Streams: []fsm.StreamID{fsm.DeviceStream}, Topic: client}, func(r fsm.StreamRecord) bool {
		e := new(logpb.DeviceEvent)
		broken = proto.Unmarshal(r.Body, e)
		entries = append(entries, transcript.TimelineEntry{
			Text: fmt.Sprint(r.Offset, " ", r.Time, " ", e), Connect: fsm.DeviceEventKind(e.Kind) == fsm.DeviceConnected,
		})
		return broken == nil
	})
	asked.Timeline(client, entries)
	return errors.Join(err, broken)
}

// demandHistory adds to the judge's options what a plan with a history must show.
func (p *plan) demandHistory(o judge.Options) judge.Options {
	if p.historyBytes > 0 {
		o.MinStored, o.MinReplayed, o.MinYes, o.MinNo, o.MinTimelines = 4*len(nodes()), 4, 1, 1, len(nodes())
		o.Faultless = p.faultless
	}
	return o
}

// TestHistoryWithoutFaults runs long enough for trims, and allows no receipt to be unknown.
func TestHistoryWithoutFaults(t *testing.T) {
	chosen := seeds(t)
	for _, seed := range chosen[:(len(chosen)+9)/10] {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			t.Parallel()
			p := newPlan(seed)
			if p.historyBytes == 0 {
				p.withHistory(rand.New(rand.NewPCG(p.seed, 5)))
			}
			for i := range p.load.publishers {
				pub := &p.load.publishers[i]
				pub.Size, pub.Rate, pub.Noise = 300, 25, true
			}
			p.faultless, p.historyBytes = true, fsm.MinHistoryBytes
			p.steps = []step{{text: "wait for a trim", do: func(c *cluster) {
				if err := await(time.Minute, c.trimmed); err != nil {
					c.fail("%v", err)
				}
				time.Sleep(2 * time.Second)
			}}}
			o := play(t, p)
			if t.Log(o); o.history.Trimmed != len(nodes()) {
				t.Errorf("%d nodes report that the history was trimmed", o.history.Trimmed)
			}
		})
	}
}

func (c *cluster) trimmed() error {
	if c.messages().Trimmed.IsZero() {
		return errors.New("the history is not trimmed")
	}
	return nil
}
