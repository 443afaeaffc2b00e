package login

import (
	"runtime"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/mqcluster/mqcluster/auth"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/internal/fault"
	"github.com/mqcluster/mqcluster/internal/metricset"
)

// maxQueuedPerWorker is how many logins may wait for each password hashing worker: about ten seconds of work.
const maxQueuedPerWorker = 300

func (a *Authenticator) registerCheckMetrics() error {
	hashed := func() float64 { return float64(a.HashedChecks()) }
	remembered := func() float64 { _, n := a.verifier.Checks(); return float64(n) }
	set := metricset.New(a.reg, "")
	for how, count := range map[string]func() float64{"hashed": hashed, "remembered": remembered} {
		set.Add(prometheus.NewCounterFunc(prometheus.CounterOpts{
			Name: "mqcluster_node_password_checks_total",
			Help: "Client password checks, by method: hashed, or remembered (cached from an earlier check on any node). " +
				"Correct generated passwords need neither.",
			ConstLabels: prometheus.Labels{"how": how},
		}, count))
	}
	return set.Err()
}

// HashedChecks returns how many client passwords this node has checked by hashing, not from the cache.
func (a *Authenticator) HashedChecks() int64 {
	n, _ := a.verifier.Checks()
	return int64(n)
}

// HashWorkers returns how many password hashes may be computed concurrently.
func (a *Authenticator) HashWorkers() int {
	if a.cfg().Auth.Workers > 0 {
		return a.cfg().Auth.Workers
	}
	return max(1, runtime.GOMAXPROCS(0)/2)
}

// EstimateHashing returns the number of users with a slow password hash, and one worker's time to verify them.
func (a *Authenticator) EstimateHashing() (users int, total time.Duration) {
	return a.verifier.EstimateHashing(a.store.Policy(), time.Now())
}

// SetPassword validates a password and puts its hash, and its SCRAM keys if enabled, into the command. So the
// Raft log never holds the password itself. An empty password leaves put unchanged.
func (a *Authenticator) SetPassword(put *logpb.UserPut, password []byte) error {
	if len(password) == 0 {
		return nil
	}
	if err := auth.ValidPassword(password); err != nil {
		return fault.As(fault.Invalid, err)
	}
	h, err := auth.Hash(password, a.cfg().Auth.HashCost())
	put.Hash = &h
	a.AddScramIfEnabled(put, password)
	return err
}

// HashUnlessSame returns the hash old if it matches the password, and otherwise a new hash. Replacing the
// hash would disconnect the user's clients.
func (a *Authenticator) HashUnlessSame(old string, password []byte) (string, error) {
	if old != "" {
		if same, err := auth.Verify(old, password); err == nil && same {
			return old, nil
		}
	}
	return auth.Hash(password, a.cfg().Auth.HashCost())
}

// beginRehash implements auth.Renew, which upgrades a hash imported from another broker at the next login. It
// returns a function that proposes the new hash, or nil if none is needed or possible now. The command
// disconnects no client, and has no effect if another node replaced the hash first.
func (a *Authenticator) beginRehash(user, old string) func(hash string) {
	u, ok := a.store.Policy().User(user)
	if !ok || u.Hash != old || !a.markRehashing(user) {
		return nil
	}
	return func(hash string) {
		a.proposeRehash(&logpb.UserPut{Name: user, Hash: &hash, Replaces: old, Update: true})
	}
}

// markRehashing adds the user to a.rehashing and reports whether it was absent, so that concurrent logins
// propose only one new hash. If it was, the caller must delete the user from a.rehashing later.
func (a *Authenticator) markRehashing(user string) bool {
	_, present := a.rehashing.LoadOrStore(user, true)
	return !present
}

// proposeRehash proposes put in the background, and then removes the user from a.rehashing.
func (a *Authenticator) proposeRehash(put *logpb.UserPut) {
	a.wg.Go(func() {
		// After a failure the old hash remains, and the next login tries again.
		if err := a.cluster.Propose(a.ctx, &logpb.Item{Kind: &logpb.Item_UserPut{UserPut: put}}); err != nil {
			a.log.Debug("failed to rehash a password; retrying at the next login", "err", err)
		}
		a.rehashing.Delete(put.Name)
	})
}
