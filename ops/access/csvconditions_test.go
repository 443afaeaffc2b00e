package access

import (
	"slices"
	"testing"

	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/internal/fault"
	"github.com/mqcluster/mqcluster/test/support/opstest"
)

func TestBatchOfAPreviewedSheetIsAllOrNothing(t *testing.T) {
	n := opstest.NewNode(t)
	s := &Service{Cluster: n.Cluster}
	withRole := func(name, role string) *logpb.Item {
		return UserItem(&logpb.UserPut{Name: name, Roles: []string{role}, SetRoles: true})
	}
	n.MustPropose(withRole("old", "before"))
	batch, seen := []*logpb.Item{withRole("new", "sheet"), withRole("old", "sheet")}, n.Store.Objects()
	n.MustPropose(withRole("old", "theirs"))
	_, _, err := s.proposeIfUnchanged(seen)(t.Context(), batch)
	if fault.KindOf(err) != fault.Conflict || n.Store.User("new") != nil || n.Store.User("old").Roles[0] != "theirs" {
		t.Errorf("after an edit of one user: %v, %v", err, n.Store.Users())
	}
	_, _, err = s.proposeIfUnchanged(n.Store.Objects())(t.Context(), batch)
	if err != nil || n.Store.User("new") == nil || n.Store.User("old").Roles[0] != "sheet" || len(n.Store.Objects().Owners) > 0 {
		t.Errorf("without an edit: %v, %v", err, n.Store.Users())
	}
}

func TestOnlyATakenNameLetsAnImportContinue(t *testing.T) {
	n := opstest.NewNode(t)
	s := &Service{Changes: n.Changes}
	add := []*logpb.Item{UserItem(&logpb.UserPut{Name: "u", Create: true})}
	for _, want := range [][]string{nil, {"u"}} {
		if _, taken, err := s.proposeUsers(t.Context(), add); err != nil || !slices.Equal(taken, want) {
			t.Errorf("taken %v, %v; want %v", taken, err, want)
		}
	}
	update := []*logpb.Item{UserItem(&logpb.UserPut{Name: "removed", Update: true})}
	if _, taken, err := s.proposeUsers(t.Context(), update); err == nil || len(taken) > 0 {
		t.Errorf("an update of a removed user: taken %v, %v", taken, err)
	}
}
