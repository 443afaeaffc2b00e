package login

import (
	"github.com/mqcluster/mqcluster/auth"
	"github.com/mqcluster/mqcluster/broker"
	"github.com/mqcluster/mqcluster/fsm/logpb"
)

// An HTTP backend may decide by the client ID, so its answers are stored for each; see auth.ClientLogin. A password that
// an earlier version stored for the whole user admits a client only while the backend cannot be asked about it.

// maxSharedHashes is for how many users a node remembers the hash that it stored last.
const maxSharedHashes = 1024

// storesPerClient reports whether the answers of the named backend are stored for each client ID.
func storesPerClient(backendName string) bool { return backendName == auth.FromHTTP }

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
	if u, _ := b.findUser(user, client); auth.IsAssignedID(client) && u.PerClient && u.Hash != "" && !u.Grant.Equal(&grant) {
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
	if last, ok := b.lastStored.Get(user); ok && storesPerClient(backendName) && b.cache.Known(user, last.ID, password) {
		return last, nil
	}
	p.Hash, err = b.verifier.Hash(b.ctx, password)
	return p, err
}
