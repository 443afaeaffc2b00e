package auth

import (
	"strings"

	"github.com/mqcluster/mqcluster/mqtt/topics"
)

// Reserved reports whether a topic or filter is under a prefix that belongs to the server, such as $SYS. No
// ACL rule lets a client publish there. Other topics that begin with $ are open to a rule that names them.
func Reserved(topic string) bool {
	return topic != "" && topic[0] == '$' && hasReservedFirstLevel(topic)
}

func hasReservedFirstLevel(topic string) bool {
	switch first, _, _ := strings.Cut(topic, "/"); first {
	case "$SYS", "$share", "$presence", "$refused", "$connect", "$history", "$alarms":
		return true
	case "$CONTROL":
		// Mosquitto's tools send passwords there, and imported rules let subscribers read it.
		return true
	}
	return false
}

// dollarWildcard, as the first level of an ACL rule's filter, matches any first level that begins with $
// and is not reserved. MQTT's own wildcards match none of those.
const dollarWildcard = "$+"

func hasDollarWildcard(filter string) bool {
	return filter == dollarWildcard || strings.HasPrefix(filter, dollarWildcard+"/")
}

// AnyDollar reports whether the rule's filter begins with $+, our wildcard for unreserved $ topics.
func (r Rule) AnyDollar() bool { return hasDollarWildcard(r.Filter) }

// Covers reports whether an ACL rule's filter matches every topic that target, a topic or a filter, matches.
// It extends topics.Covers with the $+ wildcard.
func Covers(filter, target string) bool {
	if !hasDollarWildcard(filter) {
		return topics.Covers(filter, target)
	}
	if !strings.HasPrefix(target, "$") || Reserved(target) {
		return false
	}
	_, filterRest, filterMore := strings.Cut(filter, "/")
	first, _, targetMore := strings.Cut(target, "/")
	if !filterMore || !targetMore {
		return filterMore == targetMore || filterRest == "#"
	}
	// Both keep their first slash, so that a wildcard matches a $ at the second level.
	return topics.Covers(filter[len(dollarWildcard):], target[len(first):])
}
