package tenancy

import (
	"strings"

	"github.com/mqcluster/mqcluster/mqtt/topics"
)

const (
	broadcastRoot = "$park"
	// BroadcastFilter matches the topics on which the park reaches all tenants.
	BroadcastFilter = broadcastRoot + "/#"
)

// IsBroadcast reports whether a topic or filter is under $park, where tenants can read but not publish.
func IsBroadcast(name string) bool {
	rest, ok := strings.CutPrefix(name, broadcastRoot)
	return ok && (rest == "" || rest[0] == '/')
}

// Namespace holds the topics of one tenant, and is immutable. On a nil Namespace, translations change nothing.
type Namespace struct {
	Name, Prefix string
	// SystemPrefix replaces Prefix for topics that begin with $, so that the tenant's # does not match them.
	SystemPrefix string
}

// NewNamespace returns the namespace of a tenant with a valid name and prefix.
func NewNamespace(name, prefix string) *Namespace {
	return &Namespace{Name: name, Prefix: prefix, SystemPrefix: ClientID(name, "")}
}

// Topic returns the stored form of a topic that the tenant writes to, including a response topic. The result is always
// inside the namespace, even for $park: a park service could otherwise be made to reply to all tenants.
func (n *Namespace) Topic(short string) string {
	if n == nil {
		return short
	}
	return string(n.AppendTopic(nil, []byte(short)))
}

// AppendTopic appends the result of Topic to dst. An empty topic stays empty, and so stays invalid.
func (n *Namespace) AppendTopic(dst, short []byte) []byte {
	switch {
	case n == nil || len(short) == 0:
	case short[0] == '$':
		dst = append(dst, n.SystemPrefix...)
	default:
		dst = append(dst, n.Prefix...)
	}
	return append(dst, short...)
}

// AppendPublishTopic is AppendTopic for the topic of a message, whose prefix $delayed/SECONDS/ stays in front. A malformed
// one is left unchanged, to be refused.
func (n *Namespace) AppendPublishTopic(dst, short []byte) []byte {
	if len(short) == 0 || short[0] != '$' || !topics.IsDelayed(string(short)) {
		return n.AppendTopic(dst, short)
	}
	_, target, _ := topics.SplitDelayed(string(short))
	at := len(short) - len(target)
	return n.AppendTopic(append(dst, short[:at]...), short[at:])
}

// PrefixLen returns the length of the prefix that Topic has added to stored, or 0 if it is no result of Topic.
func PrefixLen[T string | []byte](n *Namespace, stored T) int {
	if at := len(n.Prefix); len(stored) > at && stored[at] != '$' && string(stored[:at]) == n.Prefix {
		return at
	}
	if at := len(n.SystemPrefix); len(stored) > at && stored[at] == '$' && string(stored[:at]) == n.SystemPrefix {
		return at
	}
	return 0
}

// Filter returns the stored form of a filter or topic that the tenant reads. An invalid filter is returned unchanged,
// because a prefix could make it valid.
func (n *Namespace) Filter(short string) string {
	if n == nil || topics.ValidFilter(short) != nil {
		return short
	}
	group, inner, shared := topics.SplitShared(short)
	replay, inner := cutReplay(inner)
	if !IsBroadcast(inner) {
		inner = n.Topic(inner)
	}
	if shared {
		return "$share/" + Group(n.Name, group) + "/" + replay + inner
	}
	return replay + inner
}

// Short returns the tenant's name for a stored topic or filter. If it has none, the tenant must not see it, and Short
// returns stored and false. It allocates only for $share and $history.
func (n *Namespace) Short(stored string) (short string, ok bool) {
	if n == nil {
		return stored, true
	}
	if at := PrefixLen(n, stored); at > 0 {
		return stored[at:], true
	}
	group, inner, shared := topics.SplitShared(stored)
	replay, inner := cutReplay(inner)
	at := PrefixLen(n, inner)
	switch tenant, group := SplitGroup(group); {
	case shared && tenant == n.Name && at > 0:
		return "$share/" + group + "/" + replay + inner[at:], true
	case !shared && (at > 0 || IsBroadcast(inner)):
		return replay + inner[at:], true
	}
	return stored, false
}

// cutReplay splits $history/FROM/OFFSET/ from the original topic or filter, which is empty if levels are missing.
func cutReplay(name string) (replay, original string) {
	if name != "$history" && !strings.HasPrefix(name, "$history/") {
		return "", name
	}
	original = name
	for range 3 {
		_, original, _ = strings.Cut(original, "/")
	}
	return name[:len(name)-len(original)], original
}
