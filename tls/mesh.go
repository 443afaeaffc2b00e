package mtls

import (
	"crypto/tls"
	"crypto/x509"
	"slices"
)

// MeshServer returns the TLS 1.3 server configuration of the mesh port, for the given ALPN protocols. Every
// client must present a node certificate of this cluster, except with the protocol join (if not ""), whose
// clients come to obtain one. The handshake fails if the client offers no protocol in common. A change of
// the identity applies from the next handshake on.
//
// Under TLS 1.3, the client finishes its handshake before the server has seen its certificate, so a refused
// client gets the error at its first read.
func (i *Identity) MeshServer(join string, protos ...string) *tls.Config {
	// The join protocol needs no certificate, so it must not share a configuration with those that do.
	protos = slices.DeleteFunc(slices.Clone(protos), func(p string) bool { return p == join })
	return &tls.Config{
		MinVersion: tls.VersionTLS13,
		GetConfigForClient: func(hello *tls.ClientHelloInfo) (*tls.Config, error) {
			offered := func(proto string) bool { return slices.Contains(hello.SupportedProtos, proto) }
			switch {
			case len(hello.SupportedProtos) == 0:
				return nil, failf(ErrProtocol, "the peer offered no mesh protocol: only cluster nodes may connect to this port")
			case !slices.ContainsFunc(protos, offered) && join != "" && offered(join):
				return i.joinServerConfig(join), nil
			}
			// With nothing in common crypto/tls answers no_application_protocol.
			return i.peerServerConfig(protos), nil
		},
	}
}

// peerServerConfig returns the TLS configuration for a connection from another node, which must present its
// node certificate.
func (i *Identity) peerServerConfig(protos []string) *tls.Config {
	c := i.current.Load()
	return &tls.Config{
		MinVersion:             tls.VersionTLS13,
		NextProtos:             protos,
		Certificates:           []tls.Certificate{c.meshCert},
		ClientAuth:             tls.RequireAnyClientCert, // verifyPeer verifies it instead: see ignoreNotBefore
		ClientCAs:              c.roots,
		SessionTicketsDisabled: true,
		VerifyConnection: func(state tls.ConnectionState) error {
			_, err := i.verifyPeer(state, protos, x509.ExtKeyUsageClientAuth)
			return err
		},
	}
}

// joinServerConfig returns the TLS configuration for a joining machine. It requests no client certificate,
// and sends the CA certificate so that the joiner can check its pin.
func (i *Identity) joinServerConfig(proto string) *tls.Config {
	return &tls.Config{
		MinVersion:             tls.VersionTLS13,
		NextProtos:             []string{proto},
		Certificates:           []tls.Certificate{i.current.Load().joinCert},
		ClientAuth:             tls.NoClientCert,
		SessionTicketsDisabled: true,
		VerifyConnection: func(state tls.ConnectionState) error {
			if state.NegotiatedProtocol != proto {
				return failf(ErrProtocol, "the peer does not support %s", proto)
			}
			return nil
		},
	}
}

// MeshClient returns the TLS configuration for dialling the node peerID with the given ALPN protocols. The
// handshake fails unless the server is that node of this cluster and selects one of the protocols. The
// configuration can be reused, and a change of the identity applies from the next handshake on.
func (i *Identity) MeshClient(peerID string, protos ...string) *tls.Config {
	return &tls.Config{
		MinVersion: tls.VersionTLS13,
		NextProtos: protos,
		// A client has no GetConfigForClient, and roots set here could be out of date by the time of the handshake.
		// So verifyPeer verifies the chain, and the node ID is checked in place of a host name.
		InsecureSkipVerify:     true, //nolint:gosec // see above
		SessionTicketsDisabled: true,
		GetClientCertificate: func(*tls.CertificateRequestInfo) (*tls.Certificate, error) {
			return &i.current.Load().meshCert, nil
		},
		VerifyConnection: func(state tls.ConnectionState) error {
			id, err := i.verifyPeer(state, protos, x509.ExtKeyUsageServerAuth)
			if err == nil && id != peerID {
				err = failf(ErrWrongPeer, "reached node %s instead of node %s: correct the address of node %s", id, peerID, peerID)
			}
			return err
		},
	}
}

// verifyPeer checks a mesh peer's protocol and node certificate, applies SetAllowed, and returns its node ID.
func (i *Identity) verifyPeer(state tls.ConnectionState, protos []string, usage x509.ExtKeyUsage) (string, error) {
	if !slices.Contains(protos, state.NegotiatedProtocol) {
		return "", failf(ErrProtocol, "the peer has no mesh protocol in common with us: run the same version on all nodes")
	}
	if len(state.PeerCertificates) > 0 {
		// Verify the chain before any name in the certificate is trusted, or even logged.
		if _, err := verifyChain(state.PeerCertificates, i.current.Load().roots, usage); err != nil {
			return "", err
		}
	}
	id, err := PeerNode(state, i.clusterID)
	if err != nil {
		return "", err
	}
	if f := i.allowed.Load(); f != nil && *f != nil {
		if err := (*f)(id, recordedSerial(state.PeerCertificates[0])); err != nil {
			return "", failWith(ErrRevoked, err)
		}
	}
	return id, nil
}
