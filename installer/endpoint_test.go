package installer

import (
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/internal/haproxy"
)

func TestTimersOutlastThePause(t *testing.T) {
	for pause := minPause; pause <= maxPause; pause += 50 * time.Millisecond {
		for _, legacy := range []bool{false, true} {
			interval, missed := (&endpoint{pause: pause}).advertisements(platform{legacyKeepalived: legacy})
			earliest := interval * time.Duration(missed-1)
			if earliest <= pause || earliest > pause+600*time.Millisecond || interval >= advertisementTimeout || legacy && missed != 3 {
				t.Errorf("pause %v, legacy %v: %d advertisements of %v", pause, legacy, missed, interval)
			}
		}
		if fall := (haproxy.Config{Pause: pause}).Fall(); time.Duration(fall-1)*700*time.Millisecond <= pause {
			t.Errorf("all %d checks can fail within a pause of %v", fall, pause)
		}
	}
	if CheckPause(DefaultPause) != nil || CheckPause(0) == nil || CheckPause(maxPause+1) == nil {
		t.Error("CheckPause has the wrong limits")
	}
}

func TestLegacyKeepalived(t *testing.T) {
	for version, want := range map[string]bool{"1.3.5": true, "2.1.5": true, "2.2.2": true, "2.2.3": false, "2.2.10": false, "2.10.0": false} {
		if legacyKeepalivedPattern.MatchString("Keepalived v"+version+" (01/16,2022)") != want {
			t.Errorf("version %s: want %v", version, want)
		}
	}
}
