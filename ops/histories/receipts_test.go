package histories

import (
	"strings"
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/history/receipts"
	"github.com/mqcluster/mqcluster/internal/fault"
	"github.com/mqcluster/mqcluster/mqtt/session"
)

func TestReceiptQueryRefusals(t *testing.T) {
	for want, q := range map[string]api.ReceiptQuery{
		"client ID is required":    {},
		"not a valid client ID":    {Client: "a\x00e"},
		"not a valid topic filter": {Client: "a", Topic: "cmd/#/x"},
		"not a plain topic filter": {Client: "a", Topic: "$share/g/cmd"},
		"not a valid time":         {Client: "a", Since: "yesterday"},
		"period is empty":          {Client: "a", Since: "1h", Until: "2h"},
		"not a valid position":     {Client: "a", At: "4711"},
		"not a valid offset":       {Client: "a", At: "x-4711.3"},
		"indexes start at 1":       {Client: "a", At: "0.0"},
		"cannot be combined":       {Client: "a", At: "4711.3", Since: "1h"},
		"not a valid cursor":       {Client: "a", Cursor: "x"},
		"one of oldest, newest":    {Client: "a", Order: "latest"},
		"not an answer":            {Client: "a", Answer: "yes,maybe"},
	} {
		if _, err := parseReceiptQuery(q, time.Now()); fault.KindOf(err) != fault.Invalid || !strings.Contains(err.Error(), want) {
			t.Errorf("%+v: %v, want %q", q, err, want)
		}
	}
}

func TestWhyNoMessages(t *testing.T) {
	c := &fsm.Catalogue{Histories: []*fsm.History{
		{Name: "with", Filters: []fsm.HistoryFilter{{Filter: "cmd/#"}}, ReceiptsSince: 1},
		{Name: "without", Filters: []fsm.HistoryFilter{{Filter: "plant/#"}}},
	}}
	for want, subs := range map[string][]api.SessionSubscription{
		"no_subscriptions": nil,
		"no_history":       {{Filter: "other"}},
		"receipts_off":     {{Filter: "$share/g/plant/1"}, {Filter: "other"}},
		"no_messages":      {{Filter: "plant/1"}, {Filter: "cmd/1"}},
	} {
		if got, detail := explainNoMessages(c, subs); got != want {
			t.Errorf("%v: %s (%s), want %s", subs, got, detail, want)
		}
	}
}

func TestReceiptPages(t *testing.T) {
	var found receipts.Page
	for i, a := range []receipts.Answer{receipts.Yes, receipts.No, receipts.Yes, receipts.No} {
		found.Receipts = append(found.Receipts, receipts.Receipt{Pos: session.At(7, i+1), Time: 1000, Topic: "0123456789", Verdict: receipts.Verdict{Answer: a}})
	}
	page := func(r api.ReceiptQuery, room int) (api.ReceiptPage, error) {
		r.Client = "a"
		q, err := parseReceiptQuery(r, time.Now())
		if err != nil {
			t.Fatal(err)
		}
		return q.toAPIPage(found, room)
	}
	if p, err := page(api.ReceiptQuery{Answer: "no"}, 1000); err != nil || len(p.Items) != 2 || p.Items[0].Offset != "1000-7.2" || p.Counts != (api.ReceiptCounts{Yes: 2, No: 2}) || p.Next != "" {
		t.Errorf("only no: %+v, %v", p, err)
	}
	if p, err := page(api.ReceiptQuery{}, 15); err != nil || len(p.Items) != 2 || p.Next != "7.2" {
		t.Errorf("with little room: %+v, %v", p, err)
	}
	if _, err := page(api.ReceiptQuery{At: "999-7.1"}, 1000); fault.KindOf(err) != fault.NotFound {
		t.Errorf("an offset with another time: %v", err)
	}
}
