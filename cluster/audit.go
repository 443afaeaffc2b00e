package cluster

import (
	"context"
	"strings"
	"time"

	"github.com/mqcluster/mqcluster/auth"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/internal/fault"
	"github.com/mqcluster/mqcluster/internal/redact"
)

// Limits on the texts of one audit record, in bytes. The state machine enforces its own limits too.
const (
	maxAuditSubject = 256
	maxAuditDetail  = 1024
)

// auditTimeout limits how long a response waits for its audit record to be applied.
const auditTimeout = 5 * time.Second

// AuditInfo builds the audit information for a command: who requested which operation, and on which node.
func (c *Cluster) AuditInfo(actor, operation, subject, detail string) *logpb.By {
	return &logpb.By{
		Actor: auditText(actor, maxAuditSubject), Node: c.node, Operation: auditText(operation, maxAuditSubject),
		Subject: auditText(subject, maxAuditSubject), Detail: auditText(detail, maxAuditDetail),
	}
}

// Audit proposes an audit record for a request that was refused or, if refused is nil, for one that succeeded
// without a command in the Raft log. It waits up to auditTimeout. It records nothing if by is nil, or if the
// request failed because the cluster is unavailable, since this proposal would fail too.
func (c *Cluster) Audit(ctx context.Context, by *logpb.By, refused error) error {
	if by == nil || fault.KindOf(refused) == fault.Unavailable {
		return nil
	}
	put := &logpb.AuditPut{By: by}
	item := &logpb.Item{Kind: &logpb.Item_AuditPut{AuditPut: put}}
	if refused != nil {
		e := fault.Public(refused)
		put.Outcome, put.Code, put.Args = AuditOutcome(refused), string(e.Code), e.Args
		if _, declared := fault.Definitions[e.Code]; declared {
			put.Outcome = put.Code
		}
	}
	// The record must be written even if the request has been cancelled.
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), auditTimeout)
	defer cancel()
	return c.Propose(ctx, item)
}

// AuditOutcome returns the text of err for the audit log and syslog: redacted and truncated.
func AuditOutcome(err error) string { return auditText(err.Error(), maxAuditDetail) }

// auditText redacts secrets, because every viewer can read the audit log, and truncates the text.
func auditText(text string, maxBytes int) string {
	return auth.Shorten(strings.ToValidUTF8(redact.Text(text), "\uFFFD"), maxBytes)
}
