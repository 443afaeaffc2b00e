package api

import (
	"cmp"
	"context"
	"fmt"
	"strconv"
	"strings"
	"sync/atomic"
	"time"
)

// Asked describes a requested change for the audit log. It has no password, but its texts are as they
// were typed, so an Auditor must pass them through package redact.
type Asked struct {
	Actor     string // such as "uid 0 (root)", "token ci" or "certificate jo"
	Operation string // such as "user/add"
	Subject   string // the object of the operation
	Detail    string // what is to be changed
	// Frequent is set for publishes and denied requests, which a program may repeat all day. Their
	// records must not displace those of changes.
	Frequent bool
	// InSteps is set for a change of several commands. If it fails, a part of it may have been made.
	InSteps bool
	noted   atomic.Bool // see Note

	// Tenant is that of the actor, or "" for the park.
	Tenant string
}

// Note records that the Raft log entry of the change includes its audit record, so no other one is needed.
func (a *Asked) Note() { a.noted.Store(true) }

// Noted reports whether Note was called.
func (a *Asked) Noted() bool { return a.noted.Load() }

type askedKey struct{}

type actorKey struct{}

// WithActor returns a context whose changes are audited as the actor's.
func WithActor(ctx context.Context, actor string) context.Context {
	return context.WithValue(ctx, actorKey{}, actor)
}

// WithAsked returns a context for a change that the node makes without a request.
func WithAsked(ctx context.Context, a *Asked) context.Context {
	return context.WithValue(ctx, askedKey{}, a)
}

// AskedFrom returns the change that the request of ctx asks for. Outside a request, that has no actor, and is
// recorded nowhere.
func AskedFrom(ctx context.Context) *Asked {
	a, _ := ctx.Value(askedKey{}).(*Asked)
	return cmp.Or(a, new(Asked))
}

// ActorFrom returns the caller of the request of ctx, as the audit log names it.
func ActorFrom(ctx context.Context) string {
	if p, ok := ctx.Value(principalKey{}).(Principal); ok {
		return p.Actor() // a caller on the network
	}
	if actor, _ := ctx.Value(actorKey{}).(string); actor != "" {
		return actor
	}
	return "unknown"
}

// AuditQuery selects audit records. All conditions must match.
type AuditQuery struct {
	// Return only operations with this prefix, such as user or acl/set.
	Operation string `query:"operation"`
	Refused   bool   `query:"refused"` // return only refused operations
	// Limit is how many records are read on each side of the cursor; default: MaxAuditRecords.
	Limit int `json:"-"`
	// Page is the page that the server will cut, because the audit log can be too long to read whole.
	Page PageQuery `json:"-"`
}

// SetPage implements LimitedQuery.
func (q *AuditQuery) SetPage(page PageQuery) { q.Page = page }

// MaxAuditRecords is how many records one request reads from its cursor on: all that a cluster keeps without
// audit.max_age.
const MaxAuditRecords = 40_000

// AuditRecord is a change, or an attempt to make one.
type AuditRecord struct {
	Index     uint64    `json:"index"`             // the record's unique position in the Raft log
	At        time.Time `json:"at"`                // when it was recorded
	Actor     string    `json:"actor"`             // who made the request, such as "token ci"
	Node      string    `json:"node"`              // the node that received the request
	Operation string    `json:"operation"`         // the name of the operation, such as user/add
	Subject   string    `json:"subject"`           // the object of the operation, such as a user name
	Detail    string    `json:"detail"`            // the change in words, without secrets
	Refused   string    `json:"refused,omitempty"` // why the request was refused; absent if it succeeded
	Coded
}

func (r AuditRecord) Matches(text string) bool {
	return contains(r.Actor, text) || contains(r.Operation, text) || contains(r.Subject, text)
}

// PageKey puts the newest record first, so that new records do not shift the pages.
func (r AuditRecord) PageKey() string { return fmt.Sprintf("%016x", ^r.Index) }

// AuditCount puts the number of messages that the request of ctx affects into its audit record.
func AuditCount(ctx context.Context, messages int) {
	AskedFrom(ctx).Detail = "messages: " + strconv.Itoa(messages)
}

// AuditSteps adds what a change of several commands has done to the audit record of the request of ctx.
func AuditSteps(ctx context.Context, done string) {
	a := AskedFrom(ctx)
	a.Detail, a.InSteps = strings.TrimPrefix(a.Detail+": "+done, ": "), true
}
