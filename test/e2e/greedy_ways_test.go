//go:build linux

package e2e

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"strings"
	"time"

	"github.com/mqcluster/mqcluster/test/harness"
	"github.com/mqcluster/mqcluster/test/support/rawmqtt"
)

// flood writes the same bytes until ctx ends, times is reached, or nobody takes them.
func (p *greedyPeer) flood(ctx context.Context, raw *rawmqtt.Client, what []byte, times int) {
	for range times {
		if ctx.Err() != nil || raw.Send(what) != nil {
			return
		}
	}
}

// publishAll publishes n messages of QoS 1 or more, as fast as they are taken, and reads
// the acknowledgements.
func (p *greedyPeer) publishAll(ctx context.Context, raw *rawmqtt.Client, n int, message func(i int) rawmqtt.Publish) {
	acked := make(chan struct{})
	go func() {
		defer close(acked)
		for got := 0; got < n; {
			a, err := raw.Read(p.For)
			if err != nil {
				return
			}
			if a.Type == rawmqtt.PUBACK || a.Type == rawmqtt.PUBREC {
				got++
				if a.Reason < 0x80 {
					p.did("messages accepted")
				} else {
					p.did(fmt.Sprintf("messages refused with 0x%02x", a.Reason))
				}
			}
		}
	}()
	for i := range n {
		m := message(i)
		m.ID = uint16(i%60000 + 1)
		if ctx.Err() != nil || raw.Publish(m) != nil {
			break
		}
		p.did("messages sent")
	}
	select {
	case <-acked:
	case <-ctx.Done():
	}
}

func pagesNotRead(ctx context.Context, p *greedyPeer) error {
	raw, err := p.connect(ctx, harness.Clean("greedy-retains"))
	if err != nil {
		return err
	}
	p.publishAll(ctx, raw, 1000, func(i int) rawmqtt.Publish {
		return rawmqtt.Publish{Topic: fmt.Sprintf("greedy/page/%d", i), QoS: 1, Retain: true, Payload: harness.MegabytePayload[:2000]}
	})
	asks := bytes.Repeat(p.request("GET", "/v1/retained?limit=1000", ""), 50)
	p.each(ctx, 256, func(int) {
		if conn, err := p.dialTLS(ctx, p.API); err == nil {
			_, _ = conn.Write(asks)
		}
	})
	return nil
}

func metricsNotRead(ctx context.Context, p *greedyPeer) error {
	asks := bytes.Repeat(p.request("GET", "/metrics", ""), 200)
	p.each(ctx, 256, func(int) {
		if conn, err := p.dial(ctx, p.Health); err == nil {
			_, _ = conn.Write(asks)
		}
	})
	return nil
}

// healthIdle opens connections that say nothing, and others for those that are closed.
func healthIdle(ctx context.Context, p *greedyPeer) error {
	p.each(ctx, 1000, func(int) {
		for range 10 {
			conn, err := p.dial(ctx, p.Health)
			if err != nil {
				return
			}
			_, _ = conn.Read(make([]byte, 1))
			conn.Close()
			time.Sleep(100 * time.Millisecond)
		}
	})
	return nil
}

// absent makes a session that has subscribed and is not there.
func (p *greedyPeer) absent(ctx context.Context, id string, subs ...rawmqtt.Subscription) error {
	raw, err := p.connect(ctx, harness.Persistent(id, 3600))
	if err != nil {
		return err
	}
	if _, err := raw.Subscribe(1, subs...); err != nil {
		return err
	}
	return raw.Disconnect(0)
}

func megabytesForAbsent(ctx context.Context, p *greedyPeer) error {
	if err := p.absent(ctx, "greedy-absent", rawmqtt.Sub("greedy/absent", 1)); err != nil {
		return err
	}
	p.each(ctx, 3, func(i int) {
		if raw, err := p.connect(ctx, harness.Clean(fmt.Sprint("greedy-", i))); err == nil {
			p.publishAll(ctx, raw, 100, func(int) rawmqtt.Publish {
				return rawmqtt.Publish{Topic: "greedy/absent", QoS: 1, Payload: harness.MegabytePayload}
			})
		}
	})
	return nil
}

func longFilters(ctx context.Context, p *greedyPeer) error {
	const filters, together = 1000, 17 // as many as a packet has room for
	tail := strings.Repeat("f", 60_000)
	p.each(ctx, 3, func(s int) {
		raw, err := p.connect(ctx, harness.Persistent(fmt.Sprint("greedy-", s), 3600))
		for i := 0; err == nil && i < filters && ctx.Err() == nil; i += together {
			var subs []rawmqtt.Subscription
			for j := i; j < min(i+together, filters); j++ {
				subs = append(subs, rawmqtt.Sub(fmt.Sprintf("greedy/%d/%d/%s", s, j, tail), 1))
			}
			var ack *rawmqtt.Packet
			if ack, err = raw.Subscribe(uint16(i+1), subs...); err == nil {
				for _, r := range ack.Reasons {
					p.did(fmt.Sprintf("filters answered 0x%02x", r))
				}
			}
		}
	})
	return nil
}

// scramSilent begins logins and says no more, as many as it may and then again.
func scramSilent(ctx context.Context, p *greedyPeer) error {
	o := harness.Clean("greedy-scram")
	o.Version = 5
	o.Properties = append(o.Properties, rawmqtt.Text(rawmqtt.AuthMethod, "SCRAM-SHA-256"), rawmqtt.Text(rawmqtt.AuthData, "n,,n=greedy,r=nonce"))
	begin := o.Packet()
	p.each(ctx, 1500, func(int) {
		for range 10 {
			conn, err := p.dialTLS(ctx, p.TLS)
			if err != nil {
				continue
			}
			raw := rawmqtt.New(conn, 5)
			if raw.Send(begin) != nil {
				continue
			}
			if a, err := raw.Read(p.For); err == nil && a.Type == rawmqtt.AUTH {
				p.did("exchanges begun")
			}
			_, _ = raw.AwaitClose(time.Minute)
		}
	})
	return nil
}

// ruleTests has rules tested and does not wait for what comes of it.
func ruleTests(ctx context.Context, p *greedyPeer) error {
	type object = map[string]any
	var cases []object
	for i := range 490 { // with the rules about as much as one test may be
		cases = append(cases, object{"user": "greedy", "action": "publish", "topic": fmt.Sprintf("no/%d", i), "allowed": false})
	}
	var rules []string
	for i := range 100_000 {
		rules = append(rules, fmt.Sprintf("allow both x/%d", i))
	}
	body, err := json.Marshal(object{"cases": cases, "rules": []object{{"subject": "user:greedy", "rules": rules}}})
	if err != nil {
		return err
	}
	ask := p.request("POST", "/v1/acl/test", string(body))
	p.each(ctx, 16, func(int) {
		for ctx.Err() == nil {
			conn, err := p.dialTLS(ctx, p.API)
			if err != nil {
				continue
			}
			if _, err := conn.Write(ask); err == nil {
				p.did("tests asked for")
			}
			_ = conn.SetReadDeadline(time.Now().Add(300 * time.Millisecond))
			answer := make([]byte, 12)
			if n, _ := conn.Read(answer); n > 0 {
				p.did("answers " + string(answer[:n]))
			}
			conn.Close()
		}
	})
	return nil
}

func lastByteMissing(ctx context.Context, p *greedyPeer) error {
	packet := rawmqtt.Publish{Topic: "greedy/part", QoS: 1, ID: 1, Payload: harness.MegabytePayload}.Packet(5)
	p.each(ctx, 500, func(i int) {
		if raw, err := p.connect(ctx, harness.Clean(fmt.Sprint("greedy-", i))); err == nil && raw.Send(packet[:len(packet)-1]) == nil {
			p.did("packets but for a byte")
		}
	})
	return nil
}

func fatWills(ctx context.Context, p *greedyPeer) error {
	return connectWithWills(ctx, p, 16, string(harness.MegabytePayload[:60_000]))
}

func subscribersNotReading(ctx context.Context, p *greedyPeer) error {
	const subscribers = 200
	p.each(ctx, subscribers, func(i int) {
		if raw, err := p.connect(ctx, harness.Clean(fmt.Sprint("greedy-sub-", i))); err == nil {
			_, _ = raw.Subscribe(1, rawmqtt.Sub(fmt.Sprint("greedy/slow/", i), 1))
		}
	})
	p.each(ctx, 4, func(i int) {
		raw, err := p.connect(ctx, harness.Clean(fmt.Sprint("greedy-pub-", i)))
		for j := i; err == nil && ctx.Err() == nil; j += 4 {
			err = raw.Publish(rawmqtt.Publish{Topic: fmt.Sprint("greedy/slow/", j%subscribers), Payload: harness.MegabytePayload[:100_000]})
			p.did("messages of 100 kB")
		}
	})
	return nil
}

// imagesNotRead sends each of many clean sessions large messages of its own, at QoS 0 and 1.
func imagesNotRead(ctx context.Context, p *greedyPeer) error {
	const subscribers = 200
	image := bytes.Repeat(harness.MegabytePayload, 4)
	p.each(ctx, subscribers, func(i int) {
		if raw, err := p.connect(ctx, harness.Clean(fmt.Sprint("greedy-sub-", i))); err == nil {
			_, _ = raw.Subscribe(1, rawmqtt.Sub(fmt.Sprint("greedy/image/", i), 1))
		}
	})
	p.each(ctx, 2, func(qos int) {
		raw, err := p.connect(ctx, harness.Clean(fmt.Sprint("greedy-pub-", qos)))
		for j := 0; err == nil && ctx.Err() == nil; j++ {
			// Three each, because the kernel takes about one.
			_, err = raw.PublishAcked(rawmqtt.Publish{Topic: fmt.Sprint("greedy/image/", j/3%subscribers), QoS: byte(qos), ID: 1, Payload: image})
			p.did("messages of 4 MB")
		}
	})
	return nil
}

func neverReleased(ctx context.Context, p *greedyPeer) error {
	if err := p.absent(ctx, "greedy-absent", rawmqtt.Sub("greedy/held", 2)); err != nil {
		return err
	}
	p.each(ctx, 4, func(i int) {
		if raw, err := p.connect(ctx, harness.Persistent(fmt.Sprint("greedy-", i), 3600)); err == nil {
			p.publishAll(ctx, raw, 100, func(int) rawmqtt.Publish {
				return rawmqtt.Publish{Topic: "greedy/held", QoS: 2, Payload: harness.MegabytePayload}
			})
		}
	})
	return nil
}

// longClientIDs makes sessions with long names, and then asks for lists of them.
func longClientIDs(ctx context.Context, p *greedyPeer) error {
	tail := strings.Repeat("i", 60_000)
	p.each(ctx, 10, func(c int) {
		for i := range 100 {
			if ctx.Err() != nil {
				return
			}
			if raw, err := p.connect(ctx, harness.Persistent(fmt.Sprintf("%d-%d-%s", c, i, tail), 3600)); err == nil {
				_, _ = raw.Subscribe(1, rawmqtt.Sub("greedy/ids", 1))
			}
		}
	})
	p.each(ctx, 16, func(i int) {
		path := []string{"/v1/sessions?limit=1000", "/v1/clients?limit=1000", "/v1/devices?limit=1000", "/v1/top"}[i%4]
		if conn, err := p.dialTLS(ctx, p.API); err == nil {
			_, _ = conn.Write(bytes.Repeat(p.request("GET", path, ""), 20))
		}
	})
	return nil
}
