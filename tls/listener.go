package mtls

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/mqcluster/mqcluster/internal/wakeup"
)

// ListenerConfig is the TLS configuration of one client listener. Its certificates may come from any CA.
type ListenerConfig struct {
	// CertFile holds the certificate and its intermediates; if it is empty, the node's identity is used. If
	// KeyFile is empty, the key is in CertFile. KeyPassFile holds the passphrase of an encrypted key.
	CertFile, KeyFile, KeyPassFile string
	// ClientCAFile holds the CAs that verify client certificates; the default is the cluster's CA. If CRLFile is
	// set, it must hold a valid CRL for each of these CAs, except the cluster's.
	ClientCAFile, CRLFile string
	// TrustClusterCA adds the cluster's current CAs to those of ClientCAFile.
	TrustClusterCA bool
	// RequestClientCert asks clients for a certificate, and verifies it if they send one. RequireClientCert also
	// refuses clients that send none.
	RequestClientCert, RequireClientCert bool
	MinVersion                           string   // "1.2" (default) or "1.3"
	Ciphers                              []string // IANA names, TLS 1.2 only; empty: strongCiphers
	// Revoked reports whether the client certificate with this Serial is revoked. It is called on every
	// handshake, including resumed ones, and must not block.
	Revoked func(serial string) bool
	// CheckUnrecorded is given every verified client certificate, and reports whether it is revoked
	// although Revoked does not know it. It may be nil, and must not block.
	CheckUnrecorded func(serial string, leaf *x509.Certificate) (revoked bool)
	// Postdated reports whether the cluster CA has issued client certificates whose NotBefore is still in the
	// future, because a clock was ahead. The listener then accepts those. It may be nil, and must not block.
	Postdated func() bool
	// OnReload is called whenever the files have been loaded and are in use. It may be nil, and must not block.
	OnReload func()
}

// Listener holds the reloadable TLS configuration of one client listener; it opens no socket. It is safe for
// concurrent use, and handshakes take no lock.
type Listener struct {
	cfg      ListenerConfig
	fallback *Identity

	mu         sync.Mutex // serialises rebuildState
	ticketKeys [][32]byte
	state      atomic.Pointer[listenerState]

	rejected atomic.Pointer[error] // only Watch stores it
}

// listenerState is an immutable snapshot of a listener's certificates and TLS configuration, for handshakes.
type listenerState struct {
	files    *listenerFiles
	identity *credentials // the node credentials that config was built from, or nil
	roots    *x509.CertPool
	served   []tls.Certificate // a client gets the first that it can use
	config   *tls.Config
	// lenient is config with all checks of the client certificate left to verifyClient. It is used only while
	// certificates are post-dated, because crypto/tls sends a refused client a more precise alert.
	lenient *tls.Config
}

// OpenListener reads and validates the files in cfg. If CertFile or ClientCAFile is empty, it uses the node
// identity fallback instead, and follows its replacements. Otherwise fallback may be nil.
func OpenListener(cfg ListenerConfig, fallback *Identity) (*Listener, error) {
	if err := cfg.validate(fallback != nil); err != nil {
		return nil, err
	}
	l := &Listener{cfg: cfg, fallback: fallback}
	if err := l.Reload(); err != nil {
		return nil, err
	}
	return l, nil
}

func (cfg ListenerConfig) wantsClientCert() bool {
	return cfg.RequestClientCert || cfg.RequireClientCert
}

// validate checks that the settings are consistent, without reading files. hasIdentity means that the
// node's own certificate and CAs are available as defaults.
func (cfg ListenerConfig) validate(hasIdentity bool) error {
	if _, err := parseMinVersion(cfg.MinVersion); err != nil {
		return err
	}
	suites, err := parseCiphers(cfg.Ciphers)
	switch {
	case err != nil:
		return err
	case len(suites) > 0 && cfg.MinVersion == "1.3":
		return errors.New("ciphers can only be configured for TLS 1.2: remove them, or set the minimum version to 1.2")
	case cfg.CertFile == "" && (cfg.KeyFile != "" || cfg.KeyPassFile != ""):
		return errors.New("a key file is set without a certificate file: set both, or neither to use the node's certificate")
	case cfg.CertFile == "" && !hasIdentity:
		return errors.New("the listener has no certificate: set a certificate and a key file")
	case cfg.ClientCAFile == "" && cfg.wantsClientCert() && !hasIdentity:
		return errors.New("client certificate verification requires a CA file: set one")
	case cfg.CRLFile != "" && cfg.ClientCAFile == "":
		return errors.New("a CRL file requires a client CA file: set one; certificates issued by the cluster CA are revoked without a CRL")
	}
	return nil
}

// Config returns the configuration for tls.Server or tls.NewListener, which may be cloned. Reload,
// SetTicketKeys and changes of the node's identity take effect in it from the next handshake on.
func (l *Listener) Config() *tls.Config {
	return &tls.Config{
		MinVersion: tls.VersionTLS12,
		GetConfigForClient: func(*tls.ClientHelloInfo) (*tls.Config, error) {
			s := l.currentState()
			if l.cfg.Postdated != nil && l.cfg.Postdated() {
				return s.lenient, nil
			}
			return s.config, nil
		},
	}
}

// currentState returns the listener's state, after rebuilding it if the node's identity has been replaced.
func (l *Listener) currentState() *listenerState {
	s := l.state.Load()
	if s.identity == l.nodeCredentials() {
		return s
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.rebuildState(l.state.Load().files)
}

// nodeCredentials returns the node's current certificates and CAs, or nil if there is no fallback identity.
func (l *Listener) nodeCredentials() *credentials {
	if l.fallback == nil {
		return nil
	}
	return l.fallback.current.Load()
}

// Leaf returns the listener's current primary certificate, which most clients get.
func (l *Listener) Leaf() *x509.Certificate {
	return l.currentState().served[0].Leaf
}

// Chain returns Leaf and the other certificates of its file. The caller must not modify them.
func (l *Listener) Chain() []*x509.Certificate {
	if chain := l.currentState().files.chain; chain != nil {
		return chain
	}
	return []*x509.Certificate{l.Leaf()}
}

// FromFile reports whether the listener's certificate comes from a file, which the operator must renew.
func (l *Listener) FromFile() bool { return l.cfg.CertFile != "" }

// SetTicketKeys sets the session ticket keys. The first encrypts new tickets, and all of them decrypt. Nodes
// that share keys can resume each other's sessions. Until the first call, each Config has its own keys, which
// crypto/tls rotates.
func (l *Listener) SetTicketKeys(keys [][32]byte) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.ticketKeys = slices.Clone(keys)
	l.rebuildState(l.state.Load().files)
}

// Reload reads the certificate, key, CA and CRL files again, and blocks while it does. It validates all of
// them first, and keeps the previous ones on any error.
func (l *Listener) Reload() error {
	l.mu.Lock()
	defer l.mu.Unlock()
	raw, err := l.cfg.readFiles()
	if err != nil {
		return err
	}
	files, err := l.cfg.parseFiles(raw)
	if err != nil {
		return err
	}
	l.rebuildState(files)
	if l.cfg.OnReload != nil {
		l.cfg.OnReload()
	}
	return nil
}

// Watch polls the files every interval until ctx ends, and reloads them when their content has changed. It
// calls report with nil after a reload, and with the error after a failure unless that repeats the last one.
// It compares contents because the files are small, and coarse modification times can miss a change.
func (l *Listener) Watch(ctx context.Context, interval time.Duration, report func(error)) {
	var last string
	for range wakeup.Ticks(ctx, interval) {
		changed, err := l.reloadIfChanged()
		text := ""
		if err != nil {
			text = err.Error()
		}
		if report != nil && (changed && err == nil || text != last && err != nil) {
			report(err)
		}
		last = text
		l.rejected.Store(&err)
	}
}

// Rejected returns why Watch could not use the files when it last read them, or "". The listener then still
// serves with the previous ones, but would fail to open after a restart.
func (l *Listener) Rejected() string {
	if err := l.Rejection(); err != nil {
		return err.Error()
	}
	return ""
}

// Rejection is like Rejected, but returns the error.
func (l *Listener) Rejection() error { return *cmp.Or(l.rejected.Load(), new(error)) }

// reloadIfChanged reloads the files if they differ from those in use. Rejected files are retried on every
// call, because they may have been not yet valid, or only partly replaced.
func (l *Listener) reloadIfChanged() (changed bool, err error) {
	raw, err := l.cfg.readFiles()
	if err != nil {
		return false, err
	}
	if raw.sum() == l.state.Load().files.sum {
		return false, nil
	}
	return true, l.Reload()
}

// rebuildState builds the TLS configuration from files, the current node identity and the ticket keys, and
// puts it in use. The caller holds mu.
func (l *Listener) rebuildState(files *listenerFiles) *listenerState {
	s := &listenerState{files: files, identity: l.nodeCredentials(), roots: files.roots}
	s.served = s.identity.withCrossCertificate(files.servedCerts(s.identity))
	// Both were validated by OpenListener.
	version, _ := parseMinVersion(l.cfg.MinVersion)
	suites, _ := parseCiphers(l.cfg.Ciphers)
	if len(suites) == 0 {
		suites = strongCiphers()
	}
	if s.roots == nil && s.identity != nil {
		s.roots = s.identity.roots
	} else if l.cfg.TrustClusterCA && s.identity != nil {
		s.roots = s.roots.Clone()
		for _, ca := range s.identity.cas {
			s.roots.AddCert(ca)
		}
	}
	s.config = &tls.Config{
		MinVersion:       version,
		CipherSuites:     suites,
		GetCertificate:   certificateSelector(s.served),
		VerifyConnection: func(state tls.ConnectionState) error { return l.verifyClient(s, state) },
	}
	switch {
	case l.cfg.RequireClientCert:
		s.config.ClientAuth = tls.RequireAndVerifyClientCert
	case l.cfg.RequestClientCert:
		s.config.ClientAuth = tls.VerifyClientCertIfGiven
	}
	if l.cfg.wantsClientCert() {
		s.config.ClientCAs = s.roots
	}
	if len(l.ticketKeys) > 0 {
		s.config.SetSessionTicketKeys(l.ticketKeys)
	}
	s.lenient = s.config.Clone()
	switch s.config.ClientAuth {
	case tls.RequireAndVerifyClientCert:
		s.lenient.ClientAuth = tls.RequireAnyClientCert
	case tls.VerifyClientCertIfGiven:
		s.lenient.ClientAuth = tls.RequestClientCert
	}
	l.state.Store(s)
	return s
}

// verifiedChains returns the chains from the client's certificate to the roots. A resumed session reuses those
// of its first handshake if they are still trusted, which saves the signature checks. With a CRL they are
// verified again, because it needs all current chains.
func (s *listenerState) verifiedChains(state tls.ConnectionState) ([][]*x509.Certificate, error) {
	known := state.VerifiedChains
	if len(known) > 0 && (!state.DidResume || s.files.crls == nil && isStillTrusted(known[0], s.roots, time.Now())) {
		return known, nil
	}
	return verifyChain(state.PeerCertificates, s.roots, x509.ExtKeyUsageClientAuth)
}

// verifyClient checks the chain, kind and revocation of the client's certificate on every handshake. A resumed
// session is checked like a new one, since it may have begun on another listener or node, or long ago.
func (l *Listener) verifyClient(s *listenerState, state tls.ConnectionState) error {
	if len(state.PeerCertificates) == 0 {
		if l.cfg.RequireClientCert {
			return failHandshake(ErrNoCertificate, "no_certificate", "client sent no certificate: configure it with one from a CA that is trusted here")
		}
		return nil
	}
	chains, err := s.verifiedChains(state)
	if err != nil {
		return err
	}
	leaf := state.PeerCertificates[0]
	e, err := clientEntity(leaf)
	if err != nil {
		return err
	}
	if l.fallback != nil && s.files.roots == nil && e.kind != "" && e.cluster != l.fallback.clusterID {
		return failf(ErrUntrusted, "the certificate of %q belongs to cluster %s: issue one from this cluster", e.name, e.cluster)
	}
	serial := Serial(leaf)
	if l.cfg.CheckUnrecorded != nil && l.cfg.CheckUnrecorded(serial, leaf) || l.cfg.Revoked != nil && l.cfg.Revoked(serial) {
		return failHandshake(ErrRevoked, "revoked", "the certificate of %s (serial %s) was revoked: "+
			"if this device was replaced or retired, switch it off; otherwise issue a new certificate with mqcluster cert issue", displayName(leaf), serial)
	}
	if s.files.crls != nil && s.isClusterCA(chains[0][len(chains[0])-1]) && !s.files.crls.isListed(leaf) {
		return nil // The cluster's CA publishes no CRL.
	}
	return s.files.crls.check(chains, time.Now())
}

func (s *listenerState) isClusterCA(c *x509.Certificate) bool {
	return s.identity != nil && slices.ContainsFunc(s.identity.cas, func(ca *x509.Certificate) bool { return samePublicKey(ca.PublicKey, c.PublicKey) })
}
