package histories

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/internal/fault"
	"github.com/mqcluster/mqcluster/test/support/opstest"
)

func newService(t *testing.T) (*Service, *opstest.Node) {
	n := opstest.NewNode(t)
	return &Service{Store: n.Store, Changes: n.Changes, FreeSpace: func(context.Context) []NodeSpace { return nil }}, n
}

func mustSet(t *testing.T, ctx context.Context, s *Service, r api.HistoryRequest) api.Change {
	t.Helper()
	change, err := s.SetHistory(ctx, r)
	if err != nil {
		t.Fatal(err)
	}
	return change
}

func TestSetHistoryKeepsOmittedFields(t *testing.T) {
	s, _ := newService(t)
	mustSet(t, t.Context(), s, api.HistoryRequest{Name: "h", Filters: []string{"a"}, Receipts: new(true), QoS0: new(false)})
	old, asked := s.Store.Catalogue().History("h"), new(api.Asked)
	edit := api.HistoryRequest{Name: "h", MaxAge: new(time.Duration(0)), IfVersion: fmt.Sprint(uint64(old.Version))}
	mustSet(t, api.WithAsked(t.Context(), asked), s, edit)
	h := s.Store.Catalogue().History("h")
	if old.MaxAge != api.DefaultHistoryAge || h.MaxAge != 0 || h.MaxBytes != api.DefaultHistoryBytes || h.QoS0 || h.ReceiptsSince != old.ReceiptsSince || len(h.Filters) != 1 {
		t.Errorf("%+v became %+v", old, h)
	}
	if asked.Detail != "max_age: 7d -> 0s" {
		t.Errorf("the audit detail is %q", asked.Detail)
	}
	if _, err := s.SetHistory(t.Context(), edit); fault.KindOf(err) != fault.Conflict {
		t.Errorf("an edit of an outdated version: %v", err)
	}
}

func TestDeletingMessagesNeedsForce(t *testing.T) {
	s, n := newService(t)
	mustSet(t, t.Context(), s, api.HistoryRequest{Name: "h", Filters: []string{"a"}})
	n.Publish("a", 100, time.Now())
	_, lowered := s.SetHistory(t.Context(), api.HistoryRequest{Name: "h", MaxBytes: new(int64(fsm.MinHistoryBytes))})
	_, removed := s.RemoveHistory(t.Context(), api.HistoryRemoval{Name: "h"})
	if fault.KindOf(lowered) != fault.Conflict || fault.KindOf(removed) != fault.Conflict {
		t.Errorf("without force: %v; %v", lowered, removed)
	}
	for _, want := range []fault.Kind{"", fault.NotFound} {
		if _, err := s.RemoveHistory(t.Context(), api.HistoryRemoval{Name: "h", Force: true}); fault.KindOf(err) != want {
			t.Errorf("with force: got %v, want %q", err, want)
		}
	}
}

func TestHistoryInfoAndLoss(t *testing.T) {
	s, now := opstest.NewNode(t), time.Now()
	svc := &Service{Store: s.Store}
	s.MustPropose(Kind(nil).Put("h", &Definition{Filters: []string{"a"}, MaxBytes: fsm.MinHistoryBytes, QoS0: true}))
	for hours := 4; hours > 0; hours-- {
		s.Publish("a", 4, now.Add(-time.Duration(hours)*time.Hour)) // one segment
	}
	closed := s.Store.Catalogue().Closed()
	s.MustPropose(fsm.GapItem(closed[0], fsm.GapLost))
	s.MustPropose(fsm.SealItem(closed[1], nil, 100))
	h, err := svc.ShowHistory(t.Context(), "h")
	if err != nil || h.Messages != 12 || h.Recorded != 16 || h.Segments != 1 || h.Unsealed != 2 || h.Oldest.UnixMilli() != closed[1].FirstTime ||
		len(h.Gaps) != 1 || h.Gaps[0].Reason != "lost" || h.Gaps[0].Records != 4 {
		t.Errorf("%+v: %v", h, err)
	}
	for q, want := range map[api.HistoryLossQuery]uint64{{}: 0, {MaxAge: "0"}: 0, {MaxAge: "150m"}: 4, {Before: "90m"}: 8, {MaxBytes: "5000"}: 8, {MaxBytes: "0"}: 12} {
		q.Name = "h"
		if loss, err := svc.HistoryLoss(t.Context(), q); err != nil || loss != (api.HistoryLoss{Messages: want, Of: 12}) {
			t.Errorf("%+v loses %+v, want %d: %v", q, loss, want, err)
		}
	}
	for _, q := range []api.HistoryLossQuery{{MaxAge: "x"}, {MaxBytes: "x"}, {Before: "yesterday"}, {Before: "2999-01-01"}} {
		q.Name = "h"
		if _, err := svc.HistoryLoss(t.Context(), q); fault.KindOf(err) != fault.Invalid {
			t.Errorf("%+v: %v", q, err)
		}
	}
}

func TestRecordedFilterThatIsDroppedIsNamed(t *testing.T) {
	s, _ := newService(t)
	mustSet(t, t.Context(), s, api.HistoryRequest{Name: "h", Filters: []string{"plant/#", "yard/a"}})
	got := mustSet(t, t.Context(), s, api.HistoryRequest{Name: "h", Filters: []string{"plnt/#", "yard/#"}}).Warnings
	if len(got) != 1 || !strings.Contains(got[0], `"plant/#"`) {
		t.Errorf("warnings: %q", got)
	}
}

// The server looks for credentials in the detail of a request, before the descriptor replaces it.
func TestRequestDetailHasTheFilters(t *testing.T) {
	if got := (api.HistoryRequest{Filters: []string{"a/#", "b"}}).AuditDetail(); got != "a/#, b" {
		t.Errorf("got %q", got)
	}
}
