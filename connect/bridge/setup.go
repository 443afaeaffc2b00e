package bridge

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/mqcluster/mqcluster/broker/codec"
	"github.com/mqcluster/mqcluster/broker/peer"
	"github.com/mqcluster/mqcluster/connect/spec"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/session"
)

// setUp brings the session at the other broker in line with the rules, before any message of
// QoS 1 or 2 goes there. problem is what it refused; the rest works all the same.
func (r *Relay) setUp(ctx context.Context) (problem, err error) {
	was, subs := r.Known(), r.Spec.Subscriptions(spec.In)
	now := &logpb.Remote{Cluster: r.link.cluster}
	for _, s := range subs {
		now.Filters = append(now.Filters, s.Filter)
	}
	if was == nil && r.link.Present {
		if err := r.freeIDs(ctx); err != nil {
			return nil, err
		}
	}
	for _, filter := range was.GetFilters() {
		if slices.Contains(now.Filters, filter) {
			continue
		}
		if _, err := r.await(ctx, codec.TypeUnsuback, r.link.Unsubscribe(r.door.SpareID, filter)); err != nil {
			return nil, err
		}
	}
	if was == nil || !proto.Equal(was, now) {
		if err := r.Remember(ctx, now); err != nil {
			return nil, err
		}
	}
	// Each time: a session that is present may be one that was cut off before its SUBSCRIBE.
	for _, s := range subs {
		answer, err := r.await(ctx, codec.TypeSuback, r.link.Subscribe(r.door.SpareID, s))
		if err != nil {
			return nil, err
		}
		if qos, err := peer.Granted(answer); err != nil {
			problem = fmt.Errorf("the other broker does not let it subscribe to %s: %w", s.Filter, err)
		} else if qos < s.QoS {
			problem = fmt.Errorf("the other broker grants QoS %d for %s, not %d", qos, s.Filter, s.QoS)
		}
	}
	// A broker that hangs up after this has a reason in what comes next.
	_, err = r.await(ctx, codec.TypePingresp, r.ping())
	return problem, err
}

// freeIDs releases every packet id in a session that another bridge has left, such as an imported
// or a removed one. An id that is still in use there would swallow a new message of QoS 2, and a
// clean start would lose what waits.
func (r *Relay) freeIDs(ctx context.Context) error {
	if !slices.ContainsFunc(r.Spec.Subscriptions(spec.Out), func(s session.Subscription) bool { return s.QoS == 2 }) {
		return nil
	}
	const step = 255 // brokers bound the answers that wait for a client
	for id := 0; id < math.MaxUint16; {
		var b []byte
		for range step {
			id++
			b = codec.AppendAck(b, r.link.Version, codec.TypePubrel, uint16(id), 0)
		}
		if err := r.link.Write(b); err != nil {
			return err
		}
		for int(r.freed.Load()) < id {
			if _, err := r.await(ctx, codec.TypePingresp, r.ping()); err != nil {
				return err
			}
		}
	}
	return nil
}

// await returns the answer to a packet, unless sending it has failed.
func (r *Relay) await(ctx context.Context, kind byte, sent error) ([]byte, error) {
	for sent == nil {
		select {
		case <-ctx.Done():
			return nil, context.Cause(ctx)
		case <-time.After(time.Minute):
			return nil, errors.New("the other broker does not answer")
		case frame := <-r.answers:
			if codec.FrameType(frame) == kind {
				return frame, nil
			}
		}
	}
	return nil, r.remote.broke(sent)
}

// answered passes a packet to setUp, which asks one thing at a time. Later ones are PINGRESP.
func (r *Relay) answered(frame []byte) {
	select {
	case r.answers <- frame:
	default:
	}
}
