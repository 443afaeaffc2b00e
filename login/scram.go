package login

import (
	"context"
	"crypto/rand"
	"fmt"
	"strconv"

	"github.com/mqcluster/mqcluster/auth"
	"github.com/mqcluster/mqcluster/auth/mechanism"
	"github.com/mqcluster/mqcluster/broker"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/internal/problems"
)

// scramMockSecretName names the cluster secret that seeds the fake SCRAM challenges for unknown users.
const scramMockSecretName = "scram.mock"

// EnsureScramSecret proposes the cluster-wide secret for fake SCRAM challenges, unless it exists. The leader
// calls it periodically, which retries a failed proposal.
func (a *Authenticator) EnsureScramSecret(ctx context.Context) {
	if a.store.Secret(scramMockSecretName) != nil {
		return
	}
	value := make([]byte, 32)
	_, _ = rand.Read(value) // never fails
	put := &logpb.SecretPut{Name: scramMockSecretName, Value: value}
	if err := a.cluster.Propose(ctx, &logpb.Item{Kind: &logpb.Item_SecretPut{SecretPut: put}}); err != nil {
		a.log.Debug("failed to store a cluster secret; retrying", "err", err)
	}
}

func (a *Authenticator) isScramEnabled() bool { return a.store.Limits().Scram }

// AddScramIfEnabled adds the password's SCRAM keys to a command that sets the password, if SCRAM is enabled. A
// password without such keys can only be used in a CONNECT.
func (a *Authenticator) AddScramIfEnabled(put *logpb.UserPut, password []byte) {
	if a.isScramEnabled() {
		a.AddScramKeys(put, password)
	}
}

// AddScramKeys adds a password's SCRAM keys to put even if SCRAM is disabled, for a change that enables it.
func (a *Authenticator) AddScramKeys(put *logpb.UserPut, password []byte) {
	keys, err := mechanism.DeriveScramKeys(password)
	if err != nil {
		a.log.Info("a user cannot log in with "+mechanism.SCRAM, "user", put.Name, "err", err)
		return
	}
	put.Scram = keys.String()
}

// storeMissingScramKeys derives and proposes the SCRAM keys of a password that was just verified, if the user
// has none. This adds a few milliseconds to that login.
func (a *Authenticator) storeMissingScramKeys(u auth.User, password []byte) {
	// A backend's users get no keys, because a SCRAM login has no password to recheck at the backend.
	if !a.isScramEnabled() || u.Borrowed() || u.Scram != "" || u.Hash == "" || !a.markRehashing(u.Name) {
		return
	}
	put := &logpb.UserPut{Name: u.Name, Hash: &u.Hash, Replaces: u.Hash, Update: true}
	if a.AddScramIfEnabled(put, password); put.Scram == "" {
		a.rehashing.Delete(u.Name)
		return
	}
	a.proposeRehash(put)
}

// ScramMethod returns the SCRAM-SHA-256 method for the broker. It refuses clients while SCRAM is disabled.
func (a *Authenticator) ScramMethod() broker.AuthMethod { return scramMethod{a} }

// scramMethod implements MQTT 5 enhanced authentication with SCRAM-SHA-256.
type scramMethod struct{ a *Authenticator }

// Begin starts a SCRAM exchange with one client.
func (m scramMethod) Begin(c broker.Credentials) broker.AuthExchange {
	return &scramExchange{a: m.a, c: c}
}

// scramExchange is the state of one SCRAM authentication of one client.
type scramExchange struct {
	a       *Authenticator
	c       broker.Credentials
	conv    *mechanism.ScramConversation
	version uint64 // the user's version when its keys were read
}

// Next returns a challenge for the client's first SCRAM message, and verifies the proof in its second.
func (e *scramExchange) Next(ctx context.Context, data []byte) (reply []byte, user string, done bool, err error) {
	// A connected client that re-authenticates is exempt from automatic bans, and from the throttle if its
	// user stays the same, because a failure closes its connection.
	current, connected := e.a.conns.userOf(e.c)
	if e.conv == nil {
		if reply, err = e.firstChallenge(data); err == nil && !connected {
			err = e.a.guard.checkBans(e.c)
		}
		return reply, "", false, err
	}
	if user = e.conv.User(); connected && user == current {
		reply, _, err = e.conv.Next(data)
	} else {
		reply, err = e.verifyProofThrottled(ctx, data)
	}
	if err == nil {
		err = e.completeLogin(ctx, user)
	}
	if err != nil {
		return nil, user, false, err
	}
	if !connected {
		e.a.guard.recordLogin(e.c, user)
	}
	return reply, user, true, nil
}

// firstChallenge starts the SCRAM conversation and returns the reply to the client's first message.
func (e *scramExchange) firstChallenge(data []byte) (reply []byte, err error) {
	a := e.a
	mock := a.store.Secret(scramMockSecretName)
	if !a.isScramEnabled() || mock == nil {
		return nil, auth.ErrMethod
	}
	server := mechanism.ScramServer{MockSecret: mock, Keys: func(user string) string {
		u, _ := a.store.Policy().User(user)
		e.version = u.Version
		return u.Scram
	}}
	if e.conv, err = server.Begin(); err != nil {
		return nil, err
	}
	if reply, _, err = e.conv.Next(data); err != nil {
		a.guard.recordOffence(e.c.Address)
	}
	return reply, err
}

// verifyProofThrottled checks the client's proof within the limits on guessing. They apply here and not to
// the first message, because any number of exchanges can be open before the first one fails.
func (e *scramExchange) verifyProofThrottled(ctx context.Context, data []byte) ([]byte, error) {
	l := auth.Login{Address: problems.Source(e.c.Address.Addr()), User: e.conv.User(), Client: sentClientID(e.c), Opaque: true}
	l.Tenant = e.a.store.Policy().TenantOfName(l.User)
	l.Secret = e.a.cache.Fingerprint(nil, mechanism.SCRAM, l.Address.String(), l.User, l.Client, strconv.FormatUint(e.version, 10))
	trial, err := e.a.guard.throttle.Begin(ctx, l)
	if err != nil {
		return nil, err
	}
	outcome := auth.Wrong
	defer func() { e.a.guard.endPasswordCheck(e.c, trial, outcome) }()
	reply, _, err := e.conv.Next(data)
	if err == nil {
		outcome = auth.Right
	}
	return reply, err
}

// completeLogin checks that the CONNECT and the certificate name the user that SCRAM proved, and admits it.
func (e *scramExchange) completeLogin(ctx context.Context, user string) error {
	a := e.a
	name, err := CertificateUser(a.conns.listenerOf(e.c), e.c.Certificates)
	if err != nil {
		return err
	}
	if name != "" && name != user {
		return fmt.Errorf("%w: the certificate is for user %q but the SCRAM exchange is for user %q: use the same name in both", auth.ErrProof, name, user)
	}
	if e.c.HasUsername && e.c.Username != "" && e.c.Username != user {
		return fmt.Errorf("%w: the SCRAM exchange is for user %q but the CONNECT is for user %q: use the same name in both", auth.ErrProof, user, e.c.Username)
	}
	return a.completeLogin(ctx, e.c, authResult{user: user, passwordID: e.version, version: e.version})
}
