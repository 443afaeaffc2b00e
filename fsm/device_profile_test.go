package fsm

import (
	"slices"
	"strings"
	"testing"

	"github.com/mqcluster/mqcluster/fsm/logpb"
)

func TestProfilesAreStoredFromTheirLevel(t *testing.T) {
	for level, want := range map[uint32][]string{levelV050: {""}, levelV060: {"new", "$user/ C", "$user/meter E"}} {
		r := newSinkTape(t, level).tape
		for _, name := range []string{"meter", "removed"} {
			r.mustApply(&logpb.Item{Kind: &logpb.Item_UserPut{UserPut: &logpb.UserPut{Name: name, Create: true}}})
		}
		for _, profile := range []string{"old", "new"} {
			r.connect("a", &logpb.Claim{Client: "c", Profile: []byte(profile)})
		}
		for i, user := range []string{"unknown", "", "", "meter", "meter", "removed"} {
			letter := string(rune('A' + i))
			r.connect("a", &logpb.Claim{Client: AssignedIDPrefix + strings.Repeat(letter, 26), User: user, Port: 1883, Profile: []byte(letter)})
		}
		r.mustApply(&logpb.Item{Kind: &logpb.Item_UserRemove{UserRemove: &logpb.UserRemove{Name: "removed"}}})
		r.reopen()
		got := []string{string(r.device("c").Profile)}
		err := r.store.EachUserProfile(func(d Device) { got = append(got, d.Client+" "+string(d.Profile)) })
		if err != nil || !slices.Equal(got, want) {
			t.Errorf("level %d: %q, %v; want %q", level, got, err, want)
		}
	}
}

func goldenProfiles(r *tape) {
	for _, client := range []string{"profiled", AssignedIDPrefix + strings.Repeat("P", 26)} {
		_, epoch := r.connect("a", &logpb.Claim{Client: client, Port: 1883, Profile: []byte("\x12\x03tcp")})
		r.leave("a", client, epoch)
	}
}
