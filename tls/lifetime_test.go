package mtls

import (
	"testing"
	"time"
)

func TestWarningPeriod(t *testing.T) {
	now := time.Now()
	for lifetime, want := range map[time.Duration]time.Duration{time.Minute: 20 * time.Second, 3 * time.Hour: time.Hour, DefaultLifetime: 24 * time.Hour, -time.Minute: 0} {
		if got := WarningPeriod(now.Add(-backdate), now.Add(lifetime), 24*time.Hour); got != want {
			t.Errorf("of %v: %v, want %v", lifetime, got, want)
		}
	}
}
