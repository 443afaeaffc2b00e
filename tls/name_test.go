package mtls

import (
	"crypto/x509"
	"net/url"
	"slices"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/mqcluster/mqcluster/test/support/require"
)

func TestParseNames(t *testing.T) {
	dns, ips, err := ParseNames([]string{"A.example", "a.example.", "[::1]", "::1", "10.0.0.1", "*.b", "host_1"})
	require.NoError(t, err)
	if d := cmp.Diff([]string{"a.example", "*.b", "host_1"}, dns); d != "" {
		t.Error(d)
	}
	if len(ips) != 2 {
		t.Errorf("addresses %v", ips)
	}
	for _, bad := range []string{"", "*", "a:8883", "https://a", "a b", "-a", "a..b", "x.*.y", "ä"} {
		if _, _, err := ParseNames([]string{bad}); err == nil {
			t.Errorf("%q was taken", bad)
		}
	}
}

func TestCheckName(t *testing.T) {
	ca := newCA(t, testCluster)
	cert := parseOne(t, issueNode(t, ca, Profile{Kind: KindNode, Name: "n1", Names: []string{"a.example"}}, time.Now()).Cert)
	for _, name := range []string{"localhost", "127.0.0.1", "::1", "a.example"} {
		if err := CheckName(cert, name); err != nil {
			t.Error(err)
		}
	}
	wantErr(t, CheckName(cert, "b.example"), ErrWrongName, "name b.example is not among the certificate's names localhost, a.example, 127.0.0.1, ::1")
	wantErr(t, CheckName(ca.Certificate(), "b.example"), ErrWrongName, "no host names at all")
}

func FuzzParseEntity(f *testing.F) {
	for _, s := range []string{"mqcluster://park/node/n1", "mqcluster://park/client/a%2Fb", "mqcluster://park/ca", "mqcluster:x", "mqcluster://u@park/node/n1?q#f"} {
		f.Add(s)
	}
	f.Fuzz(func(t *testing.T, s string) {
		u, err := url.Parse(s)
		if err != nil {
			return
		}
		e, err := parseEntity(u)
		if err != nil {
			return
		}
		// One entity, one meaning: written again it reads the same.
		back, err := parseEntity(must(url.Parse(e.uri().String())))
		if err != nil || back != e {
			t.Errorf("%q is %+v, and written again %+v, %v", s, e, back, err)
		}
	})
}

// Addresses are DNS names too, for Mbed TLS 2. They are listed once, and a renewal from what is
// listed gives the same names.
func TestAddressesAreAlsoDNSNames(t *testing.T) {
	ca := newCA(t, testCluster)
	names := []string{"192.0.2.7", "mqtt.example.org", "2001:db8::7"}
	for range 2 {
		pem, _, err := ca.Issue(Profile{Kind: KindServer, Names: names}, time.Now())
		require.NoError(t, err)
		cert := parseOne(t, pem)
		if want := []string{"mqtt.example.org", "192.0.2.7", "2001:db8::7"}; !slices.Equal(cert.DNSNames, want) || !slices.Equal(namesIn(cert), want) {
			t.Errorf("DNS names %v, listed %v, want %v", cert.DNSNames, namesIn(cert), want)
		}
		roots := x509.NewCertPool()
		roots.AddCert(ca.Certificate())
		for name, valid := range map[string]bool{"mqtt.example.org": true, "192.0.2.7": true, "2001:db8::7": true, "192.0.2.8": false} {
			if _, err := cert.Verify(x509.VerifyOptions{Roots: roots, DNSName: name}); (err == nil) != valid {
				t.Errorf("%s: %v", name, err)
			}
		}
		s := Summarize(cert)
		if names = slices.Concat(s.DNSNames, s.Addresses); len(names) != 3 {
			t.Errorf("the summary has %v", names)
		}
	}
}
