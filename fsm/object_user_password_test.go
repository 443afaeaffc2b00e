package fsm

import (
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/fsm/logpb"
)

func TestPasswordAge(t *testing.T) {
	r := newTape(t)
	put := func(u *logpb.UserPut) { r.admin("a", &logpb.Item{Kind: &logpb.Item_UserPut{UserPut: u}}) }
	add := func(name, role string) {
		put(&logpb.UserPut{Name: name, Hash: new("1"), Roles: []string{role}, SetRoles: true})
	}
	expiredAfter := func(d time.Duration) (names []string) {
		r.stamp += d.Milliseconds()
		for _, name := range []string{"earlier", "anna", "meter"} {
			if r.store.IsPasswordExpired(name, time.UnixMilli(r.stamp)) {
				names = append(names, name)
			}
		}
		return names
	}
	r.level = levelV040 - 1
	r.up("b")
	add("earlier", "api-admin")
	if r.store.User("earlier").PasswordSetAt != 0 {
		t.Fatal("the record differs from that of an older member")
	}
	r.level = Level
	r.up("b")
	add("anna", "api-viewer")
	add("meter", "meters")
	equal(t, "by default", expiredAfter(2*time.Hour), nil)
	r.putSetting(settingPasswordMaxAge, "1h")
	put(&logpb.UserPut{Name: "anna", Hash: new("2"), Replaces: "1"})
	equal(t, "a rehash is no change", expiredAfter(40*time.Minute), []string{"anna"})
	put(&logpb.UserPut{Name: "anna", Hash: new("3")})
	equal(t, "after a change", expiredAfter(40*time.Minute), []string{"earlier"})
	r.checkReplay(1)
}
