package fsm

import (
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/fsm/logpb"
)

func assignedID(letter string) string { return AssignedIDPrefix + strings.Repeat(letter, 26) }

func keepItem(clients ...string) *logpb.Item {
	return &logpb.Item{Kind: &logpb.Item_DeviceKeep{DeviceKeep: &logpb.DeviceKeep{Clients: clients}}}
}

func goldenWatchedDevices(r *tape) {
	r.set("alarms.offline_thresholds", "meter=26h")
	r.connect("a", &logpb.Claim{Client: assignedID("A"), User: "meter1", TokenRoles: []string{"meter"}})
	r.visit(ReasonKeepAlive, "seen-once")
	r.admin("a", keepItem("seen-once"))
}

func TestWatchedRoles(t *testing.T) {
	got := limitsOf(map[string]string{"alarms.offline_roles": "valve,sensor", "alarms.offline_thresholds": "valve=5m, a=b = 2d"}).WatchedRoles()
	if want := []WatchedRole{{"a=b", 48 * time.Hour, false}, {"sensor", 15 * time.Minute, false}, {"valve", 5 * time.Minute, false}}; !slices.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
	for _, value := range []string{"valve", "5m", "=5m", "valve=", "valve=0", "valve=5", "valve=5m,", "valve=5m,valve=6m", "valve=5m，meter=1d", "valve=-1h"} {
		if CheckSetting("alarms.offline_thresholds", value) == nil {
			t.Errorf("%q is accepted", value)
		}
	}
}

func TestUserRecordStandsForAssignedIDs(t *testing.T) {
	r := newTape(t)
	const id = UserDevicePrefix + "freezer"
	connect := func(letter string) uint64 {
		_, epoch := r.connect("b", &logpb.Claim{Client: assignedID(letter), User: "freezer", TokenRoles: []string{"sensor"}})
		return epoch
	}
	first := connect("A")
	r.wantDevices()
	r.set("alarms.offline_roles", "sensor")
	connect("B")
	r.leave("b", assignedID("A"), first)
	if d := r.device(id); !d.Online() || !d.HasRole(r.store.Policy(), "sensor") {
		t.Fatalf("with one of two connections left: %v", d)
	}
	forget := &logpb.Item{Kind: &logpb.Item_DeviceForget{DeviceForget: &logpb.DeviceForget{Client: id}}}
	if err := r.admin("a", forget).Err; !errors.Is(err, ErrRefused) {
		t.Errorf("forgetting it while it is online: %v", err)
	}
	loaded, err := loadState(r.store.gen.Load().db, "a")
	if err != nil || loaded.devices.userConnections["freezer"] != 1 || len(loaded.devices.watched) != 1 {
		t.Fatalf("after a restart: %v, %v", loaded.devices.userConnections, err)
	}
	r.down("b")
	if r.device(id).Online() || len(r.store.state.devices.userConnections) != 0 {
		t.Error("it is online after its node has died")
	}
	r.same()
	r.mustApply(forget)
	r.wantDevices()
}

func TestOlderMemberRecordsNeitherUsersNorTokenRoles(t *testing.T) {
	r := newTape(t)
	r.set("alarms.offline_roles", "sensor")
	r.level = levelV040 - 1
	r.up("b")
	for _, client := range []string{assignedID("A"), "named"} {
		r.connect("a", &logpb.Claim{Client: client, User: "freezer", TokenRoles: []string{"sensor"}})
	}
	if r.wantDevices("named"); len(r.device("named").TokenRoles) != 0 {
		t.Error("the record has the roles")
	}
}

// For an older member, * is the name of a role.
func TestAnyRoleRecordsUsersFromItsLevel(t *testing.T) {
	for level, want := range map[uint32][]string{levelV050: nil, levelV060: {UserDevicePrefix + "freezer"}} {
		r := newTape(t)
		r.set("alarms.offline_roles", AnyRole)
		r.level = level
		r.up("b")
		r.connect("a", &logpb.Claim{Client: assignedID("A"), User: "freezer"})
		r.connect("a", &logpb.Claim{Client: assignedID("B")})
		r.wantDevices(want...)
	}
}

func TestKeptRecordDoesNotExpire(t *testing.T) {
	r := newTape(t)
	r.visit(ReasonKeepAlive, "dead", "tool")
	r.mustApply(keepItem("dead", "unknown"))
	r.elapse(31 * 24 * time.Hour)
	r.wantDevices("dead")
	if online, offline := r.store.DeviceCounts(); online != 0 || offline != 1 || r.device("dead").MayBeEvictedEarly() {
		t.Errorf("%d online, %d offline", online, offline)
	}
	r.same()
}

func TestPeopleAreNotNeverConnected(t *testing.T) {
	r := newTape(t)
	for name, role := range map[string]string{"duty": "api-operator", "meter": "api-gateway"} {
		r.mustApply(&logpb.Item{Kind: &logpb.Item_UserPut{UserPut: &logpb.UserPut{Name: name, Roles: []string{role}, SetRoles: true}}})
	}
	if got, err := r.store.NeverConnected(); err != nil || !slices.Equal(got, []string{"meter"}) {
		t.Errorf("got %q, %v", got, err)
	}
}
