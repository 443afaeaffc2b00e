package client

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"math"
	"time"

	"github.com/mochi-mqtt/server/v2/packets"

	"github.com/mqcluster/mqcluster/mqtt/codec"
	"github.com/mqcluster/mqcluster/mqtt/session"
)

var errNotMQTT = errors.New("the response is not MQTT: check the port, and whether it requires TLS")

// ConnectOptions holds the fields of a CONNECT packet.
type ConnectOptions struct {
	ClientID, User string
	Password       []byte
	// Clean asks for a new session that ends with the connection. Otherwise, in MQTT 5, the session expires
	// Expiry seconds after the connection ends, or never if Expiry is 0.
	Clean  bool
	Expiry uint32
	// Bridge sets the bit in the protocol level by which Mosquitto recognises an MQTT 3.1.1 bridge.
	Bridge         bool
	KeepAlive      time.Duration
	ReceiveMaximum uint16 // Receive Maximum
	Properties     []codec.UserProperty
}

// Connack holds the fields of a CONNACK packet, with the standard's defaults for absent properties.
type Connack struct {
	SessionPresent            bool
	ReceiveMaximum, MaxPacket int
	MaxQoS                    byte
	NoRetain                  bool
	// KeepAlive is the longest allowed interval between pings.
	KeepAlive  time.Duration
	Properties []codec.UserProperty
}

// Reason is an error that holds the MQTT 5 reason code with which a broker refused a request or disconnected.
type Reason byte

func (r Reason) Error() string {
	words := map[Reason]string{
		0x81: "malformed packet", 0x82: "protocol error", 0x84: "unsupported protocol version", 0x85: "client ID not valid",
		0x86: "wrong user name or password", 0x87: "not authorized", 0x88: "server unavailable", 0x89: "server busy", 0x8A: "banned",
		0x8B: "server shutting down", 0x8E: "another client has the same client ID", 0x8F: "topic filter not valid", 0x90: "topic not valid",
		0x93: "too many messages in flight", 0x95: "packet too large", 0x97: "quota exceeded", 0x99: "payload format not valid",
	}
	return fmt.Sprintf("%s (0x%02X)", cmp.Or(words[r], "refused"), byte(r))
}

// Connect sends CONNECT and waits for CONNACK. If the broker refuses, the error is a Reason. It also sets the
// timeout of all reads and writes to one and a half times the keep alive.
func (c *Conn) Connect(h ConnectOptions) (w Connack, err error) {
	c.timeout = h.KeepAlive * 3 / 2
	p := c.newPacket(packets.Connect, 0)
	p.Connect = packets.ConnectParams{
		ProtocolName: []byte("MQTT"), ClientIdentifier: h.ClientID, Clean: h.Clean, Keepalive: uint16(h.KeepAlive / time.Second),
		Username: []byte(h.User), UsernameFlag: h.User != "", Password: h.Password, PasswordFlag: len(h.Password) > 0,
	}
	p.Properties = packets.Properties{ReceiveMaximum: h.ReceiveMaximum, User: h.Properties, SessionExpiryInterval: cmp.Or(h.Expiry, session.Never), SessionExpiryIntervalFlag: !h.Clean}
	b, err := codec.AppendPacket(nil, p)
	if err != nil {
		return w, err
	}
	if h.Bridge {
		b[bytes.Index(b, []byte("\x00\x04MQTT"))+6] |= 0x80
	}
	if err := c.Write(b); err != nil {
		return w, err
	}
	if first, err := c.in.Peek(1); err == nil && codec.FrameType(first) != codec.TypeConnack {
		return w, errNotMQTT
	} else if err != nil {
		return w, err
	}
	frame, err := c.ReadPacket()
	if err != nil {
		return w, err
	}
	return c.parseConnack(frame, h.KeepAlive)
}

func (c *Conn) parseConnack(frame []byte, keepAlive time.Duration) (w Connack, err error) {
	// A broker that does not support MQTT 5 refuses with a return code of 3.1.1.
	if b := frameBody(frame); len(b) >= 2 && b[1] != 0 {
		return w, cmp.Or(map[byte]Reason{1: 0x84, 2: 0x85, 3: 0x88, 4: 0x86, 5: 0x87}[b[1]], Reason(b[1]))
	}
	ack, err := codec.DecodeServer(frame, c.Version)
	if err != nil {
		return w, err
	}
	pr := &ack.Properties
	w = Connack{
		SessionPresent: ack.SessionPresent, ReceiveMaximum: cmp.Or(int(pr.ReceiveMaximum), math.MaxUint16), MaxPacket: cmp.Or(int(min(int64(pr.MaximumPacketSize), math.MaxInt)), codec.MaxPacket),
		MaxQoS: 2, NoRetain: pr.RetainAvailableFlag && pr.RetainAvailable == 0, KeepAlive: keepAlive, Properties: pr.User,
	}
	if pr.MaximumQosFlag {
		w.MaxQoS = pr.MaximumQos
	}
	if pr.ServerKeepAlive > 0 {
		w.KeepAlive = min(keepAlive, time.Duration(pr.ServerKeepAlive)*time.Second)
	}
	return w, nil
}

func (c *Conn) newPacket(kind byte, id uint16) *packets.Packet {
	return &packets.Packet{FixedHeader: packets.FixedHeader{Type: kind}, ProtocolVersion: c.Version, PacketID: id}
}

func (c *Conn) send(p *packets.Packet) error {
	b, err := codec.AppendPacket(nil, p)
	if err != nil {
		return err
	}
	return c.Write(b)
}

// Subscribe sends SUBSCRIBE. It does not wait: the caller reads the SUBACK.
func (c *Conn) Subscribe(id uint16, subs ...session.Subscription) error {
	p := c.newPacket(packets.Subscribe, id)
	for _, s := range subs {
		p.Filters = append(p.Filters, packets.Subscription{Filter: s.Filter, Qos: s.QoS, NoLocal: s.NoLocal, RetainAsPublished: s.RetainAsPublished, RetainHandling: s.RetainHandling})
	}
	return c.send(p)
}

// GrantedQoS returns the QoS that a SUBACK grants for its last filter, or the Reason of the refusal.
func GrantedQoS(suback []byte) (qos byte, err error) {
	if qos = suback[len(suback)-1]; qos > 2 {
		return 0, Reason(qos)
	}
	return qos, nil
}

// Unsubscribe sends UNSUBSCRIBE. It does not wait: the caller reads the UNSUBACK.
func (c *Conn) Unsubscribe(id uint16, filter string) error {
	p := c.newPacket(packets.Unsubscribe, id)
	p.Filters = packets.Subscriptions{{Filter: filter}}
	return c.send(p)
}

// Ping sends PINGREQ.
func (c *Conn) Ping() error { return c.Write([]byte{codec.TypePingreq << 4, 0}) }

// DisconnectReason returns the reason code of a broker's DISCONNECT packet, or 0 if it has none.
func DisconnectReason(frame []byte) Reason {
	if b := frameBody(frame); len(b) > 0 {
		return Reason(b[0])
	}
	return 0
}
