package ca

import (
	"crypto/x509"
	"errors"
	"math/big"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mqcluster/mqcluster/fsm/logpb"
)

func mayRequest(r *renewBackoff, skew time.Duration) bool {
	r.noteSkew(skew)
	return !r.isWaiting()
}

// What the leader signs is an entry of the log: a node that cannot use it asks a few
// times a day, and at once when it could.
func TestRenewerPauses(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var r renewBackoff
		asked := 0
		try := func(ahead time.Duration, err error) {
			if !mayRequest(&r, ahead) {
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
		try(-time.Minute, nil)
		try(-time.Minute, nil)
		if asked != 3 {
			t.Errorf("asked %d times, want once after the pause and again at once", asked)
		}
	})
}

func TestRenewalWaitEndsWhenAClockIsCorrected(t *testing.T) {
	for name, tt := range map[string]struct {
		skew time.Duration
		err  error
	}{
		"the voters' clocks were ahead":  {48 * time.Hour, nil},
		"the voters' clocks were behind": {-90 * day, errors.New("expired")},
	} {
		var r renewBackoff
		mayRequest(&r, tt.skew)
		_ = r.recordResult(&x509.Certificate{NotBefore: time.Now().Add(tt.skew)}, tt.err)
		if mayRequest(&r, tt.skew+time.Minute) {
			t.Errorf("%s: asks again although the next certificate would be no better", name)
		}
		if first, second := mayRequest(&r, 0), mayRequest(&r, 0); !first || !second { // There are two listener certificates.
			t.Errorf("%s: waits although the clocks are correct now", name)
		}
		if _ = r.recordResult(nil, errors.New("the disk is full")); mayRequest(&r, 0) {
			t.Errorf("%s: asks again at once although the certificate could not be installed", name)
		}
	}
}

const day = 24 * time.Hour

func TestPostdatedMeshCertIsKeptAsLongAsAnyOther(t *testing.T) {
	now := time.Now()
	leaf := &x509.Certificate{SerialNumber: big.NewInt(1), NotBefore: now.Add(90 * day), NotAfter: now.Add(120 * day)}
	var r renewBackoff
	for _, step := range []struct {
		day  time.Duration
		want bool
	}{{0, false}, {19, false}, {20, true}, {91, false}, {21, false}, {111, true}} {
		if got := r.isMeshCertDue(leaf, now.Add(step.day*day)); got != step.want {
			t.Errorf("on day %d, due is %v", step.day, got)
		}
	}
}

func TestListenerLifetime(t *testing.T) {
	now := time.Unix(1_800_000_000, 0)
	for name, tt := range map[string]struct {
		kind, node   string
		begins, want time.Duration
	}{
		"an ordinary renewal":     {KindListener, "a", -20 * day, 30 * day},
		"the clocks are behind":   {KindListener, "a", 90 * day, 120 * day},
		"they are years behind":   {KindListener, "a", 900 * day, 30 * day},
		"another node's":          {KindListener, "b", 90 * day, 30 * day},
		"a user of the same name": {KindClient, "a", 90 * day, 30 * day},
	} {
		old := &logpb.Cert{Kind: tt.kind, Subject: tt.node, NotBefore: now.Add(tt.begins).Unix(), NotAfter: now.Add(tt.begins + 30*day).Unix()}
		if got := listenerLifetime(slices.Values([]*logpb.Cert{old}), "a", now); got != tt.want {
			t.Errorf("%s: %v, want %v", name, got, tt.want)
		}
	}
}
