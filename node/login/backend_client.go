package login

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"time"

	"github.com/mqcluster/mqcluster/auth"
	"github.com/mqcluster/mqcluster/broker"
	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/fsm/logpb"
)

// An HTTP backend may decide by the client ID, so its answers are stored for each; see auth.ClientLogin. A password that
// an earlier version stored for the whole user admits a client only while the backend cannot be asked about it.

const (
	// maxClientLogins limits the stored logins beyond the first of each user. Programs with random client IDs leave one
	// behind at each connection.
	maxClientLogins = 200_000
	// maxSharedHashes is for how many users a node remembers the hash that it stored last.
	maxSharedHashes = 1024
	forgetBatch     = 256
)

// storesPerClient reports whether the answers of the named backend are stored for each client ID.
func (b *Backends) storesPerClient(backendName string) bool {
	return backendName == auth.FromHTTP && b.cluster.HasLevel(fsm.LevelV050)
}

// storesPerAddress reports whether the named backend is sent the client's address. Its answers then hold only for that
// address, so backend.Login.PasswordAtAddress is hashed, and a login from elsewhere matches no stored password.
func (b *Backends) storesPerAddress(backendName string) bool {
	return backendName == auth.FromHTTP && b.cfg().Auth.Sources.HTTP.SendsAddress()
}

// storedForm returns what the stored hashes of u were made from, if the password of c is right. u may be unknown, and then
// counts as the HTTP backend's, so that a refusal at one address is not taken for a wrong password at another.
func (b *Backends) storedForm(u auth.User, c broker.Credentials) []byte {
	if (u.Name == "" || u.Source == auth.FromHTTP) && b.storesPerAddress(auth.FromHTTP) {
		return newBackendLogin(c).PasswordAtAddress()
	}
	return c.Password
}

// findUser returns the user that a login name refers to, as its backend has answered for this client ID.
func (s *shared) findUser(name, client string) (auth.User, bool) {
	policy := s.store.Policy()
	u, known := policy.Find(name)
	return policy.AsClient(u, client), known
}

// loginKeyOf returns the key of the stored login of e, which has a backend's password.
func (b *Backends) loginKeyOf(e authResult) string {
	return b.store.Policy().LoginKeyOf(e.user, e.login.ClientID)
}

// newLoginKey returns the key under which a password that was accepted with a grant is stored. The shared login of
// assigned IDs has one grant, and replacing that would disconnect its clients.
func (b *Backends) newLoginKey(user, client string, grant auth.Grant) string {
	if u, _ := b.findUser(user, client); auth.IsAssignedID(client) && u.PerClient && u.Hash != "" && u.Grant.String() != grant.String() {
		return client
	}
	return b.store.Policy().LoginKeyOf(user, client)
}

// storedAnswer returns the record that has the password of a login: that of its client ID, or else its user's.
func (b *Backends) storedAnswer(e authResult) *logpb.User {
	if e.login != nil {
		if own := b.store.ClientLogin(e.user, b.loginKeyOf(e)); own != nil {
			return own
		}
	}
	return b.store.User(e.user)
}

// hashPassword returns the hash under which an accepted password is stored. If another client of the user has just
// stored the same one, the result has its ID too. So a fleet with one password costs one hash, also after a restart.
func (b *Backends) hashPassword(backendName, user string, password []byte) (p auth.Password, err error) {
	if last, ok := b.lastStored.Get(user); ok && b.storesPerClient(backendName) && b.cache.Known(user, last.ID, password) {
		return last, nil
	}
	p.Hash, err = b.verifier.Hash(b.ctx, password)
	return p, err
}

// forgetOldLogins has the leader delete the logins that are too old to help in an outage, and those beyond
// maxClientLogins. After a failure, the next call tries again.
func (b *Backends) forgetOldLogins(ctx context.Context) {
	if !b.cluster.IsLeader() {
		return
	}
	var all []storedLogin
	for l := range b.store.Policy().EachClientLogin {
		if rec := b.store.ClientLogin(l.User, l.Client); rec != nil {
			all = append(all, storedLogin{l.User, l.Client, time.Since(b.store.Wall(rec.CheckedAt))})
		}
	}
	byUser := loginsToForget(all, b.cfg().Auth.Sources.MaxAge, maxClientLogins)
	for _, user := range slices.Sorted(maps.Keys(byUser)) {
		for clients := range slices.Chunk(byUser[user], forgetBatch) {
			forget := &logpb.Item{Kind: &logpb.Item_UserLearn{UserLearn: &logpb.UserLearn{Name: user, Forget: clients}}}
			if err := b.cluster.Propose(ctx, forget); err != nil {
				b.log.Debug("failed to delete old logins; retrying", "err", err)
				return
			}
		}
	}
}

// storedLogin is a login with the time since its backend last accepted it.
type storedLogin struct {
	user, client string
	age          time.Duration
}

// loginsToForget returns, by user, the clients whose logins are older than twice maxAge, unless that is 0, or beyond the
// limit. The margin spares a connection whose recheck is due. Every user keeps its newest login. Beyond the limit, the
// users with the most logins lose their oldest, so that one program cannot displace a fleet.
func loginsToForget(all []storedLogin, maxAge time.Duration, limit int) map[string][]string {
	slices.SortFunc(all, func(a, b storedLogin) int { return cmp.Compare(a.age, b.age) })
	forget, seen := map[string][]string{}, map[string]int{}
	var byRank [][]storedLogin // byRank[n] has the login of each user that has n newer ones
	for _, l := range all {
		rank := seen[l.user]
		if seen[l.user]++; rank == len(byRank) {
			byRank = append(byRank, nil)
		}
		byRank[rank] = append(byRank[rank], l)
	}
	for _, l := range slices.Concat(byRank[min(1, len(byRank)):]...) {
		if limit == 0 || maxAge > 0 && l.age/2 > maxAge {
			forget[l.user] = append(forget[l.user], l.client)
		} else {
			limit--
		}
	}
	return forget
}
