package fsm

import (
	"errors"
	"maps"
	"reflect"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/internal/fault"
	"github.com/mqcluster/mqcluster/test/support/require"
)

// refusalCases are refused after refusalTape, with the sentences that b515b8a stores for them.
func refusalCases() map[string]*logpb.Item {
	ban := func(put *logpb.BanPut) *logpb.Item { return &logpb.Item{Kind: &logpb.Item_BanPut{BanPut: put}} }
	user := func(put *logpb.UserPut) *logpb.Item { return &logpb.Item{Kind: &logpb.Item_UserPut{UserPut: put}} }
	long := strings.Repeat("x", 300)
	return map[string]*logpb.Item{
		`user "ann" exists already`:                                               user(&logpb.UserPut{Name: "ann", Create: true}),
		`there is no user "bob"`:                                                  user(&logpb.UserPut{Name: "bob", Update: true}),
		`there is an API token "t" already`:                                       apiToken("t", 0),
		`there is no record of device "pump"`:                                     forgetOf("pump"),
		`alarm 7 is not active: see mqcluster alarm list`:                         alarmAckItem(7, false),
		`the user name is empty: give it 1 to 255 bytes`:                          ban(&logpb.BanPut{Kind: "user"}),
		`the user name "` + long[:20] + `"... has 300 bytes: give it at most 255`: ban(&logpb.BanPut{Kind: "user", Value: long}),
		`client id "" is none: write 1 to 65535 bytes of UTF-8`:                   ban(&logpb.BanPut{Kind: "client"}),
		`the reason has 300 bytes: give it at most 256`:                           ban(&logpb.BanPut{Kind: "user", Value: "u", Reason: long}),
		`there is no ban of user "u"`:                                             {Kind: &logpb.Item_BanRemove{BanRemove: &logpb.BanRemove{Kind: "user", Value: "u"}}},
		`there is no member "z"`:                                                  {Kind: &logpb.Item_MemberRemove{MemberRemove: &logpb.MemberRemove{Node: "z"}}},
		`there is no token "k"`:                                                   {Kind: &logpb.Item_TokenRevoke{TokenRevoke: &logpb.TokenRevoke{Id: "k"}}},
		`there is no connector "c"`:                                               {Kind: &logpb.Item_ConnectorRemove{ConnectorRemove: &logpb.ConnectorRemove{Name: "c"}}},
		`there is no history "h"`:                                                 {Kind: &logpb.Item_HistoryRemove{HistoryRemove: &logpb.HistoryRemove{Name: "h"}}},
		`there is no session of client "s"`:                                       {Kind: &logpb.Item_SessionEnd{SessionEnd: &logpb.SessionEnd{Client: "s"}}},
		`the code is not known: make one with mqcluster enrolment create`:         {Kind: &logpb.Item_Enrol{Enrol: &logpb.Enrol{}}},
		`the ACLs were changed meanwhile, version 0 is the newest: look at it and try again`: {
			Kind: &logpb.Item_AclReplace{AclReplace: &logpb.AclReplace{Version: 9}},
		},
	}
}

func refusalTape(t *testing.T, level uint32) *tape {
	r := &tape{t: t, stamp: 1_000_000, level: level, packs: map[string]uint64{}, inc: map[string]uint64{}}
	r.store = r.open(vfs.NewMem())
	r.up("a")
	r.admin("a", &logpb.Item{Kind: &logpb.Item_UserPut{UserPut: &logpb.UserPut{Name: "ann"}}})
	r.admin("a", apiToken("t", 0))
	return r
}

// refuse applies an item that must be refused, and returns its error and its audit record as it is read.
func (r *tape) refuse(it *logpb.Item) (*fault.Error, *logpb.Audit) {
	r.t.Helper()
	it.By = by("tester")
	err := r.admin("a", it).Err
	if !errors.Is(err, ErrRefused) {
		r.t.Fatalf("%v ended with %v", it, err)
	}
	return fault.From(err), r.newestAudit()
}

func (r *tape) newestAudit() (newest *logpb.Audit) {
	r.t.Helper()
	require.NoError(r.t, r.store.Audit(func(a *logpb.Audit) bool { newest = a; return false }))
	return newest
}

// rewordErrors changes every sentence until the test ends. Such a test must not be parallel.
func rewordErrors(t *testing.T) {
	original := maps.Clone(fault.Definitions)
	t.Cleanup(func() { maps.Copy(fault.Definitions, original) })
	for code, d := range original {
		d.Format = "reworded: " + d.Format
		fault.Definitions[code] = d
	}
}

func TestRewordingKeepsTheDigest(t *testing.T) {
	for name, level := range map[string]uint32{"sentences": levelV040 - 1, "codes": levelV040} {
		t.Run(name, func(t *testing.T) {
			r := refusalTape(t, level)
			for released, it := range refusalCases() {
				e, rec := r.refuse(it)
				want := &logpb.Audit{Outcome: released}
				if level == levelV040 {
					want = &logpb.Audit{Outcome: e.Msg, Code: string(e.Code), Args: e.Args}
				}
				if e.Code == "" || rec.Outcome != want.Outcome || rec.Code != want.Code || !maps.Equal(rec.Args, want.Args) {
					t.Errorf("%#v has the record %v, want %v", e, rec, want)
				}
				// The test must not pass merely because the frozen sentence is still stored.
				if words, _, _ := strings.Cut(released, `"`); level == levelV040 && len(words) > 10 &&
					strings.Contains(everything(t, r.store), words) {
					t.Errorf("the state contains %q", words)
				}
			}
			before := digestOf(t, r.store)
			rewordErrors(t)
			r.store = r.open(vfs.NewMem())
			r.store.ApplyBatch(r.logs)
			if after := digestOf(t, r.store); !reflect.DeepEqual(after, before) {
				t.Error("the digest has changed")
			}
			if got := r.newestAudit().Outcome; strings.HasPrefix(got, "reworded: ") != (level == levelV040) {
				t.Errorf("after the rewording, the outcome reads %q", got)
			}
		})
	}
}

// An older member stores sentences whatever level the cluster has once reached.
func TestOutcomesFollowTheCurrentLevel(t *testing.T) {
	r := refusalTape(t, levelV040)
	check := func(when, code string) {
		t.Helper()
		const released = `there is no record of device "pump"`
		if _, rec := r.refuse(forgetOf("pump")); rec.Code != code || (rec.Outcome == released) != (code == "") {
			t.Errorf("%s, a refusal is stored as %v", when, rec)
		}
		// This may have been proposed just before the level fell. An older member stores only its outcome.
		put := &logpb.AuditPut{Outcome: "device_not_found", Code: "device_not_found", Args: fault.Args{"client": "pump"}}
		r.admin("a", &logpb.Item{Kind: &logpb.Item_AuditPut{AuditPut: put}})
		if rec := r.newestAudit(); rec.Code != code || (len(rec.Args) == 0) != (code == "") || rec.Outcome == "" {
			t.Errorf("%s, a proposed outcome is stored as %v", when, rec)
		}
	}
	check("at first", "device_not_found")
	joins := &logpb.MemberPut{Node: "b", Store: "store-b", Level: levelV040 - 1}
	r.admin("a", &logpb.Item{Kind: &logpb.Item_MemberPut{MemberPut: joins}})
	check("after an older node has joined", "")
	r.up("b")
	check("after its upgrade", "device_not_found")
	r.level = levelV040 - 1
	r.up("b")
	check("after its downgrade", "")
	r.admin("a", &logpb.Item{Kind: &logpb.Item_MemberRemove{MemberRemove: &logpb.MemberRemove{Node: "b"}}})
	check("after its removal", "device_not_found")
}
