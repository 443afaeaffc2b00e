package iolock

import (
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

func TestTimeAdvancesWhileOthersWait(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var m Mutex
		var holders sync.WaitGroup
		start := time.Now()
		for range 3 {
			holders.Go(func() {
				m.Lock()
				defer m.Unlock()
				time.Sleep(time.Hour)
			})
		}
		if holders.Wait(); time.Since(start) != 3*time.Hour {
			t.Errorf("three holders of an hour each took %v", time.Since(start))
		}
	})
}
