package ca

import (
	"bytes"
	"context"
	"crypto/x509"
	"encoding/json"
	"errors"
	"slices"
	"time"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/cluster"
	"github.com/mqcluster/mqcluster/config"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/internal/fault"
	"github.com/mqcluster/mqcluster/internal/wakeup"
	mtls "github.com/mqcluster/mqcluster/tls"
)

// A CA rotation has three stages, which follow from the replicated TrustConfig:
//
//  1. Overlap: every node trusts both CAs, and the new one signs client certificates. Nodes and listeners
//     keep certificates of the old CA, because clients trust no other yet. The operator distributes both
//     CA certificates and renews the client certificates. With a cross-certificate, either CA alone is enough.
//  2. Switching: nodes automatically get certificates from the new CA.
//  3. Settled: the old CA is no longer trusted, and its key is deleted.
//
// mqcluster ca rotate starts the first stage, and ca retire runs the other two. The Raft log contains the CA
// certificates, but never their keys.

// settingCA is the internal cluster setting that stores the TrustConfig as JSON.
const settingCA = "cluster.ca"

// TrustConfig is the replicated list of trusted CAs, and says by pin (public key hash) which CA signs what.
type TrustConfig struct {
	// Trusted is the PEM that clients are given. Some read only the first certificate, so that one must verify
	// the nodes: it is the new CA if there is a cross-certificate, and otherwise the old one.
	Trusted []byte `json:"trusted"`
	Nodes   string `json:"nodes"`   // pin of the CA that signs node and listener certificates
	Clients string `json:"clients"` // pin of the CA that signs client certificates
	// Abandon lets a rotation finish without the nodes that do not respond.
	Abandon bool `json:"abandon,omitempty"`
	// Cross is the old CA's cross-certificate from the new one, in PEM. It stays after the rotation, for
	// listeners whose cert_file has not been renewed yet.
	Cross []byte `json:"cross,omitempty"`

	parsedTrusted, parsedCross parsedPEM // set by trustCache, and ignored once Trusted or Cross has changed
}

// NewTrustConfig returns the TrustConfig of a cluster that has a single CA.
func NewTrustConfig(ca *mtls.CA) TrustConfig {
	return TrustConfig{Trusted: ca.CertPEM(), Nodes: ca.Pin(), Clients: ca.Pin()}
}

// Command returns the Raft log command that stores r.
func (r TrustConfig) Command() *logpb.Item {
	text, _ := json.Marshal(r) // Strings and bytes always encode.
	return &logpb.Item{Kind: &logpb.Item_SettingPut{SettingPut: &logpb.SettingPut{Key: settingCA, Value: string(text)}}}
}

// stage returns the stage of the CA rotation, which is api.CASettled if none is in progress.
func (r TrustConfig) stage() string {
	switch {
	case len(r.certs()) < 2:
		return api.CASettled
	case r.Nodes == r.Clients:
		return api.CASwitching
	}
	return api.CAOverlap
}

// certs returns the certificates in Trusted, which this package wrote or the node's identity has validated.
func (r TrustConfig) certs() []*x509.Certificate { return r.parsedTrusted.certsIn(r.Trusted) }

// pins returns the public key hashes of the trusted CAs.
func (r TrustConfig) pins() (out []string) {
	for _, c := range r.certs() {
		out = append(out, mtls.PinOf(c))
	}
	return out
}

// withOnly returns a TrustConfig in which the trusted CA with this pin is the only one, and signs everything.
func (r TrustConfig) withOnly(pin string) (TrustConfig, error) {
	for _, c := range r.certs() {
		if mtls.PinOf(c) == pin {
			return TrustConfig{Trusted: mtls.MarshalCertificates(c), Nodes: pin, Clients: pin, Cross: r.Cross}, nil
		}
	}
	return r, errors.New("the list of trusted CAs does not include the signing CA")
}

// TrustConfig returns the replicated CA configuration. A cluster created by an older version has none stored
// and a single CA, so it is then derived from this node's own certificate.
func (a *Authority) TrustConfig() TrustConfig {
	text, _ := a.store.Setting(settingCA)
	if r, ok := a.trust.decode(text); ok {
		return r
	}
	pin := a.identity.Pin()
	return TrustConfig{Trusted: a.identity.Material().CA, Nodes: pin, Clients: pin}
}

// RecheckTrust tells the Authority that the TrustConfig or the keyring may have changed. It does not block.
func (a *Authority) RecheckTrust() { wakeup.Signal(a.trustWake) }

// applyTrustConfig updates this node's trusted CAs, own certificates and CA keys to match the TrustConfig. It returns
// how long that remains true without a call of RecheckTrust, or 0 if something is left to do.
func (a *Authority) applyTrustConfig(ctx context.Context) (idle time.Duration) {
	r := a.TrustConfig()
	cross := r.crossCertificate(time.Now())
	a.identity.SetCrossCertificate(cross)
	if !isSamePEM(r.Trusted, a.identity.Material().CA) {
		if err := a.identity.Replace(nil, nil, r.Trusted); err != nil {
			a.log.Warn("failed to load the cluster's current trusted CAs; will retry", "err", err)
			return 0
		}
		a.log.Info("the CAs that this node trusts have changed", "authorities", len(a.identity.CAs()))
		a.onTrustChange()
	}
	if err := a.switchToCA(ctx, r.Nodes); err != nil {
		a.log.Debug("failed to issue certificates from the current signing CA; will retry", "err", err)
	}
	// Until the node is up, its state can be older than its keys, or empty during a rebuild.
	if a.consensus.Incarnation() == 0 {
		return 0
	}
	if err := errors.Join(a.keyring.updateCerts(a.identity.CAs()), a.keyring.removeAllExcept(r.pins())); err != nil {
		a.log.Warn("the CA keys on this disk do not match the cluster's CAs; will retry", "err", err)
		return 0
	}
	if _, signer := a.identity.Server(); signer != r.Nodes || a.identity.Pin() != r.Nodes {
		return 0
	}
	if cross != nil {
		return min(trustRecheckInterval, time.Until(cross.NotAfter))
	}
	return trustRecheckInterval
}

// trustRequest asks a node for its trustStatus. If Fetch is set, a voter first fetches the key of the CA with
// that pin from the leader.
type trustRequest struct {
	Fetch string `json:"fetch,omitempty"`
}

// trustStatus is one node's progress in a CA rotation. CAs are named by pin (public key hash).
type trustStatus struct {
	Trusted        []string  `json:"trusted"`
	Signer         string    `json:"signer"` // the CA that signed its mesh certificate, which expires at Until
	Until          time.Time `json:"until"`
	Held           []string  `json:"held"` // the CAs whose keys it has; Sealed is set if those are encrypted
	Sealed         bool      `json:"sealed"`
	OldConnections int       `json:"old_connections,omitempty"` // see api.CANode
	OtherCAs       bool      `json:"other_cas,omitempty"`       // one of its listeners has a client_ca_file
	// Its listeners verify client certificates, but none of them trusts the cluster's CA.
	RefusesOwn bool `json:"refuses_own,omitempty"`
}

// handleTrust returns this node's trustStatus. Only the leader may request that it fetch a CA key first.
func (a *Authority) handleTrust(ctx context.Context, r trustRequest) (trustStatus, error) {
	peer := cluster.Caller(ctx)
	if leader, ok := a.cluster.Leader(); r.Fetch != "" && (!ok || leader != peer) {
		return trustStatus{}, fault.Errorf(fault.Denied, "node %s is not the leader and may not distribute a CA key", peer)
	}
	if r.Fetch != "" && a.isVoter(a.cluster.Node()) {
		if err := a.fetchKey(ctx, r.Fetch); err != nil {
			return trustStatus{}, err
		}
	}
	t := trustStatus{Signer: a.identity.Pin(), Until: a.identity.NotAfter(), Held: a.keyring.pins(), Sealed: a.keyring.IsEncrypted()}
	t.OtherCAs = slices.ContainsFunc(a.cfg().Listeners, func(l config.Listener) bool { return l.TLS.ClientCAFile != "" })
	rec := a.TrustConfig()
	t.RefusesOwn = a.refusesOwnCerts(rec)
	for _, ca := range a.identity.CAs() {
		t.Trusted = append(t.Trusted, mtls.PinOf(ca))
		if rec.stage() != api.CASettled && mtls.PinOf(ca) != rec.Clients {
			t.OldConnections += a.countClients(ca)
		}
	}
	return t, nil
}

// TrustsOtherCAs reports whether a listener has its own client CAs, on any node that is up and can tell.
func (a *Authority) TrustsOtherCAs(ctx context.Context) bool {
	ctx, cancel := context.WithTimeout(ctx, trustCallTimeout)
	defer cancel()
	all := a.trustRPC.CallAllUp(ctx, trustRequest{})
	return slices.ContainsFunc(all, func(s cluster.Response[trustStatus]) bool { return s.Out.OtherCAs })
}

type trustStatuses = []cluster.Response[trustStatus]

// queryTrust collects every member's trustStatus. If fetch is a CA's pin, voters first fetch that key.
func (a *Authority) queryTrust(ctx context.Context, fetch string) trustStatuses {
	timeout := trustCallTimeout
	if fetch != "" {
		timeout = keyFetchTimeout
	}
	return a.trustRPC.CallAllWithin(ctx, timeout, trustRequest{Fetch: fetch})
}

// checkAllResponded returns an error that names the first member whose failed call blocks a CA rotation.
func checkAllResponded(all trustStatuses) error {
	for _, s := range all {
		switch {
		case s.Err == nil:
		case !errors.Is(s.Err, cluster.ErrNoResponse):
			return fault.Errorf(fault.Conflict, "node %s cannot take part (%w): fix that first", s.Node, s.Err)
		default:
			return fault.Errorf(fault.Conflict, "node %s is not responding and would be left with only a retired CA: bring it back online, remove it with mqcluster leave %s, or continue without it with --force", s.Node, s.Node)
		}
	}
	return nil
}

// handleRotate starts a rotation on the leader: it creates a CA, distributes its key to the voters, and makes
// every node trust it as well as the old one. It changes nothing if a rotation is in progress.
func (a *Authority) handleRotate(ctx context.Context, r api.CARequest) (api.CAResult, error) {
	a.rotateMu.Lock()
	defer a.rotateMu.Unlock()
	algorithm, err := ParseKeyAlgorithm(r.Algorithm)
	if err != nil {
		return api.CAResult{}, err
	}
	rec := a.TrustConfig()
	if rec.stage() != api.CASettled {
		return api.CAResult{Change: api.Change{NotApplied: []string{}}, Already: true, Stage: rec.stage()}, nil
	}
	if err := checkAllResponded(a.queryTrust(ctx, "")); err != nil && !r.Force {
		return api.CAResult{}, err
	}
	next, err := mtls.NextCA(a.identity.ClusterID(), algorithm, a.wallTime())
	if err != nil {
		return api.CAResult{}, err
	}
	if next, err = rec.addCA(next, !r.NoCrossSign, a.wallTime()); err != nil {
		return api.CAResult{}, err
	}
	if err := a.keyring.Save(next); err != nil {
		return api.CAResult{}, err
	}
	// The voters get the key before it is needed, because the next leader must be able to sign.
	if err := a.checkKeyQuorum(a.queryTrust(ctx, next.Pin()), next.Pin(), r.Force); err != nil {
		return api.CAResult{}, err
	}
	out, err := a.commitTrust(ctx, rec, func(a trustStatus) bool { return slices.Contains(a.Trusted, next.Pin()) })
	if err == nil {
		a.log.Info("the cluster has a second CA: both are trusted until mqcluster ca retire", "authority", next.Certificate().Subject.CommonName)
	}
	return out, err
}

// checkKeyQuorum returns an error unless all voters, or with force a majority, hold the key of this CA.
func (a *Authority) checkKeyQuorum(all trustStatuses, pin string, force bool) error {
	voters, have := 0, 0
	var lacks cluster.Response[trustStatus]
	for _, s := range all {
		if !a.isVoter(s.Node) {
			continue
		}
		voters++
		if slices.Contains(s.Out.Held, pin) {
			have++
		} else {
			lacks = s
		}
	}
	if have == voters || force && have > voters/2 {
		return nil
	}
	if lacks.Err != nil {
		return fault.Errorf(fault.Unavailable, "voter %s did not accept the key of the new CA (%w): check its server log, and run this command again", lacks.Node, lacks.Err)
	}
	return fault.Errorf(fault.Unavailable, "voter %s did not accept the key of the new CA: check its server log, and run this command again", lacks.Node)
}

// commitTrust proposes rec, applies it locally, and waits with awaitTrust for the other members.
func (a *Authority) commitTrust(ctx context.Context, rec TrustConfig, done func(trustStatus) bool) (api.CAResult, error) {
	res, err := a.cluster.ProposeResult(ctx, rec.Command())
	if err != nil {
		return api.CAResult{}, err
	}
	a.applyTrustConfig(ctx)
	out := api.CAResult{Change: api.Change{Index: res.Pos.Index()}, Stage: rec.stage(), CrossSigned: rec.isCrossSigned()}
	out.NotApplied = a.awaitTrust(ctx, done)
	return out, nil
}

// The timeouts for one member's trustStatus, and for all members to apply a new TrustConfig.
const (
	trustCallTimeout = 3 * time.Second
	trustWaitTimeout = 10 * time.Second
)

// trustPollInterval is how often a node tries to apply a changed TrustConfig, and the leader runs its CA tasks.
const trustPollInterval = time.Second

// trustRecheckInterval is how often a node applies an unchanged TrustConfig, for what has no event: the key of an
// abandoned rotation times out, the wall clock is set, or somebody changes the key files.
const trustRecheckInterval = time.Minute

// awaitTrust polls until done is true for every member's trustStatus, and returns the members for which it is
// not. It gives up after trustWaitTimeout, and does not wait for members that are recorded as down.
func (a *Authority) awaitTrust(ctx context.Context, done func(trustStatus) bool) (missing []string) {
	ctx, cancel := context.WithTimeout(ctx, trustWaitTimeout)
	defer cancel()
	_ = cluster.Await(ctx, trustPollInterval/5, func() bool {
		missing = []string{}
		for _, s := range a.queryTrust(ctx, "") {
			if s.Err != nil || !done(s.Out) {
				missing = append(missing, s.Node)
			}
		}
		return !slices.ContainsFunc(missing, func(node string) bool { return a.cluster.Member(node).GetIncarnation() != 0 })
	})
	return missing
}

// handleRetire ends a rotation on the leader: nodes switch to the new CA, and then the old one is distrusted.
func (a *Authority) handleRetire(ctx context.Context, r api.CARequest) (api.CAResult, error) {
	a.rotateMu.Lock()
	rec := a.TrustConfig()
	if rec.stage() == api.CASettled {
		a.rotateMu.Unlock()
		return api.CAResult{Change: api.Change{NotApplied: []string{}}, Already: true, Stage: api.CASettled}, nil
	}
	err := a.beginSwitch(ctx, rec, r)
	a.rotateMu.Unlock()
	if err != nil {
		return api.CAResult{}, err
	}
	next := a.TrustConfig().Clients
	missing := a.awaitTrust(ctx, func(a trustStatus) bool { return a.Signer == next })
	if err := a.finishRotation(ctx); err != nil {
		return api.CAResult{}, err
	}
	out := api.CAResult{Stage: a.TrustConfig().stage()}
	out.Index, out.NotApplied = a.store.AppliedIndex(), missing
	if out.Stage == api.CASettled {
		out.NotApplied = a.awaitTrust(ctx, func(a trustStatus) bool { return len(a.Trusted) == 1 && a.Trusted[0] == next })
	}
	return out, nil
}

// beginSwitch proposes the rotation stage in which nodes get certificates from the new CA. Unless r.Force is
// set, it fails if retiring the old CA would lock out a member or a client. The caller holds rotateMu.
func (a *Authority) beginSwitch(ctx context.Context, rec TrustConfig, r api.CARequest) error {
	if !r.Force {
		all := a.queryTrust(ctx, "")
		if err := checkAllResponded(all); err != nil {
			return err
		}
		if old := a.unrenewedClientCerts(rec); len(old) > 0 {
			return fault.Errorf(fault.Conflict, "%d client certificates from the CA being retired are still valid (the first belongs to %q): renew them with mqcluster cert renew, revoke them, or invalidate them all with --force", len(old), old[0].Subject)
		}
		for _, s := range all {
			if n := s.Out.OldConnections; n > 0 {
				return fault.Errorf(fault.Conflict, "%d clients on node %s are connected with a certificate of the CA being retired: "+
					"install their renewed certificates and reconnect them, or disconnect them with --force", n, s.Node)
			}
		}
	}
	if rec.Nodes == rec.Clients && (rec.Abandon || !r.Force) {
		return nil // the switch has already begun
	}
	rec.Nodes, rec.Abandon = rec.Clients, r.Force
	if err := a.cluster.Propose(ctx, rec.Command()); err != nil {
		return err
	}
	a.applyTrustConfig(ctx)
	return nil
}

// finishRotation re-encrypts the connector secrets and stops trusting the old CA, once every member has a
// certificate from the new one. Until then it does nothing. The leader calls it periodically.
func (a *Authority) finishRotation(ctx context.Context) error {
	a.rotateMu.Lock()
	defer a.rotateMu.Unlock()
	rec := a.TrustConfig()
	if rec.stage() != api.CASwitching {
		return nil
	}
	for _, s := range a.queryTrust(ctx, "") {
		if s.Err != nil && rec.Abandon {
			a.log.Warn("an unreachable node was left out of the CA rotation: it must rejoin the cluster", "member", s.Node)
			continue
		}
		if s.Err != nil || s.Out.Signer != rec.Nodes {
			return nil
		}
	}
	if err := errors.Join(a.resealConnectors(ctx), a.resealAlarmWebhook(ctx)); err != nil {
		return err
	}
	rec, err := rec.withOnly(rec.Nodes)
	if err != nil {
		return err
	}
	if err := a.cluster.Propose(ctx, rec.Command()); err != nil {
		return err
	}
	a.log.Info("the old CA is no longer trusted")
	a.applyTrustConfig(ctx)
	return nil
}

// unrenewedClientCerts returns the valid client certificates that predate the new CA of a rotation, and whose
// subject has received no certificate since.
func (a *Authority) unrenewedClientCerts(rec TrustConfig) (out []*logpb.Cert) {
	var since int64
	for _, c := range rec.certs() {
		if mtls.PinOf(c) == rec.Clients {
			since = c.NotBefore.Unix()
		}
	}
	now := time.Now().Unix()
	renewed := map[string]bool{}
	for _, c := range a.store.Certs() {
		switch {
		case c.Kind != KindClient || c.Revoked || c.NotAfter <= now:
		case c.NotBefore > since && c.NotBefore <= now: // a postdated one may be from either CA
			renewed[c.Subject] = true
		default:
			out = append(out, c)
		}
	}
	return slices.DeleteFunc(out, func(c *logpb.Cert) bool { return renewed[c.Subject] })
}

// CAStatus returns the trusted CAs, the rotation stage, each node's progress and the unrenewed clients.
func (a *Authority) CAStatus(ctx context.Context) (api.CAStatus, error) {
	rec := a.TrustConfig()
	out := api.CAStatus{Stage: rec.stage(), CrossSigned: rec.isCrossSigned(), OldClients: []api.Cert{}}
	certs := rec.certs()
	if out.CrossSigned {
		slices.Reverse(certs) // the oldest first
	}
	for _, c := range certs {
		pin, s := mtls.PinOf(c), mtls.Summarize(c)
		out.CAs = append(out.CAs, api.CAInfo{
			Subject: c.Subject.CommonName, Pin: pin, SHA256: s.SHA256, NotBefore: c.NotBefore, NotAfter: c.NotAfter,
			SignsNodes: pin == rec.Nodes, SignsClients: pin == rec.Clients,
		})
	}
	for _, s := range a.queryTrust(ctx, "") {
		node := api.CANode{Node: s.Node, Trusted: s.Out.Trusted, Signer: s.Out.Signer, Holds: s.Out.Held, Sealed: s.Out.Sealed, NotAfter: s.Out.Until}
		node.OldConnections = s.Out.OldConnections
		if s.Err != nil {
			node.Error = s.Err.Error()
		}
		out.Nodes = append(out.Nodes, node)
	}
	if out.Stage != api.CASettled {
		for _, c := range a.unrenewedClientCerts(rec) {
			out.OldClients = append(out.OldClients, ToAPICert(c))
		}
	}
	return out, nil
}

// RotateCA asks the leader to create a new CA, which is trusted alongside the old one until RetireCA.
func (a *Authority) RotateCA(ctx context.Context, r api.CARequest) (api.CAResult, error) {
	return a.rotateRPC.CallLeader(ctx, r)
}

// RetireCA asks the leader to finish a rotation, after which the old CA is no longer trusted.
func (a *Authority) RetireCA(ctx context.Context, r api.CARequest) (api.CAResult, error) {
	return a.retireRPC.CallLeader(ctx, r)
}

func isSamePEM(a, b []byte) bool { return bytes.Equal(bytes.TrimSpace(a), bytes.TrimSpace(b)) }
