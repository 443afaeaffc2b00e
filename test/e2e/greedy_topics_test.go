//go:build linux

package e2e

import (
	"bytes"
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/mqcluster/mqcluster/test/harness"
	"github.com/mqcluster/mqcluster/test/support/rawmqtt"
)

// Ways to take too much with topics, filters and messages.

// publishBatches publishes messages of QoS 1 in batches, each once the one before is
// acknowledged: as fast as it goes, and within the Receive Maximum.
func (p *greedyPeer) publishBatches(ctx context.Context, raw *rawmqtt.Client, batches int, message func(i int) rawmqtt.Publish) {
	const together = 500
	for b := 0; b < batches && ctx.Err() == nil; b++ {
		var out []byte
		for i := range together {
			m := message(b*together + i)
			m.QoS, m.ID = 1, uint16(i+1)
			out = append(out, m.Packet(5)...)
		}
		if raw.Send(out) != nil {
			return
		}
		for range together {
			if _, err := raw.Await(rawmqtt.PUBACK, 0); err != nil {
				return
			}
		}
		p.did("batches of 500 messages")
	}
}

func smallPublishes(ctx context.Context, p *greedyPeer) error {
	p.each(ctx, 50, func(i int) {
		if raw, err := p.connect(ctx, harness.Clean(fmt.Sprint("greedy-", i))); err == nil {
			p.publishBatches(ctx, raw, 1e6, func(int) rawmqtt.Publish {
				return rawmqtt.Publish{Topic: "greedy/small", Payload: []byte("small")}
			})
		}
	})
	return nil
}

func distinctTopics(ctx context.Context, p *greedyPeer) error {
	tail := strings.Repeat("t", 980)
	p.each(ctx, 10, func(c int) {
		raw, err := p.connect(ctx, harness.Clean(fmt.Sprint("greedy-", c)))
		for i := 0; err == nil && i < 20_000 && ctx.Err() == nil; i += 100 {
			var out []byte
			for j := range 100 {
				out = append(out, rawmqtt.Publish{Topic: fmt.Sprintf("greedy/%d/%d/%s", c, i+j, tail)}.Packet(5)...)
			}
			err = raw.Send(out)
			p.did("hundreds of topics")
		}
	})
	return nil
}

// longAliases has the node remember as many topics as it may be told to, as long as they
// may be.
func longAliases(ctx context.Context, p *greedyPeer) error {
	tail := strings.Repeat("a", 65_000)
	p.each(ctx, 200, func(c int) {
		raw, err := p.connect(ctx, harness.Clean(fmt.Sprint("greedy-", c)))
		for i := 1; err == nil && i <= 64 && ctx.Err() == nil; i++ {
			err = raw.Publish(rawmqtt.Publish{
				Topic: fmt.Sprintf("greedy/%d/%d/%s", c, i, tail), Properties: []rawmqtt.Property{rawmqtt.Int(rawmqtt.TopicAlias, uint32(i))},
			})
			p.did("aliases")
		}
	})
	return nil
}

func longRetained(ctx context.Context, p *greedyPeer) error {
	tail := strings.Repeat("r", 1500)
	p.each(ctx, 10, func(c int) {
		if raw, err := p.connect(ctx, harness.Clean(fmt.Sprint("greedy-", c))); err == nil {
			p.publishBatches(ctx, raw, 10, func(i int) rawmqtt.Publish {
				return rawmqtt.Publish{Topic: fmt.Sprintf("greedy/%d/%d/%s", c, i, tail), Retain: true, Payload: []byte("r")}
			})
		}
	})
	return nil
}

func subscribeFast(ctx context.Context, p *greedyPeer) error {
	p.each(ctx, 50, func(i int) {
		raw, err := p.connect(ctx, harness.Clean(fmt.Sprint("greedy-", i)))
		filter := fmt.Sprint("greedy/+/", i)
		for err == nil && ctx.Err() == nil {
			if _, err = raw.Subscribe(1, rawmqtt.Sub(filter, 1)); err == nil {
				_, err = raw.Unsubscribe(2, filter)
			}
			p.did("subscriptions made and ended")
		}
	})
	return nil
}

// retainedAgain asks for all retained messages again and again, and reads them.
func retainedAgain(ctx context.Context, p *greedyPeer) error {
	raw, err := p.connect(ctx, harness.Clean("greedy-retains"))
	if err != nil {
		return err
	}
	p.publishBatches(ctx, raw, 10, func(i int) rawmqtt.Publish {
		return rawmqtt.Publish{Topic: fmt.Sprint("greedy/kept/", i), Retain: true, Payload: harness.MegabytePayload[:1000]}
	})
	p.each(ctx, 50, func(i int) {
		raw, err := p.connect(ctx, harness.Clean(fmt.Sprint("greedy-", i)))
		if err != nil {
			return
		}
		go func() {
			for ask := rawmqtt.SubscribePacket(5, 1, nil, rawmqtt.Sub("greedy/#", 0)); raw.Send(ask) == nil; {
				time.Sleep(10 * time.Millisecond)
			}
		}()
		read := make([]byte, 1<<16)
		for ctx.Err() == nil {
			if _, err := raw.Conn.Read(read); err != nil {
				p.did("clients cut later")
				return
			}
		}
	})
	return nil
}

// retainedInVain has all retained messages looked through for filters that match none.
func retainedInVain(ctx context.Context, p *greedyPeer) error {
	raw, err := p.connect(ctx, harness.Clean("greedy-retains"))
	if err != nil {
		return err
	}
	p.publishBatches(ctx, raw, 20, func(i int) rawmqtt.Publish {
		return rawmqtt.Publish{Topic: fmt.Sprintf("greedy/%d/kept", i), Retain: true, Payload: []byte("r")}
	})
	var subs []rawmqtt.Subscription
	for i := range 1000 {
		subs = append(subs, rawmqtt.Sub(fmt.Sprint("greedy/+/none", i), 0))
	}
	p.each(ctx, 20, func(i int) {
		if raw, err := p.connect(ctx, harness.Clean(fmt.Sprint("greedy-", i))); err == nil {
			if _, err := raw.Subscribe(1, subs...); err == nil {
				p.did("clients with 1000 filters")
			}
		}
	})
	return nil
}

// manyFilters sends filters by the thousand, of which a session may have a few.
func manyFilters(ctx context.Context, p *greedyPeer) error {
	var subs []rawmqtt.Subscription
	for i := range 16_000 {
		subs = append(subs, rawmqtt.Sub(fmt.Sprint("greedy/+/", i), 1))
	}
	packet := rawmqtt.SubscribePacket(5, 1, nil, subs...)
	p.each(ctx, 20, func(i int) {
		raw, err := p.connect(ctx, harness.Clean(fmt.Sprint("greedy-", i)))
		for err == nil && ctx.Err() == nil {
			if err = raw.Send(packet); err == nil {
				_, err = raw.Await(rawmqtt.SUBACK, 1)
				p.did("packets of 16,000 filters")
			}
		}
	})
	return nil
}

// paddedSubscribes makes small subscriptions with packets as large as they may be, of which
// nothing else is to stay.
func paddedSubscribes(ctx context.Context, p *greedyPeer) error {
	var padding []rawmqtt.Property
	for range 15 {
		padding = append(padding, rawmqtt.User("p", strings.Repeat("p", 60_000)))
	}
	p.each(ctx, 3, func(c int) {
		raw, err := p.connect(ctx, harness.Clean(fmt.Sprint("greedy-", c)))
		for i := 0; err == nil && i < 300 && ctx.Err() == nil; i++ {
			if err = raw.Send(rawmqtt.SubscribePacket(5, 1, padding, rawmqtt.Sub(fmt.Sprintf("greedy/%d/%d", c, i), 0))); err == nil {
				_, err = raw.Await(rawmqtt.SUBACK, 1)
				p.did("subscriptions")
			}
		}
	})
	return nil
}

// topicsCounted has long topics counted for somebody who looks at the busiest ones.
func topicsCounted(ctx context.Context, p *greedyPeer) error {
	go p.asks(ctx, 1, "https://"+p.API, "/v1/top")
	tail := strings.Repeat("t", 60_000)
	p.again(ctx, 10, func(c, round int) error {
		raw, err := p.connect(ctx, harness.Clean(fmt.Sprint("greedy-", c)))
		for i := 0; err == nil && ctx.Err() == nil; i++ {
			err = raw.Publish(rawmqtt.Publish{Topic: fmt.Sprintf("greedy/%d/%d/%d/%s", c, round, i, tail)})
			p.did("topics")
		}
		return err
	})
	return nil
}

// manyGroups has each message go to thousands of groups.
func manyGroups(ctx context.Context, p *greedyPeer) error {
	p.each(ctx, 20, func(c int) {
		raw, err := p.connect(ctx, harness.Clean(fmt.Sprint("greedy-", c)))
		if err != nil {
			return
		}
		var subs []rawmqtt.Subscription
		for i := range 1000 {
			subs = append(subs, rawmqtt.Sub(fmt.Sprintf("$share/%d-%d/greedy/shared", c, i), 1))
		}
		if _, err := raw.Subscribe(1, subs...); err == nil {
			p.did("clients with 1000 groups")
		}
		raw.AutoAck = true
		go func() {
			for err == nil {
				_, err = raw.Read(p.For)
			}
		}()
	})
	if raw, err := p.connect(ctx, harness.Clean("greedy-pub")); err == nil {
		p.publishAll(ctx, raw, 1000, func(int) rawmqtt.Publish {
			return rawmqtt.Publish{Topic: "greedy/shared", QoS: 1, Payload: harness.MegabytePayload[:1000]}
		})
	}
	return nil
}

// manyWildcards has thousands of filters that each topic has to be compared with.
func manyWildcards(ctx context.Context, p *greedyPeer) error {
	const levels = 14
	p.each(ctx, 16, func(c int) {
		raw, err := p.connect(ctx, harness.Clean(fmt.Sprint("greedy-", c)))
		if err != nil {
			return
		}
		var subs []rawmqtt.Subscription
		for i := range 1000 {
			filter := "greedy"
			for bit := range levels {
				filter += []string{"/+", "/a"}[(c*1000+i)>>bit&1]
			}
			subs = append(subs, rawmqtt.Sub(filter+"/end", 0))
		}
		if _, err := raw.Subscribe(1, subs...); err == nil {
			p.did("clients with 1000 filters")
		}
	})
	p.each(ctx, 10, func(c int) {
		raw, err := p.connect(ctx, harness.Clean(fmt.Sprint("greedy-pub-", c)))
		if err != nil {
			return
		}
		p.publishBatches(ctx, raw, 1e6, func(i int) rawmqtt.Publish {
			// Another topic each time, which no cache has.
			return rawmqtt.Publish{Topic: fmt.Sprint("greedy", strings.Repeat("/a", levels), "/", c, "-", i)}
		})
	})
	return nil
}

// hugeProperties has messages without a payload wait whose properties are large.
func hugeProperties(ctx context.Context, p *greedyPeer) error {
	if err := p.absent(ctx, "greedy-absent", rawmqtt.Sub("greedy/absent", 1)); err != nil {
		return err
	}
	var properties []rawmqtt.Property
	for range 4 {
		properties = append(properties, rawmqtt.User("p", strings.Repeat("p", 60_000)))
	}
	p.each(ctx, 10, func(i int) {
		if raw, err := p.connect(ctx, harness.Clean(fmt.Sprint("greedy-", i))); err == nil {
			p.publishAll(ctx, raw, 200, func(int) rawmqtt.Publish {
				return rawmqtt.Publish{Topic: "greedy/absent", QoS: 1, Properties: properties}
			})
		}
	})
	return nil
}

// pingsNotRead asks for answers and reads none of them.
func pingsNotRead(ctx context.Context, p *greedyPeer) error {
	pings := bytes.Repeat([]byte{rawmqtt.PINGREQ << 4, 0}, 50_000)
	p.each(ctx, 100, func(i int) {
		if raw, err := p.connect(ctx, harness.Clean(fmt.Sprint("greedy-", i))); err == nil {
			p.flood(ctx, raw, pings, 1e6)
		}
	})
	return nil
}

// neverAcknowledged has messages sent to sessions that read and acknowledge none.
func neverAcknowledged(ctx context.Context, p *greedyPeer) error {
	p.each(ctx, 100, func(i int) {
		raw, err := p.connect(ctx, harness.Persistent(fmt.Sprint("greedy-", i), 3600))
		if err != nil {
			return
		}
		_, _ = raw.Subscribe(1, rawmqtt.Sub("greedy/unacked", 1))
		go func() {
			for err == nil {
				_, err = raw.Read(time.Minute)
			}
		}()
	})
	if raw, err := p.connect(ctx, harness.Clean("greedy-pub")); err == nil {
		p.publishAll(ctx, raw, 1000, func(int) rawmqtt.Publish {
			return rawmqtt.Publish{Topic: "greedy/unacked", QoS: 1, Payload: harness.MegabytePayload[:20_000]}
		})
	}
	return nil
}
