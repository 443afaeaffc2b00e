package main

import (
	"crypto/tls"
	"errors"
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/test/support/rawmqtt"
)

// serveWithLogins returns the address of a broker with TLS, and accounts of which it accepts the password "right".
func serveWithLogins(t *testing.T, certificates tls.ClientAuthType, checksPasswords bool) (string, accounts) {
	t.Helper()
	p, err := newPKI(t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	a := accounts{Users: [][]string{{"a", "right"}, {"b", "right"}}, TLS: &authorities{Roots: p.authority.CertPEM()}}
	a.TLS.CACert, a.TLS.CAKey, err = p.authority.PEM()
	cert, pairErr := tls.LoadX509KeyPair(p.cert, p.key)
	if err := errors.Join(err, pairErr); err != nil {
		t.Fatal(err)
	}
	b := &faultyBroker{sessions: map[string]bool{}}
	config := &tls.Config{Certificates: []tls.Certificate{cert}, ClientAuth: certificates, ClientCAs: p.client.RootCAs}
	return serveMQTT(t, config, func(c *rawmqtt.Client, id string, p *rawmqtt.Packet) bool {
		refused := checksPasswords && p.Type == rawmqtt.CONNECT && (p.Connect.Password == nil || *p.Connect.Password != "right")
		return !refused && b.answer(c, id, p)
	}), a
}

func TestCheckLoginsFindsASkippedCheck(t *testing.T) {
	for _, tt := range []struct {
		name                string
		certificates        tls.ClientAuthType
		checksPasswords, ok bool
	}{
		{"both are checked", tls.RequireAndVerifyClientCert, true, true},
		{"any password", tls.RequireAndVerifyClientCert, false, false},
		{"optional certificate", tls.VerifyClientCertIfGiven, true, false},
	} {
		address, a := serveWithLogins(t, tt.certificates, tt.checksPasswords)
		if err := checkLogins(t.Context(), address, a); (err == nil) != tt.ok {
			t.Errorf("%s: got %v", tt.name, err)
		}
	}
}

func TestQuietFleetLogsInWithCertificatesAndPasswords(t *testing.T) {
	address, a := serveWithLogins(t, tls.RequireAndVerifyClientCert, true)
	all, err := startGenerators(quietShares(len(a.Users), []string{address}, usualHabits(1000), a))
	defer all.close()
	if err != nil {
		t.Fatal(err)
	}
	p := &fleetRun{devices: len(a.Users), generators: all, began: time.Now(), printed: time.Now()}
	if err := errors.Join(p.await(t.Context(), time.Minute, "the collector connects", p.hasCollectors), p.sample(t.Context(), order{Start: true})); err != nil {
		t.Fatalf("%v: %v", err, p.failures)
	}
	if err := p.await(t.Context(), time.Minute, "the devices connect", func() bool { return p.now.Online == p.devices }); err != nil {
		t.Fatalf("%v: %v", err, p.failures)
	}
}
