package codec

import (
	"github.com/mqcluster/mqcluster/mqtt/session"
)

// Connect flags [MQTT-3.1.2].
const (
	flagReserved   = 0x01
	flagClean      = 0x02
	flagWill       = 0x04
	flagWillQoS    = 0x18
	flagWillRetain = 0x20
	flagPassword   = 0x40
	flagUsername   = 0x80
)

// connectFlagsOffset returns the offset of the flags in a CONNECT body whose protocol name is validated.
func connectFlagsOffset(b []byte) int { return 2 + int(b[1]) + 1 }

// bridgeBit is set in the protocol level by bridges such as Mosquitto's default one: 0x83 is 3.1 and 0x84 is
// 3.1.1. It asks for No Local and Retain As Published, for which versions before 5 have no options.
const bridgeBit = 0x80

// IsBridge reports whether frame is a CONNECT whose protocol level marks the client as a bridge.
func IsBridge(frame []byte) bool {
	b, err := frameBody(frame, 0)
	if err != nil || frame[0]>>4 != TypeConnect {
		return false
	}
	r := &reader{b: b}
	r.bytes()
	return r.byte()&bridgeBit != 0
}

// readVersion reads the protocol name and level of a CONNECT. It returns the version in which to respond, or
// 0 for an unknown name, and whether that is the version that the client asked for.
func readVersion(r *reader) (version byte, supported bool) {
	name := string(r.bytes())
	level := r.byte()
	if r.err != nil {
		return 0, false
	}
	switch name {
	case "MQIsdp":
		return Version31, level&^bridgeBit == Version31
	case "MQTT":
		if level >= Version5 && level < bridgeBit {
			return Version5, level == Version5
		}
		return Version311, level&^bridgeBit == Version311
	}
	return 0, false
}

// ConnectVersion returns the protocol version for the CONNACK that answers the CONNECT in frame: 3, 4 or 5,
// or the nearest of these for an unknown level. It returns 0 for an unknown protocol name, in which case the
// connection must be closed without a response [MQTT-3.1.2-1].
func ConnectVersion(frame []byte) byte {
	b, err := frameBody(frame, 0)
	if err != nil || frame[0]>>4 != TypeConnect {
		return 0
	}
	v, _ := readVersion(&reader{b: b})
	return v
}

func validateConnect(r *reader) error {
	version, supported := readVersion(r)
	switch {
	case r.err != nil:
		return r.err
	case version == 0:
		return &Error{ReasonUnsupportedVersion, "protocol name is neither MQTT nor MQIsdp"} // [MQTT-3.1.2-1]
	case !supported:
		return &Error{ReasonUnsupportedVersion, "protocol version is not 3.1, 3.1.1 or 5"} // [MQTT-3.1.2-2]
	}
	flags := r.byte()
	if version == Version31 {
		flags = maskFlags31(flags)
	}
	if r.err == nil {
		if err := checkConnectFlags(flags, version); err != nil {
			return err
		}
	}
	r.uint16() // keep alive
	if version == Version5 {
		ps := r.checkProperties(inConnect)
		if ps.has(propAuthData) && !ps.has(propAuthMethod) {
			r.fail(protocolError("authentication data without a method")) // section 3.1.2.11.10
		}
	}
	id := r.text()
	if r.err == nil && len(id) == 0 && version != Version5 && (version == Version31 || flags&flagClean == 0) {
		// [MQTT-3.1.3-8] of 3.1.1. MQTT 3.1 never allows an empty client ID.
		return &Error{ReasonClientIDNotValid, "client ID is empty without clean session"}
	}
	if flags&flagWill != 0 {
		validateWill(r, version)
	}
	if flags&flagUsername != 0 && !isOmittedIn31(r, version) {
		r.text()
	}
	if flags&flagPassword != 0 && !isOmittedIn31(r, version) {
		r.bytes()
	}
	return r.checkEnd()
}

// isOmittedIn31 reports whether an MQTT 3.1 CONNECT ends before a user name or password that its flags
// announce. That is valid, because 3.1 gives the remaining length precedence over the flags.
func isOmittedIn31(r *reader, version byte) bool {
	return version == Version31 && r.err == nil && len(r.b) == 0
}

// maskFlags31 returns the connect flags without those that MQTT 3.1 ignores.
func maskFlags31(flags byte) byte {
	if flags&flagWill == 0 {
		flags &^= flagWillQoS | flagWillRetain
	}
	return flags &^ flagReserved
}

func checkConnectFlags(flags, version byte) error {
	switch {
	case flags&flagReserved != 0:
		return malformed("reserved connect flag is set") // [MQTT-3.1.2-3]
	case flags&flagWillQoS == flagWillQoS:
		return malformed("will QoS is 3") // [MQTT-3.1.2-12]
	case flags&flagWill == 0 && flags&(flagWillQoS|flagWillRetain) != 0:
		return malformed("will QoS or will retain without a will") // [MQTT-3.1.2-11] [MQTT-3.1.2-13]
	case version != Version5 && flags&flagPassword != 0 && flags&flagUsername == 0:
		return malformed("password without a user name") // [MQTT-3.1.2-22] of 3.1.1
	}
	return nil
}

func validateWill(r *reader, version byte) {
	if version == Version5 {
		r.checkProperties(inWill)
	}
	topic := r.text()
	if r.err == nil && (len(topic) == 0 || hasWildcard(topic)) {
		r.fail(&Error{ReasonTopicNameInvalid, "will topic is empty or contains a wildcard"})
	}
	r.bytes()
}

// ParseWill returns the last will of a CONNECT that Decode has accepted, or nil if it has none. Unlike Decode, it
// keeps the properties in wire form and order, and distinguishes an expiry interval of 0 from none. The
// result does not alias frame. The caller sets Message.Publisher, Stamp and ExpiresAt.
func ParseWill(frame []byte) *session.Will {
	b, err := frameBody(frame, 0)
	if err != nil {
		return nil
	}
	r := &reader{b: b}
	version, _ := readVersion(r)
	flags := r.byte()
	if flags&flagWill == 0 {
		return nil
	}
	r.uint16()
	if version == Version5 {
		r.take(int(r.varint()))
	}
	r.bytes()
	w := &session.Will{}
	if version == Version5 {
		readWillProperties(r, w)
	}
	w.Message.Topic = string(r.bytes())
	w.Message.Payload = append([]byte(nil), r.bytes()...)
	w.Message.QoS = flags & flagWillQoS >> 3
	w.Message.Retain = flags&flagWillRetain != 0
	if r.err != nil {
		return nil
	}
	return w
}

func readWillProperties(r *reader, w *session.Will) {
	ps := r.properties(inWill)
	for len(ps.b) > 0 {
		rest := ps.b
		id, v, _ := ps.next()
		switch {
		case ps.err != nil:
			r.fail(ps.err)
		case id == propWillDelay:
			w.Delay = v
		case id == propMessageExpiry:
			w.Expiry, w.HasExpiry = v, v != 0 // as in PublishPacket
		default:
			w.Message.Properties = append(w.Message.Properties, rest[:len(rest)-len(ps.b)]...)
		}
	}
}
