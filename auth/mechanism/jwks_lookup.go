package mechanism

import (
	"context"
	"crypto"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/golang-jwt/jwt/v5"
)

// findOrReload returns the public keys for a JWT's key ID and algorithm. For an unknown key it requests a
// reload, subject to a rate limit, and waits for any such reload in progress. The error is ErrKeyPending or
// ErrNoKeys, unless the token is definitely invalid: the issuer has withdrawn the key, or a reload for this
// very key did not find it.
func (k *KeySet) findOrReload(ctx context.Context, id, alg string) (jwt.VerificationKeySet, error) {
	k.mu.Lock()
	defer k.mu.Unlock()
	found, err := k.findLoaded(id, alg)
	if err == nil {
		return found, nil
	}
	interval, wanted := minReloadInterval, [2]string{id, alg}
	if !k.loaded {
		interval = minRetryDelay
	}
	if k.reloadDone == nil && time.Since(k.lastReload) >= interval {
		k.lastReload, k.wanted, k.reloadDone, k.reloadOK = time.Now(), wanted, make(chan struct{}), false
		k.reloadRequests <- struct{}{} // does not block: the channel is empty while no reload is pending
	}
	if reload := k.reloadDone; reload != nil {
		k.mu.Unlock()
		select {
		case <-reload:
		case <-ctx.Done():
		}
		k.mu.Lock()
		found, err = k.findLoaded(id, alg)
	}
	if err != nil && k.loaded && (!k.reloadOK || k.wanted != wanted) && !slices.Contains(k.seen, wanted) {
		err = ErrKeyPending
	}
	return found, err
}

// Has reports whether the issuer still publishes a key, such as Token.Key. It does not wait for a reload.
func (k *KeySet) Has(key crypto.PublicKey) bool {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.hasLocked(key)
}

func (k *KeySet) hasLocked(key crypto.PublicKey) bool {
	return slices.ContainsFunc(k.all, func(one issuerKey) bool { return one.is(key) })
}

func (one issuerKey) is(key crypto.PublicKey) bool {
	return one.public.(interface{ Equal(crypto.PublicKey) bool }).Equal(key) // Every standard public key has Equal.
}

// recordSeenKeys adds the loaded keys to seen, so that a withdrawn key is recognised. The caller holds mu.
func (k *KeySet) recordSeenKeys() {
	for _, one := range k.all {
		if name := [2]string{one.id, one.alg}; !slices.Contains(k.seen, name) {
			k.seen = append(k.seen, name)
		}
	}
	k.seen = k.seen[max(0, len(k.seen)-2*maxKeys):]
}

// findLoaded returns the loaded public keys with this ID and algorithm. A token without a key ID may use the
// only key of its algorithm. The caller holds mu.
func (k *KeySet) findLoaded(id, alg string) (found jwt.VerificationKeySet, err error) {
	if !k.loaded {
		return found, ErrNoKeys
	}
	for _, one := range k.all {
		same := func(other jwt.VerificationKey) bool { return one.is(other) }
		if one.alg == alg && (id == "" || one.id == id) && !slices.ContainsFunc(found.Keys, same) {
			found.Keys = append(found.Keys, one.public)
		}
	}
	switch {
	case len(found.Keys) == 0:
		return found, fmt.Errorf("no key %.60q found for %s", id, alg)
	case len(found.Keys) > 1 && id == "":
		return found, errors.New("the JWT has no key ID (kid), and there are several possible keys")
	}
	return found, nil
}
