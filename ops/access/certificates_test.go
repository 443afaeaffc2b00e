package access

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/auth"
	"github.com/mqcluster/mqcluster/internal/fault"
)

func TestSelectCerts(t *testing.T) {
	now := time.Date(2027, 1, 25, 0, 0, 0, 0, time.UTC)
	cert := func(subject, kind string, days int, revoked bool) api.Cert {
		return api.Cert{
			Serial: fmt.Sprint(subject, days), Subject: subject, Kind: kind, NotBefore: now.AddDate(-1, 0, 0), NotAfter: now.AddDate(0, 0, days),
			Revoked: revoked, Untrusted: subject == "retired",
		}
	}
	certs := []api.Cert{
		cert("gone", "client", -1, false), cert("due", "client", 7, false), cert("due", "client", 300, true), cert("n1", "node", 10, false),
		cert("renewed", "client", 10, false), cert("renewed", "client", 300, false), cert("march", "client", 35, false),
		cert("uninstalled", "client", 3, false), cert("uninstalled", "client", 300, false), cert("retired", "client", 100, false),
	}
	var listed []api.ListedCert
	for _, c := range certs {
		listed = append(listed, api.ListedCert{Cert: c, InUse: c.Serial == "uninstalled3"})
	}
	// Another CA's certificate of the same user does not count as a renewal.
	listed = append(listed, api.ListedCert{Cert: cert("due", "client", 400, false), InUse: true, PresentedBy: "second"})
	for q, want := range map[api.CertQuery]string{
		{State: "expired"}:   "gone false false;",
		{State: "revoked"}:   "due false false;",
		{State: "untrusted"}: "retired false false;",
		{State: "valid", Before: "2027-02-01T00:00:00Z", Unrenewed: true}: "uninstalled true true;",
		{Kind: "node"}: "n1 false false;",
		{Kind: "client", From: "2027-02-01T00:00:00Z", Before: "2027-03-01T00:00:00Z"}:                  "due false true;renewed true false;",
		{Kind: "client", From: "2027-02-01T00:00:00Z", Before: "2027-03-01T00:00:00Z", Unrenewed: true}: "due false true;",
	} {
		found, err := selectCerts(listed, auth.NewPolicy(1, slices.Values([]auth.User{}), slices.Values([]auth.ACL{})), q, now)
		var got strings.Builder
		for _, c := range found {
			fmt.Fprintf(&got, "%s %v %v;", c.Subject, c.Renewed, c.Due)
		}
		if err != nil || got.String() != want {
			t.Errorf("%+v: %s, want %s: %v", q, &got, want, err)
		}
	}
	for _, q := range []api.CertQuery{{Kind: "x"}, {State: "x"}, {From: "soon"}} {
		if _, err := selectCerts(listed, nil, q, now); fault.KindOf(err) != fault.Invalid {
			t.Errorf("%+v: %v", q, err)
		}
	}
}
