package codec

// The reason codes that the broker uses in responses and in DISCONNECT (MQTT 5, section 2.4).
const (
	ReasonSuccess                byte = 0x00
	ReasonNoMatchingSubscribers  byte = 0x10
	ReasonNoSubscriptionExisted  byte = 0x11
	ReasonContinueAuthentication byte = 0x18
	ReasonReauthenticate         byte = 0x19
	ReasonUnspecifiedError       byte = 0x80
	ReasonMalformed              byte = 0x81
	ReasonProtocolError          byte = 0x82
	ReasonUnsupportedVersion     byte = 0x84
	ReasonClientIDNotValid       byte = 0x85
	ReasonBadUserNameOrPassword  byte = 0x86
	ReasonNotAuthorized          byte = 0x87
	ReasonServerUnavailable      byte = 0x88
	ReasonServerBusy             byte = 0x89
	ReasonBanned                 byte = 0x8A
	ReasonServerShuttingDown     byte = 0x8B
	ReasonBadAuthMethod          byte = 0x8C
	ReasonKeepAliveTimeout       byte = 0x8D
	ReasonSessionTakenOver       byte = 0x8E
	ReasonTopicFilterInvalid     byte = 0x8F
	ReasonTopicNameInvalid       byte = 0x90
	ReasonPacketIDNotFound       byte = 0x92
	ReasonReceiveMaximumExceeded byte = 0x93
	ReasonTopicAliasInvalid      byte = 0x94
	ReasonPacketTooLarge         byte = 0x95
	ReasonQuotaExceeded          byte = 0x97
	ReasonAdministrativeAction   byte = 0x98
	ReasonUseAnotherServer       byte = 0x9C
	ReasonServerMoved            byte = 0x9D
	ReasonConnectionRateExceeded byte = 0x9F
	ReasonMaximumConnectTime     byte = 0xA0
)

// isAckReason reports whether reason is valid in an acknowledgement of type typ (MQTT 5, tables 3-4 to 3-7).
func isAckReason(typ, reason byte) bool {
	if typ == TypePubrel || typ == TypePubcomp {
		return reason == 0x00 || reason == 0x92
	}
	switch reason {
	case 0x00, 0x10, 0x80, 0x83, 0x87, 0x90, 0x91, 0x97, 0x99:
		return true
	}
	return false
}

// isSubackReason reports whether reason is valid in a SUBACK (MQTT 5, table 3-8; 3.1.1, section 3.9.3).
func isSubackReason(version, reason byte) bool {
	switch reason {
	case 0x00, 0x01, 0x02, 0x80:
		return true
	case 0x83, 0x87, 0x8F, 0x91, 0x97, 0x9E, 0xA1, 0xA2:
		return version == Version5
	}
	return false
}

// isUnsubackReason reports whether reason is valid in an UNSUBACK (MQTT 5, table 3-9).
func isUnsubackReason(reason byte) bool {
	switch reason {
	case 0x00, 0x11, 0x80, 0x83, 0x87, 0x8F, 0x91:
		return true
	}
	return false
}

// isConnackReason reports whether reason is valid in a CONNACK (MQTT 5, table 3-1; 3.1.1, table 3.1).
func isConnackReason(version, reason byte) bool {
	if version != Version5 {
		return reason <= 5
	}
	switch reason {
	case 0x00, 0x80, 0x81, 0x82, 0x83, 0x84, 0x85, 0x86, 0x87, 0x88, 0x89, 0x8A, 0x8C,
		0x90, 0x95, 0x97, 0x99, 0x9A, 0x9B, 0x9C, 0x9D, 0x9F:
		return true
	}
	return false
}

// isDisconnectReason reports whether reason is valid in a DISCONNECT from that side (MQTT 5, table 3-10). It
// also accepts Normal disconnection from a server, because servers do send it.
func isDisconnectReason(fromServer bool, reason byte) bool {
	switch reason {
	case 0x00, 0x80, 0x81, 0x82, 0x83, 0x90, 0x93, 0x94, 0x95, 0x96, 0x97, 0x98, 0x99:
		return true
	case 0x04:
		return !fromServer
	case 0x87, 0x89, 0x8B, 0x8D, 0x8E, 0x8F, 0x9A, 0x9B, 0x9C, 0x9D, 0x9E, 0x9F, 0xA0, 0xA1, 0xA2:
		return fromServer
	}
	return false
}

// isAuthReason reports whether reason is valid in an AUTH from that side (MQTT 5, table 3-11).
func isAuthReason(fromServer bool, reason byte) bool {
	switch reason {
	case 0x18:
		return true
	case 0x00:
		return fromServer
	case 0x19:
		return !fromServer
	}
	return false
}

// connackReturnCode maps an MQTT 5 reason code to the nearest return code of 3.1 and 3.1.1. It leaves a
// return code unchanged.
func connackReturnCode(reason byte) byte {
	if reason < 0x80 {
		return reason
	}
	switch reason {
	case 0x84:
		return 1 // unacceptable protocol version
	case 0x85:
		return 2 // identifier rejected
	case 0x86, 0x8C:
		return 4 // bad user name or password
	case 0x80, 0x83, 0x88, 0x89, 0x97, 0x9C, 0x9D, 0x9F:
		return 3 // server unavailable
	}
	return 5 // not authorized
}
