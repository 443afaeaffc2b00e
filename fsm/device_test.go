package fsm

import (
	"crypto/rand"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/google/go-cmp/cmp"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/mqtt/session"
	"github.com/mqcluster/mqcluster/test/support/require"
	"github.com/mqcluster/mqcluster/test/support/seed"
	"google.golang.org/protobuf/proto"
	"pgregory.net/rapid"
)

func forgetOf(client string) *logpb.Item {
	return &logpb.Item{Kind: &logpb.Item_DeviceForget{DeviceForget: &logpb.DeviceForget{Client: client}}}
}

func deviceSetting(key, value string) *logpb.Item {
	return &logpb.Item{Kind: &logpb.Item_SettingPut{SettingPut: &logpb.SettingPut{Key: key, Value: value}}}
}

func releaseOf(client string, epoch uint64, reason DisconnectReason) *logpb.Item {
	return &logpb.Item{Kind: &logpb.Item_Release{Release: &logpb.Release{Client: client, Epoch: epoch, Will: reason != ReasonDisconnect, Reason: uint32(reason)}}}
}

// visit connects and disconnects a clean session for each client, all in one entry.
func (r *tape) visit(reason DisconnectReason, clients ...string) {
	var items []*logpb.Item
	for i, c := range clients {
		items = append(items, &logpb.Item{Kind: &logpb.Item_Claim{Claim: &logpb.Claim{Client: c, CleanStart: true, Protocol: 4, Address: "192.0.2.1:1000"}}},
			releaseOf(c, uint64(session.At(r.index+1, 2*i)), reason))
	}
	r.events = nil
	r.apply(r.pack("b", items...))
}

func (r *tape) device(client string) Device {
	r.t.Helper()
	d, found, err := r.store.Device(client)
	if err != nil || !found {
		r.t.Fatalf("device %q: found %v, %v", client, found, err)
	}
	return d
}

func (r *tape) deviceIDs() (ids []string) {
	r.t.Helper()
	require.NoError(r.t, r.store.EachDevice(func(d Device) bool { ids = append(ids, d.Client); return true }))
	return ids
}

func (r *tape) wantDevices(want ...string) {
	r.t.Helper()
	if got := r.deviceIDs(); !slices.Equal(got, want) {
		r.t.Fatalf("the devices are %q, want %q", got, want)
	}
}

// deviceEvents reads a timeline. Nothing is sealed in these tests.
func (r *tape) deviceEvents(client string) (events []*logpb.DeviceEvent) {
	r.t.Helper()
	v := r.store.HistoryView()
	defer v.Close()
	s := v.Stream(DeviceStream)
	for i := range s.Len() {
		err := v.Scan(s.At(i), Scan{Topic: client}, func(rec Record) bool {
			e := new(logpb.DeviceEvent)
			require.NoError(r.t, proto.Unmarshal(rec.Body, e))
			events = append(events, e)
			return true
		})
		require.NoError(r.t, err)
	}
	return events
}

func (r *tape) wantTimeline(client string, want ...string) {
	r.t.Helper()
	var got []string
	for _, e := range r.deviceEvents(client) {
		text := []string{"", "connect", "disconnect", "subscribe", "unsubscribe", "trim", "end", "existing", "forget"}[e.Kind]
		switch DeviceEventKind(e.Kind) {
		case DeviceDisconnected:
			text += " " + DisconnectReason(e.Reason).String()
		case DeviceTrimmed, DeviceSessionEnded:
			text += fmt.Sprint(" ", e.Reason)
		}
		for _, s := range e.Subscriptions {
			text += " " + s.Filter
		}
		got = append(got, text)
	}
	if diff := cmp.Diff(want, got); diff != "" {
		r.t.Fatalf("timeline of %q (-want +got):\n%s", client, diff)
	}
}

// goldenDevices uses every command and key of device records.
func goldenDevices(r *tape) {
	r.admin("a", &logpb.Item{Kind: &logpb.Item_UserPut{UserPut: &logpb.UserPut{Name: "meter"}}})
	_, epoch := r.connect("a", &logpb.Claim{Client: "meter1", User: "meter", Expiry: 3600, Protocol: 5, Address: "192.0.2.7:4000"})
	r.subscribe("a", "meter1", epoch, 1, "meter/1/#")
	r.admin("a", &logpb.Item{Kind: &logpb.Item_Release{Release: &logpb.Release{
		Client: "meter1", Epoch: epoch, Will: true, Reason: uint32(ReasonProtocolError), Detail: "unexpected packet", QuietMs: 250,
	}}})
	for _, client := range []string{"meter2", "meter2", "meter3"} {
		_, epoch = r.connect("a", &logpb.Claim{Client: client, CleanStart: true, Protocol: 4})
		r.admin("a", releaseOf(client, epoch, ReasonKeepAlive))
	}
	r.admin("a", forgetOf("meter3"))
}

func TestDeviceRecord(t *testing.T) {
	r := newTape(t)
	first := r.stamp
	r.visit(ReasonDisconnect, "c")
	r.stamp += 1000
	_, epoch := r.connect("b", &logpb.Claim{Client: "c", User: "u", Protocol: 5, Address: "192.0.2.2:2000"})
	if d := r.device("c"); !d.Online() || d.LastSeen() != r.stamp {
		t.Errorf("while connected: %v", d)
	}
	r.stamp += 90_000
	r.admin("b", &logpb.Item{Kind: &logpb.Item_Release{Release: &logpb.Release{Client: "c", Epoch: epoch, Will: true, Reason: uint32(ReasonKeepAlive), QuietMs: 30_000}}})
	r.admin("b", releaseOf("c", epoch, ReasonKicked)) // stale
	want := &logpb.Device{
		FirstSeen: first, ConnectedAt: first + 1000, DisconnectedAt: r.stamp, OfflineStamp: r.stamp, Reason: uint32(ReasonKeepAlive), QuietMs: 30_000,
		User: "u", Address: "192.0.2.2:2000", Node: "b", Protocol: 5, Connections: 2, Reconnects: []uint32{1},
	}
	if d := r.device("c"); !proto.Equal(d.Device, want) || d.LastSeen() != r.stamp-30_000 {
		t.Errorf("got %v, want %v", d.Device, want)
	}
	r.wantTimeline("c", "connect", "disconnect disconnect", "connect", "disconnect keep_alive_timeout")
}

func TestTimelineOfAPersistentSession(t *testing.T) {
	r := newTape(t)
	const id = "a/+/#" // an exact topic of the stream, not a filter
	r.visit(ReasonDisconnect, "a/b/c")
	claim := &logpb.Claim{Client: id, Expiry: 60}
	_, epoch := r.connect("a", claim)
	r.subscribe("a", id, epoch, 1, "x", "y")
	r.admin("a", &logpb.Item{Kind: &logpb.Item_Unsubscribe{Unsubscribe: &logpb.Unsubscribe{Client: id, Epoch: epoch, Filters: []string{"y", "z"}}}})
	for _, reason := range []uint32{TrimBytes, 0} {
		r.publish("a", id, epoch, "x", "m", 1)
		r.admin("a", &logpb.Item{Kind: &logpb.Item_Trim{Trim: &logpb.Trim{Reason: reason, Sessions: []*logpb.SessionTrim{{Client: id, Incarnation: epoch, To: 1 << 62}}}}})
	}
	r.admin("a", &logpb.Item{Kind: &logpb.Item_Trim{Trim: &logpb.Trim{Reason: TrimAge, All: 1 << 62}}})
	r.connect("b", claim)
	r.down("b")
	r.stamp += 60_000
	r.connect("a", claim)
	r.connect("a", &logpb.Claim{Client: id, Expiry: 60, CleanStart: true})
	r.admin("a", &logpb.Item{Kind: &logpb.Item_SessionEnd{SessionEnd: &logpb.SessionEnd{Client: id}}})
	r.wantTimeline(id, "connect", "subscribe x y", "unsubscribe y", "trim 2", "trim 0", "disconnect taken_over", "connect", "disconnect node_died", "end 1 x",
		"connect", "disconnect taken_over", "end 2", "connect", "disconnect session_ended", "end 3")
	r.wantTimeline(AllClients, "trim 3")
}

func TestClientsWithoutARecord(t *testing.T) {
	r := newTape(t)
	assigned, long := AssignedIDPrefix+rand.Text(), strings.Repeat("x", MaxDeviceID+1)
	r.visit(ReasonClosed, assigned, long, "auto-door")
	r.admin("a", sinkOf("k", "#"))
	r.connect("a", &logpb.Claim{Client: ConnectorClient("k"), User: ConnectorUser, Expiry: session.Never, Connector: r.store.Connectors()["k"].Version})
	r.connect("a", &logpb.Claim{Client: ImportClientPrefix + "a", CleanStart: true})
	r.down("a")
	r.wantDevices("auto-door")
	r.wantTimeline(assigned, "connect", "disconnect connection_closed")
	r.wantTimeline(long, "connect", "disconnect connection_closed")
	r.wantTimeline(ConnectorClient("k"))
	r.wantTimeline(ImportClientPrefix + "a")
}

func TestDevicesBeginAtTheirLevel(t *testing.T) {
	r := &tape{t: t, stamp: 1_000_000, level: levelHistory - 1, packs: map[string]uint64{}, inc: map[string]uint64{}}
	r.store = r.open(vfs.NewMem())
	r.up("a")
	r.admin("a", &logpb.Item{Kind: &logpb.Item_MemberPut{MemberPut: &logpb.MemberPut{Node: "b", Store: "store-b"}}})
	r.up("b")
	r.level = levelHistory
	r.up("a")
	for _, name := range []string{"here", "never"} {
		r.admin("a", &logpb.Item{Kind: &logpb.Item_UserPut{UserPut: &logpb.UserPut{Name: name}}})
	}
	r.visit(ReasonDisconnect, "gone")
	r.connect("a", &logpb.Claim{Client: "online", User: "here"})
	_, epoch := r.connect("a", &logpb.Claim{Client: "offline", Expiry: session.Never})
	r.subscribe("a", "offline", epoch, 1, "x")
	r.leave("a", "offline", epoch)
	left := r.stamp
	for _, kind := range []byte{keyDevice, keyOffline, keyUserSeen, keyRecord} {
		if stored := dumpKind(t, r.store, kind); len(stored) > 0 {
			t.Fatalf("stored below the level: %q", stored)
		}
	}

	r.stamp += 40 * 24 * 3600_000 // longer than devices.max_age
	r.up("b")
	r.ticks(1)
	r.wantDevices("offline", "online")
	if on, off := r.device("online"), r.device("offline"); !on.Online() || on.User != "here" || on.ConnectedAt != left || off.Online() || off.DisconnectedAt != left {
		t.Errorf("online: %v; offline: %v", on, off)
	}
	r.wantTimeline("offline", "existing x")
	if never, err := r.store.NeverConnected(); err != nil || !slices.Equal(never, []string{"never"}) {
		t.Errorf("never connected: %q, %v", never, err)
	}
}

func TestNeverConnected(t *testing.T) {
	r := newTape(t)
	add := func(name string) {
		r.admin("a", &logpb.Item{Kind: &logpb.Item_UserPut{UserPut: &logpb.UserPut{Name: name}}})
	}
	for _, name := range []string{"a", "b", "c", "d", "e"} {
		add(name)
	}
	r.admin("a", &logpb.Item{Kind: &logpb.Item_UserLearn{UserLearn: &logpb.UserLearn{Name: "learnt", Origin: &logpb.Origin{Source: "ldap"}}}})
	r.connect("a", &logpb.Claim{Client: AssignedIDPrefix + rand.Text(), User: "b"})
	r.connect("a", &logpb.Claim{Client: "1", User: "c"})
	r.connect("a", &logpb.Claim{Client: "2", User: "d"})
	r.connect("a", &logpb.Claim{Client: "3", User: "known only to its JWT"})
	r.admin("a", &logpb.Item{Kind: &logpb.Item_UserRemove{UserRemove: &logpb.UserRemove{Name: "c"}}})
	add("c")
	if never, err := r.store.NeverConnected(); err != nil || !slices.Equal(never, []string{"a", "c", "e"}) {
		t.Errorf("never connected: %q, %v", never, err)
	}
	if at, err := r.store.UserConnectedAt("d"); err != nil || at.UnixMilli() != r.stamp || len(dumpKind(t, r.store, keyUserSeen)) != 2 {
		t.Errorf("d connected at %v, %v; stored: %q", at, err, dumpKind(t, r.store, keyUserSeen))
	}
}

func TestForgetDevice(t *testing.T) {
	r := newTape(t)
	_, epoch := r.connect("a", &logpb.Claim{Client: "c", Expiry: 60})
	for _, client := range []string{"c", "unknown"} {
		if err := r.admin("a", forgetOf(client)).Err; !errors.Is(err, ErrRefused) {
			t.Errorf("forgetting %s: %v", client, err)
		}
	}
	r.leave("a", "c", epoch)
	if err := r.admin("a", forgetOf("c")).Err; err != nil || r.store.Session("c") == nil {
		t.Fatalf("forgetting: %v, session %v", err, r.store.Session("c"))
	}
	r.wantDevices()
	r.connect("a", &logpb.Claim{Client: "c", Expiry: 60})
	if d := r.device("c"); d.Connections != 1 || d.DisconnectedAt != 0 {
		t.Errorf("the new record is %v", d)
	}
	r.wantTimeline("c", "connect", "disconnect disconnect", "forget", "connect")
}

func TestDevicesExpire(t *testing.T) {
	r := newTape(t)
	r.set("devices.max_age", "1h")
	r.connect("a", &logpb.Claim{Client: "online"})
	_, epoch := r.connect("a", &logpb.Claim{Client: "session", Expiry: session.Never})
	r.leave("a", "session", epoch)
	r.visit(ReasonClosed, "once", "twice", "back")
	r.visit(ReasonClosed, "twice")
	expiry := r.stamp + 3600_000
	r.stamp += 1000
	r.visit(ReasonClosed, "back")
	if due := r.store.state.devices.nextDeviceEviction(); due != expiry+deviceExpiryDelayMs {
		t.Errorf("due at %d, want %d", due, expiry+deviceExpiryDelayMs)
	}
	r.stamp = expiry - 1
	r.ticks(1)
	r.wantDevices("back", "once", "online", "session", "twice")
	r.stamp = expiry
	r.apply(&logpb.Entry{Command: &logpb.Entry_Tick{Tick: &logpb.Tick{}}})
	r.wantDevices("back", "online", "session", "twice")
	r.stamp += 100 * 3600_000
	r.visit(ReasonClosed, "new")
	r.wantDevices("back", "new", "online", "session", "twice")
	r.set("devices.max", "4")
	r.ticks(1)
	r.wantDevices("back", "online", "session", "twice")
	r.set("devices.max", "3")
	r.ticks(1)
	r.wantDevices("back", "online", "twice")
	if due := r.store.state.devices.nextDeviceEviction(); due != 0 {
		t.Errorf("with nothing to expire, the leader is asked for an entry at %d", due)
	}
}

func TestOnlineDevicesAreNotEvicted(t *testing.T) {
	r := newTape(t)
	r.set("devices.max", "1")
	r.connect("a", &logpb.Claim{Client: "1"})
	r.connect("a", &logpb.Claim{Client: "2"})
	r.visit(ReasonClosed, "3")
	if due, _ := r.store.Due(); due != r.stamp {
		t.Errorf("the eviction is due at %d, want %d", due, r.stamp)
	}
	r.ticks(1)
	r.wantDevices("1", "2")
	if due := r.store.state.devices.nextDeviceEviction(); due != 0 {
		t.Errorf("with nothing to evict, the leader is asked for an entry at %d", due)
	}
}

// A flood of random IDs, a fifth more than devices.max, evicts no device that connected twice.
func TestRandomIDsEvictNoRealDevice(t *testing.T) {
	flood := 12_000
	if os.Getenv("E2E_LONG") != "" {
		flood = 300_000
	}
	r := newTape(t)
	limit := flood / 6 * 5
	r.set("devices.max", fmt.Sprint(limit))
	var known []string
	for i := range 1000 {
		known = append(known, fmt.Sprint("valve", i))
	}
	r.visit(ReasonClosed, known...)
	r.visit(ReasonClosed, known...)
	ids := make([]string, 500)
	for n := 0; n < flood; n += len(ids) {
		for i := range ids {
			ids[i] = fmt.Sprintf("%016x", mixBits(uint64(n+i+1)))
		}
		r.stamp++
		r.visit(ReasonDisconnect, ids...)
		r.logs = nil
	}
	r.ticks(1)
	for _, id := range slices.Concat(known, ids) {
		r.device(id)
	}
	began := time.Now()
	if online, offline := r.store.DeviceCounts(); online != 0 || offline != limit || len(r.deviceIDs()) != limit {
		t.Errorf("%d online and %d offline, want %d offline", online, offline, limit)
	}
	t.Logf("reading %d records took %v", limit, time.Since(began))
}

func TestFlapping(t *testing.T) {
	r := newTape(t)
	r.stamp = 100 * reconnectBucketMs
	for range FlappingReconnects + 1 {
		r.visit(ReasonReset, "flaky")
		r.visit(ReasonDisconnect, "sleeper")
		r.stamp += reconnectBucketMs / 2
	}
	now := time.UnixMilli(r.stamp)
	flaky, sleeper := r.device("flaky"), r.device("sleeper")
	if !flaky.Flapping(now) || sleeper.Flapping(now) || sleeper.RecentReconnects(now) != FlappingReconnects {
		t.Errorf("flaky: %v; sleeper: %v", flaky, sleeper)
	}
	if flaky.Flapping(now.Add(time.Hour)) {
		t.Error("still flapping after an hour without a reconnect")
	}
}

func TestReconnectsMatchAModel(t *testing.T) {
	seed.Check(t, func(t *rapid.T) {
		d := Device{Device: &logpb.Device{ConnectedAt: 1_000_000}}
		var times []int64
		for _, pause := range rapid.SliceOf(rapid.Int64Range(0, 8*reconnectBucketMs)).Draw(t, "pauses") {
			now, want := d.ConnectedAt+pause, 0
			for _, at := range times {
				if now/reconnectBucketMs-at/reconnectBucketMs < reconnectBuckets {
					want++
				}
			}
			if got := d.RecentReconnects(time.UnixMilli(now)); got != want || len(d.Reconnects) > reconnectBuckets {
				t.Fatalf("%d reconnects in %v, want %d", got, d.Reconnects, want)
			}
			d.Reconnects, d.ConnectedAt, times = countsAfterReconnect(d.Device, now), now, append(times, now)
		}
	})
}

// After any log, the records agree with the sessions, the index, the counts and the timeline.
func TestDeviceRecordsAreConsistent(t *testing.T) {
	seed.Check(t, func(rt *rapid.T) {
		r := newTape(t)
		defer r.store.Close()
		w := &world{T: rt, tape: r, epochs: map[string]uint64{}}
		for range rapid.IntRange(5, 60).Draw(rt, "steps") {
			w.step()
		}
		var index []string
		online := 0
		for _, c := range []string{"c1", "c2", "c3", "c4"} {
			d, found, err := r.store.Device(c)
			connected := r.store.Holder(c).Node != ""
			switch {
			case err != nil || connected != (found && d.Online()):
				rt.Fatalf("%s is connected: %v; its record is %v, %v", c, connected, d, err)
			case connected:
				online++
			case found:
				index = append(index, fmt.Sprintf("%q = \"\"", offlineIndexKey(evictionClass(d.Device), d.OfflineStamp, c)))
			}
			var last DeviceEventKind
			for _, e := range r.deviceEvents(c) {
				if kind := DeviceEventKind(e.Kind); kind == last {
					rt.Fatalf("%s has two events of kind %d in a row", c, kind)
				} else if kind == DeviceConnected || kind == DeviceDisconnected {
					last = kind
				}
			}
			if last != 0 && connected != (last == DeviceConnected) {
				rt.Fatalf("%s is connected: %v; its timeline ends with kind %d", c, connected, last)
			}
		}
		stored := dumpKind(t, r.store, keyOffline)
		slices.Sort(stored)
		slices.Sort(index)
		if on, off := r.store.DeviceCounts(); on != online || off != len(index) || !slices.Equal(stored, index) {
			rt.Fatalf("counted %d online and %d offline, with the index %q; want %d and %q", on, off, stored, online, index)
		}
	})
}

func TestDisconnectReasonsAreDistinct(t *testing.T) {
	seen := map[string]bool{}
	for _, r := range DisconnectReasons() {
		if seen[r.String()] || seen[r.Text()] {
			t.Errorf("reason %d has the code or the text of another: %s", r, r.String())
		}
		seen[r.String()], seen[r.Text()] = true, true
	}
}

func TestDeparturesAreThoseOnPurpose(t *testing.T) {
	r := newTape(t)
	for _, tt := range []struct {
		reason DisconnectReason
		want   int64
	}{{ReasonDisconnect, 1}, {ReasonKeepAlive, 0}, {ReasonKicked, 1}} {
		before := r.store.Departures()
		_, epoch := r.connect("b", &logpb.Claim{Client: "c"})
		r.stamp += 3_600_000
		if r.admin("b", releaseOf("c", epoch, tt.reason)); r.store.Departures()-before != tt.want {
			t.Errorf("%v counts as %d departures, want %d", tt.reason, r.store.Departures()-before, tt.want)
		}
	}
}

func TestDeviceRecordHasTheLastCertificate(t *testing.T) {
	r := newTape(t)
	for _, cert := range []*logpb.PresentedCert{{NotAfter: 1000}, {NotAfter: 2000}, nil} {
		r.connect("b", &logpb.Claim{Client: "c", Cert: cert})
		if r.reopen(); !proto.Equal(r.device("c").Cert, cert) {
			t.Errorf("after a connection with %v, the record has %v", cert, r.device("c").Cert)
		}
	}
}

func TestWasCutOff(t *testing.T) {
	for _, tt := range []struct {
		reason        DisconnectReason
		stayed, quiet int64 // in seconds
		want          bool
	}{{ReasonReset, 61, 0, true}, {ReasonKeepAlive, 200, 90, true}, {ReasonKeepAlive, 95, 90, false}, {ReasonDisconnect, 200, 0, false}} {
		d := Device{Device: &logpb.Device{ConnectedAt: 1000, DisconnectedAt: 1000 + tt.stayed*1000, OfflineStamp: 1, Reason: uint32(tt.reason), QuietMs: uint64(tt.quiet * 1000)}}
		if d.WasCutOff() != tt.want {
			t.Errorf("%+v: got %t", tt, !tt.want)
		}
	}
}
