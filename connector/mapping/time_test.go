package mapping

import (
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/mqtt/session"
	sp "github.com/mqcluster/mqcluster/test/support/sparkplugtest"
)

func TestRowTimeIsComparedWithArrival(t *testing.T) {
	const berlin, winter = "zone: Europe/Berlin", "2026-12-28T12:00:00Z"
	for _, tt := range []struct {
		options, value, arrival string
		want                    any
	}{
		{berlin, `"1970-01-01T10:27:15"`, winter, errImplausibleTime},
		{berlin, `"2000-01-01T00:00:09Z"`, winter, errImplausibleTime},
		{berlin, `"2036-02-07T06:28:16Z"`, winter, errImplausibleTime},
		{berlin, `2085978496`, winter, errImplausibleTime},
		{"unit: s", `37635`, winter, errImplausibleTime},
		{"unit: s", `9999999999`, winter, errImplausibleTime},
		{berlin + ", format: 02.01.2006", `"06.01.1980"`, winter, errImplausibleTime},
		{berlin, `"2026-10-01T10:00:00"`, winter, "2026-10-01T08:00:00Z"},
		{berlin, `"2027-01-11T10:00:00"`, winter, "2027-01-11T09:00:00Z"},
		{berlin, `"2026-10-01T10:00:00"`, "1970-01-01T00:01:00Z", "2026-10-01T08:00:00Z"},
		{berlin, `"20151212T121212Z"`, winter, "2015-12-12T12:12:12Z"},
		{berlin, `"20151212T121212.5+0800"`, winter, "2015-12-12T04:12:12.5Z"},
		{berlin, `"20151212T1212"`, winter, "2015-12-12T11:12:00Z"},
		{berlin, `"2026-10-25T02:30:00"`, "2026-10-25T00:21:00Z", "2026-10-25T00:30:00Z"},
		{berlin, `"2026-10-25T02:30:00"`, "2026-10-25T01:19:00Z", "2026-10-25T00:30:00Z"},
		{berlin, `"2026-10-25T02:30:00"`, "2026-10-25T01:21:00Z", "2026-10-25T01:30:00Z"},
		{berlin, `"2026-10-25T02:30:00"`, winter, errAmbiguousTime},
		{berlin, `"2026-03-29T02:30:00"`, "2026-03-29T01:30:01Z", "2026-03-29T01:30:00Z"},
		{berlin, `"2026-03-29T02:30:00"`, winter, errSkippedTime},
	} {
		in := input(`{"v":` + tt.value + `}`)
		in.Received, _ = time.Parse(time.RFC3339, tt.arrival)
		out, rejected := mustCompile(t, "fields: {time: {from: payload.v, required: false, "+tt.options+"}}").Map(in)
		if rejected != nil {
			t.Fatal(rejected)
		}
		row := out.Rows[0]
		var got any = row[0].Text()
		if u := row[0].Problem(); u != nil && row.Time(in.Received).Equal(in.Received) {
			got = u.Reason
		}
		if got != tt.want {
			t.Errorf("%+v: got %v", tt, got)
		}
	}
}

func TestEveryMinuteAroundAClockChangeIsRead(t *testing.T) {
	for name, day := range map[string]string{"Europe/Berlin": "2026-10-24", "America/New_York": "2026-03-07", "Australia/Lord_Howe": "2026-04-03"} {
		m := mustCompile(t, "fields: {time: {from: payload, zone: "+name+"}}")
		zone, _ := time.LoadLocation(name)
		start, _ := time.Parse(time.DateOnly, day)
		for minute := range 48 * 60 {
			at := start.Add(time.Duration(minute) * time.Minute)
			in := input(at.In(zone).Format(time.DateTime))
			in.Received = at.Add(time.Duration(minute%20-5) * time.Minute)
			if out, rejected := m.Map(in); rejected != nil || !out.Rows[0][0].Time().Equal(at) {
				t.Fatalf("%s in %s: got %v, %v", in.Payload, name, out.Rows, rejected)
			}
		}
	}
}

func TestOnlyTheRowTimeMustBePlausible(t *testing.T) {
	m := mustCompile(t, "fields: {made: payload.v time}")
	if got := result(m, `{"v":"1987-05-04T00:00:00Z"}`); got != `{"made":"1987-05-04T00:00:00Z"}` {
		t.Error(got)
	}
	payload := sp.Payload(2085978496000, sp.Metric(sp.Name("m"), sp.Type(2), sp.Int(1)))
	in := Input{Received: received, Message: &session.Message{Topic: "spBv1.0/g/NDATA/n", Payload: payload}}
	if _, rejected := mustCompile(t, "sparkplug: true").Map(in); rejected == nil || rejected.Field != TimeField {
		t.Errorf("by default, a Sparkplug metric from 2036 gives %v", rejected)
	}
	out, rejected := mustCompile(t, "{sparkplug: true, fields: {time: {from: item.timestamp, required: false}}}").Map(in)
	if rejected != nil || out.Rows[0][0].Problem() == nil || !out.Rows[0].Time(received).Equal(received) {
		t.Errorf("a Sparkplug metric from 2036 gives %v, %v", out.Rows, rejected)
	}
}
