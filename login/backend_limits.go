package login

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/mqcluster/mqcluster/auth"
	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/internal/iolock"
	"github.com/mqcluster/mqcluster/internal/problems"
)

// A program with random client IDs leaves a stored login behind at each connection, and every node has them all in memory.
// So those that no connection uses are limited in bytes. Deleting one that is in use would disconnect its client.

const (
	// recordBytes is the memory that a stored login or user takes beside its name and its grant.
	recordBytes = 1024
	// A node checks the limits whenever it has stored this fraction of a user's limit.
	checksPerLimit = 8
	// forgetBatch is how many logins one command deletes, and forgetConcurrency how many commands are in flight.
	forgetBatch       = 256
	forgetConcurrency = 64
)

// loginLimits are the bytes that unused logins may take: those of one user, of one tenant or the park, and all together.
type loginLimits struct{ user, tenant, total int }

// loginLimitsFor returns the limits for a node's memory limit in bytes. Memory beyond 4 GiB does not raise them.
func loginLimitsFor(memory uint64) loginLimits {
	const most = 4 << 30
	total := int(min(cmp.Or(memory, most), most) / 4)
	return loginLimits{user: total / 4, tenant: total / 2, total: total}
}

// loginGrowth counts what this node has stored since it last checked the limits.
type loginGrowth struct {
	checking iolock.Mutex // Logins that are being stored wait for a check, so that they cannot outrun it.

	mu     sync.Mutex
	bytes  int
	grants map[*auth.Grant]bool
}

// add counts a login, and reports whether the count has reached limit. It then starts again.
func (g *loginGrowth) add(ownBytes int, grant *auth.Grant, limit int) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.grants == nil {
		g.grants = map[*auth.Grant]bool{}
	}
	if g.bytes += ownBytes; !g.grants[grant] {
		g.bytes, g.grants[grant] = g.bytes+grant.Size(), true
	}
	if g.bytes < limit {
		return false
	}
	g.bytes, g.grants = 0, nil
	return true
}

// limitStoredLogins is called after a login was stored under key. It deletes those beyond the limits if a check is due.
func (b *Backends) limitStoredLogins(user, key string) {
	u, _ := b.findUser(user, key)
	if u.Grant != nil && b.growth.add(recordBytes+len(user)+len(key), u.Grant, b.limits.user/checksPerLimit) {
		b.forgetLogins(b.ctx)
	}
}

// forgetLogins deletes the logins that are too old to help in an outage, and those beyond the limits. After a failure, the
// next call tries again.
func (b *Backends) forgetLogins(ctx context.Context) {
	b.growth.checking.Lock()
	defer b.growth.checking.Unlock()
	byUser, overLimit := loginsToForget(b.listStoredLogins(), b.cfg().Auth.Sources.MaxAge, b.limits)
	users := slices.Sorted(maps.Keys(byUser))
	if overLimit {
		most := slices.MaxFunc(users, func(x, y string) int { return cmp.Compare(len(byUser[x]), len(byUser[y])) })
		b.guard.problems.Record(problems.Report{Reason: problems.AnswersForgotten, User: most, More: []any{"user", most}, Line: "deleted cached answers"})
	}
	proposals, ctx := errgroup.WithContext(ctx)
	proposals.SetLimit(forgetConcurrency)
	for _, user := range users {
		for clients := range slices.Chunk(byUser[user], forgetBatch) {
			proposals.Go(func() error {
				return b.cluster.Propose(ctx, &logpb.Item{Kind: &logpb.Item_UserLearn{UserLearn: &logpb.UserLearn{Name: user, Forget: clients}}})
			})
		}
	}
	if err := proposals.Wait(); err != nil {
		b.log.Debug("failed to delete stored logins; retrying", "err", err)
	}
}

// storedLogin is a login with what decides whether it is kept.
type storedLogin struct {
	fsm.StoredLogin
	age        time.Duration // since its backend last accepted it
	grantBytes int
	// isNewest is set for the newest login of each user, which also stands for the user's own record.
	isNewest bool
	// before is how many bytes its group, in the last step of loginsToForget, had kept before it.
	before int
}

func (b *Backends) listStoredLogins() (all []*storedLogin) {
	sizes := map[*auth.Grant]int{}
	for _, l := range b.store.StoredLogins() {
		if u, _ := b.findUser(l.User, l.Client); u.Grant != nil { // Otherwise it has just been deleted.
			if _, known := sizes[u.Grant]; !known {
				sizes[u.Grant] = u.Grant.Size()
			}
			all = append(all, &storedLogin{StoredLogin: l, age: time.Since(b.store.Wall(l.CheckedAt)), grantBytes: sizes[u.Grant]})
		}
	}
	return all
}

// loginsToForget returns, by user, the clients whose logins are to be deleted, and whether any is beyond a limit.
//
// A login is too old after twice maxAge, unless that is 0 or it is the user's newest. Beyond a limit, the users and the
// tenants that have stored the most lose their oldest logins, so that one program cannot displace a fleet.
func loginsToForget(all []*storedLogin, maxAge time.Duration, limits loginLimits) (forget map[string][]string, overLimit bool) {
	slices.SortFunc(all, func(x, y *storedLogin) int { return cmp.Compare(x.age, y.age) })
	forget, seen := map[string][]string{}, map[string]bool{}
	var kept []*storedLogin
	for _, l := range all {
		l.isNewest, seen[l.User] = !seen[l.User], true
		switch {
		case l.Connected, l.isNewest && l.UserConnected: // A client with a certificate depends on the user.
		case !l.isNewest && maxAge > 0 && l.age/2 > maxAge:
			forget[l.User] = append(forget[l.User], l.Client)
		default:
			kept = append(kept, l)
		}
	}
	drop := func(l *storedLogin) { forget[l.User], overLimit = append(forget[l.User], l.Client), true }
	kept = keepWithin(kept, limits.user, func(l *storedLogin) string { return l.User }, drop)
	kept = keepWithin(kept, limits.tenant, func(l *storedLogin) string { return l.Tenant }, drop)
	keepWithin(kept, limits.total, func(*storedLogin) string { return "" }, drop)
	return forget, overLimit
}

// keepWithin goes through the logins in order, and drops those that would take their group beyond limit. A shared grant
// counts once for each group. It returns the others, ordered so that the groups take turns.
func keepWithin(all []*storedLogin, limit int, groupOf func(*storedLogin) string, drop func(*storedLogin)) (kept []*storedLogin) {
	used, counted := map[string]int{}, map[[2]string]bool{}
	for _, l := range all {
		group, bytes := groupOf(l), recordBytes+len(l.User)+len(l.Client)
		if l.Answer == "" {
			bytes += l.grantBytes
		}
		if l.isNewest {
			bytes *= 2
		}
		if l.Answer != "" && !counted[[2]string{group, l.Answer}] {
			bytes += l.grantBytes
		}
		if l.before = used[group]; l.before+bytes > limit {
			drop(l)
			continue
		}
		used[group], counted[[2]string{group, l.Answer}] = l.before+bytes, true
		kept = append(kept, l)
	}
	slices.SortStableFunc(kept, func(x, y *storedLogin) int { return cmp.Compare(x.before, y.before) })
	return kept
}
