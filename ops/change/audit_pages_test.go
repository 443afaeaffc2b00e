package change_test

import (
	"fmt"
	"slices"
	"testing"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/internal/fault"
	"github.com/mqcluster/mqcluster/ops/change"
	"github.com/mqcluster/mqcluster/test/support/opstest"
)

func TestAuditPagesReachBeyondTheLimit(t *testing.T) {
	var items []*logpb.Item
	for i := range 10 {
		by := &logpb.By{Operation: "user/add", Subject: fmt.Sprint("dev", i)}
		items = append(items, &logpb.Item{Kind: &logpb.Item_AuditPut{AuditPut: &logpb.AuditPut{By: by}}})
	}
	s := &change.Service{Store: opstest.StoreWith(t, items...)}
	all, err := s.ListAudit(t.Context(), api.AuditQuery{})
	if err != nil || len(all) != len(items) {
		t.Fatalf("%d records: %v", len(all), err)
	}
	for _, page := range []api.PageQuery{{Search: "dev0"}, {Cursor: all[7].PageKey()}} {
		found, err := s.ListAudit(t.Context(), api.AuditQuery{Limit: 2, Page: page})
		if err != nil || len(found) > 4 || !slices.ContainsFunc(found, func(r api.AuditRecord) bool { return r.Subject == "dev0" }) {
			t.Errorf("%+v: %+v, %v", page, found, err)
		}
	}
}

func TestUnavailableIsAuditedOnlyAfterSteps(t *testing.T) {
	n := opstest.NewNode(t)
	for want, steps := range [][]*logpb.Item{nil, {{Kind: &logpb.Item_Progress{Progress: &logpb.Progress{}}}}} {
		asked := &api.Asked{Actor: "root", Operation: "retained/clear"}
		ctx := api.WithAsked(t.Context(), asked)
		if steps != nil {
			if _, err := n.Changes.ProposeAll(ctx, steps); err != nil {
				t.Fatal(err)
			}
		}
		n.Changes.Audited(ctx, asked, fault.NoLeader.New())
		if records, err := n.Changes.ListAudit(ctx, api.AuditQuery{Operation: asked.Operation}); err != nil || len(records) != want {
			t.Errorf("after %d steps, the audit log has %+v: %v", len(steps), records, err)
		}
	}
}
