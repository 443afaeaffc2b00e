package broker

import (
	"crypto/x509"
	"net"
	"net/netip"
	"sync"
	"sync/atomic"
	"time"

	"github.com/mqcluster/mqcluster/mqtt/session"
	"github.com/mqcluster/mqcluster/mqtt/topics"
)

// ConnInfo is what the listener knows about a connection.
type ConnInfo struct {
	// Listener and Addr are the name and address of the listener. Only the name can change on a reload.
	Listener, Addr string
	Remote         netip.AddrPort
	// Number is unique among the node's connections. Remote is not, if proxies gave it.
	Number uint64
	// Certificates is the client's verified chain, leaf first.
	Certificates []*x509.Certificate
	// UserFromCert is the user name that the listener took from the certificate, if any.
	UserFromCert string
	// IgnoreUsername makes UserFromCert, if there is one, replace a user name that the client sends.
	IgnoreUsername bool
	// UsernameAsClientID replaces the client ID with the user name, and refuses clients that have none.
	UsernameAsClientID bool
	// AllowAnonymous admits clients without credentials. They have no user name, and get only the permissions
	// that apply to everyone.
	AllowAnonymous bool
	// OnCredentials is called when the client has sent its credentials, and OnAuthenticated when they have been
	// accepted. Either may be nil.
	OnCredentials   func()
	OnAuthenticated func()
	// AwaitTurn blocks until the client may claim its session; see listener.Info. It may be nil.
	AwaitTurn func(gaveUp func() bool) (endTurn func())
	// Profile returns Claim.profile. It is called once after the login, with the user name and password of the CONNECT.
	// It may be nil.
	Profile func(Credentials) []byte
}

// identity says who a client is. Its methods report on the client to traces, metrics and the server log. It needs no
// lock, because only the handshake writes its plain fields.
type identity struct {
	b          *Broker
	accepted   atomic.Bool // CONNACK is queued
	idAssigned bool        // the server chose the client ID
	id, user   string
	info       ConnInfo
}

// client is one MQTT connection. Plain fields are set during the handshake and not changed later, unless a
// comment says otherwise. A tick is a value of Broker.tick.
type client struct {
	identity
	encoder

	cfg  *Config // as of the time of connecting, because CONNACK announced its limits
	sock socket
	done chan struct{} // closed when the connection has been cleaned up
	// unwatchCtx cancels the disconnect that the end of Serve's context would cause.
	unwatchCtx   func() bool
	unregistered bool // it may no longer be scheduled; under sweepSchedule.mu

	window       int // outgoing QoS 1 and 2 messages allowed in flight; InProcessClient.SetWindow changes it under mu
	maxPacketIn  int // our Maximum Packet Size, as sent in CONNACK
	receiveMax   int // our Receive Maximum, as sent in CONNACK
	maxAliasesIn int // topic aliases that the client may use
	// epoch is the Raft log position of the claim by which this connection acquired its session.
	epoch     uint64
	subsInLog bool // all subscriptions are stored in the Raft log
	// Messages up to dupHorizon may have been sent by an earlier connection, so they get the DUP flag.
	dupHorizon   session.Pos
	prevEndIndex uint64        // Raft index at which the session's previous connection ended
	auth         *enhancedAuth // nil without enhanced authentication; used by the reader
	expiry       uint32        // session expiry interval in force
	bridge       bool          // CONNECT identified the client as a bridge
	limiter      connLimiter
	doubt        *doubtfulLogin // nil unless the client may have left before CONNACK

	tenant     *tenantClient               // nil for a client of the park
	inProcess  *InProcessClient            // nil unless the client is a connector
	hasAlready func(*session.Message) bool // from Deps.Bridge; usually nil

	in readerState // used by the reader

	// Most fields that sweepLoop reads at a visit are adjacent in memory.
	keepAlive        int64         // 1.5 times the keep alive, in ns; 0 if it is off
	lastReadIndex    atomic.Uint64 // the Raft index that was applied at the last read
	openedAt         time.Duration // since Broker.start
	controlFull      atomic.Bool   // more than maxControlBytes bytes wait in out.control
	largeBufSize     atomic.Int64  // size of the read buffer while it holds a large packet
	readerBlocked    atomic.Bool   // the reader is waiting for something other than the client
	wakeOnSweep      atomic.Bool   // a message is waiting for the lease or for a timeout
	skipCheckAt      atomic.Int64  // the tick at which checkSkipped is due, or 0
	stallCheckAt     atomic.Int64  // the same for checkStalled
	sweepRequested   atomic.Bool   // the next sweep will visit the connection
	nextRequested    *client       // the next in sweepSchedule.requested
	takeoverPending  atomic.Bool   // a newer connection is waiting for this one to end
	proposals        atomic.Int32  // the client's commands in flight to the Raft log
	publishes        atomic.Int32  // those of them that are messages
	lastPublishIndex atomic.Uint64 // Raft index of the client's last applied message
	forwardedTo      atomic.Uint64 // peers that were sent its QoS 0 messages since flushMesh
	proposalLost     atomic.Bool   // a command was lost, so no later one may be proposed
	droppedFull      atomic.Int32  // unreported messages dropped because its queues were full
	droppedForward   atomic.Int32  // the same for its own messages and a peer's queue
	droppedOvertaken atomic.Int32  // the same for QoS 0 messages that arrived out of order
	refusedDelayed   atomic.Int32  // the same for delayed messages beyond the limits
	repeatedQoS2     atomic.Int32  // the same for QoS 2 messages that counted as retransmissions without DUP
	singleCopies     atomic.Int32  // unreported messages that were sent with several subscription identifiers
	droppedLarge     atomic.Int32  // the same for messages that exceed its Maximum Packet Size
	droppedDenied    atomic.Int32  // the same for messages that it may not receive
	deniedCheckedAt  atomic.Int64  // the tick of the last reportDeniedSubscriptions
	skippedJobs      atomic.Int32
	discardedJobs    atomic.Int32
	closeDeadline    atomic.Int64 // tick at which the socket is closed by force; 0 if none
	flow             socketProgress
	totals           connTotals
	denied           deniedMessages
	perms            atomic.Pointer[cachedPermissions]
	groupPerms       atomic.Pointer[cachedPermissions] // what its groups were checked against; nil without any
	accessEnded      atomic.Pointer[KickReason]        // why its login is no longer valid; nil while it is

	suspended []string // the shared subscriptions that the ACL rules denied when the session was resumed

	// The local subscriptions, under Broker.subMu.
	subs        []*subscription
	sharedSubs  map[string]*subscription // the shared ones among subs, which are not in the trie
	filterBytes int                      // total length of the filters in subs
	detached    bool
	receiptSubs subListState

	wg         sync.WaitGroup
	writer     func()      // the writer's method value, cached; under mu
	qos2Mu     sync.Mutex  // orders the proposals of QoS 2 states; taken before mu
	prevCursor session.Pos // the cursor before the one last reported; under mu

	mu   sync.Mutex
	cond sync.Cond // the reader and the retained delivery wait on it
	out  outgoing  // under mu
}

// cachedPermissions holds a client's permissions and limits as of one Authenticator.Version.
type cachedPermissions struct {
	version uint64
	Rights
	limits limits
}

// permissions returns the client's ACL permissions and limits, and reloads them if the policy has changed.
func (c *client) permissions() *cachedPermissions {
	v := c.b.deps.Auth.Version()
	before := c.perms.Load()
	if before != nil && (before.version == v || c.accessEnded.Load() != nil) {
		return before
	}
	r := &cachedPermissions{version: v}
	if c.inProcess != nil {
		r.Rights, r.limits.levels = connectorPermissions{}, minLimit(topics.MaxLevels, c.cfg.TopicLevels)
	} else {
		r.Rights, r.limits = c.b.deps.Auth.Rights(c.credentials(), c.user), c.cfg.limitsFor(c.b.deps.Auth.Quota(c.user))
	}
	c.noteEndedAccess(r, before)
	c.perms.Store(r)
	return r
}

// credentials returns the client's ID, certificates and address, without user name and password.
func (who *identity) credentials() Credentials {
	return Credentials{ClientID: who.id, Assigned: who.idAssigned, Certificates: who.info.Certificates,
		Listener: who.info.Listener, Address: who.info.Remote, Conn: who.info.Number}
}

func newClient(b *Broker, conn net.Conn, info ConnInfo) *client {
	cfg := b.Config()
	c := &client{identity: identity{b: b, info: info}, cfg: cfg, sock: socket{conn: conn}, done: make(chan struct{})}
	c.maxPacketIn, c.receiveMax = cfg.MaxPacketSize, cfg.ReceiveMaximum
	c.cond.L = &c.mu
	c.limiter.b = b
	c.out.receipts = receiptRecorder{conn: c, retained: &c.out.retained, b: b}
	c.out.retained = retainedSender{conn: c, cond: &c.cond, b: b, rate: cfg.RetainedRate}
	c.flow.stallTimeout = int64(cfg.StallTimeout)
	c.flow.lastRead.Store(b.tick.Load())
	c.openedAt = time.Since(b.start)
	return c
}

// backgroundConn is what the parts of a client that read messages on a goroutine of their own need from it.
type backgroundConn interface {
	spawn(func())
	disconnectAfterReadError(what string, err error)
	// These need client.mu.
	isClosingLocked() bool
	noteProgress()
	wakeWriter()
}
