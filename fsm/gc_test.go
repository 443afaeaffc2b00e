package fsm

import (
	"testing"
	"testing/synctest"
	"time"
)

func TestCollectorPause(t *testing.T) {
	for _, tt := range []struct {
		name   string
		wide   bool
		posted int // after a second
		want   time.Duration
	}{
		{"few filters", false, 0, collectPause},
		{"many filters", true, 1, collectPause + widePause},
		{"many filters and a flood", true, recentRoom / 2, time.Second},
	} {
		synctest.Test(t, func(t *testing.T) {
			c, began := newCollector(nil), time.Now()
			c.wide = tt.wide
			defer time.AfterFunc(time.Second, func() {
				c.note(news{posted: make([]fresh, tt.posted)}, &state{stored: new(stored)})
			}).Stop()
			if !c.pause() || time.Since(began) != tt.want {
				t.Errorf("%s: the pause took %v, want %v", tt.name, time.Since(began), tt.want)
			}
		})
	}
}
