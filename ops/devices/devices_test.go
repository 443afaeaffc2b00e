package devices

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mqcluster/mqcluster/api"
)

// Ten dashboards ask every second for five minutes, on synctest's clock.
func TestDeviceScansAreShared(t *testing.T) {
	for took, want := range map[time.Duration]int{0: 300, 250 * time.Millisecond: 12, 2 * time.Second: 5} {
		synctest.Test(t, func(t *testing.T) {
			var cache countCache
			scans := 0
			for end := time.Now().Add(5 * time.Minute); time.Now().Before(end); time.Sleep(time.Second) {
				for range 10 {
					got, err := cache.get(time.Second, func() (api.DeviceCounts, error) {
						time.Sleep(took) // the scan's duration
						scans++
						return api.DeviceCounts{Flapping: scans}, nil
					})
					if err != nil || got.Flapping != scans {
						t.Fatalf("got %+v, %v after %d scans", got, err, scans)
					}
				}
			}
			if scans != want {
				t.Errorf("a scan of %v ran %d times, want %d", took, scans, want)
			}
		})
	}
}

func TestFailedDeviceScanKeepsTheCounts(t *testing.T) {
	cache, failure := countCache{counts: api.DeviceCounts{Flapping: 3}}, errors.New("disk")
	got, err := cache.get(0, func() (api.DeviceCounts, error) { return api.DeviceCounts{}, failure })
	if got.Flapping != 3 || !errors.Is(err, failure) {
		t.Errorf("got %+v, %v", got, err)
	}
}
