package fsm

import (
	"fmt"
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/test/support/seed"
	"pgregory.net/rapid"
)

// signed is a certificate of s-1 whose key is named like its serial number. The signer's clock is
// ahead by skew seconds.
func (r *tape) signed(serial string, skew int64) *logpb.CertPut {
	now := r.stamp/1000 + skew
	return &logpb.CertPut{Serial: serial, Subject: "s-1", Kind: "client", NotBefore: now - clientBackdateSeconds, NotAfter: now + 86400, KeyHash: []byte(serial)}
}

func (r *tape) putCert(c *logpb.CertPut, presented bool) {
	r.mustApply(&logpb.Item{Kind: &logpb.Item_CertPut{CertPut: &logpb.CertPut{
		Serial: c.Serial, Subject: c.Subject, Kind: c.Kind, NotBefore: c.NotBefore, NotAfter: c.NotAfter, KeyHash: c.KeyHash, Presented: presented,
	}}})
}

func blockItem(serial string) *logpb.Item {
	return &logpb.Item{Kind: &logpb.Item_CertRevoke{CertRevoke: &logpb.CertRevoke{Serial: serial}}}
}

// refuses is what a listener decides.
func (r *tape) refuses(c *logpb.CertPut) bool {
	return r.store.Revoked(c.Serial) || r.store.Cert(c.Serial) == nil && r.store.NameRevoked(c.Subject, time.Unix(c.NotBefore, 0))
}

// goldenRevocation has a blocked serial number, presented certificates, and revocations of names from
// before and after a recovery.
func goldenRevocation(r *tape) {
	r.mustApply(blockItem("b1"))
	r.mustApply(blockItem("b2"))
	r.putCert(r.signed("b2", 0), true)
	r.mustApply(resumeItem(1_700_000_000))
	r.putCert(r.signed("b3", 60), true)
	r.mustApply(&logpb.Item{Kind: &logpb.Item_CertRevoke{CertRevoke: &logpb.CertRevoke{Subject: "dev1"}}})
}

func TestRevocationOfLostCertificates(t *testing.T) {
	for name, revoke := range map[string]func(*tape){
		"by name":   (*tape).revokeDevice,
		"by serial": func(r *tape) { r.mustApply(blockItem("lost")) },
		"by removal": func(r *tape) {
			r.removeDevice(true)
			r.changeDevice(&logpb.UserPut{Create: true})
		},
	} {
		for _, skew := range []int64{0, 3600, -3600} {
			t.Run(fmt.Sprint(name, " with a clock ahead by ", skew), func(t *testing.T) {
				old := enrolledTape(t)
				r, lost := restoreTape(t, old.backup(), restoreTime, restoreSkip), old.signed("lost", skew)
				if r.refuses(lost) {
					t.Fatal("the certificate is refused before its revocation")
				}
				revoke(r)
				next := r.signed("next", -skew) // in the same millisecond
				r.putCert(next, false)
				if !r.refuses(lost) || r.refuses(next) {
					t.Errorf("refused: the lost one %t, the next one %t", r.refuses(lost), r.refuses(next))
				}
				r.putCert(lost, true)
				r.putCert(next, true) // from a node that was behind
				if c := r.store.Cert("lost"); !c.GetRevoked() || c.Subject != "s-1" || c.NotAfter != lost.NotAfter || r.refuses(next) {
					t.Errorf("after both were presented: %v", r.store.Certs())
				}
				wantRefusal(t, r.store.MayRenew("s-1", "lost", []byte("new")), "was revoked")
			})
		}
	}
}

func TestPresentedCertificateRenews(t *testing.T) {
	r := enrolledTape(t)
	wantRefusal(t, r.certify("3", "k3", "lost"), "no record")
	r.putCert(r.signed("lost", 0), true)
	wantRefusal(t, r.certify("3", "k3", "lost"), "")
}

// A device that enrolled after the backup has lost its user too.
func TestPresentedCertificateReservesNoName(t *testing.T) {
	r := newTape(t)
	r.code("code", &logpb.Enrolment{Group: "sensors", Prefix: "s-"})
	lost := r.signed("k1", 0)
	r.putCert(lost, true)
	wantRefusal(t, r.enrolDevice("code", "k1"), "")
	wantRefusal(t, r.certify("2", "k1", ""), "")
	wantRefusal(t, r.enrolDevice("code", "k1"), "")
	if !r.refuses(lost) {
		t.Error("the new user has inherited the certificate")
	}
}

func TestNoRevocationOfNamesBelowItsLevel(t *testing.T) {
	r := newSinkTape(t, levelV040-1)
	r.revokeDevice()
	if got := recordsOf(t, r.store, keyRevocation); len(got) > 0 {
		t.Errorf("an older member would not store %q", got)
	}
}

// However backups and restores are interleaved, a certificate is refused exactly if the cluster's
// surviving past has a revocation that was made after its issue.
func TestRevocationAcrossRestores(t *testing.T) {
	seed.Check(t, func(rt *rapid.T) {
		r := newTape(t)
		var certs []*logpb.CertPut
		var backup []record
		revoked, revokedInBackup := 0, 0 // the first so many of certs
		for range rapid.IntRange(3, 16).Draw(rt, "steps") {
			r.stamp += 1000
			switch step := rapid.SampledFrom([]string{"issue", "issue", "revoke", "present", "backup", "restore"}).Draw(rt, "step"); {
			case step == "issue":
				certs = append(certs, r.signed(fmt.Sprint(len(certs)), 0))
				r.putCert(certs[len(certs)-1], false)
			case step == "revoke":
				r.revokeDevice()
				revoked = len(certs)
			case step == "present" && len(certs) > 0:
				r.putCert(rapid.SampledFrom(certs).Draw(rt, "certificate"), true)
			case step == "backup":
				backup, revokedInBackup = r.backup(), revoked
			case step == "restore" && backup != nil:
				now := r.stamp
				r, revoked = restoreTape(t, backup, restoreTime, restoreSkip), revokedInBackup
				r.stamp = now
			}
			for i, c := range certs {
				if r.refuses(c) != (i < revoked) {
					rt.Fatalf("certificate %d is refused: %t; the first %d are revoked", i, r.refuses(c), revoked)
				}
			}
		}
	})
}

func TestRevocationsAreBounded(t *testing.T) {
	r := newTape(t)
	revoke := func(from, to int) {
		var items []*logpb.Item
		for i := from; i < to; i++ {
			items = append(items, &logpb.Item{Kind: &logpb.Item_CertRevoke{CertRevoke: &logpb.CertRevoke{Subject: fmt.Sprint(i)}}})
		}
		r.apply(r.pack("a", items...))
	}
	before := time.UnixMilli(r.stamp).Add(-clientBackdateSeconds * time.Second)
	revoke(0, maxRevokedNames)
	r.mustApply(resumeItem(restoreTime))
	r.stamp += 10_000
	revoke(maxRevokedNames, maxRevokedNames+1)
	if n := len(recordsOf(t, r.store, keyRevocation)); n != maxRevokedNames/2+2 || n != r.store.state.certs.revokedNames {
		t.Errorf("%d revocations are stored and %d counted", n, r.store.state.certs.revokedNames)
	}
	for i := range maxRevokedNames + 1 {
		if !r.store.NameRevoked(fmt.Sprint(i), before) {
			t.Fatalf("the revocation of %d is forgotten", i)
		}
	}
	if r.store.NameRevoked("other", before.Add(time.Second)) {
		t.Error("a certificate that is newer than all merged revocations is refused")
	}

	var items []*logpb.Item
	for i := range maxUnknownSerials {
		items = append(items, blockItem(fmt.Sprint(i)))
	}
	r.apply(r.pack("a", items...))
	wantRefusal(t, r.admin("a", blockItem("more")).Err, "already blocks")
	wantRefusal(t, r.admin("a", blockItem("1")).Err, "")
}
