package ca

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"time"

	"github.com/mqcluster/mqcluster/cluster"
	"github.com/mqcluster/mqcluster/internal/fault"
	"github.com/mqcluster/mqcluster/internal/wakeup"
	mtls "github.com/mqcluster/mqcluster/tls"
)

// isVoter reports whether the replicated state lists node as a voter.
func (a *Authority) isVoter(node string) bool {
	return a.cluster.Member(node).GetVoter()
}

const (
	// voterPollInterval is short because a new voter may be the next leader, and then needs the CA keys.
	voterPollInterval = wakeup.BaseInterval
	// keyFetchTimeout limits the transfer of a CA key, which includes decrypting and encrypting it.
	keyFetchTimeout = 20 * time.Second
)

// fetchMissingKey is the periodic task with which a voter fetches a signing CA's key that it lacks. It checks
// the key files at most about once a second.
func (a *Authority) fetchMissingKey(ctx context.Context) {
	if time.Since(a.lastKeyCheck) < time.Second-voterPollInterval/2 || !a.isVoter(a.cluster.Node()) {
		return
	}
	a.lastKeyCheck = time.Now()
	r, held := a.TrustConfig(), a.keyring.pins()
	for _, pin := range []string{r.Nodes, r.Clients} {
		if slices.Contains(held, pin) {
			continue
		}
		if err := a.fetchKey(ctx, pin); err != nil {
			a.log.Debug("failed to fetch a CA key; will retry", "err", err)
		}
		return
	}
}

// fetchKey fetches the key of the CA with this pin from the leader, unless this node has it. A node that was
// elected before it had the key fetches it from the other voters.
func (a *Authority) fetchKey(ctx context.Context, pin string) error {
	if slices.Contains(a.keyring.pins(), pin) {
		return nil
	}
	leader, ok := a.cluster.Leader()
	if !ok {
		return cluster.ErrNoLeader
	}
	if leader != a.cluster.Node() {
		return a.fetchKeyFrom(ctx, leader, pin)
	}
	err := cluster.ErrNoLeader
	for _, node := range a.cluster.OtherNodes() {
		if err != nil && a.isVoter(node) {
			err = a.fetchKeyFrom(ctx, node, pin)
		}
	}
	return err
}

// fetchKeyFrom requests a CA key from node, checks that it matches pin, and saves it in the keyring.
func (a *Authority) fetchKeyFrom(ctx context.Context, node, pin string) error {
	ctx, cancel := context.WithTimeout(ctx, keyFetchTimeout)
	defer cancel()
	out, err := a.keyRPC.CallNode(ctx, node, keyRequest{Pin: pin})
	if err != nil {
		return err
	}
	ca, err := mtls.ParseCA(out.Cert, out.Key)
	if err != nil {
		return err
	}
	if ca.Pin() != pin || ca.ClusterID() != a.identity.ClusterID() {
		return fmt.Errorf("node %s returned the key of a different CA", node)
	}
	if err := a.keyring.Save(ca); err != nil {
		a.log.Warn("failed to save a CA key; will retry", "err", err)
		return err
	}
	a.RecheckTrust() // The key comes with the sender's copy of the CA certificate, which may be outdated.
	return nil
}

// HeldKeys returns the pins (public key hashes) of the trusted CAs, and whether this node has the key files of
// all of them. It decrypts no key, so it is cheap.
func (a *Authority) HeldKeys() (pins []string, all bool) {
	pins, held := a.TrustConfig().pins(), a.keyring.pins()
	return pins, !slices.ContainsFunc(pins, func(pin string) bool { return !slices.Contains(held, pin) })
}

// ExportCAs returns, for a backup with these cluster settings, the trusted CAs with their keys. The CA that
// signs node certificates comes first. During a rotation the other CA follows, because client certificates
// and encrypted secrets may depend on either.
func (a *Authority) ExportCAs(settings map[string]string) ([]*mtls.CA, error) {
	var r TrustConfig
	if json.Unmarshal([]byte(settings[settingCA]), &r) != nil {
		r = a.TrustConfig() // a cluster created by an older version lacks the setting
	}
	others := slices.DeleteFunc(r.pins(), func(pin string) bool { return pin == r.Nodes })
	var all []*mtls.CA
	for _, pin := range append([]string{r.Nodes}, others...) {
		ca, err := a.openCA(pin)
		if err != nil {
			return nil, err
		}
		all = append(all, ca)
	}
	return all, nil
}

// keyRequest asks a peer for the private key of a CA. An empty Pin means the cluster's only CA.
type keyRequest struct {
	// Pin names the CA. A node of release 0.6.0 omits it if the cluster has only one.
	Pin string `json:"pin,omitempty"`
}

type keyResponse struct {
	Cert []byte `json:"cert"`
	Key  []byte `json:"key"`
}

// handleKeyRequest returns a CA's certificate and private key in PEM, but only if the caller is a voter.
func (a *Authority) handleKeyRequest(ctx context.Context, r keyRequest) (keyResponse, error) {
	peer := cluster.Caller(ctx)
	if !a.isVoter(peer) {
		return keyResponse{}, fault.Errorf(fault.Denied, "node %s is not a voter and may not receive the CA key", peer)
	}
	ca, err := a.openCA(r.Pin)
	if err != nil {
		return keyResponse{}, err
	}
	var k keyResponse
	k.Cert, k.Key, err = ca.PEM()
	return k, err
}
