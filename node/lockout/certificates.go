package lockout

import (
	"bytes"
	"cmp"
	"crypto/tls"
	"crypto/x509"
	"hash/crc32"
	"net/netip"
	"slices"
	"strings"

	"github.com/mqcluster/mqcluster/fsm/logpb"
)

// DescribeTLS adds a TLS handshake to a profile that has its addresses. served is the chain that the listener sends.
func DescribeTLS(p *logpb.Profile, state *tls.ConnectionState, served []*x509.Certificate) {
	if state.Version < tls.VersionTLS13 {
		p.Cipher = uint32(state.CipherSuite)
	}
	names, issuers := describeChain(served)
	p.ServerCa = issuers[len(issuers)-1]
	dialled := cmp.Or(strings.ToLower(state.ServerName), cmp.Or(addressOf(p.Destination), addressOf(p.Local)).String())
	if hasName(names, dialled) {
		p.ServerName = dialled
	} else if state.ServerName == "" { // A device that accepts a certificate without the name that it sent checks no names.
		p.ServerNames = hashNames(names)
	}
	var verified []*x509.Certificate
	for _, chain := range state.VerifiedChains {
		verified = append(verified, chain[min(1, len(chain)-1):]...) // A chain of one is a certificate that is trusted itself.
	}
	for _, ca := range verified {
		p.ClientCas = append(p.ClientCas, clientCAID(ca))
	}
	for _, c := range state.PeerCertificates {
		if !slices.ContainsFunc(verified, func(ca *x509.Certificate) bool { return bytes.Equal(ca.RawSubject, c.RawIssuer) }) {
			p.ClientCas = append(p.ClientCas, caID(c.RawIssuer, nil))
		}
	}
	const maxCAs = 8 // A client can send any number of certificates.
	p.ClientCas = p.ClientCas[:min(len(p.ClientCas), maxCAs)]
}

// caID identifies a CA by checksums of its name and of its key, which may be unknown. They only detect mistakes.
func caID(name, key []byte) uint64 {
	return uint64(crc32.ChecksumIEEE(name))<<32 | uint64(crc32.ChecksumIEEE(key))
}

func clientCAID(ca *x509.Certificate) uint64 { return caID(ca.RawSubject, ca.RawSubjectPublicKeyInfo) }

// hasCA reports whether any of wanted is among cas. It compares keys only if both are known.
func hasCA(cas []uint64, wanted ...uint64) bool {
	for _, a := range cas {
		for _, b := range wanted {
			if a == b || a>>32 == b>>32 && (uint32(a) == 0 || uint32(b) == 0) {
				return true
			}
		}
	}
	return false
}

// describeChain returns the names of a server's certificate, and its issuers from the nearest to the root. The
// certificates may be in any order.
func describeChain(certs []*x509.Certificate) (names []string, issuers []uint64) {
	at := max(0, slices.IndexFunc(certs, func(c *x509.Certificate) bool {
		return !c.IsCA && !bytes.Equal(c.RawSubject, c.RawIssuer)
	}))
	leaf := certs[at]
	if names = slices.Clone(leaf.DNSNames); len(names) == 0 && leaf.Subject.CommonName != "" {
		names = append(names, leaf.Subject.CommonName) // OpenSSL and Mbed TLS fall back to it.
	}
	for _, ip := range leaf.IPAddresses {
		names = append(names, ip.String())
	}
	for rest := slices.Clone(certs); at >= 0; {
		c := rest[at]
		key := c.AuthorityKeyId
		if len(key) == 0 && bytes.Equal(c.RawSubject, c.RawIssuer) {
			key = c.SubjectKeyId
		}
		issuers = append(issuers, caID(c.RawIssuer, key))
		rest = slices.Delete(rest, at, at+1)
		at = slices.IndexFunc(rest, func(ca *x509.Certificate) bool { return bytes.Equal(ca.RawSubject, c.RawIssuer) })
	}
	return names, issuers
}

// hasName reports whether a certificate with these names, which may have wildcards, is valid for name.
func hasName(names []string, name string) bool {
	const maxName = 253
	return slices.Contains(names, name) || len(name) <= maxName && (&x509.Certificate{DNSNames: names}).VerifyHostname(name) == nil
}

// hashNames returns a checksum of a set of names that is never 0.
func hashNames(names []string) uint32 {
	return crc32.ChecksumIEEE([]byte(strings.Join(slices.Compact(slices.Sorted(slices.Values(names))), " "))) | 1
}

func addressOf(raw []byte) netip.Addr {
	address, _ := netip.AddrFromSlice(raw) // It is invalid if the profile has none.
	return address
}
