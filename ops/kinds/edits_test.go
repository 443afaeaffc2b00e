package kinds

import (
	"context"
	"fmt"
	"testing"

	"github.com/mqcluster/mqcluster/api"
	connectorapi "github.com/mqcluster/mqcluster/api/connector"
	"github.com/mqcluster/mqcluster/connector"
	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/internal/fault"
	"github.com/mqcluster/mqcluster/ops/access"
	"github.com/mqcluster/mqcluster/ops/connectors"
	"github.com/mqcluster/mqcluster/ops/histories"
	"github.com/mqcluster/mqcluster/ops/settings"
	"github.com/mqcluster/mqcluster/test/support/opstest"
)

// editor changes an object to a content that depends on n, on condition that it has not changed since it
// was read. which selects one of two objects.
type editor func(which, n int) error

// editors returns, for each conditional operation, what creates its objects (if they must exist) and what edits them.
func editors(t *testing.T, node *opstest.Node) map[string][2]editor {
	ctx := t.Context()
	manager := &connector.Manager{Deps: connector.Deps{Cluster: node.Cluster, Store: node.Store, Sealer: opstest.Sealer{}}}
	a := &access.Service{Store: node.Store, Cluster: node.Cluster, Changes: node.Changes, ExternalLogins: func() bool { return false }}
	c := &connectors.Service{Store: node.Store, Changes: node.Changes, Connectors: manager}
	s := &settings.Service{Store: node.Store, Changes: node.Changes}
	h := &histories.Service{Store: node.Store, Changes: node.Changes, FreeSpace: func(context.Context) []histories.NodeSpace { return nil }}
	only := func(_ any, err error) error { return err }
	name := func(which int) string { return fmt.Sprint("o", which) }
	version := func(kind string, which int) string {
		return node.Store.Objects().Version(fsm.Object{Kind: kind, Name: name(which)})
	}
	rules := func(n int) []string { return []string{fmt.Sprint("allow publish t", n)} }
	hook := func(n int) string { return fmt.Sprintf("from: [t%d]\nwebhook: {url: 'http://127.0.0.1:1'}\n", n) }

	addACL := func(which, n int) error {
		return only(a.AddAcl(ctx, api.Acl{Subject: "role:" + name(which), Rules: rules(n)}))
	}
	addConnector := func(which, n int) error {
		q := connectorapi.Request{Name: name(which), Text: "name: " + name(which) + "\n" + hook(n), IfAbsent: true}
		return only(c.SetConnector(ctx, q))
	}
	setHistory := func(which, n int) error {
		q := api.HistoryRequest{Name: name(which), Filters: []string{fmt.Sprint(which, "/", n)}, IfVersion: version(fsm.KindHistory, which)}
		return only(h.SetHistory(ctx, q))
	}
	return map[string][2]editor{
		"acl add": {nil, addACL},
		"acl edit": {addACL, func(which, n int) error {
			return only(a.EditAcl(ctx, api.AclEdit{Subject: "role:" + name(which), Before: rules(0), After: rules(n)}))
		}},
		"acl rollback": {addACL, func(which, _ int) error {
			return only(a.RollbackAcl(ctx, api.AclRollback{Subject: "role:" + name(which), Version: new(uint64)}))
		}},
		"ban add": {nil, func(which, n int) error {
			return only(a.AddBan(ctx, api.BanRequest{Kind: "user", Value: name(which), Reason: fmt.Sprint(n)}))
		}},
		"connector add": {nil, addConnector},
		"connector edit": {addConnector, func(which, n int) error {
			return only(c.EditConnector(ctx, connectorapi.Edit{Name: name(which), Text: hook(n), IfVersion: version(fsm.KindConnector, which)}))
		}},
		"history add":  {nil, setHistory},
		"history edit": {setHistory, setHistory},
		"setting": {nil, func(which, n int) error {
			key := []string{"queue.max_messages", "devices.max"}[which]
			was, _ := s.ListSettings(ctx, key)
			return only(s.SetSetting(ctx, api.SettingChange{Key: key, Value: fmt.Sprint(5000 + n), IfValue: &was[0].Value}))
		}},
		"user": {
			func(which, _ int) error { return only(a.AddUser(ctx, api.UserAdd{Name: name(which)})) },
			func(which, n int) error {
				return only(a.SetUser(ctx, api.UserSet{Name: name(which), Roles: &[]string{fmt.Sprint(n)}, IfVersion: version(fsm.KindUser, which)}))
			},
		},
	}
}

// overlap makes a second edit after a first one has passed its checks and before it reaches the log, as
// an edit on another node can. It returns the error of the first.
func overlap(t *testing.T, operation string, otherObject int) error {
	node := opstest.NewNode(t)
	create, edit := editors(t, node)[operation][0], editors(t, node)[operation][1]
	for which := 0; create != nil && which < 2; which++ {
		if err := create(which, 0); err != nil {
			t.Fatalf("%s: %v", operation, err)
		}
	}
	node.BeforePropose = func() error {
		node.BeforePropose = nil
		// Another node has a lock of its own.
		other := &opstest.Node{Store: node.Store, Cluster: node.Cluster, Changes: node.NewChanges()}
		if err := editors(t, other)[operation][1](otherObject, 2); err != nil {
			t.Errorf("%s, the edit that reaches the log first: %v", operation, err)
		}
		return nil
	}
	return edit(0, 1)
}

func TestOverlappingEdits(t *testing.T) {
	for operation := range editors(t, opstest.NewNode(t)) {
		want := fault.Conflict
		if operation == "connector add" {
			want = "" // if_absent asks to keep an existing connector, however new it is.
		}
		if err := overlap(t, operation, 0); fault.KindOf(err) != want || want == "" && err != nil {
			t.Errorf("%s, after an edit of the same object: %v", operation, err)
		}
		if err := overlap(t, operation, 1); err != nil {
			t.Errorf("%s, after an edit of another object: %v", operation, err)
		}
	}
}

func TestOverlappingConnectorSets(t *testing.T) {
	for ifAbsent, want := range map[bool]string{false: "late", true: "early"} {
		node := opstest.NewNode(t)
		manager := &connector.Manager{Deps: connector.Deps{Cluster: node.Cluster, Store: node.Store, Sealer: opstest.Sealer{}}}
		set := func(filter string) error {
			service := &connectors.Service{Store: node.Store, Changes: node.NewChanges(), Connectors: manager}
			text := "name: c\nfrom: [" + filter + "]\nwebhook: {url: 'http://127.0.0.1:1'}\n"
			_, err := service.SetConnector(t.Context(), connectorapi.Request{Name: "c", Text: text, IfAbsent: ifAbsent})
			return err
		}
		node.BeforePropose = func() error {
			node.BeforePropose = nil
			return set("early")
		}
		if err := set("late"); err != nil {
			t.Fatalf("if_absent %v: %v", ifAbsent, err)
		}
		if got := node.Store.Connectors()["c"].Put.Subscriptions[0].Filter; got != want {
			t.Errorf("if_absent %v: the connector reads %s, want %s", ifAbsent, got, want)
		}
	}
}

func TestEditOutlastsAnElection(t *testing.T) {
	node, calls := opstest.NewNode(t), 0
	node.Changes.LeaderApplied = func(context.Context) (uint64, error) {
		if calls++; calls < 3 {
			return 0, fault.NoLeader.New()
		}
		return node.Index, nil
	}
	if err := editors(t, node)["history add"][1](0, 1); err != nil {
		t.Error(err)
	}
}

// A proposal that timed out can still be committed, so its error must not suggest that nothing has changed.
func TestTimedOutEditHasAnUnknownOutcome(t *testing.T) {
	node := opstest.NewNode(t)
	node.BeforePropose = func() error { return fmt.Errorf("propose: %w", context.DeadlineExceeded) }
	if err := editors(t, node)["history add"][1](0, 1); err == nil || fault.From(err).Code != fault.OutcomeUnknown {
		t.Errorf("got %v, want the code %s", err, fault.OutcomeUnknown)
	}
}

// An edit copies the state under the lock that apply needs, so the copy must not grow with the users.
func TestEditsDoNotCopyAllUsers(t *testing.T) {
	const users = 20_000
	node := opstest.NewNode(t)
	many := &logpb.Apply{Owner: "many"}
	for i := range users {
		name := fmt.Sprint("u", i)
		put := access.UserItem(&logpb.UserPut{Name: name})
		many.Changes = append(many.Changes, &logpb.ObjectChange{Kind: fsm.KindUser, Name: name, Own: true, Items: []*logpb.Item{put}})
	}
	node.MustPropose(&logpb.Item{Kind: &logpb.Item_Apply{Apply: many}})
	one := fsm.Object{Kind: fsm.KindUser, Name: "u7"}
	var seen fsm.Objects
	allocations := testing.AllocsPerRun(20, func() {
		if _, err := node.Changes.Edit(t.Context(), one, func(now fsm.Objects) (*logpb.Item, error) {
			seen = now
			return nil, nil
		}); err != nil {
			t.Fatal(err)
		}
	})
	whole := testing.AllocsPerRun(20, func() { node.Store.Objects() })
	if allocations > whole/4 || len(seen.Users) != 1 || len(seen.Owners) != 1 {
		t.Errorf("an edit takes %v allocations and has %d users; a whole copy takes %v", allocations, len(seen.Users), whole)
	}
	if seen.Version(one) != node.Store.Objects().Version(one) || seen.Owners[one] != "many" {
		t.Errorf("the edit saw version %q and owner %q", seen.Version(one), seen.Owners[one])
	}
}
