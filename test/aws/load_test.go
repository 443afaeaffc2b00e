//go:build linux

package aws

import (
	"crypto/tls"
	"crypto/x509"
	"strings"

	"github.com/mqcluster/mqcluster/test/support/transcript"
)

const password = "of-the-load-and-secret"

// admit makes the user of the clients, and returns how they connect: to the balancer,
// by its name, trusting what ca_command prints.
func (s *site) admit() transcript.Endpoint {
	s.t.Helper()
	s.on("a", "sh", "-c", "echo "+password+" | mqcluster user add load --stdin")
	s.on("a", "mqcluster", "acl", "set", "user:load", "allow both #")
	pem := s.must(s.shell("ca_command"))
	pool := x509.NewCertPool()
	if !pool.AppendCertsFromPEM([]byte(pem)) {
		s.t.Fatalf("ca_command printed no certificate: %q", pem)
	}
	name, port, _ := strings.Cut(s.output("endpoint"), ":")
	return transcript.Endpoint{Addresses: []string{s.balancer + ":" + port}, TLS: &tls.Config{RootCAs: pool, ServerName: name}, Version: 5, Username: "load", Password: password}
}
