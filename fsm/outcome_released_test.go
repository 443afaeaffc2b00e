package fsm

import (
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/test/support/require"
)

const whyErrorTextsArePinned = `These texts are replicated state. Every node applies a refused command, stores the error text
in the audit record, and includes that record in its self-check. If two versions store different texts for the same log
entry, a healthy node is reported as diverged during a rolling upgrade, and is rebuilt.

Restore the old text in released_outcomes.txt. To change what users read, edit the sentence in internal/fault.
A new refusal needs a code there: see "Add an error" in docs/internals/common-changes.md.`

// TestReleasedOutcomes checks the bytes in the audit record. It covers what the list of TestStoredErrorTexts
// cannot: the order of arguments, how texts are joined and shortened, and what the standard library prints.
func TestReleasedOutcomes(t *testing.T) {
	ban := func(kind, value string) *logpb.Item {
		return &logpb.Item{Kind: &logpb.Item_BanPut{BanPut: &logpb.BanPut{Kind: kind, Value: value}}}
	}
	addUser := func(name string) *logpb.Item {
		return &logpb.Item{Kind: &logpb.Item_UserPut{UserPut: &logpb.UserPut{Name: name, Create: true}}}
	}
	removeUser := func(name string) *logpb.Item {
		return &logpb.Item{Kind: &logpb.Item_UserRemove{UserRemove: &logpb.UserRemove{Name: name}}}
	}
	history := func(name, filter string) *logpb.Item {
		put := &logpb.HistoryPut{Name: name, Filters: []string{filter}, MaxBytes: MinHistoryBytes}
		return &logpb.Item{Kind: &logpb.Item_HistoryPut{HistoryPut: put}}
	}
	apply := &logpb.Apply{Changes: []*logpb.ObjectChange{{Kind: KindUser, Name: "ann"}}}

	// The level is that of the release b515b8a, and stays when later levels store other outcomes.
	r := &tape{t: t, stamp: 1_000_000, level: levelV040 - 1, packs: map[string]uint64{}, inc: map[string]uint64{}}
	r.store = r.open(vfs.NewMem())
	r.up("a")
	for _, c := range []struct {
		item *logpb.Item
		want string
	}{
		{addUser("ann"), ""},
		{addUser("ann"), `user "ann" exists already`},
		{
			&logpb.Item{Kind: &logpb.Item_Apply{Apply: apply}},
			`user "ann" was added, removed or adopted while the file was being applied: apply the file again`,
		},
		{&logpb.Item{Kind: &logpb.Item_Rel{Rel: &logpb.Rel{Client: "gone"}}}, "the session has a newer connection"},
		{history("plant", "plant/#"), ""},
		{
			history("pumps", "+/pump"),
			`the filter "+/pump" of history "pumps" overlaps the filter "plant/#" of history "plant": ` +
				`a topic can be recorded in only one history`,
		},
		{ban("planet", "x"), `"planet" cannot be banned: write address, user or client`},
		{ban("user", "a\tb"), `the user name "a\tb" has a control character at byte 1: leave it out`},
		// The errors of net/netip are not stored, but its notation of networks is.
		{
			ban("address", "192.0.2.256"),
			`address "192.0.2.256" is neither an address nor a network: write for example 192.0.2.7 or 2001:db8::/64`,
		},
		{ban("address", "192.0.2.1/24"), `address "192.0.2.1/24" is not written as a network: write 192.0.2.0/24`},
		{ban("address", "2001:DB8:0:0::1"), `address "2001:DB8:0:0::1" is not written as a network: write 2001:db8::1/128`},
		// Package fmt escapes what is not printable, and its precision counts characters.
		{removeUser("泵\"\\\x7f\u00a0\u200b\U000f0000"), `there is no user "泵\"\\\x7f\u00a0\u200b\U000f0000"`},
		{ban(strings.Repeat("泵", 21), "x"), `"` + strings.Repeat("泵", 20) + `" cannot be banned: write address, user or client`},
		// An outcome is cut to 1,024 bytes, between two characters.
		{removeUser(strings.Repeat("泵", 400)), `there is no user "` + strings.Repeat("泵", 334) + "…"},
	} {
		c.item.By = by("tester")
		pos := r.admin("a", c.item).Pos
		var newest *logpb.Audit
		require.NoError(t, r.store.Audit(func(a *logpb.Audit) bool { newest = a; return false }))
		if newest.GetPos() != uint64(pos) {
			t.Fatalf("%v has no audit record", c.item)
		}
		if newest.Outcome != c.want {
			t.Errorf("the stored outcome is\n\t%s\nbut released versions store\n\t%s", newest.Outcome, c.want)
		}
	}
	if t.Failed() {
		t.Log(whyErrorTextsArePinned)
	}
}
