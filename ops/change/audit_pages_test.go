package change_test

import (
	"fmt"
	"slices"
	"testing"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/fsm/logpb"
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
