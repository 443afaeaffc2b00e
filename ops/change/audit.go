package change

import (
	"cmp"
	"context"
	"strings"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/cluster"
	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/internal/fault"
	"github.com/mqcluster/mqcluster/internal/redact"
	"github.com/mqcluster/mqcluster/ops/listing"
)

// Requester returns the audit information (actor, operation, subject) of the API request in ctx. It returns
// nil outside a request.
func (s *Service) Requester(ctx context.Context) *logpb.By {
	a := api.AskedFrom(ctx)
	if a.Actor == "" {
		return nil
	}
	by := s.Cluster.AuditInfo(a.Actor, a.Operation, a.Subject, a.Detail)
	by.Tenant = a.Tenant
	by.Frequent = a.Frequent || a.Operation == "retained/set"
	return by
}

// Audited sends a finished request to syslog, and to the cluster's audit log unless it is already there.
func (s *Service) Audited(ctx context.Context, a *api.Asked, refused error) {
	outcome := ""
	if refused != nil {
		outcome = cluster.AuditOutcome(refused)
	}
	s.Syslog.Send(&api.Asked{Actor: redact.Text(a.Actor), Operation: a.Operation, Subject: redact.Text(a.Subject), Detail: redact.Text(a.Detail)}, outcome)
	if a.Noted() || s.shouldSkipLoginAudit(a) || a.Frequent && !s.HasLeader() {
		return
	}
	if a.InSteps && fault.KindOf(refused) == fault.Unavailable {
		// Audit leaves out that kind, but the steps before an election have taken effect, and may have deleted messages.
		refused = fault.As(fault.Conflict, refused)
	}
	if err := s.Cluster.Audit(ctx, s.Requester(ctx), refused); err != nil {
		s.Logger.Warn("failed to record a change in the cluster's audit log", "operation", a.Operation, "subject", a.Subject, "actor", a.Actor, "err", err)
	}
}

// ListAudit returns the matching audit records, newest first, up to q.Limit on each side of the cursor.
func (s *Service) ListAudit(ctx context.Context, q api.AuditQuery) ([]api.AuditRecord, error) {
	limit := cmp.Or(q.Limit, api.MaxAuditRecords)
	var out []api.AuditRecord
	earlier := 0 // the records in out that precede the requested page, and only count towards its total
	err := s.Store.Audit(listing.UntilCancelled(ctx, func(r *logpb.Audit) bool {
		by := r.By
		if !strings.HasPrefix(by.GetOperation(), q.Operation) || q.Refused && r.Outcome == "" {
			return true
		}
		// Stored records can contain secrets. The search must not reveal them either.
		record := api.AuditRecord{
			Index: r.Pos, At: s.Store.Wall(r.Stamp), Actor: by.GetActor(), Node: by.GetNode(), Operation: by.GetOperation(),
			Subject: redact.Text(by.GetSubject()), Detail: redact.Text(by.GetDetail()), Refused: redact.Text(r.Outcome),
			Coded: api.Coded{Code: fault.Code(r.Code), Args: fault.Args(r.Args).Redacted()},
		}
		switch {
		case !record.Matches(q.Page.Search):
		case record.PageKey() > q.Page.Cursor:
			out = append(out, record)
		case earlier < limit:
			out, earlier = append(out, record), earlier+1
		}
		return len(out)-earlier < limit
	}))
	if err != nil {
		return nil, err
	}
	return out, ctx.Err()
}

// shouldSkipLoginAudit reports whether a is a login or logout that the cluster cannot record now.
func (s *Service) shouldSkipLoginAudit(a *api.Asked) bool {
	return (a.Operation == fsm.AuditLogin || a.Operation == fsm.AuditLogout) && !s.HasLeader()
}
