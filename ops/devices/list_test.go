package devices

import (
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/mqcluster/mqcluster/alarm"
	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/auth"
	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/internal/fault"
	"github.com/mqcluster/mqcluster/test/support/seed"
)

func devicePageOf(q api.DeviceQuery, now time.Time, devices []fsm.Device, never ...string) (api.DevicePage, error) {
	policy := auth.NewPolicy(1, slices.Values([]auth.User{{Name: "pump", Roles: []string{"plant"}}, {Name: "spare10", Roles: []string{"plant"}}}), slices.Values([]auth.ACL{}))
	l, err := newDeviceListing(q, policy, new(alarm.DeviceWatch), now)
	if err != nil {
		return api.DevicePage{}, err
	}
	for _, d := range devices {
		l.addDevice(d)
	}
	for _, name := range never {
		l.addNeverConnectedUser(name)
	}
	return l.page(), nil
}

func deviceNames(p api.DevicePage) (names []string) {
	for _, d := range p.Items {
		if d.State == api.DeviceNeverConnected {
			d.Client = "user " + d.User
		}
		names = append(names, d.Client)
	}
	return names
}

func TestDeviceFilters(t *testing.T) {
	now := time.UnixMilli(1_800_000_000_000)
	ago := func(d time.Duration) int64 { return now.Add(-d).UnixMilli() }
	devices := []fsm.Device{
		{Client: "dev10", Device: &logpb.Device{User: "pump", Address: "192.0.2.10:1", ConnectedAt: ago(9 * time.Hour), Connections: 1}},
		{Client: "dev2", Device: &logpb.Device{
			User: "pump", ConnectedAt: ago(3 * time.Hour), DisconnectedAt: ago(2 * time.Hour), OfflineStamp: 1, Reason: uint32(fsm.ReasonKeepAlive), Connections: 30,
		}},
		{Client: "dev9", Device: &logpb.Device{
			User: "door", Node: "b", ConnectedAt: ago(time.Minute), DisconnectedAt: ago(time.Second), OfflineStamp: 1, Reason: uint32(fsm.ReasonReset), Connections: 8, Reconnects: []uint32{7},
		}},
	}
	all := api.DeviceCounts{Online: 1, Offline: 2, Flapping: 1, NeverConnected: 2}
	for _, tt := range []struct {
		q      api.DeviceQuery
		want   []string
		counts api.DeviceCounts
	}{
		{api.DeviceQuery{}, []string{"dev2", "dev9", "dev10"}, all},
		{api.DeviceQuery{Reverse: true}, []string{"dev10", "dev9", "dev2"}, all},
		{api.DeviceQuery{State: "online"}, []string{"dev10"}, all},
		{api.DeviceQuery{State: "offline"}, []string{"dev2", "dev9"}, all},
		{api.DeviceQuery{State: "flapping"}, []string{"dev9"}, all},
		{api.DeviceQuery{State: "never_connected"}, []string{"user spare9", "user spare10"}, all},
		{api.DeviceQuery{OfflineFor: "1h"}, []string{"dev2"}, all},
		{api.DeviceQuery{Reason: "connection_reset"}, []string{"dev9"}, all},
		{api.DeviceQuery{Reason: "unknown"}, nil, all},
		{api.DeviceQuery{Sort: "last_seen"}, []string{"dev10", "dev9", "dev2"}, all},
		{api.DeviceQuery{Sort: "reconnects"}, []string{"dev9", "dev2", "dev10"}, all},
		{api.DeviceQuery{Sort: "connections"}, []string{"dev2", "dev9", "dev10"}, all},
		{api.DeviceQuery{Sort: "user"}, []string{"dev9", "dev2", "dev10"}, all},
		{api.DeviceQuery{Role: "plant"}, []string{"dev2", "dev10"}, api.DeviceCounts{Online: 1, Offline: 1, NeverConnected: 1}},
		{api.DeviceQuery{Node: "b"}, []string{"dev9"}, api.DeviceCounts{Offline: 1, Flapping: 1}},
		{api.DeviceQuery{Sort: "node", Reverse: true}, []string{"dev9", "dev10", "dev2"}, all},
		{api.DeviceQuery{Sort: "connected"}, []string{"dev9", "dev2", "dev10"}, all},
		{api.DeviceQuery{User: "door"}, []string{"dev9"}, api.DeviceCounts{Offline: 1, Flapping: 1}},
		{api.DeviceQuery{Search: "192.0.2."}, []string{"dev10"}, api.DeviceCounts{Online: 1}},
		{api.DeviceQuery{Search: "DEV1"}, []string{"dev10"}, api.DeviceCounts{Online: 1}},
	} {
		tt.q.Limit = 10
		p, err := devicePageOf(tt.q, now, devices, "spare10", "spare9")
		if got := deviceNames(p); err != nil || !slices.Equal(got, tt.want) || p.Total != len(tt.want) || p.Counts != tt.counts || p.Next != "" {
			t.Errorf("%+v: %q of %d, %+v, %v", tt.q, got, p.Total, p.Counts, err)
		}
	}
}

func TestInvalidDeviceQueries(t *testing.T) {
	for _, q := range []api.DeviceQuery{
		{State: "away"}, {Sort: "size"}, {Reason: "lost"}, {OfflineFor: "soon"}, {OfflineFor: "-1h"}, {Cursor: "!"}, {Cursor: "YWJj"},
		{State: "never_connected", OfflineFor: "1h"}, {State: "online", OfflineFor: "1h"}, {State: "queued"}, {Sort: "idle"},
	} {
		_, err := devicePageOf(q, time.Now(), nil)
		if e, ok := errors.AsType[*fault.Error](err); !ok || e.Kind != fault.Invalid {
			t.Errorf("%+v: %v", q, err)
		}
	}
}

// Pages of any size, in any order, add up to the whole list.
func TestDevicePaging(t *testing.T) {
	seed.Check(t, func(t *rapid.T) {
		now := time.UnixMilli(1_800_000_000_000)
		var devices []fsm.Device
		for _, id := range rapid.SliceOfDistinct(rapid.StringMatching(`[ab]0?[0-9]{0,2}`), rapid.ID).Draw(t, "ids") {
			n := rapid.Int64Range(0, 3).Draw(t, "n")
			devices = append(devices, fsm.Device{Client: id, Device: &logpb.Device{
				User: fmt.Sprint("u", n), FirstSeen: n, ConnectedAt: now.UnixMilli() - n, OfflineStamp: n % 2, Connections: uint64(n), Reconnects: []uint32{uint32(n)},
			}})
		}
		q := api.DeviceQuery{
			Sort: rapid.SampledFrom([]string{"", "user", "last_seen", "first_seen", "reconnects", "connections"}).Draw(t, "sort"), Reverse: rapid.Bool().Draw(t, "reverse"), Limit: 1000,
		}
		whole, _ := devicePageOf(q, now, devices)
		var paged []string
		for q.Limit = rapid.IntRange(1, 4).Draw(t, "limit"); ; {
			p, err := devicePageOf(q, now, devices)
			if err != nil || len(p.Items) > q.Limit || p.Total != len(devices) {
				t.Fatalf("%d items of %d: %v", len(p.Items), p.Total, err)
			}
			if paged, q.Cursor = append(paged, deviceNames(p)...), p.Next; p.Next == "" {
				break
			}
		}
		if len(paged) != len(devices) || !slices.Equal(paged, deviceNames(whole)) {
			t.Fatalf("in pages %q, as a whole %q", paged, deviceNames(whole))
		}
	})
}
