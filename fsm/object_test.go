package fsm

import (
	"errors"
	"fmt"
	"testing"

	"github.com/google/go-cmp/cmp"
	"google.golang.org/protobuf/proto"

	"github.com/mqcluster/mqcluster/fsm/logpb"
)

// objectPuts returns a command for each kind, which gives the object another content for each n.
func objectPuts(n int) map[Object]*logpb.Item {
	text := fmt.Sprint(n + 1)
	return map[Object]*logpb.Item{
		{KindSetting, "queue.max_messages"}: {Kind: &logpb.Item_SettingPut{SettingPut: &logpb.SettingPut{
			Key: "queue.max_messages", Value: text,
		}}},
		{KindACL, "role:o"}: {Kind: &logpb.Item_AclPut{AclPut: &logpb.AclPut{
			Subject: "role:o", Rules: []*logpb.Rule{{Allow: true, Action: 1, Filter: "泵/" + text}},
		}}},
		{KindUser, "o"}: {Kind: &logpb.Item_UserPut{UserPut: &logpb.UserPut{
			Name: "o", Roles: []string{text}, SetRoles: true, Quota: &logpb.Quota{Inflight: 7}, SetQuota: true,
		}}},
		{KindConnector, "o"}: {Kind: &logpb.Item_ConnectorPut{ConnectorPut: &logpb.ConnectorPut{Name: "o", Spec: []byte(text)}}},
		{KindHistory, "o"}: {Kind: &logpb.Item_HistoryPut{HistoryPut: &logpb.HistoryPut{
			Name: "o", Filters: []string{"o/" + text}, MaxBytes: MinHistoryBytes,
		}}},
		{KindTenant, "o"}:        tenantItem("o", &logpb.TenantQuotas{Users: int64(n + 1)}),
		{KindShare, "o"}:         sharePut("o", ShareStrategies()[min(n+1, 4)%4]),
		BanObject("user", "o o"): {Kind: &logpb.Item_BanPut{BanPut: &logpb.BanPut{Kind: "user", Value: "o o", Reason: text}}},
	}
}

func conditional(item *logpb.Item, o Object, version string) *logpb.Item {
	item = proto.CloneOf(item)
	item.Condition = &logpb.Condition{Kind: o.Kind, Name: o.Name, Version: version}
	return item
}

// goldenConditions has a conditional edit accepted, and then refused by itself and in a file.
func goldenConditions(r *tape) {
	o := Object{KindUser, "o"}
	r.admin("a", conditional(objectPuts(0)[o], o, ""))
	version := r.store.Objects().Version(o)
	r.admin("a", conditional(objectPuts(1)[o], o, version))
	stale := conditional(objectPuts(2)[o], o, version)
	stale.By = by("late")
	r.admin("a", stale)
	r.admin("a", applyItem("team", &logpb.ObjectChange{Kind: o.Kind, Name: o.Name, Exists: true, Version: version, Own: true}))
}

func TestOnlyTheFirstConditionalEditApplies(t *testing.T) {
	r := newTape(t)
	if len(objectPuts(0)) != len(objectVersions) {
		t.Fatal("objectPuts lacks a kind")
	}
	// All versions are read first, so the edits of the other objects come in between. Round 0 creates them.
	for round := range 3 {
		seen := r.store.Objects()
		for o, put := range objectPuts(round) {
			if err := r.admin("a", conditional(put, o, seen.Version(o))).Err; err != nil {
				t.Errorf("round %d, the first edit of %v: %v", round, o, err)
			}
			won, other := r.store.Objects().Version(o), objectPuts(100)[o]
			late := map[string]*logpb.Item{
				"edit": conditional(other, o, seen.Version(o)),
				"file": applyItem("team", &logpb.ObjectChange{
					Kind: o.Kind, Name: o.Name, Exists: round > 0, Version: seen.Version(o), Items: []*logpb.Item{other},
				}),
			}
			for name, item := range late {
				if err := r.admin("a", item).Err; !errors.Is(err, ErrRefused) || r.store.Objects().Version(o) != won {
					t.Errorf("round %d, a later %s of %v: %v", round, name, o, err)
				}
			}
		}
	}
}

func TestAutomaticBanDoesNotRefuseAnOperator(t *testing.T) {
	r, o := newTape(t), BanObject("user", "o o")
	automatic := objectPuts(0)[o]
	automatic.GetBanPut().Automatic = true
	for _, item := range []*logpb.Item{automatic, conditional(objectPuts(1)[o], o, "")} {
		if err := r.admin("a", item).Err; err != nil {
			t.Error(err)
		}
	}
}

// TestDigestVersionsArePinned: the log stores these texts, and every later release must compute the same.
func TestDigestVersionsArePinned(t *testing.T) {
	r, got := newTape(t), map[string]string{}
	for o, put := range objectPuts(0) {
		if o.Kind == KindACL || o.Kind == KindUser || o.Kind == KindBan {
			r.admin("a", put)
			got[o.Kind] = r.store.Objects().Version(o)
		}
	}
	since := r.store.ListBans()[0].Since
	want := map[string]string{
		KindACL:  versionDigest([]byte(`true 1 "\u6cf5/1"` + "\n")),
		KindUser: "1b44dae0ea61527cf397273a", // as the release b515b8a shows it
		KindBan:  versionDigest(fmt.Append(nil, since, " 0 1")),
	}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Error(diff)
	}
}
