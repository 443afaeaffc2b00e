// Package sessionimport imports a client's session from the old broker during a live migration. When the client
// logs in here, the node logs in there with the same client ID and credentials. That closes any connection
// that the client has left open, and fetches its queue.
//
// Nothing records which clients have migrated. The session on the old broker is ended last, so the node that
// gets the client's next login repeats an interrupted import.
package sessionimport

import (
	"context"
	"crypto/sha256"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"time"

	"github.com/mqcluster/mqcluster/broker"
	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/mqtt/client"
	"github.com/mqcluster/mqcluster/mqtt/session"
)

const (
	// PollInterval is how often an import checks for progress.
	PollInterval = 200 * time.Millisecond
	// connackTimeout is how long a CONNACK waits for each of the old broker's login, the bridge and the queue.
	// Anything that takes longer continues in the background.
	connackTimeout = 2 * time.Second
	// downPeriod is how long after a failure of the old broker logins do not wait for it.
	downPeriod = 10 * time.Second
	// refusalRetryDelay keeps a directory behind the old broker from locking an account after failed logins.
	refusalRetryDelay = 10 * time.Minute
	maxRefusals       = 1 << 16
	// maxConns limits this node's connections to the old broker.
	maxConns = 512
)

// OldBroker describes the broker that clients are migrating from.
type OldBroker struct {
	Dial client.Dialer
	// Version changes when the migration is started again.
	Version uint64
	// The bridge's own session, recognised by user or client ID, is never imported.
	BridgeUser, BridgeClientID string
	// MaxMessageSize is the size in bytes of the largest PUBLISH that may be stored here.
	MaxMessageSize int
	// IsTestTopic recognises the migration's test messages, which clients must not receive.
	IsTestTopic func(topic []byte) bool
}

// Cluster is the cluster that sessions are imported into.
type Cluster interface {
	// Session returns the client's session, or nil.
	Session(client string) *logpb.Session
	// PredatesMigration reports whether s, which may be nil, is older than a migration that is not the first.
	PredatesMigration(s *logpb.Session) bool
	// Deposit adds messages to a session's queue, and blocks until they are durable.
	Deposit(context.Context, *logpb.SessionPut) error
	// AwaitForwarded blocks until the old broker has acknowledged all that was published here so far.
	AwaitForwarded(context.Context) error
}

// Deps holds the dependencies of an Importer.
type Deps struct {
	Cluster Cluster
	// OldBroker returns nil if no sessions are to be imported.
	OldBroker func() *OldBroker
	// Flush waits until what the old broker has published so far has arrived here.
	Flush  func(context.Context)
	Logger *slog.Logger
}

// Importer imports the sessions of the clients that log in to this node from the old broker.
type Importer struct {
	Deps
	connSlots chan struct{} // a semaphore for connections to the old broker

	mu         sync.Mutex
	jobs       map[*job]struct{}
	refusals   map[[sha256.Size]byte]time.Time
	unfinished map[string]uint64 // by client ID, the epoch of a connection that left its queue behind
	failedAt   time.Time         // when the old broker last failed to respond; zero after a response
	warnedAt   time.Time

	ctx    context.Context //nolint:containedctx // it ends with Close
	cancel context.CancelFunc
	wg     sync.WaitGroup
}

// New returns an Importer, which must be closed.
func New(d Deps) *Importer {
	t := &Importer{Deps: d, connSlots: make(chan struct{}, maxConns), jobs: map[*job]struct{}{}}
	t.refusals, t.unfinished = map[[sha256.Size]byte]time.Time{}, map[string]uint64{}
	t.ctx, t.cancel = context.WithCancel(context.Background())
	return t
}

// Close interrupts all imports and waits for them. Their sessions stay on the old broker.
func (t *Importer) Close() {
	t.mu.Lock()
	t.cancel()
	t.mu.Unlock()
	t.wg.Wait()
}

// Draining returns the client IDs that may still have a queue at the old broker.
func (t *Importer) Draining() (clients []string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for j := range t.jobs {
		if !j.CleanStart {
			clients = append(clients, j.Client)
		}
	}
	for client, epoch := range t.unfinished {
		if t.Cluster.Session(client).GetEpoch() == epoch {
			clients = append(clients, client)
		} else {
			delete(t.unfinished, client) // A later login has taken over the import.
		}
	}
	return clients
}

// Arrive starts the import for a client that is logging in. Call present once the client has acquired its
// session here, to get the Session Present flag. Both may block for a few seconds.
func (t *Importer) Arrive(a broker.Arrival) (present func(*fsm.Claimed) bool) {
	j, down := t.startJob(a)
	if j != nil && !down {
		t.awaitBriefly(j.loginDone)
	}
	if a.HasWill {
		// The login may have triggered the will there, which must precede the client's new messages.
		ctx, cancel := context.WithTimeout(t.ctx, connackTimeout)
		defer cancel()
		t.Flush(ctx)
	}
	return func(cl *fsm.Claimed) bool {
		if j != nil {
			j.claimed <- cl
			if j.found.Load() {
				t.awaitBriefly(j.queueDone) // so that the imported queue precedes newer messages
			}
		}
		// Subscriptions cannot be read from the old broker, so Session Present must be false to make the client
		// subscribe again, even if an earlier connection here was lost before it could.
		subscribed := slices.ContainsFunc(cl.Subscriptions, isClientSubscription)
		return cl.Present && (subscribed || len(cl.Received) > 0 || j != nil && j.absent.Load())
	}
}

// isClientSubscription reports whether the client made s, as opposed to an import of queued messages.
func isClientSubscription(s session.Subscription) bool { return !fsm.IsDeposit(s.Filter) }

// awaitBriefly waits for the event for at most connackTimeout.
func (t *Importer) awaitBriefly(s *event) {
	select {
	case <-s.c:
	case <-t.ctx.Done():
	case <-time.After(connackTimeout):
	}
}

// startJob starts an import, or returns nil if none is due. down means that the old broker recently failed.
func (t *Importer) startJob(a broker.Arrival) (j *job, down bool) {
	old := t.OldBroker()
	switch {
	case old == nil, !a.Repeatable, a.Client == old.BridgeClientID, a.Username != "" && a.Username == old.BridgeUser:
		return nil, false
	case a.CleanStart && !a.HasWill && !a.Persistent:
		return nil, false
	}
	s := t.Cluster.Session(a.Client)
	if s.GetUser() != "" && s.GetUser() != a.User {
		return nil, false // The session belongs to another user, so this login will be refused.
	}
	if !a.CleanStart && t.Cluster.PredatesMigration(s) {
		return nil, false // Its old queue would arrive after newer messages that it has received here.
	}
	j = &job{Arrival: a, t: t, loginDone: newEvent(), queueDone: newEvent(), claimed: make(chan *fsm.Claimed, 1)}
	j.credentialsHash = sha256.Sum256(fmt.Appendf(nil, "%d %q %q %q", old.Version, a.Client, a.Username, a.Password))
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.ctx.Err() != nil || time.Since(t.refusals[j.credentialsHash]) < refusalRetryDelay {
		return nil, false
	}
	t.jobs[j] = struct{}{}
	t.wg.Go(func() {
		j.run(t.ctx)
		t.mu.Lock()
		defer t.mu.Unlock()
		delete(t.jobs, j)
		if epoch := j.unfinishedEpoch(); epoch > t.unfinished[j.Client] && len(t.unfinished) < maxRefusals {
			t.unfinished[j.Client] = epoch
		}
	})
	return j, time.Since(t.failedAt) < downPeriod
}

// recordLogin records the result of a login to the old broker, and reports whether it was refused.
func (t *Importer) recordLogin(j *job, err error) (refused bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	refused = isPermanentRefusal(err)
	switch t.failedAt = (time.Time{}); {
	case refused:
		if len(t.refusals) >= maxRefusals {
			clear(t.refusals)
		}
		t.refusals[j.credentialsHash] = time.Now()
		t.Logger.Info("the old broker rejected a client's credentials; its session, if any, remains there", "client", j.Client, "user", j.User, "err", err)
	case err != nil && t.ctx.Err() == nil:
		if t.failedAt = time.Now(); time.Since(t.warnedAt) > time.Minute {
			t.warnedAt = t.failedAt
			t.Logger.Warn("failed to import sessions from the old broker; they remain there and the import will be retried", "err", err)
		}
	}
	return refused
}

// event is a channel that fire closes. It may be fired repeatedly.
type event struct {
	c    chan struct{}
	fire func()
}

func newEvent() *event {
	c := make(chan struct{})
	return &event{c, sync.OnceFunc(func() { close(c) })}
}
