package fsm

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/mqcluster/mqcluster/internal/moment"
)

// SessionSet describes sessions that together hold much memory or a large backlog, so that an alarm can name them.
type SessionSet struct {
	Count int    `json:"count,omitempty"`
	Size  uint64 `json:"size"`
	// Each of these is empty unless all the sessions have it in common. Client is the stored form of the ID.
	Tenant string `json:"tenant,omitempty"`
	User   string `json:"user,omitempty"`
	Client string `json:"client,omitempty"`
	// Since is the wall time in ms of the earliest disconnect, or 0 if the clients are connected. At least half of the
	// clients have been away for AwayFor.
	Since   int64         `json:"since,omitempty"`
	AwayFor time.Duration `json:"away_for_ns,omitempty"`
}

// sessionUse is how much one session holds.
type sessionUse struct {
	client, tenant, user string
	leftAt               int64 // cluster time of the disconnect, ms; 0 while the client is connected
	size                 uint64
}

// useOf describes s, without a size. The caller holds the apply lock.
func useOf(ts Tenants, s *sess) sessionUse {
	u := sessionUse{client: s.client, tenant: tenantOfSession(ts, s), user: s.rec.User}
	if s.rec.Owner == "" {
		u.leftAt = s.rec.Since
	}
	return u
}

// OfflineSessions describes the sessions whose clients have been away for at least awayFor, with an estimate of their
// memory in bytes. If one user's take most of that, it describes only those. It scans all sessions.
func (s *Store) OfflineSessions(awayFor time.Duration) SessionSet {
	var offline []*sess
	for o := range s.scanVisible {
		if o.owner.Load() == nil && !o.isPlaceholder() && !strings.HasPrefix(o.client, ImportClientPrefix) {
			offline = append(offline, o)
		}
	}
	var all []sessionUse
	before, tenants := s.Stamp()-awayFor.Milliseconds(), s.Tenants()
	for some := range slices.Chunk(offline, maxSessionsPerLock) {
		uses := make([]sessionUse, len(some))
		s.mu.Lock()
		for i, o := range some {
			uses[i] = useOf(tenants, o)
		}
		s.mu.Unlock()
		for i, u := range uses {
			if u.leftAt != 0 && u.leftAt <= before && u.user != ConnectorUser {
				u.size = uint64(sessionSize + len(u.client) + some[i].subscriptionBytes())
				all = append(all, u)
			}
		}
	}
	return s.describeSessions(all)
}

// describeSessions describes the sessions in list, or only the user or the session that holds most of their size.
func (s *Store) describeSessions(list []sessionUse) (set SessionSet) {
	if len(list) == 0 {
		return set
	}
	// No command selects the anonymous clients, so each of those counts by itself.
	list = keepMajority(list, func(u sessionUse) string { return u.tenant + "/" + cmp.Or(u.user, "\x00"+u.client) })
	list = keepMajority(list, func(u sessionUse) string { return u.client })
	slices.SortFunc(list, func(a, b sessionUse) int { return cmp.Compare(a.leftAt, b.leftAt) })
	first := list[0]
	set = SessionSet{Count: len(list), Tenant: first.tenant, User: first.user, Client: first.client}
	for _, u := range list {
		set.Size += u.size
		if u.tenant != first.tenant {
			set.Tenant, set.User = "", ""
		}
		if u.user != first.user {
			set.User = ""
		}
	}
	if len(list) > 1 {
		set.Client = ""
	}
	if first.leftAt != 0 {
		set.Since = moment.ToMillis(s.Wall(first.leftAt))
		set.AwayFor = time.Duration(s.Stamp()-list[(len(list)-1)/2].leftAt) * time.Millisecond
	}
	return set
}

// keepMajority returns the sessions with the key that accounts for more than half of the size, or else all of them.
func keepMajority(list []sessionUse, key func(sessionUse) string) []sessionUse {
	sizes, total := map[string]uint64{}, uint64(0)
	for _, u := range list {
		sizes[key(u)] += u.size
		total += u.size
	}
	for name, size := range sizes {
		if 2*size > total {
			return slices.DeleteFunc(list, func(u sessionUse) bool { return key(u) != name })
		}
	}
	return list
}
