package sessionimport

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/mqtt/client"
	"github.com/mqcluster/mqcluster/mqtt/codec"
	"github.com/mqcluster/mqcluster/mqtt/topics"
)

const (
	// stablePeriod is how long a client's subscriptions must stay unchanged to count as complete.
	stablePeriod = 3 * time.Second
	// subscribeTimeout is how long a connected client has to subscribe.
	subscribeTimeout = 30 * time.Second
	// drainTimeout ends a drain that cannot finish, because the bridge is down or the queue grows too fast.
	drainTimeout = 10 * time.Minute
	// forwardTimeout is how long one attempt to finish waits for the bridge.
	forwardTimeout  = 5 * time.Second
	maxDepositBytes = 256 << 10
)

// drainer copies the messages of a session on the old broker into the client's session here.
type drainer struct {
	*job
	old        *client.LoginConn
	maxMessage int
	isTest     func(topic []byte) bool

	batch        []*logpb.Deposit
	batchBytes   int
	unreleased   map[uint16]bool // IDs of QoS 2 messages that are stored here and await PUBREL
	rounds       int
	maxRoundSize int // a lower bound for the old broker's in-flight window

	moved, denied, unstorable int
}

// run copies messages until the client has subscribed here, and then ends the session on the old broker. If a
// message or subscription might be lost, it leaves that session for the client's next login.
func (d *drainer) run(ctx context.Context) error {
	began := time.Now()
	changed, filters := began, []string(nil)
	for time.Since(began) < drainTimeout && d.t.OldBroker() != nil {
		gone := d.isClientGone() // Check this first, so that the session read below has all that the client did.
		s := d.t.Cluster.Session(d.Client)
		if s.GetEpoch() != d.epoch {
			break
		}
		if now := clientFilters(s); !slices.Equal(now, filters) {
			changed, filters = time.Now(), now
		}
		due := len(filters) > 0 && time.Since(changed) >= stablePeriod || time.Since(began) >= subscribeTimeout
		if gone {
			// A first connection that was lost may have made only some of its subscriptions.
			if due = len(filters) > 0 && (d.subscribed || d.Conn.EndedCleanly()); !due {
				break
			}
		}
		complete, err := d.catchUp(ctx, due)
		if err != nil {
			return err
		}
		if complete && d.denied+d.unstorable == 0 {
			d.logResult("imported a session from the old broker")
			err := d.endOldSession(ctx)
			d.finished = err == nil
			return err
		}
		if complete || gone {
			break
		}
		d.sleep(ctx, PollInterval)
	}
	d.logResult("a session remains on the old broker until the client's next login")
	_ = d.old.DisconnectAndWait(true) // The session is kept even if this fails.
	return nil
}

func (d *drainer) isClientGone() bool {
	select {
	case <-d.Conn.Done():
		return true
	default:
		return false
	}
}

func clientFilters(s *logpb.Session) (filters []string) {
	for _, n := range s.Subscriptions {
		if f := n.GetSubscription().GetFilter(); !fsm.IsDeposit(f) {
			filters = append(filters, f)
		}
	}
	return filters
}

func (d *drainer) endOldSession(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, loginTimeout)
	defer cancel()
	return d.old.EndSession(ctx)
}

func (d *drainer) logResult(text string) {
	log := d.t.Logger.Info
	if d.denied+d.unstorable > 0 {
		log = d.t.Logger.Warn
	}
	log(text, "client", d.Client, "messages", d.moved, "denied", d.denied, "too_large", d.unstorable)
}

// catchUp fetches the queued messages. If final is set, it reports whether the session here has every message
// that was published on either broker before the call.
func (d *drainer) catchUp(ctx context.Context, final bool) (complete bool, err error) {
	_, empty, err := d.fetchQueue(ctx)
	if empty {
		d.queueDone.fire()
	}
	if !empty || !final {
		return false, err
	}
	// Messages now arrive both directly and through the old broker. If the copy of the newest were missing, the
	// client would see an older one last. A topic that never pauses corrects that by itself.
	for range 3 {
		wait, cancel := context.WithTimeout(ctx, forwardTimeout)
		err := d.t.Cluster.AwaitForwarded(wait)
		cancel()
		if err != nil {
			return false, ctx.Err()
		}
		n, empty, err := d.fetchQueue(ctx)
		if !empty || n == 0 {
			return empty, err
		}
	}
	return true, nil
}

// fetchQueue calls fetchRound for up to about a second. The queue counts as empty when a round has filled
// less than half of the old broker's in-flight window.
func (d *drainer) fetchQueue(ctx context.Context) (packets int, empty bool, err error) {
	for began := time.Now(); !empty && time.Since(began) < time.Second; {
		n, err := d.fetchRound(ctx)
		if err != nil {
			return 0, false, err
		}
		// When it resumes a session, Mosquitto may send more than its window.
		if d.rounds++; d.rounds > 1 {
			d.maxRoundSize = min(max(d.maxRoundSize, n), receiveMaximum)
		}
		packets, empty = packets+n, n == 0 || n < d.maxRoundSize/2
	}
	return packets, empty, nil
}

// fetchRound pings the old broker, stores the messages that arrive before the PINGRESP, and only then
// acknowledges them. It returns the number of acknowledgements, that is, of in-flight slots that were used.
func (d *drainer) fetchRound(ctx context.Context) (n int, err error) {
	if err := d.old.Ping(); err != nil {
		return 0, err
	}
	var acks []byte
	for {
		frame, err := d.old.ReadPacket()
		if err != nil && !errors.Is(err, client.ErrTruncated) {
			return 0, err
		}
		var answer codec.AckPacket
		switch codec.FrameType(frame) {
		case codec.TypePublish:
			answer, err = d.addToBatch(ctx, frame, err != nil)
		case codec.TypePubrel:
			if answer, err = client.ParseAck(frame); err == nil && !d.unreleased[answer.PacketID] {
				d.Conn.SendPubrel(answer.PacketID) // The client received the message from the old broker, and awaits this.
			}
			delete(d.unreleased, answer.PacketID)
			answer.Type = codec.TypePubcomp
		case codec.TypeDisconnect:
			err = client.DisconnectReason(frame)
		case codec.TypePingresp:
			if err := d.storeBatch(ctx); err != nil {
				return 0, err
			}
			return n, d.old.Write(acks)
		}
		if err != nil {
			return 0, err
		}
		if answer.PacketID != 0 {
			n, acks = n+1, codec.AppendAck(acks, d.old.Version, answer.Type, answer.PacketID, 0)
		}
	}
}

// addToBatch adds the PUBLISH in frame to the batch, and returns its acknowledgement. That is zero for QoS 0,
// which is not imported, and for a denied or unstorable message, which therefore stays on the old broker.
func (d *drainer) addToBatch(ctx context.Context, frame []byte, truncated bool) (ack codec.AckPacket, err error) {
	var p codec.PublishPacket
	if err := codec.ParseServerPublish(frame, d.old.Version, &p); err != nil || p.QoS == 0 {
		return ack, err
	}
	topic := string(p.Topic)
	switch {
	case d.isTest(p.Topic): // It is acknowledged and dropped.
	case !d.Conn.MayReceive(topic):
		d.denied++
		return ack, nil
	case truncated || len(frame) > d.maxMessage || topics.ValidTopic(topic) != nil:
		d.unstorable++
		return ack, nil
	default:
		one := &logpb.Deposit{Topic: topic, Payload: p.Payload, Properties: p.Properties, Qos: uint32(p.QoS), Retain: p.Retain, Subscription: p.SubscriptionID}
		if p.QoS == 2 {
			d.unreleased[p.PacketID] = true
		}
		if p.HasExpiry {
			one.Expiry = &p.Expiry
		}
		if d.batch, d.batchBytes = append(d.batch, one), d.batchBytes+len(frame); d.batchBytes >= maxDepositBytes || len(d.batch) >= receiveMaximum {
			err = d.storeBatch(ctx)
		}
	}
	return codec.AckPacket{Type: codec.TypePuback + p.QoS - 1, PacketID: p.PacketID}, err
}

func (d *drainer) storeBatch(ctx context.Context) error {
	if len(d.batch) == 0 {
		return nil
	}
	if err := d.t.Cluster.Deposit(ctx, &logpb.SessionPut{Client: d.Client, Epoch: d.epoch, Deposits: d.batch}); err != nil {
		return err
	}
	d.moved += len(d.batch)
	d.batch, d.batchBytes = nil, 0
	return nil
}
