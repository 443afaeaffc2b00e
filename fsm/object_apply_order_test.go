package fsm

import (
	"errors"
	"fmt"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/mqcluster/mqcluster/fsm/logpb"
)

func plannedAgainst(version uint64, owner string, changes ...*logpb.ObjectChange) *logpb.Item {
	item := applyItem(owner, changes...)
	item.GetApply().BaseVersion = &version
	return item
}

// goldenApplyOrder has an apply that wins, one that loses, and one that only records apply.file.
func goldenApplyOrder(r *tape) {
	r.mustApply(plannedAgainst(0, "team", declaredUser("winner")))
	r.admin("a", plannedAgainst(0, "team", declaredUser("loser")))
	record := plannedAgainst(1, "apply.file")
	record.GetApply().File = &logpb.AppliedFile{Hash: "hash", Nodes: []string{"a"}}
	r.mustApply(record)
}

func TestApplyVersion(t *testing.T) {
	r := newTape(t)
	if r.mustApply(applyItem("team", declaredUser("unordered"))); r.store.Applies() != nil {
		t.Fatal("an entry of an older level left a record")
	}
	goldenApplyOrder(r)
	for _, version := range []uint64{1, 3} {
		if err := r.admin("a", plannedAgainst(version, "other", declaredUser("loser"))).Err; !errors.Is(err, ErrRefused) {
			t.Errorf("planned against version %d: %v", version, err)
		}
	}
	if r.admin("a", plannedAgainst(2, "team", declaredUser("winner"))).Err == nil || r.store.User("loser") != nil {
		t.Error("a conflicting apply took effect")
	}
	r.mustApply(plannedAgainst(2, "team", declaredUser("next")))
	want := &logpb.ApplyState{
		Version: 3, Owners: []*logpb.OwnerVersion{{Owner: "team", Version: 3}},
		File: &logpb.AppliedFile{Hash: "hash", Nodes: []string{"a"}},
	}
	for name, s := range map[string]*Store{"live": r.store, "restored": restoreTape(t, r.backup(), restoreTime, restoreSkip).store} {
		if got := s.Applies(); !proto.Equal(got, want) {
			t.Errorf("the %s record is %v, want %v", name, got, want)
		}
	}
	r.same()
}

func TestApplyRecordIsBounded(t *testing.T) {
	r := newTape(t)
	for i := range uint64(maxApplyOwners + 5) {
		r.mustApply(plannedAgainst(i, fmt.Sprint(i), declaredUser(fmt.Sprint(i))))
	}
	if owners := r.store.Applies().Owners; len(owners) != maxApplyOwners || owners[0].Owner != "5" {
		t.Errorf("%d owners, beginning with %v", len(owners), owners[0])
	}
}
