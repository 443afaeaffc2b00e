package bridge

import (
	"context"
	"errors"
	"sync/atomic"
	"time"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/connector/spec"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/internal/iolock"
	"github.com/mqcluster/mqcluster/mqtt/client"
	"github.com/mqcluster/mqcluster/mqtt/codec"
	"github.com/mqcluster/mqcluster/mqtt/session"
)

// Migration is the extra state of the bridge of a live migration (mqcluster move). Such a bridge drops stale
// wills, can be flushed, sends test messages and compares the retained messages of both brokers.
type Migration struct {
	// IsStaleWill reports whether an incoming retained message is the will of a client connected here.
	IsStaleWill func(topic string, payload []byte) bool
	// Retained returns this cluster's retained message on a topic, or nil.
	Retained func(topic string) *session.Message
	// Sync blocks until this node has applied the messages that the old broker had queued for the bridge.
	Sync   func(context.Context) error
	Record TopicRecord

	relay    atomic.Pointer[Relay]    // nil while the bridge is down
	recorded atomic.Pointer[topicSet] // nil before the first connection
	repeated bool                     // An earlier start of a migration has copied retained messages.
}

// migrationConn is the per-connection state of a migration's bridge.
type migrationConn struct {
	ended <-chan struct{}
	// pongs counts the old broker's PINGRESPs that relayPingresp has passed through the local broker.
	pongs    atomic.Int64
	received atomic.Int64  // QoS 1 and 2 messages from the old broker
	lastID   atomic.Uint32 // packet ID of the last message sent to it

	testMu iolock.Mutex
	test   atomic.Pointer[liveTest]

	check    atomic.Pointer[api.Retained]
	checkDue chan struct{}
}

// beginMigration loads the topic record and returns the connection to use, which is usually l. If l has
// resumed an earlier migration's session, whose messages are stale, it ends that session and logs in again.
func (b *Bridge) beginMigration(ctx context.Context, l *remoteConn) (*remoteConn, error) {
	known := b.RemoteState() != nil
	if b.Migration.recorded.Load() == nil {
		if err := b.Migration.loadRecord(); err != nil {
			return nil, errors.Join(err, l.Close())
		}
		b.Migration.repeated = known || l.SessionPresent || len(*b.Migration.recorded.Load()) > 0
	}
	if known || !l.SessionPresent {
		return l, nil
	}
	_ = l.DisconnectAndWait(true) // The clean start that follows ends the session in any case.
	if err := b.EndSession(ctx); err != nil {
		return nil, err
	}
	return b.login(ctx, client.ConnectOptions{ClientID: b.clientID()})
}

func (m *Migration) loadRecord() error {
	set, err := m.Record.load()
	if err == nil {
		m.recorded.Store(&set)
	}
	return err
}

// IsRestored reports whether a migration's remote state comes from a backup, with no connection since. A
// restore clears the filters, of which a migration otherwise has at least one.
func IsRestored(remote *logpb.Remote) bool { return remote != nil && len(remote.Filters) == 0 }

var errDown = errors.New("the bridge is not connected to the old broker")

// currentRelay returns the bridge's connection, or errDown if it is down or m is nil.
func (m *Migration) currentRelay() (*Relay, error) {
	if m != nil {
		if r := m.relay.Load(); r != nil {
			return r, nil
		}
	}
	return nil, errDown
}

// Flush blocks until the messages that the old broker had queued for the bridge have been proposed to the
// Raft log. MQTT has no packet for that, but a broker answers PINGREQ after all that its window let it send.
func (m *Migration) Flush(ctx context.Context) error {
	r, err := m.currentRelay()
	if err != nil {
		return err
	}
	tick := time.Tick(2 * time.Millisecond)
	for {
		settled := r.mig.received.Load() - int64(r.local.inflight.count())
		ticket, err := r.ping()
		if err != nil {
			return err
		}
		for answered := false; !answered; answered = r.mig.pongs.Load() >= ticket {
			select {
			case <-ctx.Done():
				return ctx.Err()
			case <-r.mig.ended:
				return errDown
			case <-tick:
			}
		}
		if r.mig.received.Load()-settled <= int64(r.link.ReceiveMaximum/2) {
			return nil
		}
	}
}

// relayPingresp turns a PINGRESP of the old broker into a PINGREQ to the local broker, appended to out behind
// the earlier messages. It counts the local broker's response for Flush.
func (r *Relay) relayPingresp(out []byte, k packet) []byte {
	if k.from == &r.local {
		r.mig.pongs.Add(1)
		return out
	}
	r.dispatchResponse(k.frame)
	return append(out, codec.TypePingreq<<4, 0)
}

// dropForMigration counts a message, and reports whether to drop it because it is a test message or a stale
// will. topic is its topic on the destination side.
func (r *Relay) dropForMigration(k packet, p *codec.PublishPacket, topic string) (bool, error) {
	if k.from == &r.local {
		if p.QoS > 0 {
			r.mig.lastID.Store(uint32(p.PacketID))
		}
		return false, nil
	}
	if p.QoS > 0 {
		r.mig.received.Add(1)
	}
	if IsTestTopic(p.Topic) {
		r.mig.test.Load().deliver(k.frame)
		return true, nil
	}
	if !p.Retain || !r.Migration.IsStaleWill(topic, p.Payload) {
		return false, nil
	}
	return true, r.undoStaleWill(topic)
}

// undoStaleWill sends the cluster's retained message on topic to the old broker, where a stale will has
// replaced it. It holds writeMu, so that no newer message is sent between the read and the write.
func (r *Relay) undoStaleWill(topic string) error {
	r.remote.writeMu.Lock()
	defer r.remote.writeMu.Unlock()
	here := r.Migration.Retained(topic)
	there, _, wanted := r.Spec.Topics.Map(spec.Out, topic)
	if here == nil || !wanted {
		return nil
	}
	properties, _ := addVia(here, r.local.viaName, r.remote.viaName)
	m, o := &session.Message{Topic: there, Payload: here.Payload, Properties: properties}, codec.PublishOptions{Retain: !r.link.NoRetain}
	if r.remote.checkAcceptable(m, o) != nil {
		return nil
	}
	return r.remote.Write(codec.AppendPublish(nil, r.remote.Version, m, o))
}
