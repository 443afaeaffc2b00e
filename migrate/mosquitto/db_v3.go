package mosquitto

// layoutV3 decodes the records of format versions 3 and 4 (Mosquitto 1.0 to 1.5).
type layoutV3 struct{ version int }

func (layoutV3) decodeConfig(c *decoder) int {
	c.u8()
	n := int(c.u8())
	c.u64LE()
	return n
}

func (c *decoder) prefixedText() string { return c.text(int(c.u16())) }

func (l layoutV3) decodeMessage(c *decoder) (uint64, *Message) {
	id := c.u64LE()
	m := &Message{Source: c.prefixedText()}
	if l.version >= 4 {
		c.prefixedText() // user
		c.u16()          // port
	}
	c.u16() // two packet IDs
	c.u16()
	m.Topic = c.prefixedText()
	m.QoS, m.Retain = c.qos(), c.u8() != 0
	m.Payload = c.take(int(c.u32()))
	return id, m
}

func (layoutV3) decodeClient(c *decoder) *Client {
	out := &Client{ID: c.prefixedText(), Expiry: neverExpires}
	c.u16()   // the last packet ID
	c.b = nil // skip the disconnect time, whose size depends on the platform
	return out
}

func (layoutV3) decodeQueued(c *decoder) (string, uint64, bool, Queued, byte) {
	name := c.prefixedText()
	id := c.u64LE()
	q := Queued{PacketID: c.u16(), QoS: c.qos(), Retain: c.u8() != 0}
	direction, state := c.u8(), c.u8()
	c.u8() // dup
	return name, id, direction == 0, q, state
}

func (layoutV3) decodeSubscription(c *decoder) (string, Subscription) {
	name := c.prefixedText()
	return name, Subscription{Filter: c.prefixedText(), QoS: c.qos()}
}
