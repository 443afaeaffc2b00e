package access

import (
	"testing"

	"github.com/mqcluster/mqcluster/fsm/logpb"
)

func TestBanLoses(t *testing.T) {
	for _, tt := range []struct {
		old   *logpb.Ban
		put   *logpb.BanPut
		loses bool
	}{
		{&logpb.Ban{Reason: "a"}, &logpb.BanPut{Reason: "a"}, false},
		{&logpb.Ban{Reason: "a"}, &logpb.BanPut{Reason: "b"}, true},
		{&logpb.Ban{}, &logpb.BanPut{Lifetime: 1000}, true},
		{&logpb.Ban{Since: 0, ExpiresAt: 5000}, &logpb.BanPut{Lifetime: 1000}, true},
		{&logpb.Ban{Since: 0, ExpiresAt: 5000}, &logpb.BanPut{Lifetime: 4000}, false},
		{&logpb.Ban{Since: 1001, ExpiresAt: 6001}, &logpb.BanPut{Lifetime: 5000}, false}, // the same again
		{&logpb.Ban{ExpiresAt: 5000}, &logpb.BanPut{Reason: "a"}, false},
	} {
		if got := describeBanConflict(tt.old, tt.put, 1000); (got != "") != tt.loses {
			t.Errorf("%v, then %v: %q", tt.old, tt.put, got)
		}
	}
}
