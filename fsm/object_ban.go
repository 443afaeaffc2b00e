package fsm

import (
	"github.com/mqcluster/mqcluster/auth"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/internal/fault"
)

// Nodes stop adding automatic bans before the table is full, so that an operator can still add one.
const (
	maxBans           = 10_000
	maxAutomaticBans  = 9_000
	maxBanReasonBytes = 256
	banKeySeparator   = "\x00"
)

func banKey(kind, value string) string { return kind + banKeySeparator + value }

func banOf(b *logpb.Ban) auth.Ban {
	return auth.Ban{Kind: b.Kind, Value: b.Value, Reason: b.Reason, Automatic: b.Automatic}
}

func (a *applier) applyBanPut(c *logpb.BanPut) error {
	if err := (auth.Ban{Kind: c.Kind, Value: c.Value}).Validate(); err != nil {
		return refusal{err}
	}
	if len(c.Reason) > maxBanReasonBytes {
		return refused(fault.BanReasonLong, len(c.Reason), maxBanReasonBytes)
	}
	key := banKey(c.Kind, c.Value)
	old, limit := a.bans[key], maxBans
	if c.Automatic {
		limit = maxAutomaticBans
	}
	switch {
	case old == nil && len(a.bans) >= limit:
		return refused(fault.BanLimit, len(a.bans))
	case c.Automatic && old != nil && !old.Automatic:
		return nil // An automatic ban never replaces an operator's.
	}
	rec := &logpb.Ban{Kind: c.Kind, Value: c.Value, Since: a.now, Reason: c.Reason, Automatic: c.Automatic}
	if c.Lifetime > 0 {
		rec.ExpiresAt = a.now + c.Lifetime
	}
	a.bans[key] = rec
	a.setProto(namedKey(keyBan, key), rec)
	a.bansChanged = true
	a.emit(Event{Kind: EventPolicy})
	return nil
}

func (a *applier) applyBanRemove(c *logpb.BanRemove) error {
	key := banKey(c.Kind, c.Value)
	if a.bans[key] == nil {
		return refused(fault.BanNotFound, c.Kind, c.Value)
	}
	a.deleteBan(key)
	return nil
}

func (a *applier) deleteBan(key string) {
	delete(a.bans, key)
	a.del(namedKey(keyBan, key))
	a.bansChanged = true
}

func (a *applier) deleteExpiredBans() {
	if a.banDue == 0 || a.banDue > a.now {
		return
	}
	for _, key := range sortedKeys(a.bans) {
		if at := a.bans[key].ExpiresAt; at != 0 && at <= a.now {
			a.deleteBan(key)
		}
	}
	a.indexChangedBans()
}

// indexChangedBans calls indexBans if any ban has changed. That reads all bans, so it is done once for many changes.
func (a *applier) indexChangedBans() {
	if a.bansChanged {
		a.bansChanged = false
		a.indexBans()
	}
}

// indexBans rebuilds the set of bans that logins are checked against, and recomputes when the first one expires.
func (st *state) indexBans() {
	b := auth.NewBans(mapValues(st.bans, banOf))
	st.banDue = 0
	for _, rec := range st.bans {
		if rec.ExpiresAt != 0 && (st.banDue == 0 || rec.ExpiresAt < st.banDue) {
			st.banDue = rec.ExpiresAt
		}
	}
	st.updateVisible(func(t *visibleState) { t.bans = b })
}

// Bans returns the current bans of addresses, users and client IDs, for look-ups. It does not block.
func (s *Store) Bans() *auth.Bans { return s.visible.Load().bans }

// ListBans returns the records of all bans, sorted by kind and value.
func (s *Store) ListBans() []*logpb.Ban {
	return sortedRecords(s, func(st *state) map[string]*logpb.Ban { return st.bans })
}
