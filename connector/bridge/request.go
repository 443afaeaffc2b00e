package bridge

import (
	"context"
	"errors"
	"time"

	"github.com/mqcluster/mqcluster/internal/backoff"
	"github.com/mqcluster/mqcluster/internal/sockets"
	"github.com/mqcluster/mqcluster/mqtt/codec"
	"github.com/mqcluster/mqcluster/mqtt/session"
)

// A request must not cross the bridge after its deadline. Once it is in the socket, only a reset withdraws it, after which
// the next connection resends the other messages in flight. On a slow link that could repeat without end. So a request
// enters the socket only when everything before it has been sent, and is dropped if that takes too long.

// errRequestWithdrawn ends a connection. The local broker does not send the request again, because it has expired.
var errRequestWithdrawn = errors.New("the link to the remote broker was down at the deadline of a request: the connection was reset, so that the request cannot arrive later")

// unsentInterval is how often a waiting request checks whether the socket has sent everything.
const unsentInterval = 5 * time.Millisecond

// relayRequest writes out and then the request src, translated as m, to the remote broker.
func (r *Relay) relayRequest(ctx context.Context, out []byte, src inflightMessage, m *session.Message, o codec.PublishOptions) error {
	if err := r.remote.write(out); err != nil {
		return r.remote.wrapIOError(err)
	}
	deadline := time.UnixMilli(src.Deadline)
	for time.Now().Before(deadline) && sockets.HasUnsent(r.requests.Conn) {
		if !backoff.Sleep(ctx, unsentInterval) {
			return ctx.Err()
		}
	}
	left := time.Until(deadline)
	if left <= 0 {
		r.session.MarkExpired(o.PacketID)
		return r.local.ackDropped(src.QoS, o.PacketID)
	}
	if o.QoS > 0 {
		r.remote.inflight.add(o.PacketID, src)
	} else {
		r.OnForwarded(r.local.way, src.Topic)
	}
	o.Expiry = min(o.Expiry, uint32((left+time.Second-1)/time.Second))
	frame := codec.AppendPublish(nil, r.remote.Version, m, o)
	r.requests.Watch(len(frame), deadline)
	if err := r.remote.write(frame); err != nil {
		return r.remote.wrapIOError(err)
	}
	return nil
}
