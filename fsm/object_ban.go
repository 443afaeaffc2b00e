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

func (ot *objectTable) applyBanPut(c *logpb.BanPut) error {
	if err := (auth.Ban{Kind: c.Kind, Value: c.Value}).Validate(); err != nil {
		return refusal{err}
	}
	if len(c.Reason) > maxBanReasonBytes {
		return refused(fault.BanReasonLong, len(c.Reason), maxBanReasonBytes)
	}
	key := banKey(c.Kind, c.Value)
	old, limit := ot.bans[key], maxBans
	if c.Automatic {
		limit = maxAutomaticBans
	}
	switch {
	case old == nil && len(ot.bans) >= limit:
		return refused(fault.BanLimit, len(ot.bans))
	case c.Automatic && old != nil && !old.Automatic:
		return nil // An automatic ban never replaces an operator's.
	}
	rec := &logpb.Ban{Kind: c.Kind, Value: c.Value, Since: ot.now, Reason: c.Reason, Automatic: c.Automatic}
	if c.Lifetime > 0 {
		rec.ExpiresAt = ot.now + c.Lifetime
	}
	ot.bans[key] = rec
	ot.batch.setProto(namedKey(keyBan, key), rec)
	ot.bansChanged = true
	ot.batch.emit(Event{Kind: EventPolicy})
	return nil
}

func (ot *objectTable) applyBanRemove(c *logpb.BanRemove) error {
	key := banKey(c.Kind, c.Value)
	if ot.bans[key] == nil {
		return refused(fault.BanNotFound, c.Kind, c.Value)
	}
	ot.deleteBan(key)
	return nil
}

func (ot *objectTable) deleteBan(key string) {
	delete(ot.bans, key)
	ot.batch.del(namedKey(keyBan, key))
	ot.bansChanged = true
}

func (ot *objectTable) deleteExpiredBans() {
	if ot.banDue == 0 || ot.banDue > ot.now {
		return
	}
	for _, key := range sortedKeys(ot.bans) {
		if at := ot.bans[key].ExpiresAt; at != 0 && at <= ot.now {
			ot.deleteBan(key)
		}
	}
	ot.indexChangedBans()
}

// indexChangedBans calls indexBans if any ban has changed. That reads all bans, so it is done once for many changes.
func (ot *objectTable) indexChangedBans() {
	if ot.bansChanged {
		ot.bansChanged = false
		ot.indexBans()
	}
}

// indexBans rebuilds the set of bans that logins are checked against, and recomputes when the first one expires.
func (ot *objectTable) indexBans() {
	b := auth.NewBans(mapValues(ot.bans, banOf))
	ot.banDue = 0
	for _, rec := range ot.bans {
		if rec.ExpiresAt != 0 && (ot.banDue == 0 || rec.ExpiresAt < ot.banDue) {
			ot.banDue = rec.ExpiresAt
		}
	}
	ot.updateVisible(func(t *visibleState) { t.bans = b })
}

// Bans returns the current bans of addresses, users and client IDs, for look-ups. It does not block.
func (s *Store) Bans() *auth.Bans { return s.visible.Load().bans }

// ListBans returns the records of all bans, sorted by kind and value.
func (s *Store) ListBans() []*logpb.Ban {
	return sortedRecords(s, func(st *state) map[string]*logpb.Ban { return st.objects.bans })
}
