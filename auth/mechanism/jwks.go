package mechanism

import (
	"cmp"
	"context"
	"crypto/ecdsa"
	"crypto/ed25519"
	"crypto/elliptic"
	"crypto/rsa"
	"crypto/sha1" //nolint:gosec // see hasValidThumbprint
	"crypto/tls"
	"crypto/x509"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/MicahParks/jwkset"

	"github.com/mqcluster/mqcluster/internal/backoff"
	"github.com/mqcluster/mqcluster/internal/textfile"
)

// These are the limits on a JSON Web Key Set and on fetching it.
const (
	maxKeySetSize = 1 << 20 // bytes
	maxKeys       = 100
	minRSABits    = 2048
	fetchTimeout  = 10 * time.Second
	// minReloadInterval is the least time between two fetches caused by tokens with an unknown key, which any
	// client can send.
	minReloadInterval = 10 * time.Second
	// These are the limits of the backoff after a failed fetch.
	minRetryDelay = time.Second
	maxRetryDelay = time.Minute
)

// KeySetConfig locates the JWT issuer's JSON Web Key Set [RFC 7517], at a URL or in a file.
type KeySetConfig struct {
	URL, File string
	// CAs verify the certificate of the URL's server. nil means the system's roots.
	CAs *x509.CertPool
	// Refresh is the interval at which the keys are reloaded.
	Refresh time.Duration
	// OnWithdrawn, if set, is called after a reload has removed a key. It must not block.
	OnWithdrawn func()
}

// ValidKeysURL checks that a URL is safe to fetch keys from: it uses https, or http to a loopback address.
func ValidKeysURL(text string) error {
	u, err := url.Parse(text)
	if err != nil || u.Host == "" || u.User != nil {
		return fmt.Errorf("%q is not a valid URL: use a URL such as https://login.example.org/keys", text)
	}
	ip := net.ParseIP(u.Hostname())
	local := u.Hostname() == "localhost" || ip != nil && ip.IsLoopback()
	if u.Scheme == "https" || u.Scheme == "http" && local {
		return nil
	}
	return fmt.Errorf("%q does not use https: an attacker on the network path could substitute their own keys", text)
}

// KeySet caches the JWT issuer's public keys, and reloads them in the background until Close. If a reload
// fails, the previous keys stay in use.
type KeySet struct {
	cfg            KeySetConfig
	log            *slog.Logger
	client         *http.Client
	cancel         context.CancelFunc
	done           sync.WaitGroup
	reloadRequests chan struct{} // capacity 1; signalled when a token names an unknown key

	mu           sync.Mutex
	all          []issuerKey
	seen         [][2]string   // ID and algorithm of recently loaded keys, including withdrawn ones
	lastWarnings string        // the warnings about the key set that were last logged
	loaded       bool          // a load has succeeded at least once
	lastReload   time.Time     // when an unknown key last triggered a reload
	wanted       [2]string     // the ID and the algorithm of that key
	reloadDone   chan struct{} // closed when that reload ends, and nil from then on
	reloadOK     bool          // that reload succeeded
}

// issuerKey is one public key of the JWT issuer, with its key ID and signature algorithm.
type issuerKey struct {
	id, alg string
	public  any
}

// OpenKeySet loads the issuer's keys and starts reloading them in the background. A failed load is logged and
// retried. Only an invalid configuration is returned as an error.
func OpenKeySet(ctx context.Context, cfg KeySetConfig, log *slog.Logger) (*KeySet, error) {
	k := &KeySet{cfg: cfg, log: log, reloadRequests: make(chan struct{}, 1)}
	if cfg.URL != "" {
		if err := k.initHTTPClient(); err != nil {
			return nil, err
		}
	}
	run, cancel := context.WithCancel(context.WithoutCancel(ctx))
	k.cancel = cancel
	first := k.refresh(ctx)
	k.done.Go(func() { k.refreshLoop(run, first) })
	return k, nil
}

// initHTTPClient validates the key set URL, and creates a client that follows only same-origin redirects.
func (k *KeySet) initHTTPClient() error {
	if err := ValidKeysURL(k.cfg.URL); err != nil {
		return err
	}
	transport := http.DefaultTransport.(*http.Transport).Clone()
	transport.TLSClientConfig = &tls.Config{MinVersion: tls.VersionTLS12, RootCAs: k.cfg.CAs}
	k.client = &http.Client{Transport: transport, Timeout: fetchTimeout, CheckRedirect: func(r *http.Request, via []*http.Request) error {
		if len(via) > 3 {
			return errors.New("too many redirects")
		}
		if !sameOrigin(via[0].URL, r.URL) {
			return fmt.Errorf("the server redirects to %s, but keys are only fetched from the host in jwks_url: set jwks_url to the actual location of the keys", r.URL.Redacted())
		}
		return nil
	}}
	return nil
}

// sameOrigin reports whether two URLs have the same scheme, host and port. An issuer must not be able to
// redirect a node to other services that the node can reach.
func sameOrigin(a, b *url.URL) bool {
	port := func(u *url.URL) string {
		if p := u.Port(); p != "" || u.Scheme != "https" {
			return cmp.Or(p, "80")
		}
		return "443"
	}
	return a.Scheme == b.Scheme && strings.EqualFold(a.Hostname(), b.Hostname()) && port(a) == port(b)
}

// Close stops the background reloading and waits for it to end. It is idempotent.
func (k *KeySet) Close() error {
	k.cancel()
	k.done.Wait()
	if k.client != nil {
		k.client.CloseIdleConnections()
	}
	return nil
}

// refreshLoop reloads the keys periodically, on request, and with backoff after a failure, until ctx ends.
func (k *KeySet) refreshLoop(ctx context.Context, lastErr error) {
	retry, failures := backoff.Policy{First: minRetryDelay, Max: maxRetryDelay}, 0
	for {
		wait := k.cfg.Refresh
		if lastErr != nil {
			wait = min(wait, retry.Delay(failures))
			failures++
		} else {
			failures = 0
		}
		select {
		case <-ctx.Done():
			return
		case <-time.After(wait):
			lastErr = k.refresh(ctx)
		case <-k.reloadRequests:
			lastErr = k.refresh(ctx)
			k.mu.Lock()
			close(k.reloadDone)
			k.reloadDone, k.reloadOK = nil, lastErr == nil
			k.mu.Unlock()
		}
	}
}

// refresh loads the keys and puts them in use. If that fails, it logs the error and keeps the previous keys.
func (k *KeySet) refresh(ctx context.Context) error {
	all, warnings, err := k.fetch(ctx)
	k.mu.Lock()
	defer k.mu.Unlock()
	if err != nil {
		if ctx.Err() == nil {
			k.log.Warn("failed to read the JWT issuer's keys; will retry", "keys", len(k.all), "err", err)
		}
		return err
	}
	if !k.loaded || len(all) != len(k.all) {
		k.log.Info("loaded the JWT issuer's keys", "keys", len(all))
	}
	previous := k.all
	k.all, k.loaded = all, true
	if k.cfg.OnWithdrawn != nil && slices.ContainsFunc(previous, func(old issuerKey) bool { return !k.hasLocked(old.public) }) {
		k.cfg.OnWithdrawn()
	}
	k.recordSeenKeys()
	if now := strings.Join(warnings, "; "); now != k.lastWarnings {
		k.lastWarnings = now
		for _, what := range warnings {
			k.log.Warn("a key of the JWT issuer has a problem", "what", what)
		}
	}
	return nil
}

// CheckKeySet returns an error unless the file is a JSON Web Key Set with at least one usable key.
func CheckKeySet(path string) error {
	text, err := textfile.Read(path, maxKeySetSize)
	if err != nil {
		return err
	}
	if _, _, err := parseKeys(text); err != nil {
		return fmt.Errorf("%s: %w", path, err)
	}
	return nil
}

func (k *KeySet) fetch(ctx context.Context) (all []issuerKey, warnings []string, err error) {
	text, err := k.readKeySet(ctx)
	if err != nil {
		return nil, nil, err
	}
	return parseKeys(text)
}

// readKeySet returns the unparsed JSON Web Key Set from the configured URL or file.
func (k *KeySet) readKeySet(ctx context.Context) ([]byte, error) {
	if k.cfg.URL == "" {
		return textfile.Read(k.cfg.File, maxKeySetSize)
	}
	ctx, cancel := context.WithTimeout(ctx, fetchTimeout)
	defer cancel()
	r, err := http.NewRequestWithContext(ctx, http.MethodGet, k.cfg.URL, nil)
	if err != nil {
		return nil, err
	}
	r.Header.Set("Accept", "application/json, application/jwk-set+json")
	resp, err := k.client.Do(r)
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		return nil, fmt.Errorf("%s returned %s", k.cfg.URL, resp.Status)
	}
	text, err := textfile.ReadFrom(resp.Body, maxKeySetSize)
	if err != nil {
		return nil, fmt.Errorf("the response from %s %w", k.cfg.URL, err)
	}
	return text, nil
}

// webKey holds the members of a JSON Web Key that are read. Unlike jwkset.JWKMarshal, it accepts their names
// in any case, because some issuers capitalise them.
type webKey struct {
	KTY             jwkset.Kty
	USE             jwkset.Use
	ALG             jwkset.Alg
	CRV             jwkset.Crv
	KID, X, Y, N, E string
	X5T             string
	X5C             []string
}

// parseKeys returns the public keys in a JSON Web Key Set that can verify one of Algorithms, and warnings about
// signing keys that are skipped or inconsistent. A set with no usable key is an error, since it would lock
// out all clients.
func parseKeys(text []byte) (all []issuerKey, warnings []string, err error) {
	var set struct {
		Keys []json.RawMessage `json:"keys"`
	}
	if err := json.Unmarshal(text, &set); err != nil {
		return nil, nil, fmt.Errorf("invalid JSON Web Key Set: %w", err)
	}
	if len(set.Keys) > maxKeys {
		return nil, nil, fmt.Errorf("the key set has %d keys, but the limit is %d", len(set.Keys), maxKeys)
	}
	for i, raw := range set.Keys {
		var m webKey
		err := json.Unmarshal(raw, &m)
		if err == nil && m.USE != "" && m.USE != "sig" {
			continue
		}
		name := fmt.Sprintf("key %d (%.60q)", i+1, m.KID)
		var one issuerKey
		if err == nil {
			one, err = parseKey(m)
		}
		if err != nil {
			warnings = append(warnings, fmt.Sprintf("%s is ignored: %.200s", name, err))
			continue
		}
		if !hasValidThumbprint(m) {
			warnings = append(warnings, name+" is used, although its x5t does not match the thumbprint of its certificate")
		}
		all = append(all, one)
	}
	if len(all) == 0 {
		return nil, nil, errors.New(strings.Join(append([]string{"the key set has no key for RS256 (at least 2048 bits), ES256 or EdDSA"}, warnings...), "; "))
	}
	return all, warnings, nil
}

// parseKey converts a JSON Web Key to a public key. It rejects a weak key or an unsupported algorithm.
func parseKey(m webKey) (one issuerKey, err error) {
	if m.ALG == ed25519Name {
		m.ALG = jwkset.AlgEdDSA
	}
	// Only the key verifies a token. An accompanying certificate proves nothing here, and some issuers describe
	// theirs incorrectly.
	k, err := jwkset.NewJWKFromMarshal(jwkset.JWKMarshal{KTY: m.KTY, CRV: m.CRV, X: m.X, Y: m.Y, N: m.N, E: m.E}, jwkset.JWKReadOptions{})
	if err != nil {
		return one, err
	}
	one = issuerKey{id: m.KID, public: k.Key()}
	ok := false
	switch p := k.Key().(type) {
	case *rsa.PublicKey:
		one.alg = "RS256"
		ok = p.N.BitLen() >= minRSABits
	case *ecdsa.PublicKey:
		one.alg = "ES256"
		ok = p.Curve == elliptic.P256()
	case ed25519.PublicKey:
		one.alg = "EdDSA"
		ok = len(p) == ed25519.PublicKeySize
	}
	if !ok || m.ALG != "" && string(m.ALG) != one.alg {
		return one, fmt.Errorf("it cannot be used with any of %s", strings.Join(Algorithms(), ", "))
	}
	return one, nil
}

// hasValidThumbprint reports whether x5t, if present, is the SHA-1 of the first certificate [RFC 7517 4.8].
func hasValidThumbprint(m webKey) bool {
	if m.X5T == "" || len(m.X5C) == 0 {
		return true
	}
	cert, err := base64.StdEncoding.DecodeString(m.X5C[0])
	sum := sha1.Sum(cert) //nolint:gosec // the standard's thumbprint, which decides nothing
	return err == nil && strings.TrimRight(m.X5T, "=") == base64.RawURLEncoding.EncodeToString(sum[:])
}
