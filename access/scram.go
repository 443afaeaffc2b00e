package access

import (
	"context"
	"crypto/rand"
	"fmt"

	"github.com/mqcluster/mqcluster/auth"
	"github.com/mqcluster/mqcluster/broker"
	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/identity"
)

// secretScram names the secret that what is said to unknown users follows from.
const secretScram = "scram.mock"

// MakeSecrets has the log keep the secrets that all nodes need to share; the leader
// asks for it until they are there.
func (a *Control) MakeSecrets(ctx context.Context) {
	if a.store.Secret(secretScram) != nil || !a.cluster.Reached(fsm.LevelIdentity) {
		return
	}
	value := make([]byte, 32)
	_, _ = rand.Read(value) // never fails
	if err := a.cluster.Propose(ctx, &logpb.Item{Kind: &logpb.Item_SecretPut{SecretPut: &logpb.SecretPut{Name: secretScram, Value: value}}}); err != nil {
		a.log.Debug("a secret of the cluster was not kept; tried again", "err", err)
	}
}

// scramOn reports whether keys for SCRAM are kept, and clients may log in by them.
func (a *Control) scramOn() bool { return a.store.Limits().Scram }

// SetScram has a change of a password bring the keys for SCRAM along. A password
// that has none can only be used in a CONNECT.
func (a *Control) SetScram(put *logpb.UserPut, password []byte) {
	if !a.scramOn() {
		return
	}
	keys, err := identity.DeriveScram(password)
	if err != nil {
		a.log.Info("a user cannot log in by "+identity.SCRAM, "user", put.Name, "err", err)
		return
	}
	put.Scram = keys.String()
}

// keepScram has the keys of a password that was verified just now kept, if the user
// has none. It costs that login some milliseconds.
func (a *Control) keepScram(u auth.User, password []byte) {
	// SCRAM brings no password that a source could be asked about again.
	if !a.scramOn() || u.Borrowed() || u.Scram != "" || u.Hash == "" || !a.rehashes.begin(u.Name) {
		return
	}
	put := &logpb.UserPut{Name: u.Name, Hash: &u.Hash, Replaces: u.Hash, Update: true}
	if a.SetScram(put, password); put.Scram == "" {
		a.rehashes.end(u.Name)
		return
	}
	a.putRenewed(put)
}

// Scram lets clients log in by SCRAM-SHA-256, where the cluster's settings allow that.
func (a *Control) Scram() broker.Enhanced { return scramMethod{a} }

// scramMethod is enhanced authentication by SCRAM-SHA-256.
type scramMethod struct{ a *Control }

var _ broker.Enhanced = scramMethod{}

// Begin implements broker.Enhanced.
func (m scramMethod) Begin(c broker.Credentials) broker.Exchange {
	return &scramExchange{a: m.a, c: c}
}

// scramExchange is one run with one client.
type scramExchange struct {
	a       *Control
	c       broker.Credentials
	conv    *identity.Conversation
	version uint64 // of the user, when its keys were read
}

// Next implements broker.Exchange.
func (e *scramExchange) Next(ctx context.Context, data []byte) (reply []byte, user string, done bool, err error) {
	reply, done, err = e.step(ctx, data)
	if e.conv != nil {
		user = e.conv.User()
	}
	if err != nil || done {
		err = e.a.guard.judged(e.c, user, err)
	}
	return reply, user, done && err == nil, err
}

func (e *scramExchange) step(ctx context.Context, data []byte) (reply []byte, done bool, err error) {
	a := e.a
	if e.conv == nil {
		mock := a.store.Secret(secretScram)
		if !a.scramOn() || mock == nil {
			return nil, false, auth.ErrMethod
		}
		server := identity.ScramServer{Mock: mock, Keys: func(user string) string {
			u, _ := a.store.Policy().User(user)
			e.version = u.Version
			return u.Scram
		}}
		if e.conv, err = server.Begin(); err != nil {
			return nil, false, err
		}
		reply, _, err = e.conv.Next(data)
		if err == nil {
			err = a.guard.admits(e.c, e.conv.User())
		}
		return reply, false, err
	}
	if reply, done, err = e.conv.Next(data); err != nil || !done {
		return nil, false, err
	}
	return reply, true, e.proved(ctx, e.conv.User())
}

// proved judges the user that the client has proved to be.
func (e *scramExchange) proved(ctx context.Context, user string) error {
	a := e.a
	if e.c.HasUsername && e.c.Username != "" && e.c.Username != user {
		return fmt.Errorf("%w: the exchange is of user %q and the CONNECT of user %q: use one name", auth.ErrProof, user, e.c.Username)
	}
	name, err := certificateUser(a.proofs.listenerOf(e.c), e.c)
	if err != nil {
		return err
	}
	if name != "" && name != user {
		return fmt.Errorf("%w: the certificate is of user %q and the exchange of user %q: use one name", auth.ErrProof, name, user)
	}
	return a.admit(ctx, e.c, evidence{user: user, password: e.version, version: e.version})
}
