package ca

import (
	"crypto/x509"
	"errors"
	"testing"
	"testing/synctest"
	"time"
)

// What the leader signs is an entry of the log: a node that cannot use it asks a few
// times a day, and at once when it could.
func TestRenewerPauses(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var r renewBackoff
		asked := 0
		try := func(ahead time.Duration, err error) {
			if r.isWaiting(time.Now().Add(ahead)) {
				return
			}
			asked++
			_ = r.recordResult(&x509.Certificate{NotBefore: time.Now().Add(ahead)}, err)
		}
		for range 7 * 24 * 60 { // a week, every minute
			try(48*time.Hour, nil)
			time.Sleep(time.Minute)
		}
		if asked < 10 || asked > 20 {
			t.Errorf("asked %d times in a week for a certificate that has not begun", asked)
		}
		r, asked = renewBackoff{}, 0
		try(0, errors.New("the disk is full"))
		try(0, nil)
		if asked != 1 {
			t.Error("asked again at once after the disk was full")
		}
		time.Sleep(minRenewDelay)
		try(-time.Hour, nil)
		try(-time.Hour, nil)
		if asked != 3 {
			t.Errorf("asked %d times, want once after the pause and again at once", asked)
		}
	})
}

func TestRenewalWaitEndsWhenTheVotersClocksAreSetBack(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var r renewBackoff
		now := time.Now()
		postdated := &x509.Certificate{NotBefore: now.Add(48 * time.Hour)}
		_ = r.recordResult(postdated, nil)
		if !r.isWaiting(postdated.NotBefore.Add(time.Minute)) || !r.isWaiting(time.Time{}) {
			t.Error("asks again although the next certificate would be no better")
		}
		if r.isWaiting(now) {
			t.Error("waits although the voters' clocks are correct now")
		}
		if _ = r.recordResult(postdated, errors.New("the disk is full")); !r.isWaiting(now) {
			t.Error("asks again at once although the certificate could not be installed")
		}
	})
}
