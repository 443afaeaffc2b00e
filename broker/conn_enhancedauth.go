package broker

import (
	"bytes"
	"cmp"
	"context"
	"errors"

	"github.com/mochi-mqtt/server/v2/packets"

	"github.com/mqcluster/mqcluster/mqtt/codec"
)

// AuthMethod is one method of enhanced authentication (MQTT 5, section 4.12).
type AuthMethod interface {
	// Begin starts an exchange for the client that presented c.
	Begin(c Credentials) AuthExchange
}

// AuthExchange is one challenge-response conversation of enhanced authentication with one client.
type AuthExchange interface {
	// Next takes the client's authentication data and returns the server's reply. done means that the client
	// has proved to be user. An error refuses the client.
	Next(ctx context.Context, data []byte) (reply []byte, user string, done bool, err error)
}

// enhancedAuth is the state of a client's MQTT 5 enhanced authentication.
type enhancedAuth struct {
	method   string
	data     []byte       // the server's final data, sent in CONNACK
	exchange AuthExchange // a re-authentication in progress, or nil
}

// runEnhancedAuth exchanges AUTH packets with a connecting client, and returns the authenticated user.
func (c *client) runEnhancedAuth(ctx context.Context, cred Credentials, data []byte) (string, error) {
	m := c.b.deps.AuthMethods[c.auth.method]
	if m == nil {
		return "", &refusal{codec.ReasonBadAuthMethod, "the authentication method is not supported"}
	}
	ex := m.Begin(cred)
	for {
		reply, user, done, err := ex.Next(ctx, data)
		if err != nil {
			return "", err
		}
		if done {
			c.auth.data = reply
			return user, nil
		}
		if data, err = c.sendChallenge(reply); err != nil {
			return "", err
		}
	}
}

// sendChallenge sends data in an AUTH packet, and waits for the data of the client's response.
func (c *client) sendChallenge(data []byte) ([]byte, error) {
	b, err := codec.AppendPacket(nil, c.auth.packet(c.maxPacketOut, codec.ReasonContinueAuthentication, data))
	if err != nil {
		return nil, err
	}
	if _, err := c.sock.conn.Write(b); err != nil {
		return nil, err
	}
	frame, err := c.readHandshakePacket()
	if err != nil {
		return nil, err
	}
	c.notifyCredentialsReceived() // not earlier: a CONNECT that only starts an exchange costs its sender nothing
	if codec.FrameType(frame) != codec.TypeAuth {
		return nil, &refusal{codec.ReasonProtocolError, "only AUTH may follow AUTH"}
	}
	p, err := codec.Decode(frame, c.version)
	if err != nil {
		return nil, err
	}
	if p.Properties.AuthenticationMethod != c.auth.method || p.ReasonCode != codec.ReasonContinueAuthentication {
		return nil, &refusal{codec.ReasonProtocolError, "AUTH uses a different authentication method"}
	}
	return bytes.Clone(p.Properties.AuthenticationData), nil
}

func (a *enhancedAuth) packet(maxSize int, reason byte, data []byte) *packets.Packet {
	p := &packets.Packet{FixedHeader: packets.FixedHeader{Type: packets.Auth}, ProtocolVersion: 5, ReasonCode: reason}
	p.Properties.AuthenticationMethod = a.method
	p.Properties.AuthenticationData = data
	p.Mods.MaxSize = uint32(maxSize)
	return p
}

var errOtherUser = errors.New("the client re-authenticated as a different user")

// reauthenticate handles AUTH from a connected client. The user must not change, because it owns the session.
func (c *client) reauthenticate(p *packets.Packet) error {
	data := p.Properties.AuthenticationData
	switch {
	case c.auth == nil || p.Properties.AuthenticationMethod != c.auth.method:
		return &codec.Error{Reason: codec.ReasonProtocolError, Text: "AUTH does not use the authentication method from CONNECT"}
	case p.ReasonCode == codec.ReasonReauthenticate:
		c.auth.exchange = c.b.deps.AuthMethods[c.auth.method].Begin(c.credentials())
	case c.auth.exchange == nil:
		return &codec.Error{Reason: codec.ReasonProtocolError, Text: "AUTH received with no authentication exchange in progress"}
	}
	ctx, cancel := context.WithTimeout(c.b.ctx, c.cfg.ConnectTimeout)
	defer cancel()
	reply, user, done, err := c.auth.exchange.Next(ctx, data)
	if err != nil || (done && user != c.user) {
		c.recordLoginFailure("", cmp.Or(err, errOtherUser))
		return &codec.Error{Reason: codec.ReasonNotAuthorized, Text: "not authorized"}
	}
	reason := codec.ReasonContinueAuthentication
	if done {
		reason, c.auth.exchange = codec.ReasonSuccess, nil
	}
	b, err := codec.AppendPacket(nil, c.auth.packet(c.maxPacketOut, reason, reply))
	if err != nil {
		return err
	}
	c.queueControl(func(dst []byte) []byte { return append(dst, b...) })
	return nil
}
