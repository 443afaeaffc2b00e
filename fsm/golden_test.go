package fsm

import (
	"bytes"
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/google/go-cmp/cmp"
	"github.com/hashicorp/raft"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/mqtt/session"
	"github.com/mqcluster/mqcluster/test/support/require"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
)

// The bytes in testdata are those of a log and of a snapshot that a version
// wrote. They are never changed once the version is released: every later one
// reads them, and comes to the same state. UPDATE_GOLDEN=1 writes those of this
// version.
const goldenVersion = "v17"

func golden(name string) string { return filepath.Join("testdata", goldenVersion, name) }

// TestGoldenLog: the log of this version, and of every one before it, is applied
// as it was then.
func TestGoldenLog(t *testing.T) {
	if os.Getenv("UPDATE_GOLDEN") != "" {
		writeGolden(t)
	}
	dirs, err := filepath.Glob(filepath.Join("testdata", "v*"))
	if err != nil || len(dirs) == 0 {
		t.Fatalf("no versions in testdata: %v", err)
	}
	for _, dir := range dirs {
		t.Run(filepath.Base(dir), func(t *testing.T) {
			logs := readLogs(t, filepath.Join(dir, "log.bin"))
			for _, all := range []bool{true, false} {
				s := newTape(t).open(vfs.NewMem())
				if all {
					s.ApplyBatch(logs)
				} else {
					for _, l := range logs {
						s.Apply(l)
					}
				}
				want := readText(t, filepath.Join(dir, "state.txt"))
				if diff := cmp.Diff(want, everything(t, s)); diff != "" {
					t.Fatalf("the log leads to another state:\n%s", diff)
				}
			}
		})
	}
}

// TestGoldenSnapshot: a snapshot of this version, and of every one before it, is
// restored, and the log goes on from there.
func TestGoldenSnapshot(t *testing.T) {
	dirs, err := filepath.Glob(filepath.Join("testdata", "v*"))
	if err != nil || len(dirs) == 0 {
		t.Fatalf("no versions in testdata: %v", err)
	}
	for _, dir := range dirs {
		t.Run(filepath.Base(dir), func(t *testing.T) {
			snap, err := os.ReadFile(filepath.Join(dir, "snapshot.tar"))
			require.NoError(t, err)
			s := newTape(t).open(vfs.NewMem())
			require.NoError(t, s.Restore(io.NopCloser(bytes.NewReader(snap))))
			logs := readLogs(t, filepath.Join(dir, "log.bin"))
			if at := s.AppliedIndex(); at == 0 || at >= logs[len(logs)-1].Index {
				t.Fatalf("the snapshot is at %d", at)
			}
			s.ApplyBatch(logs)
			if diff := cmp.Diff(readText(t, filepath.Join(dir, "state.txt")), everything(t, s)); diff != "" {
				t.Fatalf("snapshot and log lead to another state:\n%s", diff)
			}
		})
	}
}

// releasedFormat is a folder of testdata that a release wrote.
type releasedFormat struct {
	name     string
	level    uint32 // the number that the release announces
	constant uint32 // the constant that must keep that number
	sum      string // SHA-256 of the files in the release's commit
}

// releasedFormats are those of 0.4.0 (4c379b4), 0.5.0 (66ec7b7) and 0.6.0 (6414ea11).
var releasedFormats = []releasedFormat{
	{"v14", 20, levelV040, "d61585a68b09fc0f1c8871f9d110f7935795bf6a85beb670367a860205685789"},
	{"v15", 21, levelV050, "f6b2c66e0fed35944242a5b3410999b7431ddf9d28525dfc0962cf93c0830c85"},
	{"v16", 22, levelV060, "a7b0f5cede8bcb526df22bda387bf49dac7d67a84ea08808374980679f3303b5"},
}

// TestReleasedLevelIsFrozen checks that TestGoldenLog replays each released log at its level, and that a command
// which is not in the log of MinRelease needs a later level. A node of that release would halt at it.
func TestReleasedLevelIsFrozen(t *testing.T) {
	for _, format := range releasedFormats {
		t.Run(format.name, func(t *testing.T) { checkFrozen(t, format) })
	}
}

func checkFrozen(t *testing.T, format releasedFormat) {
	dir, sum := filepath.Join("testdata", format.name), sha256.New()
	for _, name := range []string{"log.bin", "snapshot.tar", "state.txt"} {
		sum.Write([]byte(readText(t, filepath.Join(dir, name))))
	}
	if fmt.Sprintf("%x", sum.Sum(nil)) != format.sum {
		t.Errorf("%s has changed: restore it, and raise goldenVersion", dir)
	}
	s, log := newTape(t).open(vfs.NewMem()), filepath.Join(dir, "log.bin")
	if s.ApplyBatch(readLogs(t, log)); s.Reached() != format.level || format.constant != format.level {
		t.Errorf("the log reaches level %d, and the release's constant is %d; want %d", s.Reached(), format.constant, format.level)
	}
	if format.level != MinLevel {
		return // No node of that release is ever a peer.
	}
	released, kinds := commandsIn(t, log), new(logpb.Item).ProtoReflect().Descriptor().Oneofs().ByName("kind").Fields()
	for i := range kinds.Len() {
		kind, item := kinds.Get(i), new(logpb.Item)
		item.ProtoReflect().Set(kind, item.ProtoReflect().NewField(kind))
		if level := LevelOf(item); released[kind.FullName()] != (level <= format.level) {
			t.Errorf("%s needs level %d, but level %d has exactly the commands of %s", kind.Name(), level, format.level, log)
		}
	}
}

// commandsIn returns the kinds of entries and items that occur in a log.
func commandsIn(t *testing.T, path string) map[protoreflect.FullName]bool {
	seen := map[protoreflect.FullName]bool{}
	note := func(m protoreflect.Message) {
		for i := range m.Descriptor().Oneofs().Len() {
			if f := m.WhichOneof(m.Descriptor().Oneofs().Get(i)); f != nil {
				seen[f.FullName()] = true
			}
		}
	}
	for _, l := range readLogs(t, path) {
		var e logpb.Entry
		require.NoError(t, proto.Unmarshal(l.Data, &e))
		note(e.ProtoReflect())
		for _, it := range e.GetPack().GetItems() {
			note(it.ProtoReflect())
		}
	}
	return seen
}

// TestGoldenLogIsWhole: the log of this version has every command that it knows.
func TestGoldenLogIsWhole(t *testing.T) {
	seen := commandsIn(t, golden("log.bin"))
	for _, m := range []proto.Message{&logpb.Entry{}, &logpb.Item{}} {
		fields := m.ProtoReflect().Descriptor().Oneofs().Get(0).Fields()
		for i := range fields.Len() {
			if name := fields.Get(i).FullName(); !seen[name] {
				t.Errorf("%s is not in the log: add it to a new version in testdata", name)
			}
		}
	}
}

// everything is the whole content of a store as text.
func everything(t testing.TB, s *Store) string {
	t.Helper()
	it, err := s.gen.Load().db.NewIter(&pebble.IterOptions{})
	require.NoError(t, err)
	defer it.Close()
	var out strings.Builder
	for ok := it.First(); ok; ok = it.Next() {
		fmt.Fprintf(&out, "%q = %q\n", it.Key(), it.Value())
	}
	return out.String()
}

func readText(t testing.TB, path string) string {
	t.Helper()
	text, err := os.ReadFile(path)
	require.NoError(t, err)
	return string(text)
}

// readLogs reads entries: index and length as 8 bytes each, then the data.
func readLogs(t testing.TB, path string) (logs []*raft.Log) {
	t.Helper()
	data, err := os.ReadFile(path)
	require.NoError(t, err)
	for len(data) > 0 {
		index, n := binary.BigEndian.Uint64(data), binary.BigEndian.Uint64(data[8:])
		logs = append(logs, &raft.Log{Index: index, Type: raft.LogCommand, Data: data[16 : 16+n]})
		data = data[16+n:]
	}
	return logs
}

func writeGolden(t *testing.T) {
	if slices.ContainsFunc(releasedFormats, func(f releasedFormat) bool { return f.name == goldenVersion }) {
		t.Fatalf("%s is released: raise goldenVersion, and add the new folder to testdata/README.md", goldenVersion)
	}
	r := newTape(t)
	goldenLog(r)
	var data []byte
	s := r.open(vfs.NewMem())
	var snap bytes.Buffer
	for _, l := range r.logs {
		data = binary.BigEndian.AppendUint64(data, l.Index)
		data = binary.BigEndian.AppendUint64(data, uint64(len(l.Data)))
		data = append(data, l.Data...)
		s.Apply(l)
		// Late, and with what is kept for a while only.
		if g := s.state.groups[goldenGroup]; snap.Len() == 0 && g != nil && g.mainPlaceholder() != nil {
			sink := &memSink{}
			p, err := s.Snapshot()
			if err == nil {
				err = p.Persist(sink)
			}
			require.NoError(t, err)
			p.Release()
			snap = sink.Buffer
		}
	}
	for name, content := range map[string][]byte{
		"log.bin": data, "state.txt": []byte(everything(t, s)), "snapshot.tar": snap.Bytes(),
	} {
		require.NoError(t, os.MkdirAll(filepath.Dir(golden(name)), 0o755))
		require.NoError(t, os.WriteFile(golden(name), content, 0o644))
	}
}

// goldenZero has messages of QoS 0 wait: for a session that was away before the
// setting, one that comes back, one that is cut off, and one that takes what waits
// in two parts.
func goldenZero(r *tape, pe uint64) {
	epochs := map[string]uint64{}
	for _, id := range []string{"z1", "z2", "z3"} {
		_, epochs[id] = r.connect("a", &logpb.Claim{Client: id, Expiry: 1000, Protocol: 5})
		r.subscribe("a", id, epochs[id], 0, "z/+")
	}
	r.subscribe("a", "z3", epochs["z3"], 1, "z/1")
	r.leave("a", "z1", epochs["z1"])
	r.set("queue.qos0", "on")
	r.leave("a", "z3", epochs["z3"])
	for i := range 4 {
		r.publish("b", "pub2", pe, "z/1", fmt.Sprint("waits ", i), uint32(i%2))
	}
	_, epochs["z3"] = r.connect("a", &logpb.Claim{Client: "z3", Expiry: 1000, Protocol: 5})
	half := uint64(session.At(r.index-2, 0))
	r.admin("a", &logpb.Item{Kind: &logpb.Item_Release{Release: &logpb.Release{Client: "z3", Epoch: epochs["z3"], Cursor: half}}})
	r.publish("b", "pub2", pe, "z/1", "waits too", 0)
	_, epochs["z1"] = r.connect("a", &logpb.Claim{Client: "z1", Expiry: 1000, Protocol: 5})
	r.down("a") // z1 and z2 may have been sent anything
	r.publish("b", "pub2", pe, "z/2", "waits after that", 0)
}

// goldenImport has what comes from another broker: a session with messages in
// every state, of which a client takes the first, rights and a hash that is made
// anew.
func goldenImport(r *tape) {
	admin := func(it *logpb.Item) { r.admin("a", it) }
	foreign, fresh := "$6$AAAA$BBBB", "$argon2id$v=19$m=19456,t=2,p=1$c2FsdA$aGFzaA"
	admin(&logpb.Item{Kind: &logpb.Item_UserPut{UserPut: &logpb.UserPut{Name: "old", Hash: &foreign, Create: true}}})
	for range 2 {
		admin(&logpb.Item{Kind: &logpb.Item_UserPut{UserPut: &logpb.UserPut{Name: "old", Hash: &fresh, Replaces: foreign, Update: true}}})
	}
	admin(&logpb.Item{Kind: &logpb.Item_AclPut{AclPut: &logpb.AclPut{Subject: "anonymous", Rules: []*logpb.Rule{{Allow: true, Action: 4, Filter: "a/#"}, {Allow: true, Action: 8, Filter: "#"}}}}})
	minute := uint32(60)
	put := func(c *logpb.SessionPut) { admin(&logpb.Item{Kind: &logpb.Item_SessionPut{SessionPut: c}}) }
	put(&logpb.SessionPut{
		Client: "m1", User: "old", Expiry: 3600, Remaining: 1800, Protocol: 5,
		Subscriptions: []*logpb.Subscription{{Filter: "m/#", Qos: 2, Id: 3}, {Filter: "zero", Qos: 0}},
		Deposits: []*logpb.Deposit{
			{Topic: "m/1", Payload: []byte("sent"), Qos: 1, PacketId: 4},
			{Topic: "m/2", Payload: []byte("sent twice"), Qos: 2, PacketId: 5, State: 1, Subscription: 3},
			{Topic: "m/3", Payload: []byte("received"), Qos: 2, PacketId: 6, State: 2},
		},
		Incoming: []*logpb.Deposit{{Topic: "x/1", Payload: []byte("half way"), Qos: 2, PacketId: 9, Publisher: "m1"}},
	})
	more := &logpb.SessionPut{Client: "m1", From: 3, Deposits: []*logpb.Deposit{
		{Topic: "m/4", Payload: []byte("waits"), Qos: 1, Properties: []byte{1, 1}, Retain: true, Publisher: "p", Expiry: &minute},
	}}
	put(more)
	put(more) // which comes too late
	put(&logpb.SessionPut{Client: "m2", Expiry: session.Never, Deposits: []*logpb.Deposit{{Topic: "m/5", Qos: 1}}})
	_, e := r.connect("a", &logpb.Claim{Client: "m2", Expiry: session.Never, Protocol: 4})
	admin(&logpb.Item{Kind: &logpb.Item_Release{Release: &logpb.Release{Client: "m2", Epoch: e, Cursor: uint64(session.At(r.index, 0))}}})
	r.connect("a", &logpb.Claim{Client: "m2", Expiry: session.Never, Protocol: 4})
}

// goldenLog writes a log with every command, and every field of those that keep
// something.
func goldenLog(r *tape) []*raft.Log {
	admin := func(it *logpb.Item) { r.admin("a", it) }
	hash, off := "$argon2id$v=19$m=19456,t=2,p=1$c2FsdA$aGFzaA", true
	admin(&logpb.Item{Kind: &logpb.Item_UserPut{UserPut: &logpb.UserPut{Name: "dev1", Hash: &hash, Roles: []string{"sensors"}, SetRoles: true, Create: true}}})
	admin(&logpb.Item{Kind: &logpb.Item_UserPut{UserPut: &logpb.UserPut{Name: "dev2", Hash: &hash, Create: true}}})
	admin(&logpb.Item{Kind: &logpb.Item_UserPut{UserPut: &logpb.UserPut{Name: "dev1", Disabled: &off, Update: true}}})
	admin(&logpb.Item{Kind: &logpb.Item_UserRemove{UserRemove: &logpb.UserRemove{Name: "dev2"}}})
	admin(&logpb.Item{Kind: &logpb.Item_AclPut{AclPut: &logpb.AclPut{Subject: "role:sensors", Rules: []*logpb.Rule{{Allow: true, Action: 1, Filter: "s/%c/#"}, {Action: 3, Filter: "#"}}}}})
	for i, id := range []string{"t1", "t2"} {
		admin(&logpb.Item{Kind: &logpb.Item_TokenPut{TokenPut: &logpb.TokenPut{Id: id, Hash: bytes.Repeat([]byte{byte(i)}, 32), ExpiresAt: r.stamp + 3_600_000, Uses: 2}}})
	}
	admin(&logpb.Item{Kind: &logpb.Item_TokenSpend{TokenSpend: &logpb.TokenSpend{Id: "t1", Hash: bytes.Repeat([]byte{0}, 32), KeyHash: bytes.Repeat([]byte{7}, 32), Node: "c"}}})
	admin(&logpb.Item{Kind: &logpb.Item_TokenRevoke{TokenRevoke: &logpb.TokenRevoke{Id: "t2"}}})
	for _, n := range []string{"c", "d"} {
		admin(&logpb.Item{Kind: &logpb.Item_MemberPut{MemberPut: &logpb.MemberPut{Node: n, Store: "store-" + n, Address: "127.0.0.1:7883", Voter: n == "c"}}})
	}
	admin(&logpb.Item{Kind: &logpb.Item_MemberRemove{MemberRemove: &logpb.MemberRemove{Node: "d", Store: "store-d"}}})
	admin(&logpb.Item{Kind: &logpb.Item_CertPut{CertPut: &logpb.CertPut{Serial: "0a1b", Subject: "dev1", Kind: "client", NotBefore: 1, NotAfter: 2, Revoked: true}}})
	r.set("cluster.name", "park")
	r.set("queue.max_messages", "5")
	r.set("queue.max_age", "1h")
	r.set("queue.max_age", "")

	expiry, ttl := uint32(600), uint32(30)
	_, pe := r.connect("b", &logpb.Claim{Client: "pub", User: "dev1", CleanStart: true, Protocol: 4, Address: "192.0.2.1:5000"})
	retain := func(topic, payload string, expiry *uint32) {
		admin2 := &logpb.Publish{Client: "pub", Epoch: pe, Topic: topic, Payload: []byte(payload), Retain: true, Qos: 1, Properties: []byte{1, 1}, Expiry: expiry}
		r.admin("b", &logpb.Item{Kind: &logpb.Item_Publish{Publish: admin2}})
	}
	retain("r/1", "old", nil)
	retain("r/1", "new", nil)
	retain("r/2", "expires", &expiry)
	retain("r/3", "expires soon", &ttl)
	retain("r/4", "cleared", nil)
	retain("r/4", "", nil)
	full := will("wills/s1", 5)
	full.Qos, full.Retain, full.Properties, full.Expiry = 1, true, []byte{1, 0}, &expiry
	_, e1 := r.connect("a", &logpb.Claim{Client: "s1", Expiry: session.Never, Will: full, Protocol: 5, Address: "192.0.2.2:5000"})
	admin(&logpb.Item{Kind: &logpb.Item_Subscribe{Subscribe: &logpb.Subscribe{Client: "s1", Epoch: e1, Subscriptions: []*logpb.Subscription{
		{Filter: "x/+", Qos: 2, NoLocal: true, RetainAsPublished: true, RetainHandling: 1, Id: 9}, {Filter: "r/#", Qos: 1}, {Filter: "gone", Qos: 1},
	}}}})
	admin(&logpb.Item{Kind: &logpb.Item_Unsubscribe{Unsubscribe: &logpb.Unsubscribe{Client: "s1", Epoch: e1, Filters: []string{"gone"}}}})
	_, e2 := r.connect("a", &logpb.Claim{Client: "s2", Expiry: 100, Protocol: 5})
	r.subscribe("a", "s2", e2, 1, "$share/g/x/#")
	_, e3 := r.connect("b", &logpb.Claim{Client: "s3", Expiry: 20, Protocol: 5, Will: will("wills/s3", 0)})
	r.subscribe("b", "s3", e3, 1, "$share/g/x/#", "x/1")
	var at []uint64
	for i := range 8 {
		r.publish("b", "pub", pe, "x/1", fmt.Sprint("message ", i), 1+uint32(i%2))
		at = append(at, uint64(session.At(r.index, 0)))
	}
	admin(&logpb.Item{Kind: &logpb.Item_Rel{Rel: &logpb.Rel{Client: "pub", Epoch: pe, PacketId: 1}}})
	mark := func(i int, id, state uint32, m *logpb.Message) {
		p := at[i]
		if m != nil {
			p = uint64(session.Pos(p).OfRetained())
		}
		admin(&logpb.Item{Kind: &logpb.Item_Outbound{Outbound: &logpb.Outbound{Client: "s1", Epoch: e1, Marks: []*logpb.Out{{Pos: p, PacketId: id, State: state, Message: m}}}}})
	}
	mark(1, 1, 1, nil)
	mark(3, 2, 1, nil)
	mark(3, 2, 2, nil)
	mark(5, 3, 1, nil)
	mark(5, 3, 2, nil)
	mark(5, 3, 3, nil)
	mark(0, 4, 1, &logpb.Message{Topic: "r/1", Payload: []byte("new"), Qos: 2, Retain: true})
	at1 := r.store.state.sessions["s1"].findSub("r/#").retained.At
	admin(&logpb.Item{Kind: &logpb.Item_Progress{Progress: &logpb.Progress{Sessions: []*logpb.SessionProgress{
		{Client: "s1", Epoch: e1, Cursor: at[0], Replayed: []*logpb.Replayed{{Filter: "r/#", At: at1, After: retainedKey("r/1")[1:]}}},
	}}}})
	inc := r.store.Session("s1").Incarnation
	r.trim(&logpb.Trim{Reason: TrimMessages, Sessions: []*logpb.SessionTrim{{Client: "s1", Incarnation: inc, To: at[2]}}, Dropped: 2})
	r.trim(&logpb.Trim{Reason: TrimTotalBytes, All: at[0], Dropped: 1})
	admin(&logpb.Item{Kind: &logpb.Item_Release{Release: &logpb.Release{
		Client: "s1", Epoch: e1, Will: true, Expiry: &expiry, Cursor: at[2], Inflight: []*logpb.Inflight{{Pos: at[4], PacketId: 8}}, Grace: 30,
	}}})
	r.leave("a", "s2", e2)
	r.stamp += 31_000 // the will, r/3
	r.apply(&logpb.Entry{Command: &logpb.Entry_Tick{Tick: &logpb.Tick{}}})
	r.down("b") // s3 has 20 s left
	_, e4 := r.connect("a", &logpb.Claim{Client: "s4", Expiry: 1000, Protocol: 3})
	r.subscribe("a", "s4", e4, 1, "x/2")
	admin(&logpb.Item{Kind: &logpb.Item_SessionEnd{SessionEnd: &logpb.SessionEnd{Client: "s4"}}})
	r.up("b")
	r.stamp += 21_000
	r.apply(&logpb.Entry{Command: &logpb.Entry_Tick{Tick: &logpb.Tick{}}})
	_, pe = r.connect("b", &logpb.Claim{Client: "pub2", User: "dev1", Protocol: 5})
	r.publish("b", "pub2", pe, "x/1", "the last", 1)
	goldenZero(r, pe)
	goldenFormer(r)
	r.up("b")
	goldenDevices(r)
	goldenHistory(r)
	goldenPlayback(r)
	goldenReceipts(r)
	goldenHandover(r)
	goldenImport(r)
	goldenIdentity(r)
	goldenAPI(r)
	goldenConnectors(r)
	goldenOrigins(r)
	goldenAccess(r)
	goldenQueues(r)
	goldenBirths(r)
	goldenApply(r)
	goldenAlarms(r)
	goldenRevocation(r)
	goldenApplyOrder(r)
	goldenConditions(r)
	goldenShares(r)
	goldenFailures(r)
	goldenGroupCommit(r)
	goldenWatchedDevices(r)
	goldenSilentTopics(r)
	goldenAlarmOptions(r)
	goldenDelayed(r)
	goldenProfiles(r)
	goldenTenants(r)
	goldenClientLogins(r)
	goldenAnswers(r)
	goldenLeftovers(r)
	goldenSetAside(r)
	goldenSent(r)
	r.admin("a", loginItem("session", "anna", r.stamp+60_000, r.stamp+180_000))
	r.admin("a", renewItem("session", r.stamp+120_000))
	ahead := int64(90_000)
	r.apply(&logpb.Entry{Command: &logpb.Entry_Tick{Tick: &logpb.Tick{Ahead: &ahead, Since: r.stamp - 1000}}})
	r.admin("a", &logpb.Item{Kind: &logpb.Item_MemberPut{MemberPut: &logpb.MemberPut{Node: "joins", Store: "store-j", Address: "j:1", Level: levelSelfCheck - 1}}})
	r.admin("a", &logpb.Item{Kind: &logpb.Item_MemberPlace{MemberPlace: &logpb.MemberPlace{Node: "joins", Store: "store-j", Zone: "gate", Witness: true}}})
	r.setWillGrace("joins", 60)
	// Last: a member that has not told its level yet takes that of all back.
	r.admin("a", &logpb.Item{Kind: &logpb.Item_MemberPut{MemberPut: &logpb.MemberPut{Node: "serves", Store: "store-s", Address: "s:1", ServingOnly: true}}})
	return r.logs
}

// goldenAPI has tokens of the admin API, of which one is gone, and an operator's
// message.
func goldenAPI(r *tape) {
	for _, id := range []string{"t1", "t2"} {
		r.admin("a", &logpb.Item{Kind: &logpb.Item_ApiTokenPut{ApiTokenPut: &logpb.ApiTokenPut{
			Id: id, Hash: []byte("hash of " + id), Name: "name", Role: "viewer", ExpiresAt: r.stamp + 3_600_000,
		}}})
	}
	r.admin("a", &logpb.Item{Kind: &logpb.Item_ApiTokenRemove{ApiTokenRemove: &logpb.ApiTokenRemove{Id: "t2"}}})
	expiry := uint32(60)
	r.admin("a", &logpb.Item{Kind: &logpb.Item_AdminPublish{AdminPublish: &logpb.AdminPublish{
		Topic: "s/operator", Payload: []byte("p"), Qos: 1, Retain: true, Properties: []byte{1, 1}, Expiry: &expiry,
	}}})
}

// goldenFormer has connections with a will taken over: one of which its node tells
// that it was left, one that it was lost, one of a node that goes down, and one of
// which nobody tells.
func goldenFormer(r *tape) {
	r.up("b")
	r.up("a")
	r.up("c") // all members have a level now
	epochs := map[string]uint64{}
	for i, id := range []string{"f1", "f2", "f3", "f4"} {
		node := []string{"a", "a", "b", "a"}[i]
		_, epochs[id] = r.connect(node, &logpb.Claim{Client: id, Expiry: 1000, Protocol: 5, User: "dev1", Will: will("s/"+id+"/w", 0)})
		r.connect("a", &logpb.Claim{Client: id, Expiry: 1000, Protocol: 5, User: "dev1"})
	}
	for _, id := range []string{"f1", "f2"} {
		r.admin("a", &logpb.Item{Kind: &logpb.Item_Release{Release: &logpb.Release{Client: id, Epoch: epochs[id], Will: id == "f2"}}})
	}
	r.down("b")
}

// goldenFailures has a job that waits for another attempt, one that is skipped, some that are returned, and a drained
// device that has come back with another client ID.
func goldenFailures(r *tape) {
	p := &pool{crew: &crew{tape: r, epochs: map[string]uint64{}}, qos: 1, window: 2}
	_, p.publisher = r.connect("a", &logpb.Claim{Client: "f-source", User: "dev1", Protocol: 5})
	const filter = "$share/failing/failing/#"
	_, p.epochs["f-worker"] = r.connect("a", &logpb.Claim{Client: "f-worker", Expiry: session.Never, Window: 2})
	r.subscribe("a", "f-worker", p.epochs["f-worker"], 1, filter)
	_, plain := r.connect("a", &logpb.Claim{Client: "f-plain", Expiry: session.Never})
	r.subscribe("a", "f-plain", plain, 1, "failing/#")
	for _, payload := range []string{"poison", "sent", "sent too", "returned"} {
		r.publish("a", "f-source", p.publisher, "failing/1", payload, 1)
	}
	for range immediateAttempts {
		p.workUntilFailure("f-worker", isPoison, &logpb.Release{Reason: uint32(ReasonClosed)})
	}
	p.report(&logpb.SessionProgress{Client: "f-worker", Window: 2, Prefetch: 1})
	held := p.held("f-worker")
	r.admin("a", skipItem("f-plain", plain, p.held("f-plain")[0].Pos, session.OutSent))
	r.admin("a", &logpb.Item{Kind: &logpb.Item_ShareReturn{ShareReturn: &logpb.ShareReturn{
		Client: "f-worker", Epoch: p.epochs["f-worker"], After: uint64(held[1].Pos),
	}}})
	r.admin("a", &logpb.Item{Kind: &logpb.Item_ShareSettle{ShareSettle: &logpb.ShareSettle{Name: "failing", To: 1, Retry: true}}})
	epoch := r.connectDevice("a", "f-old", "dev1", "offline")
	r.admin("a", &logpb.Item{Kind: &logpb.Item_Release{Release: &logpb.Release{Client: "f-old", Epoch: epoch, Will: true, Grace: 60}}})
	epoch = r.connectDevice("a", "f-new", "dev1", "offline")
	r.release("a", &logpb.Release{Client: "f-new", Epoch: epoch, Will: true, Grace: 60})
	r.release("a", &logpb.Release{Client: "f-new", Epoch: epoch, WithdrawWill: true})
	r.connectDevice("a", "f-back", "dev1", "offline")
	epoch = r.connectDevice("a", "f-abandoned", "dev1", "offline")
	r.release("a", &logpb.Release{Client: "f-abandoned", Epoch: epoch, Will: true, UnconfirmedSince: new(uint64(0))})
	p.leave("f-worker", ReasonClosed)
}

// goldenSetAside has a job that is deferred for an offline member, one that no member may read, and a group that has ended.
func goldenSetAside(r *tape) {
	join := func(client, filter string, denied ...string) uint64 {
		r.admin("a", readRules(client, denied...))
		_, epoch := r.connect("a", &logpb.Claim{Client: client, Expiry: session.Never, Window: 2})
		r.admin("a", &logpb.Item{Kind: &logpb.Item_Subscribe{Subscribe: &logpb.Subscribe{
			Client: client, Epoch: epoch, Subscriptions: []*logpb.Subscription{{Filter: filter, Qos: 1}},
			Reader: &logpb.Reader{User: client, MaxPacket: 1000},
		}}})
		return epoch
	}
	r.leave("a", "s-away", join("s-away", "$share/aside/aside/#", "aside/secret"))
	join("s-last", "$share/ended/aside/#")
	epoch := join("s-some", "$share/aside/aside/#", "aside/secret", "aside/lab")
	for _, topic := range []string{"aside/lab", "aside/secret", "aside/open"} {
		r.publish("a", "s-some", epoch, topic, "job", 1)
	}
	r.admin("a", &logpb.Item{Kind: &logpb.Item_SessionEnd{SessionEnd: &logpb.SessionEnd{Client: "s-last"}}})
}

const goldenGroup = "$share/late/l/#"

// goldenHandover has a claim that tells how the connection before it ended, one that comes
// behind another, and a shared subscription whose members are all away for a time.
func goldenHandover(r *tape) {
	claim := func(c *logpb.Claim) uint64 {
		c.Client, c.Expiry, c.Protocol, c.User, c.Will = "h1", 1000, 5, "dev1", will("s/h1/w", 0)
		_, epoch := r.connect("a", c)
		return epoch
	}
	first := claim(&logpb.Claim{})
	r.subscribe("a", "h1", first, 1, goldenGroup)
	second := claim(&logpb.Claim{Former: &first, Ended: &logpb.Release{Client: "h1", Epoch: first, Will: true}})
	claim(&logpb.Claim{Former: &first}) // too late
	r.leave("a", "h1", second)
	_, publisher := r.connect("a", &logpb.Claim{Client: "h2", User: "dev1", Protocol: 5})
	for i := range 3 {
		r.publish("a", "h2", publisher, "l/1", fmt.Sprint("waits ", i), 1)
	}
	claim(&logpb.Claim{})
}
