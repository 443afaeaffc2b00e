// Package bridge relays packets between a connector's session in this cluster and a session on a remote
// broker. It stores no messages. Packet IDs are the same on both sides, so that an acknowledgement from one
// side, also at QoS 2, is passed on to the other. A rule is an entry in the connector's topics setting.
package bridge

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"sync/atomic"
	"time"

	"github.com/mqcluster/mqcluster/connector/spec"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/internal/fault"
	"github.com/mqcluster/mqcluster/internal/ratelimit"
	"github.com/mqcluster/mqcluster/mqtt/client"
	"github.com/mqcluster/mqcluster/mqtt/codec"
	"github.com/mqcluster/mqcluster/mqtt/session"
)

// Bridge holds the configuration and state that outlast a connection. It has one Relay at a time.
type Bridge struct {
	Spec *spec.MQTT
	// Cluster is this cluster's name for other clusters, and Name the connector's. Spec may override ClientID.
	Cluster, Name, ClientID string

	// RemoteState returns the remote broker's record in the Raft log, or nil before the first connection.
	RemoteState     func() *logpb.Remote
	SaveRemoteState func(context.Context, *logpb.Remote) error
	// Reject moves a message to the connector's rejected queue, and blocks until that is in the Raft log.
	Reject func(context.Context, Rejection) error
	// OnRejecting receives the reason and the time of the next attempt while the remote broker rejects every
	// message, and nil once it no longer does.
	OnRejecting func(reason error, next time.Time)
	// PreviousRules are the rules of earlier versions whose messages may still be queued, newest first.
	PreviousRules []spec.Rules
	// OnForwarded is called for each message that has reached the other side.
	OnForwarded func(w spec.Direction, topic string)
	// OnFiltered is called for each message that is not forwarded on purpose, in either direction.
	OnFiltered func()
	// SaveFiltered counts such messages of the connector's queue, and blocks until that is in the Raft log.
	SaveFiltered func(ctx context.Context, positions []uint64) error
	// OnReady is called when messages start to flow. problem explains why some do not, or is nil.
	OnReady func(problem error)
	// Closing Stop makes the bridge complete its in-flight messages and disconnect.
	Stop <-chan struct{}
	// Pacer is nil without a rate. It paces setUp's retained messages, and the local broker uses it afterwards.
	Pacer *ratelimit.Pacer
	// InflightBytes returns how much may be in flight to the remote broker, if that is less than usual. It may be nil.
	InflightBytes func() int
	// Migration is nil unless this bridge serves a live migration.
	Migration *Migration

	Store   Store
	History *RetainedHistory
	// DefinedAt is the Raft log position of this version of the connector's definition.
	DefinedAt session.Pos
	// OnSessionLost is called when the remote broker has lost the bridge's session.
	OnSessionLost func()

	dialer         client.Dialer // replaces Dial in tests
	listFailures   int           // consecutive connections that ended during listRetained
	singleLogin    bool          // listRetained has failed with errSingleLogin.
	suspect        suspectTracker
	rejections     rejectionRun
	pubrelFailures int         // consecutive connections that ended with an unanswered PUBREL
	swapSent       bool        // swapFilters has sent its SUBSCRIBE.
	filteredUpTo   session.Pos // the last position that SaveFiltered has counted
	backlog        retainedBacklog
	progress       resendProgress
	stalled        atomic.Bool // The last connection stalled, and nothing has been acknowledged since.
}

const (
	defaultKeepAlive = 30 * time.Second
	// An MQTT 3.1.1 broker does not announce how many messages may be in flight. Mosquitto allows 20.
	defaultWindowV3 = 20
	defaultWindowV5 = 200
)

var (
	errLogin     = fault.BridgeLoginRefused.New()
	errNoConnack = fault.BridgeClosedAtLogin.New()
)

// remoteConn is a connection to the remote broker after a successful CONNACK.
type remoteConn struct {
	*client.Conn
	client.Connack
	cluster string // the remote cluster's name if it is an mqcluster
	options client.ConnectOptions
}

// disconnect closes l, and ends its session if that login created it. Errors are ignored, because the remote
// broker has already responded.
func (b *Bridge) disconnect(ctx context.Context, l *remoteConn) {
	if _ = l.DisconnectAndWait(l.SessionPresent); l.SessionPresent || l.Version == codec.Version5 {
		return
	}
	h := l.options
	h.Clean = true
	if again, err := b.loginWithVersion(ctx, l.Version, h); err == nil {
		_ = again.DisconnectAndWait(false)
	}
}

// EndSession discards the bridge's session on the remote broker, with its queue. No Relay may be running.
func (b *Bridge) EndSession(ctx context.Context) error {
	l, err := b.login(ctx, client.ConnectOptions{ClientID: b.clientID(), Clean: true})
	if err == nil {
		_ = l.DisconnectAndWait(false) // The accepted clean start has ended the session.
	}
	return err
}

func (b *Bridge) clientID() string { return cmp.Or(b.Spec.ClientID, b.ClientID) }

// login connects to the remote broker with the newest allowed MQTT version that it does not explicitly
// refuse. A connection that merely breaks does not cause a fallback.
func (b *Bridge) login(ctx context.Context, h client.ConnectOptions) (l *remoteConn, err error) {
	const older = client.Reason(codec.ReasonUnsupportedVersion)
	if err = older; b.Spec.Version != "3.1.1" || b.probeIsCluster(ctx) {
		l, err = b.loginV5(ctx, h)
	}
	if b.Spec.Version != "5" {
		if h.Bridge = isEnabled(b.Spec.TryPrivate); h.Bridge && errors.Is(err, older) {
			l, err = b.loginWithVersion(ctx, codec.Version311, h)
		}
		if h.Bridge = false; errors.Is(err, older) {
			l, err = b.loginWithVersion(ctx, codec.Version311, h)
		}
	}
	if _, refused := errors.AsType[client.Reason](err); refused {
		return nil, fmt.Errorf("%w: %w", errLogin, err)
	}
	if errors.Is(err, io.EOF) {
		return nil, fmt.Errorf("%w: it may not be ready, may require TLS, may not allow the client_id, or may need connect_properties: false, or version: 3.1.1 and try_private: false", errNoConnack)
	}
	if err != nil {
		return nil, err
	}
	if err := b.checkRemote(l); err != nil {
		b.disconnect(ctx, l)
		return nil, err
	}
	return l, nil
}

// loginV5 logs in with MQTT 5 and the bridge's user properties, and retries without them if a broker such as
// Azure Event Grid rejects the packet. An mqcluster always gets them, because they prevent loops.
func (b *Bridge) loginV5(ctx context.Context, h client.ConnectOptions) (*remoteConn, error) {
	introduced := h
	if isEnabled(b.Spec.ConnectProperties) {
		introduced.Properties = b.connectProperties()
	}
	l, err := b.loginWithVersion(ctx, codec.Version5, introduced)
	// The codes from Unspecified error to Implementation specific error do not concern the credentials.
	if r, _ := errors.AsType[client.Reason](err); r >= 0x80 && r <= 0x83 && b.Spec.ConnectProperties == nil && !b.isKnownCluster() {
		return b.loginWithVersion(ctx, codec.Version5, h)
	}
	return l, err
}

// isEnabled reads an optional setting that defaults to true.
func isEnabled(b *bool) bool { return b == nil || *b }

// isKnownCluster reports whether an earlier connection found the remote broker to be an mqcluster.
func (b *Bridge) isKnownCluster() bool {
	return b.RemoteState != nil && b.RemoteState().GetCluster() != ""
}

// probeIsCluster logs in briefly to find out whether the remote broker is an mqcluster. That gets MQTT 5
// whatever version is configured, because 3.1.1 cannot carry the properties that prevent loops.
func (b *Bridge) probeIsCluster(ctx context.Context) bool {
	if !isEnabled(b.Spec.ConnectProperties) {
		return false
	}
	ctx, cancel := context.WithTimeout(ctx, 3*time.Second)
	defer cancel()
	h := client.RandomIDOptions()
	h.Properties = b.connectProperties()
	l, err := b.loginWithVersion(ctx, codec.Version5, h)
	if err != nil {
		return b.isKnownCluster()
	}
	b.disconnect(ctx, l)
	return l.cluster != ""
}

// Dial opens a transport connection to the broker of m, without sending CONNECT. m must include its secrets.
func Dial(ctx context.Context, m *spec.MQTT) (net.Conn, error) {
	settings, err := m.TLS()
	if err != nil {
		return nil, err
	}
	if m.ALPN != "" {
		settings.NextProtos = []string{m.ALPN}
	}
	proxy, err := m.ParseProxy()
	if err != nil {
		return nil, err
	}
	return proxy.DialBroker(ctx, m.Address, settings)
}

func (b *Bridge) loginWithVersion(ctx context.Context, version byte, h client.ConnectOptions) (*remoteConn, error) {
	dial := b.dialer
	if dial == nil {
		dial = func(ctx context.Context) (net.Conn, error) { return Dial(ctx, b.Spec) }
	}
	conn, err := dial(ctx)
	if err != nil {
		return nil, err
	}
	defer context.AfterFunc(ctx, func() { _ = conn.Close() })()
	h.User, h.Password = b.Spec.User, []byte(b.Spec.Secrets.Password)
	h.KeepAlive = cmp.Or(time.Duration(b.Spec.KeepAlive), defaultKeepAlive)
	h.ReceiveMaximum = uint16(cmp.Or(b.Spec.Window, defaultWindowV5))
	l := &remoteConn{Conn: client.New(conn, version), options: h}
	if l.Connack, err = l.Connect(h); err != nil {
		_ = conn.Close()
		if ctx.Err() != nil {
			return nil, fault.BridgeSilentAtLogin.New()
		}
		return nil, err
	}
	if l.ReceiveMaximum = min(l.ReceiveMaximum, int(h.ReceiveMaximum)); version != codec.Version5 {
		l.ReceiveMaximum = cmp.Or(b.Spec.Window, defaultWindowV3)
	}
	l.cluster, l.NoRetain = clusterNameIn(l.Properties), l.NoRetain || !isEnabled(b.Spec.Retain)
	return l, nil
}

// checkRemote fails if the remote broker is this cluster, or does not support the QoS of an outgoing rule.
func (b *Bridge) checkRemote(l *remoteConn) error {
	if l.cluster == b.Cluster {
		return fault.BridgeToItself.New()
	}
	for _, r := range b.Spec.Topics {
		if r.Direction&spec.Out != 0 && r.QoS > l.MaxQoS {
			return fault.BridgeQoSUnsupported.New(l.MaxQoS, r)
		}
	}
	return nil
}
