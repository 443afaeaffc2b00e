package fsm

import (
	"slices"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/google/go-cmp/cmp"

	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/test/support/require"
)

// goldenReceipts uses every report and event of receipts. It leaves a connection with noted
// subscriptions, and a queued message that has receipts.
func goldenReceipts(r *tape) {
	report := func(p *logpb.SessionProgress) {
		r.admin("a", &logpb.Item{Kind: &logpb.Item_Progress{Progress: &logpb.Progress{Sessions: []*logpb.SessionProgress{p}}}})
	}
	_, panel := r.connect("a", &logpb.Claim{Client: "panel", CleanStart: true, Protocol: 5})
	r.admin("a", &logpb.Item{Kind: &logpb.Item_HistoryPut{HistoryPut: &logpb.HistoryPut{Name: "orders", Filters: []string{"order/#"}, MaxBytes: 1 << 20, Receipts: true}}})
	filter := r.store.ReceiptFilters().Of("order/1")
	report(&logpb.SessionProgress{Client: "panel", Epoch: panel, Note: &logpb.ReceiptNote{
		Number: 1, AsOf: uint64(filter.Since), Subscribes: true, Subscriptions: []*logpb.ReceiptSubscription{{Filter: "order/+", Qos: 1}},
	}})
	_, valve := r.connect("a", &logpb.Claim{Client: "valve", Expiry: 3600, Protocol: 5})
	r.subscribe("a", "valve", valve, 1, "order/1", "order/2", "$share/valves/order/any")
	r.subscribe("a", "valve", valve, 2, "order/1")
	first := uint64(r.publish("a", "panel", panel, "order/1", "open", 1).Pos)
	second := uint64(r.publish("a", "panel", panel, "order/2", "close", 1).Pos)
	r.publish("a", "panel", panel, "order/any", "flush", 1)
	report(&logpb.SessionProgress{Client: "valve", Epoch: valve, Cursor: first, Receipts: &logpb.ReceiptReport{
		Fed: first, Outcomes: []*logpb.ReceiptOutcome{{Stream: uint64(filter.Stream), Pos: first, Kind: uint32(OutcomeAcknowledged), Time: r.stamp}},
	}})
	r.trim(&logpb.Trim{Sessions: []*logpb.SessionTrim{{Client: "valve", Incarnation: valve, To: second}}})
	r.admin("a", &logpb.Item{Kind: &logpb.Item_Unsubscribe{Unsubscribe: &logpb.Unsubscribe{Client: "valve", Epoch: valve, Filters: []string{"order/2"}}}})
	_, spare := r.connect("b", &logpb.Claim{Client: "spare", Expiry: 3600, Protocol: 5})
	r.subscribe("b", "spare", spare, 1, "$share/valves/order/any")
	r.admin("a", &logpb.Item{Kind: &logpb.Item_Release{Release: &logpb.Release{Client: "valve", Epoch: valve, Cursor: first, Receipts: &logpb.ReceiptReport{
		Final: true, MissingFrom: second, MissingTo: second,
	}}}})
	r.admin("a", &logpb.Item{Kind: &logpb.Item_SessionEnd{SessionEnd: &logpb.SessionEnd{Client: "spare"}}})
	r.admin("a", &logpb.Item{Kind: &logpb.Item_Progress{Progress: &logpb.Progress{Recovered: true}}})
	r.publish("a", "panel", panel, "order/1", "open again", 1)
}

func TestReceiptsSurviveARestartAtEveryEntry(t *testing.T) {
	r := newTape(t)
	goldenReceipts(r)
	want := everything(t, r.store)
	for i := range r.logs {
		fs := vfs.NewMem()
		s := r.open(fs)
		s.ApplyBatch(r.logs[:i])
		require.NoError(t, s.Close())
		s = r.open(fs)
		s.ApplyBatch(r.logs[i:])
		if d := cmp.Diff(want, everything(t, s)); d != "" {
			t.Fatalf("a restart before entry %d leads to another state:\n%s", i, d)
		}
	}
}

func TestReceiptsTopics(t *testing.T) {
	r := newTape(t)
	goldenReceipts(r)
	var got []string
	for _, rec := range scanUnsealed(t, r.store, r.store.Catalogue().History("orders").Receipts, Scan{}) {
		got = append(got, strings.ReplaceAll(rec.Topic, "\x00", ":"))
	}
	want := []string{
		"panel:e",            // its subscriptions became known
		"valve:e",            // another QoS
		"valve",              // acknowledged
		"valve:e", "valve:e", // purged, unsubscribed
		"valve", "valve:e", // final report, disconnected
		"spare:m", "valve:m", // the shared message passed on
		"spare:e", "spare:e", // lost connection, session ended
		":restores",
	}
	if !slices.Equal(got, want) {
		t.Errorf("the records are under %q, want %q", got, want)
	}
}
