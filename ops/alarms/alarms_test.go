package alarms

import (
	"strings"
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/fsm"
)

func TestAlarmHistoryPages(t *testing.T) {
	now := time.Unix(1e9, 0)
	records := fsm.Alarms{
		{Id: 1, Level: "warning", Kind: "few_voters"},
		{Id: 3, Level: "critical", Kind: "node_down", TextZh: "节点 b 无法访问", Ended: now.Add(-3 * time.Hour).UnixMilli()},
		{Id: 9, Level: "critical", Kind: "node_down", Title: "Node C", Ended: now.Add(-time.Hour).UnixMilli()},
		{Id: 10, Level: "notice", Kind: "draining"},
	}
	for q, want := range map[api.AlarmQuery]string{
		{}:                  "10 9|3 1",
		{Level: "critical"}: "9 3",
		{Since: "2h"}:       "10 9|1",
		{Search: "node c"}:  "9",
		{Search: "无法访问"}:    "3",
	} {
		var pages []string
		for q.Limit = 2; len(pages) == 0 || q.Cursor != ""; {
			page, err := alarmPage(records, q, now)
			if err != nil || *page.Total != len(strings.Fields(strings.ReplaceAll(want, "|", " "))) {
				t.Fatalf("%+v: %+v, %v", q, page, err)
			}
			var ids []string
			for _, a := range page.Items {
				ids = append(ids, a.ID)
			}
			pages, q.Cursor = append(pages, strings.Join(ids, " ")), page.Next
		}
		if got := strings.Join(pages, "|"); got != want {
			t.Errorf("%+v: got %q, want %q", q, got, want)
		}
	}
	for _, q := range []api.AlarmQuery{{Level: "fatal"}, {Since: "soon"}, {Cursor: "x"}} {
		if _, err := alarmPage(records, q, now); err == nil {
			t.Errorf("%+v is accepted", q)
		}
	}
}

func TestAlarmHistoryShowsClearing(t *testing.T) {
	recorded := []api.Alarm{{ID: "3"}, {ID: "2"}, {ID: "1"}}
	markClearing(recorded, []api.Alarm{{}, {ID: "2", Clearing: true}, {ID: "3"}})
	for _, a := range recorded {
		if a.Clearing != (a.ID == "2") {
			t.Errorf("alarm %s is clearing: %t", a.ID, a.Clearing)
		}
	}
}
