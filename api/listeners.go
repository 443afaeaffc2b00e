package api

import "time"

// NodeListeners has the listeners of one node.
type NodeListeners struct {
	Node      string     `json:"node"`
	Error     string     `json:"error,omitempty"` // why the node did not report them
	Listeners []Listener `json:"listeners"`       // those for MQTT clients, then those of the API and the health checks
}

// Listener is the configuration and the state of a listener.
type Listener struct {
	Name    string `json:"name"`           // the name of the listener
	Kind    string `json:"kind"`           // one of: tls, tcp, ws, wss, api or health
	Address string `json:"address"`        // its configured address
	Path    string `json:"path,omitempty"` // for ws and wss: the URL path
	Open    bool   `json:"open"`           // it accepts connections
	// Why it cannot be opened as configured. If it is open, it still has its previous configuration.
	Problem     string `json:"problem,omitempty"`
	ProblemCode Coded  `json:"problem_code,omitzero"` // the code of the problem

	Identity          string `json:"identity,omitempty"`            // the field of a client certificate that is the user name
	RequireClientCert bool   `json:"require_client_cert,omitempty"` // it refuses clients without a certificate
	AllowUnknownUsers bool   `json:"allow_unknown_users,omitempty"` // it accepts a certificate whose name has no user
	AllowAnonymous    bool   `json:"allow_anonymous,omitempty"`     // it accepts clients without a user name

	TrustClusterCA bool `json:"trust_cluster_ca,omitempty"` // it trusts the cluster's CA besides those of client_ca_file

	ClientCAFile string    `json:"client_ca_file,omitempty"` // the CAs of client certificates; absent for the cluster's CA
	CRLFile      string    `json:"crl_file,omitempty"`       // the revocation lists of those CAs
	CRLExpires   time.Time `json:"crl_expires,omitzero"`     // when a CRL expires; absent until it is due for replacement
	// Why its changed TLS files cannot be used. It keeps the previous ones, but would not open after a restart.
	Rejected     string        `json:"rejected,omitempty"`
	RejectedCode Coded         `json:"rejected_code,omitzero"` // the code of that reason
	Certificate  *ListenerCert `json:"certificate,omitempty"`  // the certificate that it presents to most clients
}

// ListenerCert is the certificate that a listener presents.
type ListenerCert struct {
	File      string    `json:"file,omitempty"` // the file that it was read from; absent if the cluster's CA renews it
	Subject   string    `json:"subject"`        // its distinguished name
	Issuer    string    `json:"issuer"`         // the distinguished name of its CA
	Names     []string  `json:"names"`          // the host names and addresses for which it is valid
	NotBefore time.Time `json:"not_before"`
	NotAfter  time.Time `json:"not_after"`
	Due       bool      `json:"due,omitempty"` // it comes from a file, and expires soon enough to raise an alarm
	Key       string    `json:"key"`           // the type of its key, such as RSA 2048
	SHA256    string    `json:"sha256"`        // its fingerprint in hexadecimal
}
