package broker

import (
	"cmp"
	"fmt"
	"math"
	"time"
)

// Config holds the operator's settings, for which 0 is taken literally, and three values that only tests set.
type Config struct {
	// MaxPacketSize is the largest packet that clients may send, in bytes, at most 16 MiB.
	MaxPacketSize int
	// ReceiveMaximum is how many QoS 1 and 2 messages from one client may be unacknowledged. Before MQTT 5 it
	// cannot be announced, so the broker stops reading at the limit.
	ReceiveMaximum int
	// MaxInflight is how many QoS 1 and 2 messages to one client may be unacknowledged, even if the client
	// allows more.
	MaxInflight int
	// MaxSubscriptions is the limit for one client.
	MaxSubscriptions int
	// MaxQueuedBytes limits each of a client's two queues in memory, for QoS 0 and for QoS 1 and 2. With 0
	// the limit follows from MaxBacklog.
	MaxQueuedBytes int
	// MaxBacklog is how many bytes may be queued in memory for all clients together. The fuller the backlog
	// is, the less each client may queue. Its value at Open is also the size of the readBudget.
	MaxBacklog int
	// MessageRate and ByteRate limit the PUBLISH packets and bytes per second from one client, with a burst
	// of one second. The broker reads a faster client more slowly. 0 means no limit.
	MessageRate, ByteRate int
	// TopicLevels is how many levels a topic or filter may have. 0 means the maximum, 128.
	TopicLevels int
	// MaxLargePackets is how many bytes all partly received packets of more than 64 KiB may occupy.
	MaxLargePackets int
	// RetainedRate is how many retained messages per second are read for one client; 0 means no limit.
	// Without it, a subscription to # on a node with millions of topics would occupy the disk and a core
	// until it is done. Few subscriptions match enough messages to be slowed noticeably.
	RetainedRate int
	// TopicAliasMaximum is how many topic aliases a connection may use in each direction. If it is negative,
	// Deps.DefaultAliases decides.
	TopicAliasMaximum int
	// MaxSessionExpiry caps the session expiry interval, in seconds. session.Never means no limit.
	MaxSessionExpiry uint32
	// MaxKeepAlive, in seconds, is imposed on MQTT 5 clients that ask for more or for none. 0 means no limit.
	MaxKeepAlive uint16
	// ConnectTimeout is how long a connection may take until its CONNECT is complete.
	ConnectTimeout time.Duration
	// StallTimeout is how long a client may accept no data before it counts as stalled. It is then
	// disconnected if it has no keep alive, or holds the largest part of a nearly full backlog.
	StallTimeout time.Duration
	// NoLeaseTimeout is how long clients stay connected while the node has no lease.
	NoLeaseTimeout time.Duration
	// DrainGrace is the minimum delay, in seconds, of the will and the session expiry of a drained client.
	DrainGrace uint32
	// ServerReference is sent to MQTT 5 clients that are directed to another node.
	ServerReference string
	// RevealDenials refuses a denied subscription with Not authorized (0x87), not Unspecified error (0x80).
	RevealDenials bool
	// LogConnections writes each connect and disconnect to the server log.
	LogConnections bool

	// MaxQueuedMessages (default 50,000) is like MaxQueuedBytes, but counts messages.
	MaxQueuedMessages int
	// ProgressInterval (default 75 ms) is the longest time for which cursor updates are batched.
	ProgressInterval time.Duration
	// ShutdownTimeout (default 10 s) is how long Close waits for all disconnect records to be applied. That may
	// take an election, and cannot succeed without a quorum.
	ShutdownTimeout time.Duration
}

// Configure replaces the configuration. Connected clients keep their old one, except for NoLeaseTimeout,
// DrainGrace and ServerReference. A change of MaxLargePackets has no effect.
func (b *Broker) Configure(cfg Config) error {
	if err := cfg.setDefaultsAndValidate(); err != nil {
		return err
	}
	b.cfg.Store(&cfg)
	return nil
}

// Config returns the current configuration. The caller must not modify it.
func (b *Broker) Config() *Config { return b.cfg.Load() }

// maxPacketSize is the highest value allowed for Config.MaxPacketSize, in bytes.
const maxPacketSize = 16 << 20

// setDefaultsAndValidate fills in the values that only tests set, and rejects values that are out of range.
func (c *Config) setDefaultsAndValidate() error {
	c.MaxQueuedMessages = cmp.Or(c.MaxQueuedMessages, 50_000)
	c.ProgressInterval = cmp.Or(c.ProgressInterval, 75*time.Millisecond)
	c.ShutdownTimeout = cmp.Or(c.ShutdownTimeout, 10*time.Second)
	for _, r := range []struct {
		name       string
		v          int64
		least, max int64
	}{
		{"MaxPacketSize", int64(c.MaxPacketSize), 64, maxPacketSize},
		{"ReceiveMaximum", int64(c.ReceiveMaximum), 1, math.MaxUint16},
		{"MaxInflight", int64(c.MaxInflight), 1, math.MaxUint16},
		{"TopicAliasMaximum", int64(c.TopicAliasMaximum), -1, math.MaxUint16},
		{"MaxSubscriptions", int64(c.MaxSubscriptions), 1, math.MaxInt},
		{"MaxQueuedBytes", int64(c.MaxQueuedBytes), 0, math.MaxInt},
		{"MaxBacklog", int64(c.MaxBacklog), 1, math.MaxInt},
		{"MaxLargePackets", int64(c.MaxLargePackets), 1, math.MaxInt},
		{"ConnectTimeout", int64(c.ConnectTimeout), 1, math.MaxInt64},
		{"StallTimeout", int64(c.StallTimeout), 1, math.MaxInt64},
		{"UnservedTimeout", int64(c.NoLeaseTimeout), 1, math.MaxInt64},
	} {
		if r.v < r.least || r.v > r.max {
			return fmt.Errorf("broker: %s is %d, but must be %d to %d", r.name, r.v, r.least, r.max)
		}
	}
	return nil
}
