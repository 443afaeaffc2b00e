package broker

import (
	"slices"

	"github.com/mochi-mqtt/server/v2/packets"

	"github.com/mqcluster/mqcluster/auth"
	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/mqtt/codec"
	"github.com/mqcluster/mqcluster/mqtt/session"
)

// Migration moves the sessions of clients from another broker into this cluster as the clients connect.
type Migration interface {
	// InProgress reports whether a migration is in progress. It must be cheap.
	InProgress() bool
	// Arrive is called before the client claims its session, and present after a successful claim,
	// for the Session Present flag. Both may delay the CONNACK by a few seconds.
	Arrive(Arrival) (present func(*fsm.Claimed) bool)
}

// Arrival describes a client that has logged in during a migration from another broker.
type Arrival struct {
	Client, User string
	// Repeatable means that Client, Username and Password suffice to repeat the login at the old broker. It
	// is false for certificates, SCRAM and assigned client IDs.
	Repeatable bool
	Username   string
	Password   []byte

	CleanStart, Persistent, HasWill bool

	Conn MigratingConn
}

// MigratingConn lets a Migration observe the connection of an Arrival. It is safe for concurrent use.
type MigratingConn interface {
	// MayReceive reports whether the client's permissions let it subscribe to topic and receive from it.
	MayReceive(topic string) bool
	// SendPubrel passes on the old broker's PUBREL for a QoS 2 message that the client received there.
	// Some libraries hand such a message to the application only then. It may only be called after
	// the claim.
	SendPubrel(id uint16)
	// LastActivity returns a value that changes when the client sends something.
	LastActivity() int64
	// Done is closed when the connection has ended.
	Done() <-chan struct{}
	// EndedCleanly reports whether the connection ended with DISCONNECT. It may only be called after Done.
	EndedCleanly() bool
}

// migratingConn implements MigratingConn for a client.
type migratingConn struct{ c *client }

// LastActivity returns the time, in nanoseconds of the broker's clock, at which the client last sent something.
func (a migratingConn) LastActivity() int64   { return a.c.flow.lastRead.Load() }
func (a migratingConn) Done() <-chan struct{} { return a.c.done }
func (a migratingConn) EndedCleanly() bool    { return a.c.in.gotDisconnect }

// SendPubrel sends the client a PUBREL for the old broker's packet ID, unless this broker is using that ID.
func (a migratingConn) SendPubrel(id uint16) {
	a.c.queueControl(func(dst []byte) []byte {
		o := &a.c.out
		if _, used := o.inflight.get(id); used {
			return dst
		}
		if _, used := o.reservedIDs[id]; used {
			return dst
		}
		if o.reservedIDs == nil {
			o.reservedIDs = map[uint16]session.Inflight{}
		}
		o.reservedIDs[id] = session.Inflight{} // reserved, so that its PUBCOMP cannot complete one of our messages
		return codec.AppendAck(dst, a.c.version, codec.TypePubrel, id, 0)
	})
}

func (a migratingConn) MayReceive(topic string) bool {
	r := a.c.permissions()
	return !auth.Reserved(topic) && r.MaySubscribe(topic) && r.MayReceive(topic)
}

// notifyMigration reports the client to a running migration, if there is one. It returns the function that
// computes the Session Present flag from the result of the claim.
func (c *client) notifyMigration(p *packets.Packet, hasWill bool) func(*fsm.Claimed) bool {
	m := c.b.deps.Migration
	if m == nil || c.tenant != nil || !m.InProgress() {
		return func(cl *fsm.Claimed) bool { return cl.Present }
	}
	// A user name that the listener ignored may be another user's, whose session this client must not get.
	byPassword := len(p.Connect.Password) > 0 && (!c.info.IgnoreUsername || string(p.Connect.Username) == c.user)
	return m.Arrive(Arrival{
		Client: c.id, User: c.user, Repeatable: !c.idAssigned && c.auth == nil && (byPassword || c.user == ""),
		Username: string(p.Connect.Username), Password: slices.Clone(p.Connect.Password),
		CleanStart: p.Connect.Clean, Persistent: c.expiry > 0, HasWill: hasWill, Conn: migratingConn{c},
	})
}
