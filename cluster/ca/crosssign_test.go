package ca

import (
	"slices"
	"testing"
	"time"

	mtls "github.com/mqcluster/mqcluster/tls"

	"github.com/mqcluster/mqcluster/test/support/require"
)

func TestCrossCertificateFollowsTheRotation(t *testing.T) {
	const day = 24 * time.Hour
	now := time.Now()
	old, err := mtls.NewCA("park", now)
	require.NoError(t, err)
	rec := NewTrustConfig(old)
	rotate := func(crossSign bool) *mtls.CA {
		t.Helper()
		next, err := mtls.NextCA("park", "", now)
		if err == nil {
			next, err = rec.addCA(next, crossSign, now)
		}
		require.NoError(t, err)
		return next
	}
	next := rotate(true)
	if !slices.Equal(rec.pins(), []string{next.Pin(), old.Pin()}) || !rec.isCrossSigned() {
		t.Fatalf("the new CA is not first, or not cross-signed: %+v", rec)
	}
	for days, want := range map[time.Duration]bool{0: false, 15: false, 21: true, 40: true} {
		if got := rec.isCrossRenewalDue(now.Add(days * day)); got != want {
			t.Errorf("after %d days, renewal is due: %t", int(days), got)
		}
	}
	later := now.Add(40 * day)
	if err := rec.crossSign(next, later); err != nil || rec.isCrossRenewalDue(later) {
		t.Errorf("renewal is still due after it: %v", err)
	}

	rec, err = rec.withOnly(next.Pin())
	require.NoError(t, err)
	if end := later.Add(31 * day); rec.crossCertificate(later) == nil || rec.crossCertificate(end) != nil || rec.isCrossRenewalDue(end) {
		t.Error("after the rotation, the cross-certificate must stay until it expires, and not be renewed")
	}
	third := rotate(false)
	if !slices.Equal(rec.pins(), []string{next.Pin(), third.Pin()}) || rec.Cross != nil || third.Certificate().MaxPathLen != 0 {
		t.Errorf("without cross-signing: %+v", rec)
	}
}
