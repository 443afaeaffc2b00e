package mtls

import (
	"crypto/tls"
	"fmt"
	"slices"
	"strings"

	"github.com/mqcluster/mqcluster/internal/spelling"
)

// parseMinVersion parses the minimum TLS version of a listener. The empty string means 1.2.
func parseMinVersion(s string) (uint16, error) {
	switch s {
	case "", "1.2":
		return tls.VersionTLS12, nil
	case "1.3":
		return tls.VersionTLS13, nil
	}
	return 0, fmt.Errorf("TLS version %s cannot be the minimum: use 1.2 or 1.3", s)
}

// strongCiphers returns the default TLS 1.2 suites: those with forward secrecy and authenticated encryption.
// Go would also accept CBC with SHA-1; an operator whose devices need that must list it explicitly.
func strongCiphers() (ids []uint16) {
	for _, s := range tls.CipherSuites() {
		aead := strings.Contains(s.Name, "_GCM_") || strings.Contains(s.Name, "CHACHA20")
		if aead && strings.Contains(s.Name, "ECDHE") && slices.Contains(s.SupportedVersions, tls.VersionTLS12) {
			ids = append(ids, s.ID)
		}
	}
	return ids
}

// parseCiphers converts IANA names of TLS 1.2 cipher suites to their IDs. It rejects insecure suites, and
// those of TLS 1.3, which are not configurable.
func parseCiphers(names []string) ([]uint16, error) {
	var supported []*tls.CipherSuite
	for _, s := range tls.CipherSuites() {
		if slices.Contains(s.SupportedVersions, tls.VersionTLS12) {
			supported = append(supported, s)
		}
	}
	var ids []uint16
	for _, name := range names {
		i := slices.IndexFunc(supported, func(s *tls.CipherSuite) bool { return s.Name == name })
		if i < 0 {
			return nil, unsupportedCipherError(name, supported)
		}
		ids = append(ids, supported[i].ID)
	}
	return ids, nil
}

// unsupportedCipherError explains why a cipher suite cannot be configured, and suggests the closest name.
func unsupportedCipherError(name string, supported []*tls.CipherSuite) error {
	named := func(s *tls.CipherSuite) bool { return s.Name == name }
	nearest := slices.MinFunc(supported, func(a, b *tls.CipherSuite) int {
		return spelling.Distance(normalizeCipher(name), normalizeCipher(a.Name)) - spelling.Distance(normalizeCipher(name), normalizeCipher(b.Name))
	}).Name
	switch {
	case slices.ContainsFunc(tls.CipherSuites(), named):
		return fmt.Errorf("cipher %s is a TLS 1.3 cipher, and those are always enabled: remove it", name)
	case slices.ContainsFunc(tls.InsecureCipherSuites(), named):
		return fmt.Errorf("cipher %s is insecure: use %s", name, nearest)
	}
	return fmt.Errorf("unknown cipher %s (closest match: %s): use IANA names", name, nearest)
}

// normalizeCipher strips a cipher suite's name of case and separators, so that IANA and openssl names compare.
func normalizeCipher(name string) string {
	name = strings.ToUpper(name)
	for _, noise := range []string{"TLS_", "_WITH_", "-", "_"} {
		name = strings.ReplaceAll(name, noise, "")
	}
	return name
}
