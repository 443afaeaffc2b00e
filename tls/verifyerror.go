package mtls

import (
	"bytes"
	"cmp"
	"crypto/x509"
	"errors"
	"fmt"
	"strings"
	"time"
)

// The messages in this file have the form "cause: remedy". mqcluster problems splits them at the first colon,
// and keeps 256 bytes.

// describeUnparsable returns the code and the remedy for a certificate that crypto/x509 cannot parse, given the error's text.
func describeUnparsable(fault string) (code, remedy string) {
	if strings.Contains(fault, "elliptic curve") || strings.Contains(fault, "ECDSA parameters") {
		return "unsupported_curve", "reissue it with a key on the named curve P-256, P-384 or P-521, or an RSA or Ed25519 key"
	}
	return "unreadable", "have its CA reissue it without that fault, such as a space in a URI"
}

// displayName names a certificate in messages: by its common name, its subject, or else its serial number.
func displayName(cert *x509.Certificate) string {
	if name := cmp.Or(cert.Subject.CommonName, cert.Subject.String()); name != "" {
		return fmt.Sprintf("%q", name)
	}
	return "serial " + Serial(cert)
}

// describeInChain names cert, which is leaf or a CA above it, so that a message always identifies the peer.
func describeInChain(cert, leaf *x509.Certificate) string {
	if cert.Equal(leaf) {
		return "the certificate of " + displayName(leaf)
	}
	return fmt.Sprintf("CA %s in the chain of %s", displayName(cert), displayName(leaf))
}

// explainVerifyError rewrites the error with which crypto/x509 or crypto/tls refused leaf as a message with
// its subject and a remedy.
func explainVerifyError(leaf *x509.Certificate, err error) error {
	cert, kind, code, problem := leaf, ErrUntrusted, "", ""
	var invalid x509.CertificateInvalidError
	var unknown x509.UnknownAuthorityError
	switch text := err.Error(); {
	case errors.As(err, &invalid) && invalid.Cert != nil:
		cert = invalid.Cert
		if invalid.Reason == x509.Expired {
			return cmp.Or(checkValidity(cert, describeInChain(cert, leaf), time.Now()), err)
		}
		if problem = explainInvalidCert(invalid); invalid.Reason == x509.IncompatibleUsage {
			kind, code = ErrWrongKind, "wrong_usage"
		}
	case errors.As(err, &unknown) && unknown.Cert != nil:
		cert, code = unknown.Cert, "unknown_authority"
		problem = fmt.Sprintf("was signed by unknown authority %q, which is not trusted or was retired: "+
			"issue a certificate from a trusted CA, or add the CA to a listener's client_ca_file",
			cmp.Or(cert.Issuer.CommonName, cert.Issuer.String()))
		// crypto/x509 returns the same error if it has the CA but rejects the signature. Only the text differs.
		if strings.Contains(text, "possibly because of") {
			code, problem = explainSignature(cert.SignatureAlgorithm, err, "keyCertSign")
		} else if bytes.Equal(cert.RawSubject, cert.RawIssuer) {
			cert = leaf // the peer sent its root too, which is the unknown authority
		}
	case errors.As(err, new(x509.UnhandledCriticalExtension)):
		problem = "or its CA has an unsupported critical extension: reissue it with that extension not marked critical"
	case strings.Contains(text, "keys are insecure"), strings.Contains(text, "unsupported public key"):
		problem = "has an unsupported key: issue one with an ECDSA P-256 key, or an RSA key of at least 2048 bits"
	default:
		code, problem = describeErrorText(text)
		problem = "was refused, because " + problem
	}
	return &kindError{kind, err, describeInChain(cert, leaf) + " " + problem, code}
}

// explainInvalidCert returns the rest of a sentence that begins with e.Cert.
func explainInvalidCert(e x509.CertificateInvalidError) string {
	switch e.Reason {
	case x509.IncompatibleUsage:
		return "is not valid for this purpose: issue one whose extended key usage, and that of its CAs, " +
			"includes clientAuth for a client or serverAuth for a server"
	case x509.NotAuthorizedToSign:
		return "is not marked as a CA: reissue it with basicConstraints CA:TRUE"
	case x509.TooManyIntermediates:
		return "allows fewer intermediate CAs than the chain has: issue a certificate directly from it"
	}
	return "violates a constraint of its CA: issue one that complies (" + e.Error() + ")"
}

// explainSignature returns a code, and the rest of a sentence that says why the signature of a known CA on a certificate or
// CRL was rejected. usage is the key usage that the CA needs. It matches on the text of err, because
// x509.UnknownAuthorityError does not wrap its cause.
func explainSignature(algorithm x509.SignatureAlgorithm, err error, usage string) (code, problem string) {
	switch text := err.Error(); {
	case strings.Contains(text, x509.ConstraintViolationError{}.Error()):
		return "issuer_not_ca", "has an issuer that may not sign it: reissue the CA's certificate with the same key, " +
			"basicConstraints CA:TRUE and the key usage " + usage
	case strings.Contains(text, "insecure algorithm"):
		return "insecure_signature", fmt.Sprintf("is signed with %s, which is insecure: have its CA reissue it with SHA-256", algorithm)
	case algorithm == x509.UnknownSignatureAlgorithm:
		return "unsupported_signature", "has an unsupported signature, such as RSA-PSS with a salt that is not as long as the hash: " +
			"reissue it with SHA-256, for RSA-PSS with openssl's -sigopt rsa_pss_saltlen:digest"
	case strings.Contains(text, x509.ErrUnsupportedAlgorithm.Error()):
		return "", "has a CA with an unsupported key, such as one only for RSA-PSS: use a CA with an RSA, ECDSA or Ed25519 key"
	}
	return "", "was not signed by the key of the CA with its issuer's name: " +
		"if the CA was created again, trust both of its certificates, or reissue it"
}
