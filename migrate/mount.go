package migrate

import (
	"slices"
	"strings"

	"github.com/mqcluster/mqcluster/auth"
	"github.com/mqcluster/mqcluster/migrate/mosquitto"
	"github.com/mqcluster/mqcluster/mqtt/tenancy"
	"github.com/mqcluster/mqcluster/mqtt/topics"
)

// isServerTopic reports whether a short name, which was an ordinary one under a mount point, is special in a tenant.
func isServerTopic(short string) bool {
	return auth.Reserved(short) || tenancy.IsBroadcast(short) || topics.IsDelayed(short)
}

func (p *Plan) namespace() *tenancy.Namespace {
	return tenancy.NewNamespace(p.tenant, p.mountPoint)
}

// storedName converts a topic or filter of the database, and reports whether it belongs to the tenant of p.
func (p *Plan) storedName(mounted string) (string, bool) {
	// Unlike a tenant, a mount point has the same prefix for names that begin with $.
	mount := tenancy.Namespace{Prefix: p.mountPoint, SystemPrefix: p.mountPoint}
	if short, ok := mount.Short(mounted); p.tenant != "" && ok && !isServerTopic(short) {
		return p.namespace().Topic(short), true
	}
	return mounted, false
}

// storedMessage returns m as the tenant of p stores it, or m itself if it is not the tenant's. Mosquitto does not mount
// response topics, and a tenant's clients would not receive one without the prefix.
func (p *Plan) storedMessage(m *mosquitto.Message) *mosquitto.Message {
	topic, ok := p.storedName(m.Topic)
	if !ok {
		return m
	}
	out := *m
	out.Topic = topic
	if props, fits := p.namespace().AppendProperties(nil, m.Properties); fits {
		out.Properties = props
	}
	return &out
}

// parseACL parses an ACL file. Mosquitto checks mounted topics, so for a tenant it converts the rules to short names.
func (p *Plan) parseACL(file string, data []byte) (*mosquitto.ACL, []mosquitto.Note) {
	acl, notes := mosquitto.ParseACL(file, data)
	if p.tenant == "" {
		return acl, notes
	}
	byLine := map[int]*mosquitto.Note{}
	for i := range notes {
		byLine[notes[i].Line] = &notes[i]
	}
	convert := func(subject string, rules []mosquitto.Rule) (out []mosquitto.Rule) {
		for _, r := range rules {
			for _, filter := range p.shortFilters(subject, r, byLine[r.Line]) {
				r.Topic = filter
				out = append(out, r)
			}
		}
		return out
	}
	acl.Anonymous, acl.Patterns = convert(anonymous, acl.Anonymous), convert(everyone, acl.Patterns)
	for i, u := range acl.Users {
		acl.Users[i].Rules = convert(auth.UserSubject(u.Name), u.Rules)
	}
	return acl, notes
}

// shortFilters returns the filters that match in the tenant what r matched under the mount point, and updates its note.
func (p *Plan) shortFilters(subject string, r mosquitto.Rule, n *mosquitto.Note) []string {
	rest, denies := r.Topic, r.Access&mosquitto.Deny != 0
	for level := range strings.SplitSeq(strings.TrimSuffix(p.mountPoint, "/"), "/") {
		first, after, _ := strings.Cut(rest, "/")
		literal, _, hasPlaceholder := strings.Cut(placeholders.Replace(first), "%{")
		switch {
		case first == "#":
		case hasPlaceholder && strings.HasPrefix(level, literal):
			n.Verdict, n.Why = mosquitto.NotSupported, "a placeholder can stand for a part of the mount point: begin the rule with "+p.mountPoint+", in a topic line if it is for one user"
			if denies {
				n.DeniedSubject = subject
			}
			return nil
		case first == "+" || first == level:
			rest = after
		default:
			rest = ""
		}
	}
	// Behind the mount point, wildcards and placeholders also matched a level that begins with $.
	switch tail, wild := cutLeadingWildcard(rest); {
	case rest == "":
		n.Verdict, n.Why = mosquitto.NotNeeded, "the rule matches no topic under the mount point"
		return nil
	case auth.Reserved(rest):
		n.Verdict, n.Why = mosquitto.NotSupported, "without the mount point, the topic is reserved for the server: rename it"
		return nil
	case wild:
		return []string{rest, "$+" + tail}
	case denies && strings.HasPrefix(placeholders.Replace(rest), "%{"):
		n.Why += "; it also denies all topics that begin with $, because a name could begin so"
		return []string{rest, "$+/#"}
	}
	return []string{rest}
}

// storeClient converts the subscriptions and messages of a tenant's session in place. It returns how many it has dropped
// because they have no name in the tenant.
func (p *Plan) storeClient(c *mosquitto.Client) (dropped int) {
	if p.tenant == "" {
		return 0
	}
	drop := func(name string) bool {
		_, ok := p.storedName(name)
		if !ok {
			dropped++
		}
		return !ok
	}
	c.Subscriptions = slices.DeleteFunc(c.Subscriptions, func(s mosquitto.Subscription) bool { return drop(s.Filter) })
	for i, s := range c.Subscriptions {
		c.Subscriptions[i].Filter, _ = p.storedName(s.Filter)
	}
	for _, queue := range []*[]mosquitto.Queued{&c.Queue, &c.Incoming} {
		*queue = slices.DeleteFunc(*queue, func(q mosquitto.Queued) bool { return drop(q.Message.Topic) })
		for i, q := range *queue {
			(*queue)[i].Message = p.storedMessage(q.Message)
		}
	}
	return dropped
}
