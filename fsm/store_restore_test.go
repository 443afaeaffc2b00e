package fsm

import (
	"errors"
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/mqtt/session"
	"github.com/mqcluster/mqcluster/test/support/require"
)

const (
	restoreTime = 1_800_000_000 // Unix seconds
	restoreSkip = 1_000_000
)

func resumeItem(unix int64) *logpb.Item {
	return &logpb.Item{Kind: &logpb.Item_Resume{Resume: &logpb.Resume{Notice: &logpb.Alarm{
		Revision: 1, Notified: 1, Key: "restored", Kind: "restored", Since: unix * 1000, Ended: unix * 1000,
	}}}}
}

// backup returns the records of a backup that is taken now.
func (r *tape) backup() []record {
	_, records := copied(r.t, r.store)
	return records
}

// restoreTape does to a backup what package bootstrap does, and continues the log on node a.
func restoreTape(t testing.TB, records []record, unix int64, skip uint64) *tape {
	t.Helper()
	r := &tape{t: t, fs: vfs.NewMem(), level: Level, packs: map[string]uint64{}, inc: map[string]uint64{}}
	// Apply must not continue after Halt, and t.Fatal may not be called from every goroutine.
	deps := Deps{Observe: func(ev []Event) { r.events = append(r.events, ev...) }, Halt: func(err error) { panic(err) }}
	var err error
	r.store, err = Build(t.Context(), Config{Dir: "state", Node: "a", FS: r.fs, KeepDead: true}, deps, func(put func(k, v []byte) error) (err error) {
		for _, rec := range records {
			err = errors.Join(err, put(rec.k, rec.v))
		}
		return err
	})
	require.NoError(t, err)
	t.Cleanup(func() { _ = r.store.Close() })
	require.NoError(t, r.store.Found(Founding{SameCA: true, Grace: 600, Skip: skip}))
	r.index, r.stamp = r.store.AppliedIndex(), r.store.Stamp()
	r.up("a")
	r.mustApply(resumeItem(unix))
	return r
}

// recordsOf returns the stored records of one kind.
func recordsOf(t testing.TB, s *Store, key byte) map[string]string {
	t.Helper()
	it, err := s.gen.Load().db.NewIter(&pebble.IterOptions{LowerBound: []byte{key}, UpperBound: []byte{key + 1}})
	require.NoError(t, err)
	defer it.Close()
	all := map[string]string{}
	for ok := it.First(); ok; ok = it.Next() {
		all[string(it.Key())] = string(it.Value())
	}
	return all
}

// fate checks the records of one kind after a restore against those at the time of the backup.
type fate struct {
	name  string
	holds func(before, after map[string]string) bool
}

func everyRecord(of map[string]string, holds func(k, v string) bool) bool {
	for k, v := range of {
		if !holds(k, v) {
			return false
		}
	}
	return true
}

var (
	fateSame = fate{"unchanged", maps.Equal[map[string]string, map[string]string]}
	fateGone = fate{"gone", func(_, after map[string]string) bool { return len(after) == 0 }}
	fateNew  = fate{"recreated", func(before, after map[string]string) bool {
		return everyRecord(after, func(k, v string) bool { return before[k] != v })
	}}
	fateExtended = fate{"unchanged, with additions", func(before, after map[string]string) bool {
		return everyRecord(before, func(k, v string) bool { got, ok := after[k]; return ok && got == v })
	}}
	fateSameButPresence = fate{"unchanged, except for $presence", func(before, after map[string]string) bool {
		return len(before) == len(after) && everyRecord(before, func(k, v string) bool { return after[k] == v || strings.Contains(k, "$presence") })
	}}
	fateUpdated = fate{"all present, some changed", func(before, after map[string]string) bool {
		return everyRecord(before, func(k, _ string) bool { _, ok := after[k]; return ok })
	}}
)

// TestRestoreOfEveryKind: for each new kind of record, state here what a restore does to it, and
// describe that in docs/operations/backups.md.
func TestRestoreOfEveryKind(t *testing.T) {
	fates := map[byte]fate{
		keyUser: fateSame, keyACL: fateSame, keySetting: fateSame, keyBan: fateSame, keySecret: fateSame, keyOwner: fateSame,
		keyShare: fateSame, keyAlarmOptions: fateSame, keyTopicTime: fateSame,
		keyAudit: fateSame, keyUserSeen: fateSame, keyProfile: fateSame, keyWallOffset: fateSame, keyApplies: fateSame,
		keyRetained: fateSameButPresence, keyExpiry: fateSame, keyMessage: fateExtended, keyPosting: fateExtended,
		keySubscription: fateSame, keyCursor: fateSame, keyOutbound: fateSame, keyReceived: fateSame, keyParkedWill: fateSame,
		keyConnector: fateSame, keyBirth: fateSame, keyHistory: fateSame, keyRemoval: fateSame, keyDelayed: fateSame,
		keyTenant: fateSame, keyTenantUser: fateSame, keyTenantRetained: fateSame, keyTenantUsage: fateSame,
		keyClientLogin: fateSame, keyAnswer: fateSame, keyFormerUser: fateSame, keySent: fateSame,

		// Secrets that may have been revoked or spent since, and the old nodes.
		keyToken: fateGone, keyAPIToken: fateGone, keyMember: fateNew, keyNextBatch: fateNew, keyDigest: fateNew,
		keyTenantToken: fateGone, keyTenantAPIToken: fateGone,

		keySession: fateUpdated, keyDevice: fateUpdated, keyOffline: fateExtended, // clients are disconnected
		keyLedger: fateUpdated,                                                   // it counts the presence messages that say so
		keyStream: fateUpdated, keySegment: fateUpdated, keyRecord: fateExtended, // each stream ends with a gap
		keyCert: fateUpdated, keyRevocation: fateUpdated, // see TestFoundForgetsNodes and TestRevocationOfLostCertificates
		keyACLVersion: fateExtended, keyAlarm: fateUpdated, keyMeta: fateUpdated, // see TestRestoreReusesNoIdentifier
	}
	old := newTape(t)
	goldenLog(old)
	for _, client := range sortedKeys(old.store.state.sessions) { // these would end with their connections
		if rec := old.store.state.sessions[client].rec; rec.Owner != "" && rec.Expiry == 0 {
			old.leave(rec.Owner, client, rec.Epoch)
		}
	}
	older := newSinkTape(t, levelParkedWills).tape // only at this level does the will of a former connection wait
	for range 2 {
		older.connect("a", &logpb.Claim{Client: "c", Expiry: 1000, Protocol: 5, Will: will("w", 0)})
	}
	restored, olderRestored := restoreTape(t, old.backup(), restoreTime, restoreSkip), restoreTape(t, older.backup(), restoreTime, restoreSkip)
	for key := range byte(255) {
		name := kindOf(key).name
		if name == "" || key == keyReferences { // See TestReadersKeepTheirPayloads.
			continue
		}
		before, after := recordsOf(t, old.store, key), recordsOf(t, restored.store, key)
		if len(before) == 0 {
			before, after = recordsOf(t, older.store, key), recordsOf(t, olderRestored.store, key)
		}
		switch want, known := fates[key]; {
		case !known:
			t.Errorf("%s (%c) has no row here", name, key)
		case len(before) == 0:
			t.Errorf("goldenLog leaves no %s (%c)", name, key)
		case !want.holds(before, after):
			t.Errorf("%s (%c): the records should be %s\nbefore %.200q\nafter  %.200q", name, key, want.name, before, after)
		}
	}
}

// issueIdentifiers makes the cluster give out identifiers of each kind that people or programs keep.
func issueIdentifiers(r *tape) map[string][]uint64 {
	ids := map[string][]uint64{}
	note := func(kind string, id uint64) { ids[kind] = append(ids[kind], id) }
	for _, name := range []string{"x", "y", "z"} {
		alarm := r.store.Alarms().NextID()
		r.mustApply(alarmItem(&logpb.Alarm{Id: alarm, Revision: 1, Key: name}))
		note("alarm", r.store.Alarms().Active()[name].Id)
		r.mustApply(alarmItem(&logpb.Alarm{Id: 1, Revision: r.store.Alarms().Find(1).Revision + 1, Key: "active"}))
		note("revision of an active alarm", uint64(r.store.Alarms().Find(1).Revision))
		r.allow("user:"+name, "allow both #")
		note("ACL version", r.store.state.objects.latestACLVersion())
		r.mustApply(&logpb.Item{Kind: &logpb.Item_AuditPut{AuditPut: &logpb.AuditPut{By: by(name)}}})
		note("audit index", uint64(r.store.state.audit.changes[len(r.store.state.audit.changes)-1].pos))
		stream := r.defineHistory(&logpb.HistoryPut{Name: name, Filters: []string{name}})
		note("history stream", uint64(stream))
		r.mustApply(operatorMessage(name, "payload"))
		note("history offset", uint64(r.streamOf(stream).Last.Pos))
		_, epoch := r.connect("a", &logpb.Claim{Client: name})
		note("log index", session.Pos(epoch).Index())
	}
	return ids
}

func TestRestoreReusesNoIdentifier(t *testing.T) {
	for name, unix := range map[string][2]int64{"right clock": {restoreTime, restoreTime + 60}, "clock at 1970, then right": {0, restoreTime}} {
		t.Run(name, func(t *testing.T) {
			old := newTape(t)
			old.mustApply(alarmItem(&logpb.Alarm{Id: 1, Revision: 1, Key: "active"}))
			old.mustApply(alarmNotifiedItem(1, 1))
			backup := old.backup()
			used := issueIdentifiers(old)
			for i, at := range unix { // the same backup twice
				r := restoreTape(t, backup, at, uint64(i+1)*restoreSkip)
				if a := r.store.Alarms().Find(1); a.Notified != a.Revision || a.Ended != 0 {
					t.Errorf("the active alarm has ended or would be sent again: %v", a)
				}
				for kind, ids := range issueIdentifiers(r) {
					if slices.Min(ids) <= slices.Max(used[kind]) || len(slices.Compact(slices.Clone(ids))) != len(ids) {
						t.Errorf("restore %d: %s is %v after %v", i+1, kind, ids, used[kind])
					}
					used[kind] = ids
				}
			}
		})
	}
}

// What was spent or withdrawn after a backup does not become usable again.
func TestRestoreRevivesNoSecret(t *testing.T) {
	old := newTape(t)
	old.code("code", &logpb.Enrolment{Group: "sensors", Prefix: "s-"})
	old.code("join", nil)
	old.mustApply(apiToken("token", 0))
	old.mustApply(loginItem("login", "anna", old.stamp+60_000, old.stamp+180_000))
	backup := old.backup()
	join := &logpb.Item{Kind: &logpb.Item_TokenSpend{TokenSpend: &logpb.TokenSpend{Id: "join", Hash: codeHash(), KeyHash: []byte("key")}}}
	usable := func(r *tape) [4]bool {
		return [4]bool{r.enrolDevice("code", "k1") == nil, r.admin("a", join).Err == nil, r.store.APIToken("token") != nil, r.store.state.tokens.apiTokens["login"] != nil}
	}
	if got := usable(old); got != [4]bool{true, true, true, true} {
		t.Fatalf("code, join token, API token and login before the restore: %v", got)
	}
	if got := usable(restoreTape(t, backup, restoreTime, restoreSkip)); got != [4]bool{} {
		t.Errorf("code, join token, API token and login after the restore: %v", got)
	}
}
