package mosquitto

import (
	"encoding/binary"
	"math"
)

// layoutV5 decodes the records of format versions 5 and 6: a padded C struct of numbers, then the strings.
type layoutV5 struct {
	version int
	user    *staleUserDetector
}

func (layoutV5) decodeConfig(c *decoder) int {
	c.u64LE()
	c.u8()
	return int(c.u8())
}

func (layoutV5) decodeMessage(c *decoder) (uint64, *Message) {
	id, expires := c.u64LE(), c.unixTime()
	payload := int(c.u32())
	c.u16() // the publisher's packet ID
	source, user, topic := int(c.u16()), int(c.u16()), int(c.u16())
	c.u16() // port
	m := &Message{Expires: expires, QoS: c.qos(), Retain: c.u8() != 0}
	m.Source = c.text(source)
	c.take(user) // unused, and possibly wrong; see staleUserDetector
	m.Topic = c.text(topic)
	m.Payload = c.take(payload)
	m.Properties = takeProperties(c)
	return id, m
}

func (l layoutV5) decodeClient(c *decoder) *Client {
	out := &Client{Expires: c.unixTime(), Expiry: c.u32()}
	c.u16() // the last packet ID
	id, user := int(c.u16()), 0
	if l.version >= 6 {
		out.Port = int(c.u16())
		user = int(c.u16())
		c.take(4)
	}
	out.ID = c.text(id)
	out.User, out.UserUncertain = l.user.check(c.take(user))
	return out
}

func (layoutV5) decodeQueued(c *decoder) (string, uint64, bool, Queued, byte) {
	id := c.u64LE()
	q := Queued{PacketID: c.u16()}
	client := int(c.u16())
	q.QoS = c.qos()
	state := c.u8()
	q.Retain = c.u8()>>4 != 0
	direction := c.u8()
	name := c.text(client)
	q.SubscriptionID = parseSubscriptionID(takeProperties(c))
	return name, id, direction == 0, q, state
}

func (layoutV5) decodeSubscription(c *decoder) (string, Subscription) {
	s := Subscription{ID: c.u32()}
	client, topic := int(c.u16()), int(c.u16())
	s.QoS = c.qos()
	options := c.u8()
	c.take(2)
	name := c.text(client)
	s.Filter = c.text(topic)
	s.NoLocal, s.RetainAsPublished, s.RetainHandling = options&4 != 0, options&8 != 0, options>>4&3
	if c.err == nil && s.RetainHandling > 2 {
		c.err = errOutOfRange
	}
	return name, s
}

// takeProperties consumes the length-prefixed MQTT 5 properties at the end of a record, if there are any.
func takeProperties(c *decoder) []byte {
	if c.err != nil || len(c.b) == 0 {
		return nil
	}
	n, size := binary.Uvarint(c.b) // the same encoding as MQTT's variable byte integer
	if size <= 0 || n > uint64(len(c.b)) {
		c.err = errTruncated
		return nil
	}
	c.take(size)
	return c.take(int(n))
}

// propSubscriptionID is the ID of the MQTT 5 property Subscription Identifier.
const propSubscriptionID = 0x0b

// parseSubscriptionID returns the Subscription Identifier, a queued message's only property, or 0.
func parseSubscriptionID(props []byte) uint32 {
	if len(props) < 2 || props[0] != propSubscriptionID {
		return 0
	}
	id, _ := binary.Uvarint(props[1:])
	return uint32(id)
}

// neverExpires is the session expiry interval given to clients from file versions that store none.
const neverExpires = math.MaxUint32
