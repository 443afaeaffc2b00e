package auth

import (
	"fmt"
	"strings"

	"github.com/mqcluster/mqcluster/mqtt/topics"
)

// ReceivesAllOf reports whether MayReceive is certain to allow every topic that matches a filter. It is false if such a topic
// can begin with $, because more than the receive rules decides there. A tenant's first wildcard matches those too, since the
// stored filter begins with the tenant's prefix.
func (r *Rights) ReceivesAllOf(filter string) bool {
	filter = r.readName(filter)
	if filter == "" || filter[0] == '$' || r.namespace != nil && (filter[0] == '+' || filter[0] == '#') {
		return false
	}
	for _, list := range r.receive {
		for _, c := range list {
			if c.allow && Covers(c.filter, filter) {
				return true
			}
			if !c.allow && topics.Overlaps(c.filter, filter) {
				return false
			}
		}
	}
	return false
}

// AppendReceiveRules appends a text to dst that is equal for two clients of one tenant only if they may receive the same
// topics through a filter. Apply stores a hash of it, so a change needs a new feature level.
func (r *Rights) AppendReceiveRules(dst []byte, filter string) []byte {
	name := r.readName(filter)
	isSystem := strings.HasPrefix(name, "$")
	appendRules := func(lists [][]compiledRule) {
		for _, list := range lists {
			for _, c := range list {
				if isSystem || topics.Overlaps(c.filter, name) {
					dst = fmt.Appendf(dst, "%t %q ", c.allow, c.filter)
				}
			}
		}
	}
	if appendRules(r.receive); isSystem { // A Sparkplug certificate also needs the permission to subscribe to its birth.
		dst = fmt.Append(dst, bool(r.sparkplugAware))
		appendRules(r.subscribe)
	}
	return dst
}

// ReceivedTopic returns the name under which the client receives a stored topic, or "" if it is outside its namespace.
func (r *Rights) ReceivedTopic(stored string) string { return r.readName(stored) }
