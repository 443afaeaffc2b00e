package fsm

import (
	"cmp"
	"container/heap"
	"strconv"
	"time"

	"github.com/mqcluster/mqcluster/fsm/logpb"
)

// A CONNECT gets an expiry interval within its node's limits.persistent_client_expiration. For the sessions that were
// stored with a longer one, the leader keeps the limit on which the nodes agree in an internal setting. It moves only
// the timers and not the records, so a session gets its own expiry back if the limit is raised in time.

// settingSessionLimit is the longest time, in seconds, that the session of an offline client is kept.
const settingSessionLimit = "limits.persistent_client_expiration"

// SessionLimit returns the longest time that the session of an offline client is kept, or 0 if there is no limit.
func (s *Store) SessionLimit() time.Duration {
	s.mu.Lock()
	defer s.mu.Unlock()
	return time.Duration(s.state.timers.sessionLimit) * time.Second
}

// SessionLimitItem returns the command that changes SessionLimit.
func SessionLimitItem(limit time.Duration) *logpb.Item {
	put := &logpb.SettingPut{Key: settingSessionLimit}
	if limit > 0 {
		put.Value = strconv.FormatInt(int64(limit/time.Second), 10)
	}
	return &logpb.Item{Kind: &logpb.Item_SettingPut{SettingPut: put}}
}

// expiryOf returns the cluster time at which s expires, or 0 if it never does or its client is connected.
func (t *timers) expiryOf(s *sess) int64 {
	rec := s.rec
	// An interval within the limit is left alone, because a drain may have added a grace period to it.
	if t.sessionLimit == 0 || rec.Expiry <= t.sessionLimit || rec.Owner != "" || rec.Since == 0 || s.isInternal() {
		return rec.ExpiresAt
	}
	latest := rec.Since + int64(t.sessionLimit)*1000
	return min(cmp.Or(rec.ExpiresAt, latest), latest)
}

// loadSessionLimit reads settingSessionLimit. If that has changed, it schedules the expiry of every offline session again.
func (t *timers) loadSessionLimit(st *state) {
	limit, _ := strconv.ParseUint(st.objects.settings[settingSessionLimit], 10, 32) // It is 0 if the setting is absent.
	if uint32(limit) == t.sessionLimit {
		return
	}
	t.sessionLimit = uint32(limit)
	for client, s := range st.scanSessions() {
		if at := t.expiryOf(s); at != 0 {
			t.h = append(t.h, timer{at: at, client: client})
		}
	}
	heap.Init(&t.h)
}
