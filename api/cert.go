package api

import (
	"fmt"
	"time"
)

// The algorithms of a CertRequest.
const (
	AlgorithmECDSA   = "ecdsa"
	AlgorithmEd25519 = "ed25519"
	AlgorithmRSA     = "rsa" // of 3072 bits
	AlgorithmRSA2048 = "rsa-2048"
	AlgorithmRSA3072 = "rsa-3072"
	AlgorithmRSA4096 = "rsa-4096"
)

// CertRequest asks for a certificate for a client or for listeners.
type CertRequest struct {
	Name     string        `json:"name" path:"name"` // required; the common name, which is the user name of a client
	Lifetime time.Duration `json:"lifetime_ns"`      // how long it is valid; default: a year
	// The type of the new key, one of: ecdsa (P-256, the default), ed25519, rsa (3072 bits), rsa-2048, rsa-3072 or
	// rsa-4096.
	Algorithm string `json:"algorithm"`
	CSR       []byte `json:"csr,omitempty"` // a certificate request in DER, whose key is used instead of a new one
	// Host names and addresses; if set, the certificate is for listeners.
	ServerNames []string `json:"server_names,omitempty"`
	// The certificate in DER whose key is used again; the request is refused if it is revoked.
	Previous []byte `json:"previous,omitempty"`
	// The serial number of the certificate that this one succeeds; the request is refused if that is revoked.
	Succeeds string `json:"succeeds,omitempty"`
}

func (r CertRequest) AuditDetail() string {
	text := fmt.Sprintf("%s for %s", r.Algorithm, r.Lifetime)
	if len(r.ServerNames) > 0 {
		text += ", for listeners"
	}
	return text
}

// IssuedCert is a new certificate with its key, which the cluster does not keep.
type IssuedCert struct {
	Cert
	CertPEM []byte `json:"cert_pem"` // the certificate in PEM
	KeyPEM  []byte `json:"key_pem"`  // the private key in PEM; null if the request had a csr
	CAPEM   []byte `json:"ca_pem"`   // the CAs with which a device verifies the listeners, in PEM
	Warned
}

// CACerts has the certificates of the trusted CAs, and warns if the files that the cluster issues would not connect.
type CACerts struct {
	PEM []byte `json:"pem"` // the certificates of the cluster's own CAs in PEM
	// The ca.pem of a device in PEM: it also has the CAs of listeners that present a certificate of another CA.
	DevicePEM []byte `json:"device_pem,omitempty"`
	// A node has no listener that takes the user name from an issued certificate, so a device needs a password too.
	NeedsPassword bool `json:"needs_password,omitempty"`
	Warned
}

// Cert is a certificate that the cluster CA issued.
type Cert struct {
	Serial    string    `json:"serial"`  // the serial number in hexadecimal
	Subject   string    `json:"subject"` // the common name
	Kind      string    `json:"kind"`    // one of: client, node, listener or unknown (only its revocation is recorded)
	NotBefore time.Time `json:"not_before"`
	NotAfter  time.Time `json:"not_after"`
	Revoked   bool      `json:"revoked"` // the certificate is revoked
	// No listener accepts the client certificate, because its CA was retired or they trust only other CAs.
	Untrusted bool `json:"untrusted,omitempty"`
}

// StateAt returns the state of the certificate at a time, as in ListedCert.
func (c Cert) StateAt(now time.Time) string {
	switch {
	case c.Revoked:
		return CertRevoked
	case !c.NotAfter.After(now):
		return CertExpired
	case c.Untrusted:
		return CertUntrusted
	}
	return CertValid
}

// NodeCertRequest asks a node to renew its certificates.
type NodeCertRequest struct {
	NewKeys bool `json:"new_keys,omitempty"` // also replace the keys, which locks out clients that pinned them
}

func (r NodeCertRequest) AuditDetail() string { return fmt.Sprintf("new keys %v", r.NewKeys) }

// CARequest begins or ends a CA rotation.
type CARequest struct {
	// Proceed even if nodes do not respond, or clients have only certificates of the old CA.
	Force bool `json:"force,omitempty"`
	// For a rotation: the type of the new CA's key, one of: ecdsa (P-256), ed25519, rsa (3072 bits), rsa-2048, rsa-3072
	// or rsa-4096.
	Algorithm string `json:"algorithm,omitempty"`
	// For a rotation: the new CA does not cross-sign the old one. Set it if the old CA's key may be stolen.
	NoCrossSign bool `json:"no_cross_sign,omitempty"`
}

// The stages of a rotation.
const (
	CASettled   = "settled"   // there is one CA
	CAOverlap   = "overlap"   // two are trusted, and nodes have certificates of the old one
	CASwitching = "switching" // nodes are getting certificates of the new one
)

// CAResult is the result of one step of a CA rotation.
type CAResult struct {
	Change
	Stage   string `json:"stage"`             // the stage after this step, one of: settled, overlap or switching
	Already bool   `json:"already,omitempty"` // the step had already been taken
	// The rotation that this step began is cross-signed: the new CA alone verifies the nodes.
	CrossSigned bool `json:"cross_signed,omitempty"`
}

// CAStatus describes the cluster's CAs.
type CAStatus struct {
	// One of: settled (there is one CA), overlap (two are trusted, and nodes have certificates of the old one) or
	// switching (nodes are getting certificates of the new one).
	Stage      string   `json:"stage"`
	CAs        []CAInfo `json:"cas"`         // the trusted CAs, oldest first
	Nodes      []CANode `json:"nodes"`       // the state of each node
	OldClients []Cert   `json:"old_clients"` // the valid client certificates that end with the old CA
	// A cross-signed rotation is in progress: the new CA alone verifies the nodes.
	CrossSigned bool `json:"cross_signed,omitempty"`
}

// CAInfo is a certificate authority of the cluster.
type CAInfo struct {
	Subject      string    `json:"subject"` // the name in its certificate
	Pin          string    `json:"pin"`     // identifies the CA, as in join tokens
	SHA256       string    `json:"sha256"`  // the fingerprint of its certificate in hexadecimal
	NotBefore    time.Time `json:"not_before"`
	NotAfter     time.Time `json:"not_after"`
	SignsNodes   bool      `json:"signs_nodes"`   // it issues the certificates of nodes
	SignsClients bool      `json:"signs_clients"` // it issues the certificates of clients
}

// CANode describes which CAs a node trusts and uses.
type CANode struct {
	Node     string    `json:"node"`
	Error    string    `json:"error,omitempty"`
	Trusted  []string  `json:"trusted"` // the pins of the CAs that the node trusts
	Signer   string    `json:"signer"`  // the pin of the CA that issued its certificate
	NotAfter time.Time `json:"not_after"`
	Holds    []string  `json:"holds"`  // the pins of the CAs whose keys it has
	Sealed   bool      `json:"sealed"` // those keys are encrypted on its disk
	// During a rotation, the number of its clients that are connected with a certificate of the old CA.
	OldConnections int `json:"old_connections,omitempty"`
}
