package ca

import (
	"bytes"
	"crypto/x509"
	"encoding/json"
	"slices"
	"sync/atomic"

	mtls "github.com/mqcluster/mqcluster/tls"
)

// trustCache holds the TrustConfig that was decoded last. Several tasks read it every second, because they also depend
// on the clock and on the key files, but it changes only a few times a year. The zero value is empty.
type trustCache struct {
	last atomic.Pointer[decodedTrust]
}

// decodedTrust is the result of decoding one value of settingCA.
type decodedTrust struct {
	text   string
	config TrustConfig
	valid  bool
}

// decode returns the TrustConfig in a value of settingCA, or false if there is none. The caller may set the fields of
// the result, but must not change the bytes that they refer to.
func (c *trustCache) decode(text string) (TrustConfig, bool) {
	d := c.last.Load()
	if d == nil || d.text != text {
		d = &decodedTrust{text: text}
		r := &d.config
		d.valid = json.Unmarshal([]byte(text), r) == nil && len(r.Trusted) > 0
		r.parsedTrusted, r.parsedCross = parsePEM(r.Trusted), parsePEM(r.Cross)
		c.last.Store(d)
	}
	return d.config, d.valid
}

// parsedPEM is a list of certificates, with the PEM that it was parsed from.
type parsedPEM struct {
	pem   []byte
	certs []*x509.Certificate // nil if pem is empty or invalid
}

func parsePEM(pem []byte) parsedPEM {
	certs, _ := mtls.ParseCertificates(settingCA, pem)
	return parsedPEM{pem, certs}
}

// certsIn returns the certificates in pem as a new slice. It parses them only if p is the result for another text.
func (p parsedPEM) certsIn(pem []byte) []*x509.Certificate {
	if !bytes.Equal(p.pem, pem) {
		return parsePEM(pem).certs
	}
	return slices.Clone(p.certs)
}
