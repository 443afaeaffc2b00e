package broker

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"math"
	"strings"
	"time"

	"github.com/mochi-mqtt/server/v2/packets"

	"github.com/mqcluster/mqcluster/auth"
	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/internal/problems"
	"github.com/mqcluster/mqcluster/mqtt/codec"
	"github.com/mqcluster/mqcluster/mqtt/session"
	"github.com/mqcluster/mqcluster/mqtt/topics"
)

// handleConnect reads CONNECT, authenticates the client, claims its session and queues CONNACK. After an
// error the caller must close the connection, and in.connected says whether there is a session to release.
func (c *client) handleConnect() error {
	frame, err := c.readHandshakePacket()
	if err != nil {
		c.recordConnectTimeout(err)
		return err
	}
	start := loginStart{time.Now(), c.b.appliedIndex.Load()}
	p, err := codec.Decode(frame, 0)
	if err != nil {
		return c.refuseConnect(codec.ConnectVersion(frame), err)
	}
	c.version = p.ProtocolVersion
	c.bridge = codec.IsBridge(frame)
	assigned := c.applyConnectOptions(p)
	if c.auth == nil {
		c.notifyCredentialsReceived()
	}
	p.Connect.ClientIdentifier = c.id
	will, err := c.admit(p, codec.ParseWill(frame))
	if err != nil {
		return c.refuseConnect(c.version, err)
	}
	ack := c.buildConnack(p, assigned)
	c.negotiateBridge(p, ack)
	if err := c.checkConnackFits(ack); err != nil {
		return c.refuseConnect(c.version, err)
	}
	if len(frame) <= maxWaitingConnect {
		c.notifyAuthenticated()
	}
	turn, err := c.awaitTurn(start)
	if err != nil {
		return c.refuseConnect(c.version, err)
	}
	defer turn.end()
	present := c.notifyMigration(p, will != nil)
	claimed, err := c.claimSession(p, will, turn)
	if err != nil {
		return c.refuseConnect(c.version, err)
	}
	ack.SessionPresent = present(claimed) && c.version > 3 // 3.1 has no such flag
	c.notifyAuthenticated()
	if will != nil {
		c.doubt = doubtLogin(c, start)
	}
	err = c.sendConnack(ack)
	c.logConnect(c.version, claimed.Present)
	if err != nil {
		c.in.err = err
		return err
	}
	if c.b.draining.Load() {
		c.releaseAndDisconnect(c.b.withWillGrace(fsm.ReasonDrained)) // it was admitted before Drain began, which missed it
	}
	return nil
}

// notifyCredentialsReceived informs the listener that the client has sent its credentials, so that any
// further delay is the broker's.
func (who *identity) notifyCredentialsReceived() {
	if who.info.OnCredentials != nil {
		who.info.OnCredentials()
	}
}

// maxWaitingConnect is the size of the largest CONNECT that frees its login slot before it waits for its turn. A
// larger one would hold more memory than a connected client does.
const maxWaitingConnect = 8 << 10

// notifyAuthenticated frees the connection's login slot. It may be called more than once.
func (who *identity) notifyAuthenticated() {
	if who.info.OnAuthenticated != nil {
		who.info.OnAuthenticated()
	}
}

// readHandshakePacket reads the next packet before CONNACK. Except during enhanced authentication, it must be
// CONNECT [MQTT-3.1.0-1].
func (c *client) readHandshakePacket() ([]byte, error) {
	in := &c.in
	for {
		if in.w > in.r {
			buf := in.buf[in.r:in.w]
			if codec.FrameType(buf) != codec.TypeConnect && c.auth == nil {
				c.recordRefusal(refusedProtocol, "err", "the first packet is not CONNECT")
				return nil, errDone
			}
			n, _, err := codec.ScanClient(buf, c.version, c.cfg.MaxPacketSize)
			if err != nil {
				return nil, err
			}
			if n > 0 {
				in.r += n
				return buf[:n], nil
			}
		}
		if err := c.readMore(); err != nil {
			return nil, err
		}
	}
}

// applyConnectOptions sets the client ID, keep alive, session expiry and limits of c from its CONNECT. It
// returns the client ID if the client sent none.
func (c *client) applyConnectOptions(p *packets.Packet) (assigned string) {
	cfg := c.cfg
	c.id = strings.Clone(p.Connect.ClientIdentifier) // so as not to keep the whole packet alive
	if c.info.UsernameAsClientID {
		c.id = cmp.Or(c.claimedUser(p), c.id) // admit refuses a client without a user name
	}
	if c.id == "" {
		// 130 random bits make the ID unique.
		c.id, c.idAssigned = fsm.AssignedIDPrefix+rand.Text(), true
	}
	if p.Connect.ClientIdentifier == "" { // only such a client is told its ID [MQTT-3.2.2-16]
		assigned = c.id
	}
	keep := p.Connect.Keepalive
	if cfg.MaxKeepAlive != 0 && (keep == 0 || keep > cfg.MaxKeepAlive) && c.version == 5 {
		keep = cfg.MaxKeepAlive
	}
	c.keepAlive = int64(keep) * int64(time.Second) * 3 / 2 // [MQTT-3.1.2-22]
	c.window = math.MaxUint16                              // until the user is known
	if c.version < 5 {
		if !p.Connect.Clean {
			c.expiry = session.Never
		}
		c.expiry = min(c.expiry, cfg.MaxSessionExpiry)
		return assigned
	}
	pr := &p.Properties
	c.maxPacketOut = int(min(int64(pr.MaximumPacketSize), math.MaxInt))
	if c.maxAliasesIn = max(cfg.TopicAliasMaximum, 0); cfg.TopicAliasMaximum < 0 && c.b.deps.DefaultAliases != nil {
		c.maxAliasesIn = c.b.deps.DefaultAliases()
	}
	c.maxAliases = min(int(pr.TopicAliasMaximum), c.maxAliasesIn)
	c.ownEncoding = c.maxAliases > 0
	if pr.ReceiveMaximum != 0 {
		c.window = min(c.window, int(pr.ReceiveMaximum))
	}
	c.expiry = min(pr.SessionExpiryInterval, cfg.MaxSessionExpiry)
	if pr.AuthenticationMethod != "" {
		c.auth = &enhancedAuth{method: pr.AuthenticationMethod}
	}
	return assigned
}

// claimedUser returns the user name that the client logs in with, which is not verified yet. An empty one counts
// as absent, because tools send one when their form field is left blank.
func (who *identity) claimedUser(p *packets.Packet) string {
	if who.info.IgnoreUsername && who.info.UserFromCert != "" {
		return who.info.UserFromCert
	}
	return cmp.Or(string(p.Connect.Username), who.info.UserFromCert)
}

var errNoUsername = &refusal{codec.ReasonNotAuthorized,
	"the listener uses the user name as the client ID, but CONNECT has none: configure one in the client"}

// admit authenticates the client, authorizes its will and checks the user's limits. It returns the will to
// store, or an error that refuses the connection.
func (c *client) admit(p *packets.Packet, will *session.Will) (*session.Will, error) {
	b := c.b
	if !b.isAvailable() {
		return nil, c.refuseUnavailable("this node is not part of a quorum or is draining: connect to another node, or try again")
	}
	if b.deps.IsLate() {
		return nil, c.refuseUnavailable("this node is much slower than the others at the moment: connect to another node, or try again")
	}
	if c.hasHungUp(0) {
		c.b.deps.Problems.Record(problems.Report{Reason: problems.WaitedForCluster, Line: "a client gave up waiting"})
		return nil, errWaitedTooLong
	}
	if strings.HasPrefix(c.id, fsm.APIPublisherPrefix) { // its messages would appear to come from the admin API
		const why = "client IDs that begin with " + fsm.APIPublisherPrefix + " are reserved: use another one"
		c.recordRefusal(refusedProtocol, "err", why)
		return nil, &refusal{codec.ReasonClientIDNotValid, why}
	}
	ctx, cancel := context.WithTimeout(b.ctx, c.cfg.ConnectTimeout)
	defer cancel()
	cred := c.credentials()
	cred.Username = c.claimedUser(p)
	cred.HasUsername = cred.Username != ""
	if c.info.UserFromCert == "" {
		cred.Password = p.Connect.Password
	}
	var err error
	switch {
	case c.auth != nil:
		c.user, err = c.runEnhancedAuth(ctx, cred, p.Properties.AuthenticationData)
	case !cred.HasUsername && len(cred.Certificates) == 0 && c.info.AllowAnonymous:
	default:
		c.user, err = b.deps.Auth.Authenticate(ctx, cred)
	}
	// This comes after authentication, whose error says why a certificate yields no user name.
	if c.info.UsernameAsClientID && !cred.HasUsername && (err == nil || errors.Is(err, auth.ErrNoCredentials)) {
		err = errNoUsername
	}
	if err != nil {
		b.m.authFailed.Inc()
		c.qualifyRefusedID(cmp.Or(cred.Username, c.user))
		c.recordLoginFailure(cred.Username, err)
		return nil, authRefusal(err)
	}
	if err := c.enterTenant(cred); err != nil {
		return nil, err
	}
	if c.permissions(); c.accessEnded.Load() != nil {
		return nil, c.refuseUnavailable("the client's access has just changed: try again")
	}
	c.traceLogin()
	if will, err = c.authorizeWill(will); err != nil {
		return nil, err
	}
	return will, c.admitUserConn()
}

// admitUserConn counts the connection for its user, or refuses it if the user is at its connection or memory
// limit. It also fixes the limits that CONNACK announces, which last as long as the connection.
func (c *client) admitUserConn() error {
	b := &c.permissions().limits
	c.maxPacketIn, c.receiveMax, c.window = b.packetSize, b.inflight, minLimit(c.window, b.outgoing)
	if c.b.deps.NoMemoryFor(c.shareName()) {
		c.recordRefusal(refusedMemory)
		return &refusal{codec.ReasonQuotaExceeded, "the node is low on memory, and this user is using a large share of it"}
	}
	var previous *connLimiter
	if old := c.b.findClient(c.id); old != nil {
		previous = &old.limiter
	}
	if !c.b.accounts.addConn(&c.limiter, c.user, b.connections, previous) {
		c.recordRefusal(refusedConnections)
		return &refusal{codec.ReasonQuotaExceeded, "the user has reached its connection limit"}
	}
	return nil
}

// isAvailable reports whether the node accepts new clients: it holds its lease and is not draining.
func (b *Broker) isAvailable() bool {
	return b.serving.Load() && !b.draining.Load() && b.deps.Log.Leased()
}

// checkWill returns a refusal if the will's topic is invalid or the client may not publish to it.
func (c *client) checkWill(w *session.Will) error {
	if w == nil {
		return nil
	}
	switch {
	case topics.ValidTopic(w.Message.Topic) != nil:
		return &refusal{codec.ReasonTopicNameInvalid, "the last will topic is not valid"}
	case topics.IsDelayed(c.shortName(w.Message.Topic)):
		return &refusal{codec.ReasonTopicNameInvalid, "a last will cannot use $delayed: use the Will Delay Interval"}
	case c.hasTooManyLevels(w.Message.Topic):
		return &refusal{codec.ReasonTopicNameInvalid, "the last will topic has too many levels"}
	case !c.canPublish(c.permissions(), w.Message.Topic),
		auth.Reserved(c.shortName(w.Message.Topic)) && !isBridgeStatePayload(w.Message.Payload, w.Message.Properties):
		return &refusal{codec.ReasonNotAuthorized, "the client is not authorized to publish to its last will topic"}
	}
	return nil
}

// sendConnack clears the handshake deadline and queues the CONNACK that accepts the client.
func (c *client) sendConnack(connack *packets.Packet) error {
	if err := c.sock.conn.SetReadDeadline(time.Time{}); err != nil {
		return err
	}
	ack, err := codec.AppendPacket(nil, connack)
	if err != nil {
		return err
	}
	return c.startSending(ack)
}

// startSending marks the client as accepted and starts its writer, with connack as the first output.
func (c *client) startSending(connack []byte) error {
	c.noteRead()
	c.accepted.Store(true)
	c.b.n.connects.Add(1)
	c.mu.Lock()
	defer c.mu.Unlock()
	o := &c.out
	if o.closing {
		return errDone
	}
	o.open = true
	o.control = append(connack, o.control...)
	c.wakeWriter()
	o.retained.start()
	return nil
}

// buildConnack returns the CONNACK that accepts the CONNECT p. The caller sets Session Present.
func (c *client) buildConnack(p *packets.Packet, assignedID string) *packets.Packet {
	cfg := c.cfg
	ack := &packets.Packet{FixedHeader: packets.FixedHeader{Type: packets.Connack}, ProtocolVersion: c.version}
	if c.version < 5 {
		return ack
	}
	ack.Mods.MaxSize = uint32(c.maxPacketOut)
	pr := &ack.Properties
	pr.ReceiveMaximum = uint16(c.receiveMax)
	pr.MaximumPacketSize = uint32(c.maxPacketIn)
	pr.TopicAliasMaximum = uint16(c.maxAliasesIn)
	pr.AssignedClientID = assignedID
	pr.RetainAvailable, pr.RetainAvailableFlag = 1, true
	pr.WildcardSubAvailable, pr.WildcardSubAvailableFlag = 1, true
	pr.SubIDAvailable, pr.SubIDAvailableFlag = 1, true
	pr.SharedSubAvailable, pr.SharedSubAvailableFlag = 1, true
	if c.expiry != p.Properties.SessionExpiryInterval {
		pr.SessionExpiryInterval, pr.SessionExpiryIntervalFlag = c.expiry, true
	}
	if k := cfg.MaxKeepAlive; k != 0 && (p.Connect.Keepalive == 0 || p.Connect.Keepalive > k) {
		pr.ServerKeepAlive, pr.ServerKeepAliveFlag = k, true
	}
	if c.auth != nil {
		pr.AuthenticationMethod, pr.AuthenticationData = c.auth.method, c.auth.data
	}
	return ack
}

// checkConnackFits refuses a client whose Maximum Packet Size is smaller than its CONNACK.
func (c *client) checkConnackFits(ack *packets.Packet) error {
	if c.maxPacketOut == 0 {
		return nil
	}
	if _, err := codec.AppendPacket(nil, ack); err != nil {
		c.recordRefusal(refusedSize, "maximum_packet_size", c.maxPacketOut)
		return &refusal{codec.ReasonPacketTooLarge, "the client's Maximum Packet Size is smaller than a CONNACK: raise it"}
	}
	return nil
}
