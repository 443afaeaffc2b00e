package fsm

import (
	"encoding/binary"
	"errors"
	"fmt"
	"strings"

	"github.com/cockroachdb/pebble/v2"
	"google.golang.org/protobuf/proto"

	"github.com/mqcluster/mqcluster/auth"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/internal/fault"
	"github.com/mqcluster/mqcluster/mqtt/session"
)

// These limit each list of audit records (see indexAuditRecord) and each text in a record.
const (
	maxAuditRecords   = 10_000
	maxAuditTextBytes = 1024
)

// auditLog indexes the audit records, which are in Pebble. Each list has the oldest first.
type auditLog struct {
	*common
	batch         *batch
	changes       []auditRef // by operators
	devices       []auditRef // the records that devices cause
	logins        []auditRef // to the dashboard
	frequent      frequentAudit
	tenantChanges frequentAudit // by tenants' administrators
	tenantUse     frequentAudit // their API publishes and denied requests
}

func auditKey(p session.Pos) []byte {
	return binary.BigEndian.AppendUint64([]byte{keyAudit}, uint64(p))
}

// storeAuditRecord adds put to the audit log, and deletes the oldest record of a list that is full.
func (al *auditLog) storeAuditRecord(at session.Pos, put *logpb.AuditPut) {
	if al.reached < levelIdentity {
		return // An older member stores no audit records, so the states would diverge.
	}
	b := cloneBy(put.GetBy())
	rec := &logpb.Audit{Pos: uint64(at), Stamp: al.now, By: b, Outcome: put.GetOutcome()}
	for _, s := range []*string{&b.Actor, &b.Node, &b.Operation, &b.Subject, &b.Detail, &rec.Outcome} {
		*s = auth.Shorten(*s, maxAuditTextBytes)
	}
	if al.storesErrorCodes() {
		rec.Code, rec.Args = put.GetCode(), map[string]string{}
		for name, value := range put.GetArgs() {
			rec.Args[name] = auth.Shorten(strings.ToValidUTF8(value, "\uFFFD"), maxAuditTextBytes)
		}
	}
	al.batch.setProto(auditKey(at), rec)
	if kept := al.indexAuditRecord(rec); kept != nil {
		al.trimAudit(kept)
	} else if al.frequent.count > maxAuditRecords {
		al.batch.del(auditKey(al.frequent.evictFromLongest()))
	}
	for range maxAuditTrim {
		full := al.fullTenantAudit()
		if full == nil {
			break
		}
		al.batch.del(auditKey(full.evictFromLongest()))
	}
}

// fullTenantAudit returns the records of tenants from which one must be deleted, or nil. Below levelV050, their changes
// and their publishes share one limit.
func (al *auditLog) fullTenantAudit() *frequentAudit {
	changes, use := &al.tenantChanges, &al.tenantUse
	switch shared := al.reached < levelV050; {
	case shared && changes.count+use.count <= al.auditCapacity():
	case shared && losesFirst(use.longest(), changes.longest()), !shared && use.count > maxAuditRecords:
		return use
	case shared, changes.count > al.auditCapacity():
		return changes
	}
	return nil
}

// Audit calls f for each record of the audit log, newest first, until f returns false. If a record has a known
// error code, its Outcome is this version's sentence for that code. Audit does not block apply.
func (s *Store) Audit(f func(*logpb.Audit) bool) (err error) {
	gen, err := s.acquireGeneration()
	if err != nil {
		return err
	}
	defer gen.release()
	it, err := gen.db.NewIter(&pebble.IterOptions{LowerBound: []byte{keyAudit}, UpperBound: []byte{keyAudit + 1}})
	if err != nil {
		return fmt.Errorf("read the audit log: %w", err)
	}
	defer func() { err = errors.Join(err, it.Close()) }()
	for ok := it.Last(); ok; ok = it.Prev() {
		rec := new(logpb.Audit)
		if err := proto.Unmarshal(it.Value(), rec); err != nil {
			return fmt.Errorf("read the audit log: %w", err)
		}
		if d, ok := fault.Definitions[fault.Code(rec.Code)]; ok {
			rec.Outcome = d.Sentence(rec.Args)
		}
		if !f(rec) {
			break
		}
	}
	return nil
}

// indexAuditRecord adds an audit record's position to the in-memory list of its category, and returns that
// list. Each list has its own limit, so that neither the first logins of a device fleet nor dashboard logins,
// which any viewer can repeat, displace the records of what operators did. It returns nil for a frequent record
// and for a tenant's.
func (al *auditLog) indexAuditRecord(rec *logpb.Audit) *[]auditRef {
	at, by := auditRef{session.Pos(rec.Pos), rec.Stamp}, rec.By
	if by.GetTenant() != "" { // By tenant and not by actor, because a tenant can create any number of actors.
		lists := &al.tenantChanges
		if by.Frequent {
			lists = &al.tenantUse
		}
		lists.add(at, [2]string{by.Tenant})
		return nil
	}
	if by.GetFrequent() {
		al.frequent.add(at, [2]string{by.Actor, by.Operation})
		return nil
	}
	kept := &al.changes
	switch by.GetOperation() {
	case AuditLearn, AuditEnrol:
		kept = &al.devices
	case AuditLogin, AuditLogout:
		kept = &al.logins
	}
	*kept = append(*kept, at)
	return kept
}

// frequentAudit lists the audit records of API publishes and denied requests, by actor and operation. They
// share one limit, at which the longest list loses its oldest record. So a program that publishes
// all day displaces only its own records.
type frequentAudit struct {
	lists map[[2]string]*[]auditRef
	count int
}

func (f *frequentAudit) add(at auditRef, key [2]string) {
	if f.lists == nil {
		f.lists = map[[2]string]*[]auditRef{}
	}
	if f.lists[key] == nil {
		f.lists[key] = new([]auditRef)
	}
	*f.lists[key] = append(*f.lists[key], at)
	f.count++
}

// losesFirst reports whether list a loses a record before b does: it is longer, or as long and has the oldest record. So
// the result does not depend on map order.
func losesFirst(a, b []auditRef) bool {
	return len(a) > len(b) || len(a) == len(b) && len(a) > 0 && a[0].pos < b[0].pos
}

// findLongest returns the list that loses the next record, with its key. It is empty if there are no records.
func (f *frequentAudit) findLongest() (key [2]string, longest []auditRef) {
	for k, list := range f.lists {
		if losesFirst(*list, longest) {
			key, longest = k, *list
		}
	}
	return key, longest
}

func (f *frequentAudit) longest() []auditRef {
	_, list := f.findLongest()
	return list
}

// evictFromLongest removes the oldest record of the longest list and returns its position.
func (f *frequentAudit) evictFromLongest() session.Pos {
	from, longest := f.findLongest()
	if *f.lists[from] = longest[1:]; len(longest) == 1 {
		delete(f.lists, from)
	}
	f.count--
	return longest[0].pos
}

func cloneBy(by *logpb.By) *logpb.By {
	if by == nil {
		return &logpb.By{}
	}
	return proto.CloneOf(by)
}
