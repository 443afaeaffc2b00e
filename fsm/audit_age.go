package fsm

import (
	"cmp"
	"errors"
	"slices"
	"time"

	"github.com/mqcluster/mqcluster/mqtt/session"
)

const (
	// minAuditAge is the lowest audit.max_age, and how far back the changes are expected to reach without that setting.
	minAuditAge = 180 * 24 * time.Hour
	// maxAgedAuditRecords limits each list while audit.max_age is set, so that a runaway script cannot fill the disks.
	maxAgedAuditRecords = 200_000
	// maxAuditTrim is how many old records a new one deletes, so that a list shrinks again after a burst.
	maxAuditTrim = 16
)

// auditRef is the position and the cluster time of an audit record.
type auditRef struct {
	pos   session.Pos
	stamp int64
}

func (l *Limits) parseAuditMaxAge(v string) (string, error) {
	canonical, err := ageSetting(&l.AuditMaxAge, true)(v)
	if err != nil || l.AuditMaxAge != 0 && l.AuditMaxAge < minAuditAge {
		return "", errors.New("is not a valid age: use at least 180d, or 0 to keep only the newest records")
	}
	return canonical, nil
}

// auditCapacity returns the length from which a list loses its oldest record, however young that is.
func (al *auditLog) auditCapacity() int {
	if al.limits.AuditMaxAge == 0 || al.level < levelV040 {
		return maxAuditRecords
	}
	return maxAgedAuditRecords
}

// trimAudit deletes old records of a list to which one was added. It always keeps the newest maxAuditRecords.
func (al *auditLog) trimAudit(list *[]auditRef) {
	for n := 0; n < maxAuditTrim && len(*list) > maxAuditRecords; n++ {
		oldest := (*list)[0]
		if len(*list) <= al.auditCapacity() && al.now-oldest.stamp <= al.limits.AuditMaxAge.Milliseconds() {
			return
		}
		al.batch.del(auditKey(oldest.pos))
		*list = (*list)[1:]
		if al.level < levelV040 {
			return // An older member deletes exactly one.
		}
	}
}

// AuditReach says that the audit log is full, and reaches back only for Actual instead of Wanted. It is zero otherwise.
type AuditReach struct{ Actual, Wanted time.Duration }

// AuditReach reports whether new audit records displace ones that are younger than audit.max_age. Without that setting,
// it reports only on changes that are younger than six months.
func (s *Store) AuditReach() (r AuditReach) {
	s.mu.Lock()
	defer s.mu.Unlock()
	st := s.state
	lists, wanted := [][]auditRef{st.audit.changes}, cmp.Or(st.limits.AuditMaxAge, minAuditAge)
	if st.limits.AuditMaxAge != 0 {
		lists = append(lists, st.audit.logins, st.audit.devices)
	}
	lists = slices.DeleteFunc(lists, func(list []auditRef) bool { return len(list) < st.audit.auditCapacity() })
	if st.audit.tenantChanges.count >= st.audit.auditCapacity() {
		lists = append(lists, st.audit.tenantChanges.longest())
	}
	for _, list := range lists {
		if age := time.Duration(st.now-list[0].stamp) * time.Millisecond; age < wanted {
			return AuditReach{Actual: age, Wanted: wanted}
		}
	}
	return r
}
