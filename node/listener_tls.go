package node

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/mqcluster/mqcluster/config"
	"github.com/mqcluster/mqcluster/ops"
	mtls "github.com/mqcluster/mqcluster/tls"
)

const certPollInterval = 2 * time.Second

// tlsListeners tracks the listeners that use TLS, to reload their certificates and share session ticket keys.
type tlsListeners struct {
	n       *Node
	mu      sync.Mutex
	clients []ops.Listener
	tickets [][32]byte // TLS session ticket keys, the same on all nodes
	// api has one element if the API has a certificate file. It does not share the ticket keys.
	api []ops.Listener
}

// apiListener is the name of the API's listener in alarms, metrics and the output of doctor.
const apiListener = "api.listen"

func (s *tlsListeners) list() []ops.Listener {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Concat(s.clients, s.api)
}

// isRevokedByCRL reports whether the CRLs of the listener at c's address revoke a client's chain. It goes by
// the address because a reload replaces the listener's TLS settings, and may rename it.
func (s *tlsListeners) isRevokedByCRL(c *config.Listener, chain []*x509.Certificate) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.ContainsFunc(s.clients, func(l ops.Listener) bool { return l.Address == c.Address && l.IsRevokedByCRL(chain) })
}

// at returns the MQTT listener with a configured address, or nil.
func (s *tlsListeners) at(address string) *mtls.Listener {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, l := range s.clients {
		if l.Address == address {
			return l.Listener
		}
	}
	return nil
}

func (s *tlsListeners) setAPI(l *mtls.Listener, address string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.api = []ops.Listener{{Listener: l, Name: apiListener, Address: address}}
}

func (s *tlsListeners) setTicketKeys(keys [][32]byte) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.tickets = keys
	for _, l := range s.clients {
		l.SetTicketKeys(keys)
	}
}

// add gives a listener the cluster's session ticket keys, and reloads its certificate files when they
// change, until remove is called.
func (s *tlsListeners) add(l ops.Listener) (remove func()) {
	ctx, stop := context.WithCancel(s.n.ctx)
	s.watchCertFiles(ctx, l.Listener, l.Name)
	s.mu.Lock()
	defer s.mu.Unlock()
	s.clients = append(s.clients, l)
	s.n.access.PolicyChanged() // a reconfigured listener has connections, and may have another CRL
	if s.tickets != nil {
		l.SetTicketKeys(s.tickets)
	}
	return func() {
		stop()
		s.mu.Lock()
		defer s.mu.Unlock()
		s.clients = slices.DeleteFunc(s.clients, func(o ops.Listener) bool { return o.Listener == l.Listener })
	}
}

// watchCertFiles starts a goroutine that reloads a listener's changed certificate files until ctx ends.
func (s *tlsListeners) watchCertFiles(ctx context.Context, l *mtls.Listener, name string) {
	s.n.wg.Go(func() {
		l.Watch(ctx, certPollInterval, func(err error) {
			if err != nil {
				s.n.log.Error("cannot use the changed certificate files", "listener", name, "err", err)
				return
			}
			s.n.log.Info("certificate files were reloaded", "listener", name)
		})
	})
}

// openForAPI returns the TLS configuration of the API listener and watches its certificate files. A client
// may present a certificate from the cluster CA instead of a token.
func (s *tlsListeners) openForAPI() (*tls.Config, error) {
	c := s.n.Config().API
	l, err := mtls.OpenListener(mtls.ListenerConfig{
		CertFile: c.CertFile, KeyFile: c.KeyFile, KeyPassFile: c.KeyPassFile,
		RequestClientCert: true, Revoked: s.n.store.Revoked, CheckUnrecorded: s.n.authority.CheckUnrecorded, Postdated: s.n.authority.HasPostdatedCerts,
	}, s.n.identity)
	if err != nil {
		return nil, fmt.Errorf("cannot use the certificate for api.listen: %w", err)
	}
	s.watchCertFiles(s.n.ctx, l, "api")
	if l.FromFile() {
		s.setAPI(l, c.Listen)
	}
	return l.Config(), nil
}

// openForClients loads the certificates of an MQTT listener and sets up its checks of client certificates. It returns nil
// for a listener without TLS.
func (s *tlsListeners) openForClients(c *config.Listener) (*mtls.Listener, error) {
	if !c.Secure() {
		return nil, nil
	}
	settings := c.TLS.Files()
	settings.RequireClientCert, settings.RequestClientCert = c.TLS.RequireClientCert, c.HasIdentity()
	settings.MinVersion, settings.Ciphers = c.TLS.MinVersion, c.TLS.Ciphers
	settings.Revoked, settings.Postdated = s.n.store.Revoked, s.n.authority.HasPostdatedCerts
	settings.CheckUnrecorded, settings.OnReload = s.n.authority.CheckUnrecorded, s.n.access.PolicyChanged
	l, err := mtls.OpenListener(settings, s.n.identity)
	if err != nil {
		return nil, fmt.Errorf("listener %s: %w", c.Name, err)
	}
	return l, nil
}
