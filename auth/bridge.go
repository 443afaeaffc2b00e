package auth

import "strings"

// StateOf returns the client id whose connection topic is about, if it is a topic on
// which Mosquitto's bridges say whether they are connected:
// $SYS/broker/connection/CLIENT/state. A client needs no rule to publish to its own,
// and none lets it publish to another's.
func StateOf(topic string) (clientID string, ok bool) {
	rest, ok := strings.CutPrefix(topic, "$SYS/broker/connection/")
	if !ok {
		return "", false
	}
	return strings.CutSuffix(rest, "/state")
}
