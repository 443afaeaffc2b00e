package logins

import (
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/fsm/logpb"
)

func TestOutagesDoNotProlongLogins(t *testing.T) {
	const minute, hour, created = 60_000, 3_600_000, 1_000_000_000_000
	for name, c := range map[string]struct {
		// In log time after the login. The outage's length is in wall time.
		expires, ends, outageAt, outage int64
		want                            time.Duration
	}{
		"no outage":               {hour, 12 * hour, 0, 0, time.Hour},
		"renewed":                 {3 * hour, 12 * hour, 0, 0, 3 * time.Hour},
		"short lifetime":          {minute, minute, 1000, 80_000, time.Minute},
		"idle over a weekend":     {3 * hour, 12 * hour, 2*hour + minute, 48 * hour, 3 * time.Hour},
		"renewed after an outage": {hour + 5*minute, 12 * hour, minute, 30 * minute, 95 * time.Minute},
		"used until its end":      {12 * hour, 12 * hour, minute, 30 * minute, 12 * time.Hour},
	} {
		login := &logpb.ApiToken{CreatedAt: created, ExpiresAt: created + c.expires, Login: &logpb.Login{ProvedAt: created, EndsAt: created + c.ends}}
		_, expires := loginTimes(login, func(stamp int64) time.Time {
			if stamp > created+c.outageAt {
				stamp += c.outage
			}
			return time.UnixMilli(stamp)
		})
		if got := expires.Sub(time.UnixMilli(created)); got != c.want {
			t.Errorf("%s: it lasts %v, want %v", name, got, c.want)
		}
	}
}
