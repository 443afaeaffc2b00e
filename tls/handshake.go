package mtls

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"strings"
	"syscall"
	"time"
)

// verifyChain verifies a peer's certificates, leaf first, against roots for one key usage at the current
// time. It ignores the NotBefore of a leaf that the cluster CA issued.
func verifyChain(certs []*x509.Certificate, roots *x509.CertPool, usage x509.ExtKeyUsage) ([][]*x509.Certificate, error) {
	intermediates := x509.NewCertPool()
	for _, c := range certs[1:] {
		intermediates.AddCert(c)
	}
	chains, err := ignoreNotBefore(certs[0]).Verify(x509.VerifyOptions{
		Roots:         roots,
		Intermediates: intermediates,
		CurrentTime:   time.Now(),
		KeyUsages:     []x509.ExtKeyUsage{usage},
	})
	if err != nil {
		return nil, explainVerifyError(certs[0], err)
	}
	return chains, nil
}

// Describe returns one sentence for the server log that explains a failed TLS handshake or, under TLS 1.3, a
// failed first read after it. It returns "" only for a nil error.
func Describe(err error) string {
	_, text := Classify(err)
	return text
}

// Classify is like Describe, and also returns a code for the causes that are common among devices, or else "".
func Classify(err error) (code, text string) {
	var known *kindError
	var plain tls.RecordHeaderError
	var op *net.OpError
	var bad *tls.CertificateVerificationError
	switch {
	case err == nil:
		return "", ""
	case errors.As(err, &known):
		return known.code, known.text
	case errors.As(err, &plain):
		return "plain_text", describePlaintext(plain)
	case errors.As(err, &op) && op.Op == "remote error":
		return describeAlert(op.Err)
	case errors.Is(err, os.ErrDeadlineExceeded), errors.Is(err, context.DeadlineExceeded):
		return "", "the peer did not complete the TLS handshake in time"
	case errors.Is(err, io.EOF), errors.Is(err, io.ErrUnexpectedEOF), errors.Is(err, net.ErrClosed),
		errors.Is(err, syscall.ECONNRESET), errors.Is(err, syscall.EPIPE):
		return "", "the peer closed the connection during the TLS handshake (load balancer health checks do this)"
	case errors.As(err, &bad) && len(bad.UnverifiedCertificates) > 0:
		if explained := explainVerifyError(bad.UnverifiedCertificates[0], bad.Err); errors.As(explained, &known) {
			return known.code, known.text
		}
	}
	return describeErrorText(err.Error())
}

// describePlaintext names the protocol that a peer spoke without TLS on a TLS port, from its first bytes.
func describePlaintext(e tls.RecordHeaderError) string {
	h := string(e.RecordHeader[:])
	switch {
	case h[0] == 0x10:
		return "plain text on a TLS port: the client is using MQTT without TLS; enable TLS in the client"
	case strings.HasPrefix(h, "PROXY"), strings.HasPrefix(h, "\r\n\r\n\x00"):
		return "plain text on a TLS port: received a PROXY protocol header; allow the load balancer's address as a PROXY source"
	case strings.HasPrefix(h, "GET "), strings.HasPrefix(h, "HEAD "), strings.HasPrefix(h, "POST "):
		return "plain text on a TLS port: the client is using HTTP without TLS; use wss:// or https://"
	case strings.HasPrefix(h, "HTTP/"):
		return "the peer responded with plain-text HTTP: its port is not a TLS port"
	}
	return "plain text on a TLS port: the peer is not using TLS"
}

// describeAlert explains a TLS alert received from the peer. It matches on the text, because crypto/tls does
// not export the alert's type for TCP connections.
func describeAlert(alert error) (code, meaning string) {
	text := strings.TrimPrefix(alert.Error(), "tls: ")
	for _, a := range []struct{ alert, code, meaning string }{
		{"bad certificate", "server_rejected", "the peer rejected our certificate: configure it with the CA certificate, and check that it connects to a name listed in the certificate"},
		{"unsupported certificate", "", "the peer does not support our type of certificate"},
		{"revoked certificate", "", "the peer reports that our certificate was revoked"},
		{"expired certificate", "", "the peer reports that our certificate has expired"},
		{"unknown certificate authority", "server_untrusted", "the peer does not trust the issuer of our certificate: configure it with the CA certificate"},
		{"unknown certificate", "server_rejected", "the peer rejected our certificate"},
		{"certificate required", "", "the peer requires a certificate, but we sent none"},
		{"protocol version not supported", "no_common_version", "the peer has no TLS protocol version in common with us"},
		{"no application protocol", "", "the peer has no mesh protocol in common with us"},
		{"handshake failure", "", "the peer has no cipher or key type in common with us"},
		{"internal error", "", "the peer aborted the handshake: see its log for the reason"},
	} {
		if text == a.alert {
			return a.code, a.meaning
		}
	}
	return "", "the peer aborted the TLS handshake: " + text
}

// describeErrorText rewords those errors of crypto/tls that can be recognised only by their text. The result
// is for display, and no code depends on it.
func describeErrorText(text string) (code, meaning string) {
	// crypto/tls discards a certificate that it cannot parse, so its subject is not available.
	if _, fault, ok := strings.Cut(text, "failed to parse client certificate: "); ok {
		fault, _, _ = strings.Cut(strings.TrimPrefix(fault, "x509: "), ": ")
		code, remedy := describeUnparsable(fault)
		return code, fmt.Sprintf("a certificate of the client cannot be read (%.80s): %s; "+
			"mqcluster cert show --file names its subject", fault, remedy)
	}
	for _, t := range []struct{ part, code, meaning string }{
		{"client didn't provide a certificate", "no_certificate", "client sent no certificate, or has none from a CA that is trusted here"},
		{"offered only unsupported versions", "no_common_version", "no TLS protocol version in common: the peer is too old; configure it to use TLS 1.2 or 1.3"},
		{"server selected unsupported protocol version", "", "no TLS protocol version in common with the server"},
		{"no cipher suite supported by both", "", "no cipher in common with the peer"},
		{"unsupported application protocols", "", "no application protocol in common with the peer"},
		{"invalid signature by the", "", "the peer does not have the private key for its certificate"},
	} {
		if strings.Contains(text, t.part) {
			return t.code, t.meaning
		}
	}
	return "", strings.TrimPrefix(text, "tls: ")
}
