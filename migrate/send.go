package migrate

import (
	"context"
	"fmt"
	"iter"
	"slices"
	"time"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/auth"
	"github.com/mqcluster/mqcluster/migrate/mosquitto"
	"github.com/mqcluster/mqcluster/mqtt/tenancy"
)

// These limit one batch. A full batch plus the largest payload, in base64, fits the API's request limit.
const (
	maxBatchObjects = 5000
	maxBatchBytes   = 2 << 20
)

// importSender sends the objects of an import plan to the node, in batches.
type importSender struct {
	plan       *Plan
	client     *api.Client
	progress   func(sent, total int)
	newContext func() (context.Context, func()) // for each request

	batch         api.ImportBatch
	labels        batchLabels
	size, objects int // of the batch
	sent, total   int
}

// Send imports the plan into the cluster: tenants, ACLs and users, retained messages, sessions, and then bridges.
// Users must precede their sessions, which would otherwise count as abandoned. The timeout applies to each request.
func (p *Plan) Send(ctx context.Context, c *api.Client, timeout time.Duration, progress func(sent, total int)) error {
	newContext := func() (context.Context, func()) { return context.WithTimeout(ctx, timeout) }
	s := &importSender{plan: p, client: c, progress: progress, newContext: newContext, total: len(p.users) + len(p.acls) + len(p.retained) + len(p.sessions)}
	b, from := &s.batch, &s.labels
	for _, m := range p.tenants {
		if err := s.createTenant(m); err != nil {
			return fmt.Errorf("cannot create tenant %s for mount_point %s, so no users, rules or messages were imported: %w", m.tenant, m.mountPoint, err)
		}
		s.total += len(m.users) + len(m.acls)
	}
	// The park comes last, because its plan also has all that follows.
	for _, s.plan = range append(slices.Clone(p.tenants), p) {
		if err := s.sendAccess(); err != nil {
			return err
		}
	}
	for _, stored := range p.retained {
		m, _ := p.convertMessage(stored)
		m.QoS = stored.QoS
		b.Retained, from.retained = append(b.Retained, m), append(from.retained, "retained message "+m.Topic)
		if err := s.countAndFlushIfFull(len(m.Topic) + len(m.Payload) + len(m.Properties)); err != nil {
			return err
		}
	}
	// Retained messages come before the subscriptions that they would match.
	if err := s.flush(); err != nil {
		return err
	}
	if err := s.sendSessions(); err != nil {
		return err
	}
	return s.sendBridges()
}

// sendAccess sends the rules of individual subjects, then those of *, then the users. Each step omits what
// would get too much access because the cluster refused a deny rule in an earlier step. Access is therefore
// never wider than in Mosquitto, even if the import is interrupted.
func (s *importSender) sendAccess() error {
	p := s.plan
	own, common := p.acls, []api.Acl(nil)
	if i := slices.IndexFunc(own, func(l api.Acl) bool { return l.Subject == everyone }); i >= 0 {
		own, common = slices.Concat(own[:i], own[i+1:]), own[i:i+1]
	}
	if err := s.sendACLs(own); err != nil {
		return err
	}
	lost := p.rejectedDenials(own)
	if len(lost) > 0 && len(common) > 0 && !s.isInCluster(common[0]) {
		p.withhold(mosquitto.RulesKey(everyone), everyone, lost[0])
	} else if err := s.sendACLs(common); err != nil {
		return err
	}
	lost = append(lost, p.rejectedDenials(common)...)
	for _, subject := range lost {
		p.denied[subject] = true
	}
	for _, u := range p.users {
		if i := slices.IndexFunc(lost, func(subject string) bool { return appliesTo(subject, u) }); i >= 0 {
			p.withhold(mosquitto.UserKey(u.Name), auth.UserSubject(u.Name), lost[i])
			continue
		}
		s.batch.Users, s.labels.users = append(s.batch.Users, u), append(s.labels.users, mosquitto.UserKey(u.Name))
		if err := s.countAndFlushIfFull(len(u.Name) + len(u.Hash) + estimateTextBytes(u.Roles)); err != nil {
			return err
		}
	}
	return s.flush()
}

func (s *importSender) sendACLs(all []api.Acl) error {
	for _, l := range all {
		stored := api.Acl{Subject: tenancy.Subject(s.plan.tenant, l.Subject), Rules: l.Rules}
		s.batch.Acls, s.labels.acls = append(s.batch.Acls, stored), append(s.labels.acls, mosquitto.RulesKey(l.Subject))
		if err := s.countAndFlushIfFull(len(l.Subject) + estimateTextBytes(l.Rules)); err != nil {
			return err
		}
	}
	return s.flush()
}

// isInCluster reports whether the cluster is known to have exactly these rules already.
func (s *importSender) isInCluster(l api.Acl) bool {
	ctx, done := s.newContext()
	defer done()
	has, err := s.client.AclOf(ctx, tenancy.Subject(s.plan.tenant, l.Subject))
	return err == nil && slices.Equal(has.Rules, l.Rules)
}

func (s *importSender) sendSessions() error {
	for _, one := range s.plan.sessions {
		for part := range splitSession(one) {
			s.batch.Sessions, s.labels.sessions = append(s.batch.Sessions, part), append(s.labels.sessions, "session of client "+one.Client)
			n := maxBatchBytes // force a flush: this part must be applied before the next
			if part.From+len(part.Queue) == one.Total {
				n = estimateBytes(part.Queue)
				for _, sub := range part.Subscriptions {
					n += len(sub.Filter) + 64
				}
			}
			if err := s.countAndFlushIfFull(n); err != nil {
				return err
			}
		}
	}
	return s.flush()
}

func estimateTextBytes(texts []string) (n int) {
	for _, text := range texts {
		n += len(text) + 8
	}
	return n
}

// countAndFlushIfFull counts an object that was just added to the batch, and sends the batch if it is full.
func (s *importSender) countAndFlushIfFull(bytes int) error {
	s.size, s.objects = s.size+bytes, s.objects+1
	if s.size < maxBatchBytes && s.objects < maxBatchObjects {
		return nil
	}
	return s.flush()
}

func (s *importSender) flush() error {
	if s.objects == 0 {
		return nil
	}
	s.progress(s.sent, s.total)
	ctx, done := s.newContext()
	defer done()
	r, err := s.client.Import(ctx, s.batch)
	if err != nil {
		return fmt.Errorf("the import did not finish; run it again: %w", err)
	}
	p := s.plan
	p.recordOutcomes("users", s.labels.users, r.Users)
	p.recordOutcomes("acls", s.labels.acls, r.Acls)
	p.recordOutcomes("retained", s.labels.retained, r.Retained)
	p.recordOutcomes("sessions", s.labels.sessions, r.Sessions)
	for i, o := range r.Sessions {
		if o.State == api.ImportNew {
			p.imported["queued"] += len(s.batch.Sessions[i].Queue)
		}
	}
	s.sent += s.objects
	s.batch, s.labels, s.size, s.objects = api.ImportBatch{}, batchLabels{}, 0, 0
	return nil
}

// batchLabels holds the report's text for each object in a batch, in the same order.
type batchLabels struct{ users, acls, retained, sessions []string }

// recordOutcomes counts the newly imported objects, and adds a report line for each that was not imported.
func (p *Plan) recordOutcomes(kind string, labels []string, outcomes []api.ImportOutcome) {
	for i, o := range outcomes {
		n := mosquitto.Note{File: p.file, Text: labels[i], Verdict: mosquitto.NotSupported, Why: o.Why}
		switch o.State {
		case api.ImportNew:
			p.imported[kind]++
			continue
		case api.ImportSame:
			continue
		case api.ImportKept:
			if kind == "acls" {
				n.Why = "the rules were not imported: " + o.Why
			} else {
				n.Verdict = mosquitto.NotNeeded
			}
		}
		p.outcomes = append(p.outcomes, n)
		if kind == "acls" {
			p.rejected[n.Text], p.notStored[n.Text] = n.Why, true
		}
	}
}

// markRejectedNotes changes the report lines of rejected users, rules and bridges to "not supported".
func (p *Plan) markRejectedNotes() {
	for i := range p.notes {
		n := &p.notes[i]
		if why, lost := p.rejected[n.Key]; lost && n.Key != "" && n.Verdict == mosquitto.Taken {
			n.Verdict, n.Why = mosquitto.NotSupported, why
		}
	}
}

func estimateBytes(queue []api.ImportMessage) (n int) {
	for _, m := range queue {
		n += len(m.Topic) + len(m.Payload) + len(m.Properties) + 128
	}
	return n
}

// splitSession splits a session with a long queue into parts. It is deterministic, so an import can be resumed.
func splitSession(s api.ImportSession) iter.Seq[api.ImportSession] {
	const partMessages, partBytes = 500, 512 << 10
	return func(yield func(api.ImportSession) bool) {
		rest := s.Queue
		for from := 0; from == 0 || len(rest) > 0; {
			n, size := 0, 0
			for n < len(rest) && n < partMessages && (n == 0 || size < partBytes) {
				size += estimateBytes(rest[n : n+1])
				n++
			}
			part := s
			part.From, part.Queue = from, rest[:n]
			if from > 0 {
				part.Subscriptions, part.Incoming = nil, nil
			}
			if rest = rest[n:]; !yield(part) || n == 0 {
				return
			}
			from += n
		}
	}
}
