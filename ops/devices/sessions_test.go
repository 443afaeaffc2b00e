package devices

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/mqcluster/mqcluster/alarm"
	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/auth"
	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/ops/change"
	"github.com/mqcluster/mqcluster/ops/clients"
	"github.com/mqcluster/mqcluster/ops/messages"
	"github.com/mqcluster/mqcluster/test/support/opstest"
)

func connectedItem(client, address string) *logpb.Item {
	return &logpb.Item{Kind: &logpb.Item_Claim{Claim: &logpb.Claim{Client: client, Protocol: 5, Expiry: 3600, Address: address}}}
}

func offlineItem(client string, remaining uint32) *logpb.Item {
	return &logpb.Item{Kind: &logpb.Item_SessionPut{SessionPut: &logpb.SessionPut{
		Client: client, Expiry: 3600, Remaining: remaining, Protocol: 4, Subscriptions: []*logpb.Subscription{{Filter: "cmd/" + client, Qos: 1}},
	}}}
}

func serviceWith(t *testing.T, items ...*logpb.Item) *Service {
	store := opstest.StoreWith(t, items...)
	return &Service{Store: store, Clients: &clients.Service{Store: store, Changes: &change.Service{Store: store}}}
}

func pageWithSessions(t *testing.T, svc *Service, q api.DeviceQuery) api.DevicePage {
	t.Helper()
	q.Sessions, q.Limit = true, 100
	l, err := newDeviceListing(q, svc.Store.Policy(), new(alarm.DeviceWatch), time.Now())
	if err == nil {
		err = svc.listWithSessions(t.Context(), l)
	}
	if err != nil {
		t.Fatal(err)
	}
	return l.page()
}

func TestDevicesWithSessions(t *testing.T) {
	assigned := fsm.AssignedIDPrefix + strings.Repeat("A", 26)
	command := func(client string, size int) *logpb.Item {
		return messages.PublishItem(api.Message{Topic: "cmd/" + client, QoS: 1, Payload: make([]byte, size)})
	}
	svc := serviceWith(t,
		connectedItem(assigned, "192.0.2.1:1"), connectedItem("pump", "192.0.2.2:1"), connectedItem(fsm.ImportClientPrefix+"a", ""),
		offlineItem("valve10", 100), offlineItem("valve9", 300), offlineItem("valve11", 200), offlineItem("gone", 100),
		&logpb.Item{Kind: &logpb.Item_SessionEnd{SessionEnd: &logpb.SessionEnd{Client: "gone"}}},
		command("valve9", 1000), command("valve10", 1), command("valve10", 1),
	)
	for _, tt := range []struct {
		q    api.DeviceQuery
		want []string
	}{
		{api.DeviceQuery{}, []string{assigned, "gone", "pump", "valve9", "valve10", "valve11"}},
		{api.DeviceQuery{State: "online"}, []string{assigned, "pump"}},
		{api.DeviceQuery{State: "internal"}, []string{"$import/a"}},
		{api.DeviceQuery{State: "queued"}, []string{"valve9", "valve10"}},
		{api.DeviceQuery{State: "queued", Sort: "queue"}, []string{"valve10", "valve9"}},
		{api.DeviceQuery{State: "queued", Sort: "bytes"}, []string{"valve9", "valve10"}},
		{api.DeviceQuery{State: "queued", Sort: "oldest", Reverse: true}, []string{"valve10", "valve9"}},
		{api.DeviceQuery{State: "offline", Sort: "expires"}, []string{"valve10", "valve11", "valve9", "gone"}},
	} {
		p := pageWithSessions(t, svc, tt.q)
		if got := deviceNames(p); !slices.Equal(got, tt.want) || p.Total != len(got) || p.Counts != (api.DeviceCounts{Online: 2, Offline: 4, Internal: 1}) {
			t.Errorf("%+v: %q of %d, %+v", tt.q, got, p.Total, p.Counts)
		}
		for _, d := range p.Items {
			if d.NoRecord != (d.Client == assigned || d.Internal) || (d.Session == nil) != (d.Client == "gone") {
				t.Errorf("%+v", d)
			}
		}
	}
}

func TestLongIDsShortenDevicePages(t *testing.T) {
	const many = 12
	var items []*logpb.Item
	for i := range many {
		items = append(items, connectedItem(fmt.Sprint(strings.Repeat("长", 20_000), i), "192.0.2.1:1"))
	}
	svc := serviceWith(t, items...)
	seen := map[string]bool{}
	for q := (api.DeviceQuery{}); ; {
		p := pageWithSessions(t, svc, q)
		if len(p.Items) == 0 || len(p.Items) > 5 || len(p.Next) > 1000 {
			t.Fatalf("%d devices, and a cursor of %d bytes", len(p.Items), len(p.Next))
		}
		for _, d := range p.Items {
			seen[d.Client] = true
		}
		if q.Cursor = p.Next; p.Next == "" {
			break
		}
	}
	if len(seen) != many {
		t.Errorf("the pages have %d of %d devices", len(seen), many)
	}
}

func TestBansOnADevice(t *testing.T) {
	matching := []api.Ban{{Kind: "client", Value: "pump"}, {Kind: "user", Value: "anna"}, {Kind: "address", Value: "192.0.2.0/24"}}
	others := []api.Ban{{Kind: "client", Value: "anna"}, {Kind: "user", Value: "pump"}, {Kind: "address", Value: "198.51.100.0/24"}}
	all := slices.Concat(others, matching)
	if diff := cmp.Diff(matching, matchingBans(api.Device{Client: "pump", User: "anna", Address: "192.0.2.7:1883"}, all)); diff != "" {
		t.Error(diff)
	}
	if diff := cmp.Diff(matching[:1], matchingBans(api.Device{Client: "pump"}, all)); diff != "" {
		t.Error(diff)
	}
}

func TestAppliedRules(t *testing.T) {
	var acls []auth.ACL
	for subject, rules := range map[string][]string{
		"*": {"deny both #"}, "role:valve": {"allow subscribe cmd/%u", "allow publish state/%c", "allow publish site/%{cert.o}"},
		"user:anna": {"allow publish own"}, "role:other": {"allow both #"},
	} {
		a, err := api.Acl{Subject: subject, Rules: rules}.Parse()
		if err != nil {
			t.Fatal(err)
		}
		acls = append(acls, a)
	}
	policy := auth.NewPolicy(1, slices.Values([]auth.User{{Name: "anna", Roles: []string{"valve"}}}), slices.Values(acls))
	got, total := appliedRules(policy, auth.Who{User: "anna", ClientID: "a/b"})
	want := []api.AppliedRule{
		{Subject: "user:anna", Allow: true, Action: "publish", Filter: "own", Topics: "own"},
		{Subject: "role:valve", Allow: true, Action: "subscribe", Filter: "cmd/%u", Topics: "cmd/anna"},
		{Subject: "role:valve", Allow: true, Action: "publish", Filter: "state/%c", Skipped: "a client ID that contains /, + or # cannot be substituted for %c"},
		{Subject: "role:valve", Allow: true, Action: "publish", Filter: "site/%{cert.o}"},
		{Subject: "*", Action: "both", Filter: "#", Topics: "#"},
	}
	if diff := cmp.Diff(want, got); diff != "" || total != len(want) {
		t.Errorf("%d rules: %s", total, diff)
	}
}
