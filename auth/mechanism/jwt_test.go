package mechanism

import (
	"bytes"
	"context"
	"crypto"
	"crypto/ecdsa"
	"crypto/ed25519"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/rsa"
	"crypto/sha1" //nolint:gosec // the standard's thumbprint
	"crypto/x509"
	"encoding/base64"
	"encoding/hex"
	"encoding/json"
	"errors"
	"log/slog"
	"math/big"
	"net/http"
	"net/http/httptest"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/golang-jwt/jwt/v5"
	"github.com/google/go-cmp/cmp"

	"github.com/mqcluster/mqcluster/auth"
	"github.com/mqcluster/mqcluster/internal/poll"
	"github.com/mqcluster/mqcluster/test/support/require"
)

// issuer signs tokens.
type issuer struct {
	method jwt.SigningMethod
	kid    string
	key    crypto.Signer
}

func newIssuer(t testing.TB, kid, alg string) *issuer {
	t.Helper()
	i := &issuer{method: jwt.GetSigningMethod(alg), kid: kid}
	var err error
	switch alg {
	case "RS256":
		i.key, err = rsa.GenerateKey(rand.Reader, 2048)
	case "ES256":
		i.key, err = ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	case "EdDSA":
		_, i.key, err = ed25519.GenerateKey(rand.Reader)
	}
	require.NoError(t, err)
	return i
}

// jwk is the public key as a set has it.
func (i *issuer) jwk() map[string]string {
	b64 := func(b []byte) string { return base64.RawURLEncoding.EncodeToString(b) }
	m := map[string]string{"kid": i.kid, "alg": i.method.Alg(), "use": "sig"}
	switch p := i.key.Public().(type) {
	case *rsa.PublicKey:
		m["kty"], m["n"], m["e"] = "RSA", b64(p.N.Bytes()), b64(big.NewInt(int64(p.E)).Bytes())
	case *ecdsa.PublicKey:
		raw, err := p.Bytes()
		if err != nil {
			panic(err) // a key that was made here
		}
		m["kty"], m["crv"], m["x"], m["y"] = "EC", "P-256", b64(raw[1:33]), b64(raw[33:])
	case ed25519.PublicKey:
		m["kty"], m["crv"], m["x"] = "OKP", "Ed25519", b64(p)
	}
	return m
}

func keySet(all ...*issuer) []byte {
	keys := []map[string]string{}
	for _, i := range all {
		keys = append(keys, i.jwk())
	}
	text, err := json.Marshal(map[string]any{"keys": keys})
	if err != nil {
		panic(err) // maps of strings
	}
	return text
}

// claims are those of a token that counts, changed.
func claims(change func(jwt.MapClaims)) jwt.MapClaims {
	c := jwt.MapClaims{"iss": "https://login.example.org", "aud": []string{"mqtt"}, "sub": "dev1", "exp": time.Now().Add(time.Minute).Unix()}
	if change != nil {
		change(c)
	}
	return c
}

func (i *issuer) sign(t testing.TB, c jwt.MapClaims) string {
	t.Helper()
	tok := jwt.NewWithClaims(i.method, c)
	if i.kid != "" {
		tok.Header["kid"] = i.kid
	}
	text, err := tok.SignedString(i.key)
	require.NoError(t, err)
	return text
}

func quiet() *slog.Logger { return slog.New(slog.DiscardHandler) }

func tokens(t testing.TB, cfg KeySetConfig) *TokenVerifier {
	t.Helper()
	cfg.Refresh = max(cfg.Refresh, 5*time.Minute)
	keys, err := OpenKeySet(t.Context(), cfg, quiet())
	require.NoError(t, err)
	t.Cleanup(func() { keys.Close() })
	return NewTokenVerifier(TokenConfig{
		Issuer: "https://login.example.org", Audience: "mqtt", Leeway: 5 * time.Second, RulesClaim: "acl", RolesClaim: "roles",
	}, keys)
}

func file(t testing.TB, text []byte) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "keys.json")
	require.NoError(t, os.WriteFile(path, text, 0o600))
	return path
}

func TestTokens(t *testing.T) {
	rs, es, ed := newIssuer(t, "rs", "RS256"), newIssuer(t, "es", "ES256"), newIssuer(t, "ed", "EdDSA")
	stranger := newIssuer(t, "es", "ES256") // with the name of a known key
	v := tokens(t, KeySetConfig{File: file(t, keySet(rs, es, ed))})
	with := func(key string, value any) string {
		return es.sign(t, claims(func(c jwt.MapClaims) {
			if c[key] = value; value == nil {
				delete(c, key)
			}
		}))
	}
	// Signed by the public key as if it were a shared secret.
	confused := func() string {
		tok := jwt.NewWithClaims(jwt.SigningMethodHS256, claims(nil))
		tok.Header["kid"] = "rs"
		text, err := tok.SignedString(rs.key.Public().(*rsa.PublicKey).N.Bytes())
		require.NoError(t, err)
		return text
	}()
	unsigned, err := jwt.NewWithClaims(jwt.SigningMethodNone, claims(nil)).SignedString(jwt.UnsafeAllowNoneSignatureType)
	require.NoError(t, err)
	rs512 := &issuer{method: jwt.SigningMethodRS512, kid: "rs", key: rs.key}
	wrongKid := &issuer{method: es.method, kid: "ed", key: es.key}
	many := make([]string, maxTokenRules+1)
	for i := range many {
		many[i] = "allow both x"
	}
	for _, tt := range []struct {
		name, token string
		want        Token
		ok          bool
	}{
		{"RS256", rs.sign(t, claims(nil)), Token{User: "dev1"}, true},
		{"ES256", es.sign(t, claims(nil)), Token{User: "dev1"}, true},
		{"EdDSA", ed.sign(t, claims(nil)), Token{User: "dev1"}, true},
		{"rules and roles", es.sign(t, claims(func(c jwt.MapClaims) {
			c["acl"], c["roles"] = []string{"allow publish plant/%c/#"}, []string{"sensors"}
		})), Token{User: "dev1", Grant: &auth.Grant{
			Roles: []string{"sensors"}, Rules: []auth.Rule{{Allow: true, Action: auth.Publish, Filter: "plant/%c/#"}},
		}}, true},
		{"expired within the leeway", with("exp", time.Now().Add(-2*time.Second).Unix()), Token{User: "dev1"}, true},
		{"expired", with("exp", time.Now().Add(-10*time.Second).Unix()), Token{}, false},
		{"without an end", with("exp", nil), Token{}, false},
		{"not yet", with("nbf", time.Now().Add(time.Minute).Unix()), Token{}, false},
		{"issued in the future", with("iat", time.Now().Add(time.Minute).Unix()), Token{}, false},
		{"foreign issuer", with("iss", "https://evil.example.org"), Token{}, false},
		{"no issuer", with("iss", nil), Token{}, false},
		{"foreign audience", with("aud", "mail"), Token{}, false},
		{"no audience", with("aud", nil), Token{}, false},
		{"no user", with("sub", nil), Token{}, false},
		{"a user with a NUL", with("sub", "dev\x001"), Token{}, false},
		{"a user that is a number", with("sub", 7), Token{}, false},
		{"a user of 64 KiB", with("sub", strings.Repeat("x", 12<<10)), Token{}, false},
		{"rules that are none", with("acl", []string{"allow everything"}), Token{}, false},
		{"rules that are no list", with("acl", "allow both #"), Token{}, false},
		{"too many rules", with("acl", many), Token{}, false},
		{"a role that is none", with("roles", []string{""}), Token{}, false},
		{"signed by somebody else", stranger.sign(t, claims(nil)), Token{}, false},
		{"another key's name", wrongKid.sign(t, claims(nil)), Token{}, false},
		{"an algorithm that does not count", rs512.sign(t, claims(nil)), Token{}, false},
		{"HS256 by the public key", confused, Token{}, false},
		{"not signed", unsigned, Token{}, false},
		{"nonsense", "eyJ.eyJ.x", Token{}, false},
	} {
		t.Run(tt.name, func(t *testing.T) {
			got, err := v.Verify(t.Context(), []byte(tt.token))
			if tt.ok != (err == nil) {
				t.Fatalf("%+v %v", got, err)
			}
			if err != nil {
				if !errors.Is(err, auth.ErrProof) {
					t.Errorf("the error is %v", err)
				}
				return
			}
			if left := time.Until(got.Expires); left > time.Minute+6*time.Second {
				t.Errorf("it counts for %v", left)
			}
			got.Expires, got.Key = time.Time{}, nil
			if diff := cmp.Diff(tt.want, got); diff != "" {
				t.Error(diff)
			}
			if !IsToken([]byte(tt.token)) {
				t.Error("it is not taken for a token")
			}
		})
	}
}

// TestKeyRotation: a token of a key that is new is taken as soon as the issuer
// publishes it, and one of a key that is gone is not.
func TestKeyRotation(t *testing.T) {
	older, newer := newIssuer(t, "1", "ES256"), newIssuer(t, "2", "EdDSA")
	var set atomic.Pointer[[]byte]
	one := keySet(older)
	set.Store(&one)
	var asked atomic.Int64
	s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		asked.Add(1)
		_, _ = w.Write(*set.Load())
	}))
	defer s.Close()
	v := tokens(t, KeySetConfig{URL: s.URL, Refresh: time.Hour})
	ok := func(i *issuer, want bool) {
		t.Helper()
		if _, err := v.Verify(t.Context(), []byte(i.sign(t, claims(nil)))); (err == nil) != want {
			t.Errorf("a token of key %s: %v", i.kid, err)
		}
	}
	ok(older, true)
	two := keySet(newer)
	set.Store(&two)
	ok(newer, true)
	if _, err := v.Verify(t.Context(), []byte(older.sign(t, claims(nil)))); !errors.Is(err, auth.ErrProof) {
		t.Errorf("a token of a withdrawn key: %v", err)
	}
	if n := asked.Load(); n != 2 {
		t.Errorf("the issuer was asked %d times", n)
	}
	for range 100 {
		ok(newIssuer(t, "unknown", "EdDSA"), false)
	}
	if n := asked.Load(); n > 3 {
		t.Errorf("unknown keys had the issuer asked %d times", n)
	}
}

// TestKeysRedirect: an issuer may move its keys on its own server, and cannot have the
// node ask another one.
func TestKeysRedirect(t *testing.T) {
	i := newIssuer(t, "1", "ES256")
	var asked atomic.Int64
	other := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		asked.Add(1)
		_, _ = w.Write(keySet(i))
	}))
	defer other.Close()
	mux := http.NewServeMux()
	mux.HandleFunc("/keys", func(w http.ResponseWriter, _ *http.Request) { _, _ = w.Write(keySet(i)) })
	mux.Handle("/moved", http.RedirectHandler("/keys", http.StatusFound))
	mux.Handle("/away", http.RedirectHandler(other.URL+"/keys", http.StatusFound))
	s := httptest.NewServer(mux)
	defer s.Close()
	for path, ok := range map[string]bool{"/moved": true, "/away": false} {
		v := tokens(t, KeySetConfig{URL: s.URL + path})
		if err := v.keys.refresh(t.Context()); (err == nil) != ok {
			t.Errorf("%s: %v", path, err)
		}
	}
	if n := asked.Load(); n != 0 {
		t.Errorf("the other server was asked %d times", n)
	}
	for _, tt := range []struct {
		a, b string
		same bool
	}{
		{"https://a.example/x", "https://A.example:443/y", true}, {"http://[::1]/", "http://[::1]:80/", true},
		{"https://a.example/", "http://a.example/", false}, {"https://a.example/", "https://a.example:8443/", false}, {"https://a.example/", "https://b.example/", false},
	} {
		a, errA := url.Parse(tt.a)
		b, errB := url.Parse(tt.b)
		if errA != nil || errB != nil || sameOrigin(a, b) != tt.same {
			t.Errorf("%s and %s: want %v", tt.a, tt.b, tt.same)
		}
	}
}

// TestIssuerDownAtStart: a node starts, says that it cannot tell, and knows the keys
// when the issuer is there.
func TestIssuerDownAtStart(t *testing.T) {
	i := newIssuer(t, "1", "ES256")
	var up atomic.Bool
	s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		if !up.Load() {
			http.Error(w, "not yet", http.StatusServiceUnavailable)
			return
		}
		_, _ = w.Write(keySet(i))
	}))
	defer s.Close()
	v := tokens(t, KeySetConfig{URL: s.URL})
	token := []byte(i.sign(t, claims(nil)))
	if _, err := v.Verify(t.Context(), token); !errors.Is(err, ErrNoKeys) {
		t.Errorf("without keys: %v", err)
	}
	up.Store(true)
	if err := poll.UntilNil(time.Minute, 10*time.Millisecond, func() error { _, err := v.Verify(t.Context(), token); return err }); err != nil {
		t.Fatalf("the keys are not known: %v", err)
	}
	// Down again: the last keys go on counting.
	up.Store(false)
	if err := v.keys.refresh(t.Context()); err == nil {
		t.Error("a failure was not told")
	}
	if _, err := v.Verify(t.Context(), token); err != nil {
		t.Errorf("with the issuer down: %v", err)
	}
}

func TestKeySets(t *testing.T) {
	i := newIssuer(t, "1", "ES256")
	weak, err := rsa.GenerateKey(rand.Reader, 1024) //nolint:gosec // that it is refused is the test
	if err != nil {
		t.Fatal("this Go makes no weak keys, take one from a file:", err)
	}
	weakSet := keySet(&issuer{method: jwt.SigningMethodRS256, kid: "w", key: weak})
	for name, text := range map[string]string{
		"empty": "", "no set": "[]", "no keys": `{"keys":[]}`, "weak": string(weakSet),
		"a secret":       `{"keys":[{"kty":"oct","k":"c2VjcmV0c2VjcmV0c2VjcmV0","kid":"1","alg":"HS256"}]}`,
		"for encryption": strings.Replace(string(keySet(i)), `"sig"`, `"enc"`, 1),
		"another curve":  `{"keys":[{"kty":"EC","crv":"P-384","x":"AA","y":"AA","kid":"1"}]}`,
	} {
		if keys, _, err := parseKeys([]byte(text)); err == nil {
			t.Errorf("%s: %d keys were taken", name, len(keys))
		}
	}
	for text, ok := range map[string]bool{
		"https://login.example.org/keys": true, "http://127.0.0.1:8080/": true, "http://localhost/k": true, "http://[::1]/k": true,
		"http://login.example.org/keys": false, "ftp://x/": false, "": false, "file:///etc/passwd": false, "https://user:pass@x/": false,
	} {
		if err := ValidKeysURL(text); (err == nil) != ok {
			t.Errorf("%q: %v", text, err)
		}
	}
	if _, err := OpenKeySet(t.Context(), KeySetConfig{URL: "http://login.example.org/"}, quiet()); err == nil {
		t.Error("keys are got in clear text")
	}
}

// TestOddKeys: a key whose certificate is described wrongly, as some tenants of Auth0 have
// it (the thumbprint in hex, again encoded), verifies tokens all the same, and the log says
// so once. One that is left out is named.
func TestOddKeys(t *testing.T) {
	rsaKey, edKey, other := newIssuer(t, "hex", "RS256"), newIssuer(t, "rfc9864", "EdDSA"), newIssuer(t, "p384", "ES256")
	cert, err := x509.CreateCertificate(rand.Reader, &x509.Certificate{SerialNumber: big.NewInt(1)}, &x509.Certificate{}, rsaKey.key.Public(), rsaKey.key)
	require.NoError(t, err)
	sum := sha1.Sum(cert) //nolint:gosec // the standard's thumbprint
	odd := rsaKey.jwk()
	set := func(x5t string) string {
		ed, bad := edKey.jwk(), other.jwk()
		ed["alg"], bad["crv"] = "Ed25519", "P-384"
		all := []map[string]any{{"x5c": []string{base64.StdEncoding.EncodeToString(cert)}, "x5t": x5t}, {}, {}}
		for i, m := range []map[string]string{odd, ed, bad} {
			for k, v := range m {
				all[i][k] = v
			}
		}
		text, err := json.Marshal(map[string]any{"keys": all})
		require.NoError(t, err)
		return string(text)
	}
	_, oddities, err := parseKeys([]byte(set(base64.RawURLEncoding.EncodeToString(sum[:]))))
	if err != nil || len(oddities) != 1 || !strings.Contains(oddities[0], `key 3 ("p384") is ignored`) {
		t.Errorf("a right x5t: %q, %v", oddities, err)
	}

	var log bytes.Buffer
	path := file(t, []byte(set(base64.RawURLEncoding.EncodeToString([]byte(hex.EncodeToString(sum[:]))))))
	keys, err := OpenKeySet(t.Context(), KeySetConfig{File: path, Refresh: time.Hour}, slog.New(slog.NewTextHandler(&log, nil)))
	require.NoError(t, err)
	defer keys.Close()
	v := NewTokenVerifier(TokenConfig{Issuer: "https://login.example.org", Audience: "mqtt"}, keys)
	named := jwt.NewWithClaims(edKey.method, claims(nil))
	named.Header["kid"], named.Header["alg"] = edKey.kid, "Ed25519"
	text, err := named.SignedString(edKey.key)
	require.NoError(t, err)
	for _, token := range []string{rsaKey.sign(t, claims(nil)), edKey.sign(t, claims(nil)), text} {
		if _, err := v.Verify(t.Context(), []byte(token)); err != nil {
			t.Error(err)
		}
	}
	if err := keys.refresh(t.Context()); err != nil {
		t.Error(err)
	}
	if n := strings.Count(log.String(), "is used, although its x5t"); n != 1 {
		t.Errorf("the log tells of it %d times:\n%s", n, log.String())
	}
}

// Released versions accept these keys, so refusing one would lock out its issuer's clients after an upgrade.
func TestKeysThatDepartFromTheStandard(t *testing.T) {
	const x = `"11qYAYKxCrfVS_7TyWQHOg7hcvPapiMlrwIaaPcHURo"`
	const key = `"kty":"OKP","crv":"Ed25519","kid":"a","x":` + x
	for name, members := range map[string]string{
		"operations beyond its use": key + `,"use":"sig","key_ops":["verify","encrypt"]`,
		"a repeated operation":      key + `,"key_ops":["verify","verify"]`,
		"capitalised names":         `"Kty":"OKP","Crv":"Ed25519","Kid":"a","Use":"sig","X":` + x,
	} {
		keys, warnings, err := parseKeys([]byte(`{"keys":[{` + members + `}]}`))
		if err != nil || len(warnings) > 0 || keys[0].id != "a" {
			t.Errorf("%s: %v, %q, %v", name, keys, warnings, err)
		}
	}
	for _, use := range []string{`"use":"enc"`, `"Use":"enc"`} {
		if _, _, err := parseKeys([]byte(`{"keys":[{` + key + `,` + use + `}]}`)); err == nil {
			t.Errorf("a key with %s verifies tokens", use)
		}
	}
}

func FuzzParseKeys(f *testing.F) {
	f.Add([]byte(`{"keys":[{"kty":"OKP","crv":"Ed25519","x":"11qYAYKxCrfVS_7TyWQHOg7hcvPapiMlrwIaaPcHURo","kid":"1"}]}`))
	f.Add([]byte(`{"keys":[{"kty":"RSA","n":"AQ","e":"AQAB"},{"kty":"EC","crv":"P-256","x":"AQ","y":"AQ"}]}`))
	f.Fuzz(func(t *testing.T, text []byte) {
		keys, _, err := parseKeys(text)
		if err == nil && len(keys) == 0 || len(keys) > maxKeys {
			t.Fatalf("%d keys, %v", len(keys), err)
		}
	})
}

func FuzzVerifyToken(f *testing.F) {
	i := newIssuer(f, "1", "EdDSA")
	v := tokens(f, KeySetConfig{File: file(f, keySet(i))})
	f.Add([]byte(i.sign(f, claims(nil)))[:60])
	f.Add([]byte("eyJhbGciOiJub25lIn0.e30."))
	f.Fuzz(func(t *testing.T, token []byte) {
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if got, err := v.Verify(ctx, token); err == nil {
			t.Fatalf("%q is a token of %q", token, got.User)
		}
	})
}
