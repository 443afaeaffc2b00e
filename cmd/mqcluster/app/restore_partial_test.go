package app

import (
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/api"
)

func TestNamesWithOnlyRevokedCerts(t *testing.T) {
	now := time.Date(2027, 1, 1, 0, 0, 0, 0, time.UTC)
	cert := func(kind string, days int, revoked bool) api.Cert {
		return api.Cert{Subject: "meter", Kind: kind, NotAfter: now.AddDate(0, 0, days), Revoked: revoked}
	}
	valid, revoked := cert("client", 1, false), cert("client", 1, true)
	untrusted := valid
	untrusted.Untrusted = true
	for name, tt := range map[string]struct {
		certs []api.Cert
		want  bool
	}{
		"no certificate":               {nil, false},
		"valid":                        {[]api.Cert{valid}, false},
		"revoked":                      {[]api.Cert{revoked, revoked}, true},
		"issued again":                 {[]api.Cert{revoked, valid}, false},
		"issued again, listed first":   {[]api.Cert{valid, revoked}, false},
		"revoked beside an expired":    {[]api.Cert{cert("client", -1, false), revoked}, true},
		"revoked, but expired as well": {[]api.Cert{cert("client", -1, true)}, false},
		"revoked beside an untrusted":  {[]api.Cert{untrusted, revoked, untrusted}, true},
		"only untrusted":               {[]api.Cert{untrusted}, false},
		"a removed node of that name":  {[]api.Cert{cert("node", 1, true)}, false},
	} {
		if got := namesWithOnlyRevokedCerts(tt.certs, now)["meter"]; got != tt.want {
			t.Errorf("%s: got %v, want %v", name, got, tt.want)
		}
	}
}
