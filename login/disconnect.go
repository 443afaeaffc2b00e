package login

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/mqcluster/mqcluster/auth"
	"github.com/mqcluster/mqcluster/broker"
	"github.com/mqcluster/mqcluster/cluster"
	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/internal/wakeup"
	"github.com/mqcluster/mqcluster/mqtt/codec"
)

// PolicyChanged schedules an access check of all connections after users, bans or CRLs changed. It does not block.
func (a *Authenticator) PolicyChanged() { wakeup.Signal(a.sweepNeeded) }

// TrustedCAsChanged schedules an access check that also verifies each certificate against the trusted CAs.
func (a *Authenticator) TrustedCAsChanged() {
	a.caChanged.Store(true)
	a.PolicyChanged()
}

// sweepLoop disconnects the clients that have lost their access after each call of PolicyChanged. The broker
// itself refreshes the permissions of the others.
func (a *Authenticator) sweepLoop() {
	for {
		select {
		case <-a.ctx.Done():
			return
		case <-a.sweepNeeded:
		}
		a.disconnectRevoked()
	}
}

// DisconnectExpired is a periodic task that disconnects clients whose user, certificate or JWT has expired.
func (a *Authenticator) DisconnectExpired(context.Context) {
	a.sweepMu.Lock()
	defer a.sweepMu.Unlock()
	for _, lost := range a.conns.sweepExpired(a.accessState) {
		a.disconnect(lost)
	}
}

// disconnectRevoked checks all connections and closes those that have lost their access.
func (a *Authenticator) disconnectRevoked() {
	a.sweepMu.Lock()
	defer a.sweepMu.Unlock()
	for _, lost := range a.conns.sweep(func() accessState {
		f := a.accessState()
		if a.caChanged.Swap(false) {
			f.isTrusted = a.isTrusted
		}
		return f
	}) {
		a.disconnect(lost)
	}
}

func (a *Authenticator) disconnect(l revokedConn) {
	a.log.Info("disconnecting a client that no longer has access", "client", l.client, "user", l.user, "why", l.why)
	if !a.kick(l.client, l.remote, kickReason(l.why)) {
		_ = l.conn.Close() // it has no session yet, so no DISCONNECT can be sent
	}
}

// kickReason maps the error of an access check to an MQTT reason code and a disconnect reason.
func kickReason(why error) broker.KickReason {
	e := broker.KickReason{Code: codec.ReasonNotAuthorized, Reason: fsm.ReasonAccessRevoked, Detail: why.Error()}
	switch {
	case errors.Is(why, auth.ErrBanned):
		e.Reason = fsm.ReasonBanned
	case errors.Is(why, errTokenExpired):
		e.Code, e.Reason = codec.ReasonMaximumConnectTime, fsm.ReasonAccessExpired
	case errors.Is(why, errCertExpired), errors.Is(why, errLoginExpired), errors.Is(why, auth.ErrExpired):
		e.Reason = fsm.ReasonAccessExpired
	}
	return e
}

// serveEnforce is the RPC handler that returns once this node has closed the connections that lost access.
func (a *Authenticator) serveEnforce(context.Context, cluster.None) (cluster.None, error) {
	a.disconnectRevoked()
	return cluster.None{}, nil
}

// AwaitEnforced waits until the members that have applied a change have closed the connections it forbids. It
// returns lagging, the members that have not applied it, plus those that did not confirm in time.
func (a *Authenticator) AwaitEnforced(ctx context.Context, lagging []string) []string {
	ctx, cancel := context.WithTimeout(ctx, enforceTimeout)
	defer cancel()
	a.disconnectRevoked()
	var mu sync.Mutex
	var wg sync.WaitGroup
	behind := slices.Clone(lagging)
	for _, m := range a.store.Members() {
		// A member that is down holds no lease and serves no clients.
		if m.Node == a.cluster.Node() || m.Incarnation == 0 || slices.Contains(lagging, m.Node) {
			continue
		}
		wg.Go(func() {
			if _, err := a.enforceRPC.CallNode(ctx, m.Node, cluster.None{}); err == nil {
				return
			}
			mu.Lock()
			defer mu.Unlock()
			behind = append(behind, m.Node)
		})
	}
	wg.Wait()
	slices.Sort(behind)
	return behind
}

// enforceTimeout is how long AwaitEnforced waits for the members to close connections.
const enforceTimeout = 2 * time.Second
