package sessionimport

import (
	"context"
	"crypto/sha256"
	"errors"
	"slices"
	"sync/atomic"
	"time"

	"github.com/mqcluster/mqcluster/broker"
	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/internal/backoff"
	"github.com/mqcluster/mqcluster/mqtt/client"
	"github.com/mqcluster/mqcluster/mqtt/codec"
)

const (
	loginTimeout   = 20 * time.Second
	keepAlive      = 20 * time.Second
	receiveMaximum = 256
	minRetryDelay  = time.Second
	maxRetryDelay  = 30 * time.Second
)

// job is the session import for one connection of a client. It holds the password while it runs.
type job struct {
	broker.Arrival
	t               *Importer
	credentialsHash [sha256.Size]byte

	// loginDone fires after the first login to the old broker, and queueDone when the queue has been imported
	// or cannot be fetched for now.
	loginDone, queueDone *event
	// found and absent say whether the old broker had a session. Both are false until it has responded.
	found, absent atomic.Bool
	claimed       chan *fsm.Claimed

	epoch      uint64 // identifies the client's connection here; 0 until it has its session
	finished   bool   // Nothing that could be fetched remains on the old broker.
	subscribed bool   // The session here had subscriptions when the client acquired it.
}

// errInterrupted marks the failure of a connection that had resumed the session on the old broker.
var errInterrupted = errors.New("the session import was interrupted")

func isPermanentRefusal(err error) bool {
	return client.IsDenied(err) || errors.Is(err, client.Reason(codec.ReasonClientIDNotValid))
}

// run retries the import with backoff until it is done or the client disconnects from this node.
func (j *job) run(ctx context.Context) {
	retry := backoff.Policy{First: minRetryDelay, Max: maxRetryDelay}
	for n := 0; ; n++ {
		err := j.tryImport(ctx)
		j.loginDone.fire()
		j.queueDone.fire()
		if err == nil {
			return
		}
		j.t.Logger.Debug("retrying the import of a session from the old broker", "client", j.Client, "err", err)
		// The client may have switched back to the old broker. A dead connection here must not take its session
		// away again, so wait for a packet from the client first.
		for heard := j.Conn.LastActivity(); ; {
			if !j.sleep(ctx, retry.Delay(n)) {
				return
			}
			if !errors.Is(err, errInterrupted) || j.Conn.LastActivity() != heard {
				break
			}
		}
	}
}

// unfinishedEpoch returns the epoch (ID) of the client's connection if its queue was left behind, or 0.
func (j *job) unfinishedEpoch() uint64 {
	if j.finished || j.CleanStart {
		return 0
	}
	select {
	case cl := <-j.claimed:
		return uint64(cl.Epoch)
	default:
		return j.epoch
	}
}

// sleep waits for d and returns true, or returns false once the client disconnects or ctx ends.
func (j *job) sleep(ctx context.Context, d time.Duration) bool {
	select {
	case <-time.After(d):
		return true
	case <-j.Conn.Done():
	case <-ctx.Done():
	}
	return false
}

// tryImport logs in to the old broker and drains the client's session there. It returns an error only if
// another attempt should be made for this connection.
func (j *job) tryImport(ctx context.Context) error {
	select {
	case j.t.connSlots <- struct{}{}:
		defer func() { <-j.t.connSlots }()
	case <-j.Conn.Done():
		return nil
	case <-ctx.Done():
		return nil
	}
	old := j.t.OldBroker()
	if old == nil {
		return nil
	}
	login, cancel := context.WithTimeout(ctx, loginTimeout)
	defer cancel()
	v, err := client.Login(login, old.Dial, client.ConnectOptions{
		ClientID: j.Client, User: j.Username, Password: j.Password, Clean: j.CleanStart, KeepAlive: keepAlive, ReceiveMaximum: receiveMaximum,
	})
	if j.finished = j.t.recordLogin(j, err); j.finished {
		return nil
	}
	if err != nil {
		return err
	}
	defer v.Close()
	defer context.AfterFunc(ctx, func() { _ = v.Close() })()
	if !v.SessionPresent {
		j.finished = true
		j.absent.Store(true)
		j.loginDone.fire()
		return v.EndSession(login)
	}
	j.found.Store(true)
	j.loginDone.fire()
	if !j.awaitClaim(ctx) {
		_ = v.DisconnectAndWait(true) // The session is kept even if this fails.
		return nil
	}
	if err := (&drainer{job: j, old: v, maxMessage: old.MaxMessageSize, isTest: old.IsTestTopic, unreleased: map[uint16]bool{}}).run(ctx); err != nil {
		return errors.Join(errInterrupted, err)
	}
	return nil
}

// awaitClaim blocks until the client has acquired its session here. It returns false if it never does.
func (j *job) awaitClaim(ctx context.Context) bool {
	if j.epoch != 0 {
		return true
	}
	select {
	case cl := <-j.claimed:
		j.epoch, j.subscribed = uint64(cl.Epoch), slices.ContainsFunc(cl.Subscriptions, isClientSubscription)
		return true
	case <-j.Conn.Done():
	case <-ctx.Done():
	}
	return false
}
