package api

import (
	"context"
	"encoding/json"
	"fmt"
	"strings"
	"time"
)

// Tenants has the operations on tenants.
type Tenants struct {
	// Omitted fields keep their values. The routes for users, ACLs, devices and messages then also exist for the
	// tenant alone, with /v1/tenants/NAME/ in place of /v1/.
	SetTenant Do[TenantRequest, Change] `rest:"PUT /v1/tenants/{name}" audit:"tenant/set" defaults:"" does:"Create or update a tenant."`
	// Removed tenants are not listed.
	ListTenants   Ask[[]Tenant]      `pages:"/v1/tenants" does:"List the tenants, with their use of each quota."`
	ShowTenant    Do[string, Tenant] `rest:"GET /v1/tenants/{name}" does:"Get a tenant, with its use of each quota."`
	TenantSummary Do[string, Tenant] `rest:"GET /v1/tenants/{tenant}/summary" does:"Get a tenant. Its own administrators may call this too."`
	SuspendTenant Do[string, Change] `rest:"PUT /v1/tenants/{name}/suspension" audit:"tenant/suspend" does:"Disconnect and refuse a tenant's clients. Its data stays."`
	ResumeTenant  Do[string, Change] `rest:"DELETE /v1/tenants/{name}/suspension" audit:"tenant/resume" does:"End the suspension of a tenant."`
	// The response is sent when all is deleted. If the request is interrupted, the cluster finishes it.
	RemoveTenant Do[string, Change] `rest:"DELETE /v1/tenants/{name}" audit:"tenant/remove" does:"Delete a suspended tenant with its users, sessions and messages."`
	// The last event has the result, or is a problem. An interrupted move can be repeated.
	MoveToTenant Watch[TenantMove, TenantMoveEvent] `rest:"POST /v1/tenants/{name}/move" event:"move" audit:"tenant/move" limit:"4MiB" does:"Move users of the park into a tenant."`

	TenantUsage Do[UsageQuery, UsageStatement] `rest:"GET /v1/usage" does:"Get the tenants' usage in one month."`
}

// These are the values of Tenant.State.
const (
	TenantActive    = "active"
	TenantSuspended = "suspended"
	TenantRemoving  = "removing"
	TenantRemoved   = "removed"
)

// Tenant is a company with its own topics, client IDs, roles, quotas and administrators.
type Tenant struct {
	Name         string        `json:"name"`             // the tenant's name
	Prefix       string        `json:"prefix"`           // the prefix under which the park sees its topics
	State        string        `json:"state"`            // the tenant's state, one of: active, suspended, removing or removed
	Created      time.Time     `json:"created"`          // when it was created
	Version      string        `json:"version"`          // the value for if_version
	Quotas       TenantQuotas  `json:"quotas"`           // its limits; 0 means no limit
	Used         TenantAmounts `json:"used"`             // what it uses now
	Delayed      int64         `json:"delayed_messages"` // its delayed messages that are waiting
	DelayedLimit int64         `json:"delayed_limit"`    // how many it may have, which is a tenth of delayed.max_messages
	// The leader did not respond, so queue_bytes in used is unknown.
	QueueUnknown bool `json:"queue_unknown,omitempty"`
	// The tenant is throttled, because it floods a queue or a history of the park.
	Throttled      bool   `json:"throttled,omitempty"`
	FloodedQueue   string `json:"flooded_queue,omitempty"`   // that queue's client ID or shared subscription; only the park sees it
	FloodedHistory string `json:"flooded_history,omitempty"` // that history's name; only the park sees it
}

// PageKey returns the key by which tenants are paged.
func (t Tenant) PageKey() string { return t.Name }

// Matches reports whether a search finds the tenant.
func (t Tenant) Matches(text string) bool { return contains(t.Name, text) }

// TenantAmounts has an amount of each resource that is counted for a tenant in the whole cluster.
type TenantAmounts struct {
	Connections   int64 `json:"connections"`    // connected clients
	Sessions      int64 `json:"sessions"`       // sessions, connected or offline
	Users         int64 `json:"users"`          // stored users
	RetainedBytes int64 `json:"retained_bytes"` // the size of the retained messages, in bytes
	QueueBytes    int64 `json:"queue_bytes"`    // the size of the queued messages, in bytes
}

// TenantQuotas are the limits of a tenant.
type TenantQuotas struct {
	TenantAmounts
	MessageRate int64 `json:"message_rate"` // messages per second that its clients may publish on each node
	ByteRate    int64 `json:"byte_rate"`    // bytes per second that its clients may publish on each node
}

// QuotaUse is a tenant's use of one quota. Name is the JSON name of the quota, and a Limit of 0 means none.
type QuotaUse struct {
	Name        string
	Used, Limit int64
}

// QuotaUses lists the quotas that are counted in the whole cluster.
func (t Tenant) QuotaUses() []QuotaUse {
	return []QuotaUse{
		{"connections", t.Used.Connections, t.Quotas.Connections},
		{"sessions", t.Used.Sessions, t.Quotas.Sessions},
		{"users", t.Used.Users, t.Quotas.Users},
		{"retained_bytes", t.Used.RetainedBytes, t.Quotas.RetainedBytes},
		{"queue_bytes", t.Used.QueueBytes, t.Quotas.QueueBytes},
	}
}

// TenantRequest creates or updates a tenant.
type TenantRequest struct {
	Name   string             `json:"name,omitempty" path:"name"` // 1 to 32 lower-case letters, digits and hyphens
	Prefix string             `json:"prefix,omitempty"`           // the topic prefix, which cannot change; default: tenants/NAME/
	Quotas TenantQuotaChanges `json:"quotas,omitzero"`            // the quotas to change; 0 means no limit
	// Confirms a quota that drops queued messages, or a prefix under which messages may have been recorded.
	Force bool `json:"force,omitempty"`
	// The request fails unless the tenant has this version; 0 means that it must not exist.
	IfVersion string `json:"if_version,omitempty"`
}

// AuditDetail describes the request for the audit log.
func (r TenantRequest) AuditDetail() string {
	text, _ := json.Marshal(TenantRequest{Prefix: r.Prefix, Quotas: r.Quotas}) // strings and numbers cannot fail
	return string(text)
}

// TenantQuotaChanges has the quotas that a request changes.
type TenantQuotaChanges struct {
	Connections   *int64 `json:"connections,omitempty"`    // connected clients; a new tenant gets 1,000
	Sessions      *int64 `json:"sessions,omitempty"`       // sessions; a new tenant gets 10,000
	Users         *int64 `json:"users,omitempty"`          // stored users; a new tenant gets 10,000
	RetainedBytes *int64 `json:"retained_bytes,omitempty"` // bytes of retained messages; a new tenant gets 64 MiB
	QueueBytes    *int64 `json:"queue_bytes,omitempty"`    // bytes of queued messages; a new tenant has no limit
	MessageRate   *int64 `json:"message_rate,omitempty"`   // published messages per second on each node
	ByteRate      *int64 `json:"byte_rate,omitempty"`      // published bytes per second on each node
}

// TenantMove selects what moves from the park into a tenant.
type TenantMove struct {
	Name          string   `json:"name,omitempty" path:"name"` // the tenant's name
	Users         []string `json:"users,omitempty"`            // users to move
	Roles         []string `json:"roles,omitempty"`            // roles whose users are moved
	Retained      []string `json:"retained,omitempty"`         // filters of the retained messages to copy
	DiscardQueues bool     `json:"discard_queues,omitempty"`   // move the users even if their queued messages are lost
	DryRun        bool     `json:"dry_run,omitempty"`          // report what would happen, and change nothing
}

// AuditDetail describes the request for the audit log.
func (m TenantMove) AuditDetail() string {
	return fmt.Sprintf("dry run %t, discard queues %t, roles %q, retained %q, users %q", m.DryRun, m.DiscardQueues, m.Roles, m.Retained, m.Users)
}

// TenantMoveEvent reports the progress or the result of a move.
type TenantMoveEvent struct {
	Progress string       `json:"progress,omitempty"` // the step that has begun
	Result   *TenantMoved `json:"result,omitempty"`   // the result, in the last event
}

// TenantMoved says what a move did, or would do. Its warnings list lost permissions and what needs the new prefix.
type TenantMoved struct {
	Change
	Users    int `json:"users"`    // users moved
	Subjects int `json:"subjects"` // ACL subjects whose rules were copied
	Retained int `json:"retained"` // retained messages copied
	Sessions int `json:"sessions"` // sessions in the park that were ended
	Queued   int `json:"queued"`   // queued messages that were discarded with them
}

// UsageQuery selects a usage statement.
type UsageQuery struct {
	Tenant string `query:"tenant"` // only this tenant
	Month  string `query:"month"`  // the month in UTC, such as 2027-01; default: the current one
	Daily  bool   `query:"daily"`  // one row for each day instead of one for the month
}

// UsageStatement is the usage of tenants in one month.
type UsageStatement struct {
	Month string     `json:"month"` // the month in UTC
	Items []UsageRow `json:"items"` // the rows, by tenant and period
	// Why the latest traffic may be missing from the statement.
	Warnings []string `json:"warnings,omitempty"`
}

// UsageRow is the usage of one tenant in a month or on a day.
type UsageRow struct {
	Tenant            string `json:"tenant"`              // the tenant's name
	Period            string `json:"period"`              // the month or the day in UTC
	MessagesIn        int64  `json:"messages_in"`         // messages that it published
	MessagesOut       int64  `json:"messages_out"`        // messages that were sent to its clients
	BytesIn           int64  `json:"bytes_in"`            // payload bytes that it published
	BytesOut          int64  `json:"bytes_out"`           // payload bytes that were sent to its clients
	PeakConnections   int64  `json:"peak_connections"`    // the most connected clients at one time
	PeakSessions      int64  `json:"peak_sessions"`       // the most sessions at one time
	PeakRetainedBytes int64  `json:"peak_retained_bytes"` // the most bytes of retained messages at one time
	PeakQueueBytes    int64  `json:"peak_queue_bytes"`    // the most bytes of queued messages that the leader measured
}

// TenantPath returns the path at which an operation is served for one tenant. tenant must need no escaping.
func TenantPath(tenant, path string) string {
	if tenant == "" || strings.HasPrefix(path, "/v1/tenants/") {
		return path
	}
	return "/v1/tenants/" + tenant + strings.TrimPrefix(path, "/v1")
}

type tenantKey struct{}

// WithTenant returns the context of a request that is confined to one tenant.
func WithTenant(ctx context.Context, tenant string) context.Context {
	return context.WithValue(ctx, tenantKey{}, tenant)
}

// TenantFrom returns the tenant to which the request of ctx is confined, or "" if it concerns the whole cluster.
func TenantFrom(ctx context.Context) string {
	tenant, _ := ctx.Value(tenantKey{}).(string)
	return tenant
}
