package fsm

import (
	"bytes"
	"crypto/subtle"
	"maps"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/internal/fault"
)

// tokenTable holds the tokens, the dashboard sessions and the secrets of the cluster.
type tokenTable struct {
	*common
	batch     *batch
	codes     map[string]*logpb.Token // join tokens and enrolment codes, by ID
	apiTokens map[string]*logpb.ApiToken
	secrets   map[string][]byte

	objects *objectRecords
	timers  *timers
}

// applyTokenPut stores a node's join token or a device's enrolment code.
func (tt *tokenTable) applyTokenPut(tenant string, c *logpb.TokenPut) error {
	tt.dropExpiredTokens()
	if err := tt.checkCodeLimit(tenant); err != nil {
		return err
	}
	t := &logpb.Token{Id: c.Id, Hash: c.Hash, ExpiresAt: c.ExpiresAt, Uses: c.Uses, CreatedAt: tt.now, Enrolment: c.Enrolment, Tenant: tenant}
	tt.codes[c.Id] = t
	tt.batch.setProto(tokenKey(t), t)
	return nil
}

// applyTokenSpend checks a join token and counts one use for the node's public key. A retry with the same
// key succeeds without another use.
func (tt *tokenTable) applyTokenSpend(c *logpb.TokenSpend) error {
	t := tt.codes[c.Id]
	if t == nil || t.Enrolment != nil || subtle.ConstantTimeCompare(t.Hash, c.Hash) != 1 {
		return refused(fault.JoinTokenUnknown)
	}
	if slices.ContainsFunc(t.KeyHashes, func(h []byte) bool { return bytes.Equal(h, c.KeyHash) }) {
		return nil
	}
	if t.ExpiresAt <= tt.now {
		return refused(fault.JoinTokenExpired)
	}
	if len(t.KeyHashes) >= int(t.Uses) {
		return refused(fault.JoinTokenUsed)
	}
	tt.recordTokenUse(t, c.KeyHash)
	return nil
}

func (tt *tokenTable) recordTokenUse(t *logpb.Token, keyHash []byte) {
	t = proto.CloneOf(t)
	t.KeyHashes = append(t.KeyHashes, keyHash)
	tt.codes[t.Id] = t
	tt.batch.setProto(tokenKey(t), t)
}

func (tt *tokenTable) applyTokenRevoke(c *logpb.TokenRevoke) error {
	if tt.codes[c.Id] == nil {
		return refused(fault.TokenNotFound, c.Id)
	}
	tt.deleteToken(tt.codes[c.Id])
	return nil
}

func (tt *tokenTable) deleteToken(t *logpb.Token) {
	delete(tt.codes, t.Id)
	tt.batch.del(tokenKey(t))
}

const maxAPITokens = 1000

func (tt *tokenTable) applyAPITokenPut(tenant string, c *logpb.ApiTokenPut) error {
	if c.Login != nil {
		tenant = tt.tenantOfLogin(c.Login)
		tt.evictLoginsFor(tenant, c.Login)
	} else {
		tt.dropExpiredAPITokens()
	}
	switch {
	case tt.apiTokens[c.Id] != nil:
		return refused(fault.APITokenExists, c.Id)
	case c.Login == nil && tenant != "" && tt.countAPITokens(tenant) >= maxTenantAPITokens:
		return refused(fault.APITokenLimit, maxTenantAPITokens)
	case c.Login == nil && tt.countAPITokens(tenant) >= maxAPITokens:
		return refused(fault.APITokenLimit, maxAPITokens)
	}
	t := &logpb.ApiToken{
		Id: c.Id, Hash: c.Hash, Name: c.Name, Role: c.Role, ExpiresAt: c.ExpiresAt, CreatedAt: tt.now, Login: c.Login, Tenant: tenant,
	}
	tt.setAPIToken(c.Id, t)
	tt.batch.setProto(apiTokenKey(t), t)
	tt.batch.needsFlush = true
	return nil
}

func (tt *tokenTable) setAPIToken(id string, t *logpb.ApiToken) {
	tt.apiTokens[id] = t
	tt.visible.apiTokens.Store(id, t)
	tt.timers.add(t.ExpiresAt, "") // In an idle cluster, only a timer advances cluster time to the expiry.
}

func (tt *tokenTable) applyAPITokenRemove(c *logpb.ApiTokenRemove) error {
	if tt.apiTokens[c.Id] == nil {
		return refused(fault.APITokenNotFound, c.Id)
	}
	tt.deleteAPIToken(c.Id)
	tt.endLogins(LoginByToken, c.Id)
	tt.batch.needsFlush = true
	return nil
}

func (tt *tokenTable) deleteAPIToken(id string) {
	tt.batch.del(apiTokenKey(tt.apiTokens[id]))
	delete(tt.apiTokens, id)
	tt.visible.apiTokens.Delete(id)
}

// countAPITokens counts the tokens of a tenant, or of the park. Dashboard sessions have their own limit.
func (tt *tokenTable) countAPITokens(tenant string) (n int) {
	for _, t := range tt.apiTokens {
		if t.Login == nil && t.Tenant == tenant {
			n++
		}
	}
	return n
}

const maxSecrets = 16

// applySecretPut stores a cluster-wide secret. The first value for a name wins.
func (tt *tokenTable) applySecretPut(c *logpb.SecretPut) {
	if tt.secrets[c.Name] != nil || len(tt.secrets) >= maxSecrets || len(c.Value) > 1024 {
		return
	}
	tt.batch.set(namedKey(keySecret, c.Name), c.Value)
	tt.setSecret(c.Name, c.Value)
}

func (tt *tokenTable) setSecret(name string, value []byte) {
	tt.secrets = maps.Clone(tt.secrets)
	tt.secrets[name] = slices.Clone(value)
	tt.updateVisible(func(t *visibleState) { t.secrets = tt.secrets })
}

// Secret returns random bytes that all nodes share, or nil until the leader creates them. It does not block.
func (s *Store) Secret(name string) []byte { return s.visible.Load().secrets[name] }
