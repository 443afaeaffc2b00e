package broker

import (
	"context"
	"crypto/x509"
	"net/netip"
	"sync/atomic"

	"github.com/mqcluster/mqcluster/auth"
	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/mqtt/session"
)

// Log is the broker's interface to the Raft log and the replicated state.
type Log interface {
	// Submit proposes a command. The commands of one node are applied in the order of their Submit calls.
	// done runs once and must not block. It runs on the apply goroutine, in Raft log order relative to
	// Broker.Apply, or on any goroutine with ErrNotProposed or ErrUnknown. Submit does not wait for the
	// commit, but blocks while the node's proposal queue is full. It keeps no reference to item, because the
	// payload of a publish is in the client's read buffer, which is reused when Submit returns.
	Submit(item *logpb.Item, done func(fsm.Result))
	// SubmitUnless is like Submit, but fails with ErrNotProposed once broken is set. It checks broken after
	// the done of every earlier command that failed.
	SubmitUnless(broken *atomic.Bool, item *logpb.Item, done func(fsm.Result))
	// Locked runs f between two Raft log entries: nothing is applied while it runs. f must not block. If f
	// calls view, it gets the state at exactly the position at.
	Locked(f func(at session.Pos, view func() fsm.View))
	// View returns a read-only view of the current state.
	View() fsm.View
	// Holder returns the node and epoch of the connection that owns a client's session, according to the
	// entries applied on this node. It does not block.
	Holder(client string) fsm.Holder
	// Leased reports whether this node holds its lease, and so may accept clients and acknowledge messages.
	Leased() bool
	// PickMembers chooses a member of each shared subscription group that matches a QoS 0 message to topic. It
	// prefers members on reachable nodes.
	PickMembers(topic, publisher string, reachable func(node string) bool) []fsm.Pick
	// HasUnreachableMember reports whether such a group has an online member on a node that is not reachable.
	HasUnreachableMember(topic string, reachable func(node string) bool) bool
	// Groups estimates how many shared subscription groups match topic, and caches the result in last. It
	// does not block.
	Groups(topic string, last *fsm.GroupCount) int
	// Reached returns the feature level that the cluster has reached. It does not block.
	Reached() uint32
	// GroupsOf returns how many groups share a filter. It does not block.
	GroupsOf(filter string) int
	// TooManyEndedGroups reports whether a shared subscription would create a group, although the limit of ended
	// groups is reached. It waits for the entry that is being applied.
	TooManyEndedGroups(filter string) bool
	// Queues reports whether a QoS 0 message to topic must go through the Raft log, to be queued for an
	// offline session. It does not block.
	Queues(topic string) bool
}

// Routes carries QoS 0 messages between nodes.
type Routes interface {
	// AddFilter and RemoveFilter notify the peers that this node wants, or no longer wants, messages that match filter.
	// The broker calls them for the first and the last subscription to a filter.
	AddFilter(filter string)
	RemoveFilter(filter string)
	// Synced returns a channel that is closed when all running peers know of every earlier AddFilter, or after
	// 300 ms.
	Synced() <-chan struct{}
	// AwaitApplied waits until all running peers have applied the Raft log up to index, for 300 ms at most.
	AwaitApplied(index uint64)
	// Reachable reports whether node is this one, or a peer that the mesh reaches. It does not block.
	Reachable(node string) bool
	// MatchPeers returns the bit set of peers that want messages to topic. Version increases whenever an earlier
	// result may be out of date. Neither blocks.
	MatchPeers(topic string) (peers uint64)
	Version() uint64
	// Forward sends each message, in order, to its set of peers. index is the Raft index that the receiver
	// must have applied before it delivers them, and asOf is what this node had applied when it began its
	// local delivery. Forward waits briefly for a peer whose queue is full, and then drops that peer's
	// messages. The memory of the messages is reused when it returns.
	Forward(from Sender, msgs []*session.Message, peers []uint64, index, asOf uint64)
	// ForwardTo sends m to the member of a shared subscription on one node, and returns that node as a set of
	// peers. index is as in Forward.
	ForwardTo(from Sender, node, client string, m *session.Message, sub session.Subscription, index uint64) (peers uint64)
	// Flush waits, for a fraction of a second at most, until the peers have delivered the forwarded messages.
	Flush(peers uint64)
	// HasLatePeer reports whether a connected peer is so far behind that Flush does not wait for it.
	HasLatePeer() bool
	// Detour returns the set of peers that are alive but can be reached only through the Raft log. all is true if
	// MatchPeers may be out of date for one of them. It does not block.
	Detour() (peers uint64, all bool)
	// AwaitProbes waits, for about 2 s at most, while it is in doubt whether a peer of Detour needs the detour.
	AwaitProbes(from Sender)
}

// Sender is the publisher as Routes sees it. Routes calls Blocked when it starts to wait for a peer and resume
// afterwards, and Dropped with the number of messages that it dropped.
type Sender = interface {
	Blocked() (resume func())
	Dropped(messages int)
}

// Credentials are what a client presented to log in.
type Credentials struct {
	ClientID     string
	Assigned     bool // the client sent no ID, so the server chose ClientID
	Username     string
	HasUsername  bool
	Password     []byte
	Certificates []*x509.Certificate // verified chain, leaf first; may be nil
	Listener     string
	Address      netip.AddrPort
	Conn         uint64 // ConnInfo.Number
}

// Rights holds the ACL permissions of one client. It is immutable and safe for concurrent use.
type Rights interface {
	MayPublish(topic string) bool
	MaySubscribe(filter string) bool
	MayReceiveFrom(filter string) bool
	MayJoin(group string) bool
	// MayReceive is checked at delivery, with the topic of the message.
	MayReceive(topic string) bool
}

// Bearer is implemented by Rights that depend on more than the user and client ID, such as a token.
type Bearer interface {
	// Bearer returns what is stored with a will or a delayed message, so that it can be authorized when it is due. topic is
	// the name that the client uses for it. The result may be nil.
	Bearer(topic string) *logpb.Bearer
	// OwnsClientID reports whether the login has decided who owns the client ID, so that the client may take over the
	// session of another user.
	OwnsClientID() bool
}

// Identified is implemented by Rights that depend on more than the user and client ID, like Bearer.
type Identified interface {
	// Identity returns all that they depend on besides, so that apply can compute them for a member of a share group.
	Identity() *logpb.Bearer
}

// Authenticator verifies credentials and provides the permissions and quotas of users.
type Authenticator interface {
	// Authenticate returns the user that the credentials prove. It may block on a bounded pool. An error is,
	// or wraps, one of the sentinel errors of package auth.
	Authenticate(ctx context.Context, c Credentials) (user string, err error)
	// Rights returns the current permissions of a client that has logged in as user, or AccessEnded; c has no
	// password. It must not block. Quota returns the user's own limits, which override the configured ones. Version
	// changes whenever an earlier result may be out of date.
	Rights(c Credentials, user string) Rights
	Quota(user string) auth.Quota
	Version() uint64
}
