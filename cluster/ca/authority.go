// Package ca implements the cluster's certificate authority (CA). It issues, renews and revokes certificates,
// rotates the CA, and distributes CA keys to voters and in-memory secrets to all nodes. A CA is identified by
// its pin, which is the hash of its public key.
package ca

import (
	"context"
	"crypto"
	"crypto/x509"
	"log/slog"
	"net"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/auth"
	"github.com/mqcluster/mqcluster/cluster"
	"github.com/mqcluster/mqcluster/cluster/consensus"
	"github.com/mqcluster/mqcluster/config"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/internal/iolock"
	"github.com/mqcluster/mqcluster/internal/wakeup"
	mtls "github.com/mqcluster/mqcluster/tls"
)

// State is the part of fsm.Store that an Authority reads.
type State interface {
	AlarmOptions() *logpb.AlarmOptions
	AppliedIndex() uint64
	Audit(f func(*logpb.Audit) bool) error
	Cert(serial string) *logpb.Cert
	Certs() []*logpb.Cert
	Connectors() map[string]*logpb.Connector
	EachCert(yield func(*logpb.Cert) bool)
	NameRevoked(name string, notBefore time.Time) bool
	Policy() *auth.Policy
	Revoked(serial string) bool
	Setting(key string) (string, bool)
	Stamp() int64
	Wall(stamp int64) time.Time
}

// Deps are the dependencies of an Authority.
type Deps struct {
	Config    func() *config.Config // returns the current configuration, which a reload may change
	Cluster   *cluster.Cluster
	Consensus *consensus.Consensus
	Store     State
	Identity  *mtls.Identity
	Keyring   *Keyring
	Secrets   *Secrets
	// OnTrustChange is called after the set of trusted CAs has changed.
	OnTrustChange func()
	// CountClients returns how many of this node's clients are connected with a certificate of the issuer.
	CountClients func(issuer *x509.Certificate) int
	// ListenerAt returns the open TLS listener for MQTT with a configured address, or nil.
	ListenerAt func(address string) *mtls.Listener
	// NewServerKeys, if not nil, replaces mtls.NewServerKeys for the node's first keys. It is for tests.
	NewServerKeys func() ([]crypto.Signer, error)
	Logger        *slog.Logger
	Registerer    prometheus.Registerer
}

// Authority is the CA service of one node. It forwards signing and rotation requests to the Raft leader.
type Authority struct {
	cfg           func() *config.Config
	cluster       *cluster.Cluster
	consensus     *consensus.Consensus
	store         State
	identity      *mtls.Identity
	keyring       *Keyring
	secrets       *Secrets
	onTrustChange func()
	countClients  func(issuer *x509.Certificate) int
	listenerAt    func(address string) *mtls.Listener
	newServerKeys func() ([]crypto.Signer, error)
	log           *slog.Logger

	trust        trustCache
	trustWake    chan struct{} // see RecheckTrust
	renewal      renewBackoff
	lastKeyCheck time.Time    // when fetchMissingKey last checked the key files
	rotateMu     iolock.Mutex // serialises changes to the TrustConfig
	secretsMu    sync.Mutex   // serialises RefreshSecrets
	certGauge    *prometheus.GaugeVec
	postdated    atomic.Bool // see HasPostdatedCerts

	orphansRevoked bool // revokeOrphanedCerts has completed; only it uses this field

	unrecorded unrecordedCerts

	listeners    listenerCache
	listenersRPC *cluster.RPC[cluster.None, []listenerTrust]

	keyRPC     *cluster.RPC[keyRequest, keyResponse]
	issueRPC   *cluster.RPC[issueRequest, api.IssuedCert]
	renewRPC   *cluster.RPC[renewRequest, []byte]
	trustRPC   *cluster.RPC[trustRequest, trustStatus]
	rotateRPC  *cluster.RPC[api.CARequest, api.CAResult]
	retireRPC  *cluster.RPC[api.CARequest, api.CAResult]
	sealRPC    *cluster.RPC[sealRequest, []byte]
	secretsRPC *cluster.RPC[cluster.None, []byte]
}

// Open creates the Authority and registers its RPC handlers. It must be called before the mesh is started.
func Open(d Deps) (*Authority, error) {
	a := &Authority{
		cfg: d.Config, cluster: d.Cluster, consensus: d.Consensus, store: d.Store, identity: d.Identity,
		keyring: d.Keyring, secrets: d.Secrets, onTrustChange: d.OnTrustChange, log: d.Logger, certGauge: newCertGauge(),
		countClients: d.CountClients, listenerAt: d.ListenerAt, newServerKeys: d.NewServerKeys, trustWake: make(chan struct{}, 1),
	}
	c := d.Cluster
	a.keyRPC = cluster.Serve(c, "/v1/ca", a.handleKeyRequest).WithSlowTimeout()
	a.issueRPC = cluster.Serve(c, "/v1/issue", a.handleIssue).WithSlowTimeout()
	a.renewRPC = cluster.Serve(c, "/v1/renew", a.handleRenew)
	a.trustRPC = cluster.Serve(c, "/v1/trust", a.handleTrust).WithSlowTimeout()
	a.rotateRPC = cluster.Serve(c, "/v1/rotate", a.handleRotate).WithSlowTimeout()
	a.retireRPC = cluster.Serve(c, "/v1/retire", a.handleRetire).WithSlowTimeout()
	a.listenersRPC = cluster.Serve(c, "/v1/listener-trust", a.handleListeners)
	a.sealRPC = cluster.Serve(c, "/v1/seal", a.handleSeal)
	a.secretsRPC = cluster.Serve(c, "/v1/secrets", func(context.Context, cluster.None) ([]byte, error) { return a.secrets.encode(), nil })
	return a, d.Registerer.Register(a.certGauge)
}

// Run runs the CA's periodic tasks, each on its own goroutine, and blocks until ctx is cancelled.
func (a *Authority) Run(ctx context.Context) {
	var all sync.WaitGroup
	defer all.Wait()
	all.Go(func() { wakeup.OnSignal(ctx, trustPollInterval, a.trustWake, a.applyTrustConfig) })
	for _, task := range []struct {
		every time.Duration
		do    func(context.Context)
	}{
		{time.Second, a.distributeSecrets},
		{voterPollInterval, a.fetchMissingKey},
		{trustPollInterval, a.runLeaderTasks},
		{time.Second, a.renewIfDue},
		{time.Second, a.recordPresentedCerts},
		{time.Minute, a.updateCertGauge},
	} {
		all.Go(func() { wakeup.Every(ctx, task.every, task.do) })
	}
}

// wallTime returns the median of the voters' clocks on the leader, and the local time on other nodes. The
// median keeps one wrong clock from giving certificates a wrong validity period.
func (a *Authority) wallTime() time.Time {
	if r, err := a.consensus.Clock(); err == nil {
		return r.Wall
	}
	return time.Now()
}

// ServerNames returns the sorted host names and IP addresses that a node's certificates must be valid for.
func ServerNames(cfg config.Config) []string {
	names := slices.Clone(cfg.ServerNames)
	if h, err := os.Hostname(); err == nil {
		names = append(names, h)
	}
	hosts := []string{cfg.Mesh.Advertise, cfg.API.Listen}
	for _, l := range cfg.Listeners {
		hosts = append(hosts, l.Address)
	}
	for _, a := range hosts {
		host, _, err := net.SplitHostPort(a)
		if ip := net.ParseIP(host); err == nil && host != "" && (ip == nil || !ip.IsUnspecified()) {
			names = append(names, host)
		}
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// reissuePostdatedCA replaces a CA certificate that is not valid yet because it was created while a clock was
// ahead. Nodes accept such a certificate, but clients reject it. It runs on the leader.
func (a *Authority) reissuePostdatedCA(ctx context.Context) error {
	a.rotateMu.Lock()
	defer a.rotateMu.Unlock()
	rec := a.TrustConfig()
	clock, err := a.consensus.Clock()
	if err != nil || !clock.Known || rec.stage() != api.CASettled {
		return nil // during a rotation, unrenewedClientCerts depends on the new CA's NotBefore
	}
	certs, reissued := rec.certs(), false
	for i, c := range certs {
		if !clock.Wall.Before(c.NotBefore) {
			continue
		}
		ca, err := a.openCA(mtls.PinOf(c))
		if err != nil {
			return err
		}
		if ca, err = ca.Earlier(clock.Wall); err != nil {
			return err
		}
		certs[i], reissued = ca.Certificate(), true
	}
	if !reissued {
		return nil
	}
	rec.Trusted = mtls.MarshalCertificates(certs...)
	if err := a.cluster.Propose(ctx, rec.Command()); err != nil {
		return err
	}
	a.log.Warn("the cluster CA was created while a clock was ahead and has been reissued with a valid certificate: clients that reject the old one need the output of mqcluster cert ca")
	return nil
}

// runLeaderTasks does the leader's periodic CA maintenance, such as finishing a rotation.
func (a *Authority) runLeaderTasks(ctx context.Context) {
	if !a.cluster.IsLeader() {
		return
	}
	if err := a.reissuePostdatedCA(ctx); err != nil {
		a.log.Debug("the CA certificate is still not yet valid", "err", err)
	}
	if err := a.renewCrossCertificate(ctx); err != nil {
		a.log.Debug("failed to renew the cross-certificate; will retry", "err", err)
	}
	if err := a.revokeOrphanedCerts(ctx); err != nil {
		a.log.Debug("the certificates of removed users have not been revoked yet", "err", err)
	}
	if a.TrustConfig().stage() != api.CASwitching {
		return
	}
	if err := a.finishRotation(ctx); err != nil {
		a.log.Debug("the CA rotation has not finished yet", "err", err)
	}
}
