package admin

import (
	"cmp"
	"context"
	"fmt"
	"net"
	"net/http"
	"reflect"
	"strings"
	"time"

	"golang.org/x/time/rate"

	"github.com/mqcluster/mqcluster/admin/httplimit"
	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/internal/fault"
	"github.com/mqcluster/mqcluster/internal/ratelimit"
	"github.com/mqcluster/mqcluster/internal/redact"
	"github.com/mqcluster/mqcluster/mqtt/tenancy"
)

// Auditor records who requested which change.
type Auditor interface {
	// Audited is called after each requested change, with the request's context and its error, if any. It
	// must return quickly.
	Audited(ctx context.Context, a *api.Asked, err error)
}

// withPeerActor makes the operating system user of a Unix socket connection the actor in its audit records.
func withPeerActor(ctx context.Context, c net.Conn) context.Context {
	if b, ok := c.(*httplimit.Conn); ok {
		c = b.Conn
	}
	if actor := peerUser(c); actor != "" {
		return api.WithActor(ctx, actor)
	}
	return ctx
}

// newAuditRecord returns the audit record of a request, and a context that carries it.
func newAuditRecord(ctx context.Context, op string, request any) (context.Context, *api.Asked) {
	a := &api.Asked{Actor: api.ActorFrom(ctx), Operation: op, Subject: auditSubject(request), Detail: auditDetail(request)}
	a.Tenant, a.Subject = api.PrincipalFrom(ctx).Tenant, tenancy.Subject(api.TenantFrom(ctx), a.Subject)
	return api.WithAsked(ctx, a), a
}

// beginAudit starts the audit of a request, if its route is audited. done takes the outcome, and writes a line
// to the server log and a record to the audit log, whether the change was applied or refused.
func (s *Server) beginAudit(ctx context.Context, r *route, request any) (_ context.Context, done func(error)) {
	if r.Audit == "" {
		return ctx, func(error) {}
	}
	ctx, a := newAuditRecord(ctx, r.Audit, request)
	if m, is := request.(api.Message); is && r.Audit == api.AuditPublish {
		a.Operation = m.AuditOperation()
	}
	if r.Audit == api.AuditPublish || r.Audit == api.AuditRequest {
		a.Frequent = true
		if p := api.PrincipalFrom(ctx); p.Via == api.ViaToken { // several tokens can have one name
			a.Detail += ", token ID " + p.ID
		}
	}
	return ctx, func(err error) {
		args := []any{"operation", a.Operation, "subject", a.Subject, "actor", a.Actor}
		switch {
		case err != nil:
			s.log.Warn("admin change refused", append(args, "err", err)...)
		case a.Frequent:
			s.log.Debug("admin change applied", args...)
		default:
			s.log.Info("admin change applied", args...)
		}
		denied := fault.KindOf(err) == fault.Denied
		a.Frequent = a.Frequent || denied
		if s.auditor != nil && (!denied || s.denials.allow(api.PrincipalFrom(ctx))) {
			s.auditor.Audited(ctx, a, err)
		}
	}
}

// refuseCredential refuses a change that would store a credential as a name or a remark, which
// every viewer could list. An object that already has such a name can still be removed.
func (r *route) refuseCredential(request any) error {
	_, nameOnly := request.(string)
	if r.Audit == "" || nameOnly || r.Method == http.MethodDelete || strings.HasSuffix(r.Audit, "/remove") {
		return nil
	}
	if redact.HasCredential(auditSubject(request) + " " + auditDetail(request)) {
		return fault.ArgumentIsSecret.New()
	}
	return nil
}

// auditSubject returns the name of the object that a request is about, by default from its path fields.
func auditSubject(request any) string {
	if r, is := request.(api.AuditSubjecter); is {
		return r.AuditSubject()
	}
	v := reflect.ValueOf(request)
	if v.Kind() == reflect.String {
		return v.String()
	}
	var parts []string
	for f, v := range v.Fields() {
		if f.Tag.Get("path") != "" {
			parts = append(parts, fmt.Sprint(v))
		}
	}
	return strings.Join(parts, " ")
}

// auditDetail returns the description that a request gives of its change, or "".
func auditDetail(request any) string {
	if r, is := request.(api.AuditDetailer); is {
		return r.AuditDetail()
	}
	return ""
}

// Each audit record costs a Raft log entry, and a viewer can be refused as often as it likes. So a
// node audits a burst of denied requests and then one per interval, for each principal and in all.
const (
	deniedBurst, deniedInterval         = 30, 10 * time.Second
	deniedNodeBurst, deniedNodeInterval = 300, time.Second
)

// auditRead is the operation in the audit record of a denied request that would change nothing.
const auditRead = "read"

// denialLimiter limits the audit records of requests that were refused with status 403.
type denialLimiter struct {
	each *ratelimit.Keyed[string]
	all  *rate.Limiter
}

func newDenialLimiter() denialLimiter {
	return denialLimiter{
		each: ratelimit.New[string](rate.Every(deniedInterval), deniedBurst, ratelimit.TrackedKeys),
		all:  rate.NewLimiter(rate.Every(deniedNodeInterval), deniedNodeBurst),
	}
}

func (d denialLimiter) allow(p api.Principal) bool {
	return d.each.Allow(p.LimitKey()) && d.all.Allow()
}

// auditDenied records a request that was refused before its body was read, if the status is 403.
// found is nil if the request has no route.
func (s *Server) auditDenied(r *http.Request, found *route, p api.Principal, err error) {
	if fault.KindOf(err) != fault.Denied || found == nil || s.auditor == nil || !s.denials.allow(p) {
		return
	}
	a := &api.Asked{
		Actor: p.Actor(), Operation: cmp.Or(found.Audit, auditRead), Subject: r.Method + " " + r.URL.Path,
		Detail: "from " + httplimit.SourceAddr(r.RemoteAddr).String(), Frequent: true, Tenant: p.Tenant,
	}
	s.auditor.Audited(api.WithAsked(r.Context(), a), a, err)
}
