package fsm

import (
	"errors"
	"fmt"
	"maps"
	"testing"

	"github.com/mqcluster/mqcluster/auth"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/test/support/require"
)

func applyItem(owner string, changes ...*logpb.ObjectChange) *logpb.Item {
	return &logpb.Item{Kind: &logpb.Item_Apply{Apply: &logpb.Apply{Owner: owner, Changes: changes}}}
}

func creation(kind, name string, item *logpb.Item) *logpb.ObjectChange {
	return &logpb.ObjectChange{Kind: kind, Name: name, Own: true, Items: []*logpb.Item{item}}
}

func declaredUser(name string) *logpb.ObjectChange {
	return creation(KindUser, name, &logpb.Item{Kind: &logpb.Item_UserPut{UserPut: &logpb.UserPut{
		Name: name, Hash: new("$6$AAAA$BBBB"), Declared: true, Roles: []string{"declared"}, SetRoles: true,
	}}})
}

// oneOfEach creates an object of every kind.
func oneOfEach() []*logpb.ObjectChange {
	return []*logpb.ObjectChange{
		creation(KindSetting, "queue.max_bytes", &logpb.Item{Kind: &logpb.Item_SettingPut{SettingPut: &logpb.SettingPut{Key: "queue.max_bytes", Value: "2GiB"}}}),
		creation(KindACL, "role:declared", &logpb.Item{Kind: &logpb.Item_AclPut{AclPut: &logpb.AclPut{Subject: "role:declared", Rules: []*logpb.Rule{{Action: 1, Filter: "d/#"}}}}}),
		declaredUser("declared"),
		creation(KindConnector, "declared", &logpb.Item{Kind: &logpb.Item_ConnectorPut{ConnectorPut: &logpb.ConnectorPut{
			Name: "declared", Spec: []byte("{}"), Subscriptions: []*logpb.Subscription{{Filter: "d/#", Qos: 1}},
		}}}),
	}
}

// goldenApply has a file applied, refused the second time, and pruned.
func goldenApply(r *tape) {
	r.admin("a", applyItem("team", append(oneOfEach(), declaredUser("pruned"))...))
	r.admin("a", applyItem("other", declaredUser("declared")))
	r.admin("a", applyItem("team", &logpb.ObjectChange{Kind: KindUser, Name: "pruned", Exists: true, Owner: "team", Items: []*logpb.Item{
		{Kind: &logpb.Item_UserRemove{UserRemove: &logpb.UserRemove{Name: "pruned", RevokeCerts: true}}},
	}}))
}

func TestApplyIsAllOrNothing(t *testing.T) {
	for name, meanwhile := range map[string]func(*tape){
		"a user is added":          func(r *tape) { r.admin("a", declaredUser("declared").Items[0]) },
		"a client takes the ID":    func(r *tape) { r.connect("a", &logpb.Claim{Client: ConnectorClient("declared"), Protocol: 5}) },
		"another file was applied": func(r *tape) { r.admin("a", applyItem("other", oneOfEach()[3])) },
	} {
		r := newTape(t)
		meanwhile(r)
		before := r.store.Objects()
		if err := r.admin("a", applyItem("team", oneOfEach()...)).Err; !errors.Is(err, ErrRefused) {
			t.Errorf("%s: %v", name, err)
		}
		after := r.store.Objects()
		if !maps.Equal(before.Owners, after.Owners) || !maps.Equal(before.Settings, after.Settings) || before.Policy != after.Policy {
			t.Errorf("%s: the refused file changed %+v to %+v", name, before, after)
		}
	}
}

func TestOwnerEndsWithTheObject(t *testing.T) {
	r := newTape(t)
	if err := r.admin("a", applyItem("team", oneOfEach()...)).Err; err != nil || len(r.store.Objects().Owners) != 4 {
		t.Fatalf("owners %v: %v", r.store.Objects().Owners, err)
	}
	r.set("queue.max_bytes", "")
	r.admin("a", &logpb.Item{Kind: &logpb.Item_AclPut{AclPut: &logpb.AclPut{Subject: "role:declared"}}})
	r.admin("a", &logpb.Item{Kind: &logpb.Item_UserRemove{UserRemove: &logpb.UserRemove{Name: "declared"}}})
	r.admin("a", &logpb.Item{Kind: &logpb.Item_ConnectorRemove{ConnectorRemove: &logpb.ConnectorRemove{Name: "declared"}}})
	if left := r.store.Objects().Owners; len(left) > 0 {
		t.Errorf("removed objects have owners: %v", left)
	}
}

// TestApplyPolicy: a small file, a large one and their previews lead to the same decisions.
func TestApplyPolicy(t *testing.T) {
	for _, users := range []int{1, minBulkChanges} {
		r, changes := newTape(t), oneOfEach()
		for i := range users {
			changes = append(changes, declaredUser(fmt.Sprint("u", i)))
		}
		item, before := applyItem("team", changes...), r.store.Objects()
		preview := before.PolicyAfter(item.GetApply())
		if _, known := r.store.Policy().User("u0"); known || r.store.User("u0") != nil {
			t.Fatal("the preview changed the state")
		}
		require.NoError(t, r.admin("a", item).Err)
		for _, p := range []*auth.Policy{preview, r.store.Policy()} {
			rights := p.RightsOf(auth.Who{User: "u0"})
			if rights.MayPublish("d/1") || !rights.MayPublish("e/1") || p.Version() <= before.Policy.Version() {
				t.Errorf("%d users: the policy of version %d lacks the file", users, p.Version())
			}
		}
	}
}
