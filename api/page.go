package api

import (
	"cmp"
	"context"
	"math"
	"strconv"
	"strings"
	"time"

	"github.com/mqcluster/mqcluster/internal/natural"
)

// Page is a page of a list.
type Page[T any] struct {
	Items []T    `json:"items"`
	Next  string `json:"next,omitempty"`
	Total *int   `json:"total,omitempty"` // the number of matching items on all pages, if it is known
}

// PageQuery asks for a page of a list.
type PageQuery struct {
	Search string `query:"q"` // return only items whose name contains this text
	Cursor string `query:"cursor"`
	Limit  int    `query:"limit"`

	Sort    string `query:"sort"`    // the order; names are compared naturally, so dev2 comes before dev10
	Reverse bool   `query:"reverse"` // reverse the order; needs sort
}

// The default and the largest number of items in a page.
const (
	DefaultPageSize = 100
	MaxPageSize     = 1000
)

// HeaderWholeList, with the value true, asks for the rest of a list in one page. A node builds and sorts the whole list
// for each page, so the time to read all pages grows with the square of its length.
const HeaderWholeList = "Mqcluster-Whole-List"

// ListBytes is the total size of names after which a page ends. A single name can have 65,535 bytes.
const ListBytes = 1 << 20

type concurrencyKey struct{}

// WithConcurrency records for PageBytes how many other requests were in progress when this one began.
func WithConcurrency(ctx context.Context, others int) context.Context {
	return context.WithValue(ctx, concurrencyKey{}, others)
}

// MinPageBytes is the lowest value that PageBytes returns.
const MinPageBytes = 64 << 10

// PageBytes returns the size after which a page ends, which is most on an idle node. Each concurrent request
// halves it, because a page is in memory several times until its client has read it.
func PageBytes(ctx context.Context, most int) int {
	beside, _ := ctx.Value(concurrencyKey{}).(int)
	return max(most>>beside, MinPageBytes)
}

// Listed is an item of a list that comes in pages.
type Listed interface {
	PageKey() string // orders the items; a cursor is the key of the last item of a page
	Matches(text string) bool
}

// contains reports whether text contains part, ignoring case.
func contains(text, part string) bool {
	return part == "" || strings.Contains(strings.ToLower(text), strings.ToLower(part))
}

// SortKey is the position of an item in a sorted list. A cursor holds that of a page's last item.
type SortKey struct {
	Rank int64  `json:"r,omitempty"`
	Text string `json:"t,omitempty"`
	Name string `json:"n,omitempty"`
	// Key is unique, so that the order is total.
	Key string `json:"k,omitempty"`
}

func (p SortKey) Compare(q SortKey) int {
	switch {
	case p.Rank != q.Rank:
		return cmp.Compare(p.Rank, q.Rank)
	case p.Text != q.Text:
		return natural.Compare(p.Text, q.Text)
	case p.Name != q.Name:
		return natural.Compare(p.Name, q.Name)
	}
	return natural.Compare(p.Key, q.Key)
}

// Sortable is an item of a list that accepts the parameter sort.
type Sortable interface {
	Listed
	// SortKey reports false for an unknown order. The Key is added by the caller. The comment of each
	// implementation lists its orders for the OpenAPI document.
	SortKey(order string) (SortKey, bool)
}

// expiryRank sorts the zero time, which means never, after all others.
func expiryRank(at time.Time) int64 {
	if at.IsZero() {
		return math.MaxInt64
	}
	return at.UnixMilli()
}

// SortKey accepts one of: name, roles or expires.
func (u User) SortKey(order string) (SortKey, bool) {
	switch order {
	case "roles":
		return SortKey{Text: strings.Join(u.Roles, " ")}, true
	case "expires":
		return SortKey{Rank: expiryRank(u.Expires)}, true
	}
	return SortKey{}, order == "name"
}

// SortKey accepts one of: subject.
func (a Acl) SortKey(order string) (SortKey, bool) { return SortKey{}, order == "subject" }

// SortKey accepts one of: value, kind, since or expires.
func (b Ban) SortKey(order string) (SortKey, bool) {
	p := SortKey{Name: b.Value}
	switch order {
	case "value":
	case "kind":
		p.Text = b.Kind
	case "since":
		p.Rank = b.Since.UnixMilli()
	case "expires":
		p.Rank = expiryRank(b.ExpiresAt)
	default:
		return p, false
	}
	return p, true
}

// SortKey accepts one of: name, role, created or expires.
func (t APITokenInfo) SortKey(order string) (SortKey, bool) {
	p := SortKey{Name: t.Name}
	switch order {
	case "name":
	case "role":
		p.Text = string(t.Role)
	case "created":
		p.Rank = t.CreatedAt.UnixMilli()
	case "expires":
		p.Rank = expiryRank(t.ExpiresAt)
	default:
		return p, false
	}
	return p, true
}

// SortKey accepts one of: name, issued or expires.
func (c ListedCert) SortKey(order string) (SortKey, bool) {
	p := SortKey{Name: c.Subject}
	switch order {
	case "name":
	case "issued":
		p.Rank = c.NotBefore.Unix()
	case "expires":
		p.Rank = c.NotAfter.Unix()
	default:
		return p, false
	}
	return p, true
}

// SortKey accepts one of: name, messages or bytes.
func (h HistoryInfo) SortKey(order string) (SortKey, bool) {
	switch order {
	case "messages":
		return SortKey{Rank: int64(h.Messages)}, true
	case "bytes":
		return SortKey{Rank: int64(h.Bytes)}, true
	}
	return SortKey{}, order == "name"
}

// SortKey accepts one of: newest, actor, operation or subject. Of equal records, the newest comes first.
func (r AuditRecord) SortKey(order string) (SortKey, bool) {
	p := SortKey{Name: strconv.FormatUint(^r.Index, 10)}
	switch order {
	case "newest":
	case "actor":
		p.Text = r.Actor
	case "operation":
		p.Text = r.Operation
	case "subject":
		p.Text = r.Subject
	default:
		return p, false
	}
	return p, true
}
