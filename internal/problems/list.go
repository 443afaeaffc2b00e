package problems

import (
	"slices"
	"strings"
)

// Query selects the problems to list.
type Query struct {
	// Return only problems whose client ID, user, address or certificate name contains this text, or whose certificate has this serial number.
	Search string `json:"search,omitempty" query:"q"`
	// Return only problems of this client ID.
	Client string `json:"client,omitempty" query:"client"`
	// Return only problems with this reason code, as in an alarm.
	Reason string `json:"reason,omitempty" query:"reason"`
	// Return only problems whose client ID begins with this text.
	Prefix string `json:"prefix,omitempty" query:"prefix"`
	// One of: login, tls, websocket, twins, packet, queue, right, room, ban, protocol or node.
	Kind  string `json:"kind,omitempty" query:"kind"`
	Limit int    `json:"limit" query:"limit"` // maximum number of results, at most 1000; default 100
}

// List has the recent problems of all nodes.
type List struct {
	Items   []Problem `json:"items"`   // the problems, newest first
	Total   int       `json:"total"`   // the number that match, which can exceed the limit
	Missing []Missing `json:"missing"` // the nodes whose problems are not included
}

// Problem is a repeated refusal or loss on one node, for one reason, client, user and address.
type Problem struct {
	Node string `json:"node"`
	Entry
}

// Missing is a node that did not report its problems.
type Missing struct {
	Node string `json:"node"`
	Why  string `json:"why"` // the reason
}

// List returns the recorded problems that match q, labelled with node. Total also counts those over q.Limit.
func (b *Registry) List(node string, q Query) List {
	l := List{Items: []Problem{}, Missing: []Missing{}}
	part := strings.ToLower(q.Search)
	has := func(text string) bool { return strings.Contains(strings.ToLower(text), part) }
	b.Entries(func(e Entry) bool {
		if q.Client != "" && e.Client != truncateName(q.Client) || q.Reason != "" && e.Reason != q.Reason {
			return true
		}
		if !strings.HasPrefix(e.Client, q.Prefix) {
			return true
		}
		if q.Kind != "" && e.Kind != q.Kind {
			return true
		}
		if part != "" && !has(e.Client) && !has(e.User) && !has(e.Source) && !has(e.Certificate.Name) && e.Certificate.Serial != part {
			return true
		}
		if l.Total++; len(l.Items) < q.Limit {
			l.Items = append(l.Items, Problem{node, e})
		}
		return true
	})
	return l
}

// Add merges another node's list into l, and keeps the newest limit items.
func (l *List) Add(other List, limit int) {
	l.Total += other.Total
	l.Items = append(l.Items, other.Items...)
	slices.SortStableFunc(l.Items, func(a, b Problem) int { return b.Last.Compare(a.Last) })
	l.Items = l.Items[:min(len(l.Items), limit)]
}
