package openid

import (
	"cmp"
	"crypto/ed25519"
	"encoding/base64"
	"encoding/json"
	"errors"
	"maps"
	"net/http"
	"net/http/httptest"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/golang-jwt/jwt/v5"
	"golang.org/x/oauth2"

	"github.com/mqcluster/mqcluster/config"
)

// fakeProvider issues tokens that a real one would not. test/dashboard logs in at a real one.
type fakeProvider struct {
	changed  claims // nil removes a claim
	userInfo claims
	signer   ed25519.PrivateKey // instead of the published key
}

const browserSecret = "secret of the browser"

func (f *fakeProvider) start(t *testing.T) *config.OIDCLogin {
	t.Helper()
	public, private, _ := ed25519.GenerateKey(nil)
	if f.signer != nil {
		private = f.signer
	}
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		issuer := "http://" + r.Host
		var answer claims
		w.Header().Set("Content-Type", "application/json")
		switch _, password, _ := r.BasicAuth(); {
		case r.URL.Path == "/.well-known/openid-configuration":
			answer = claims{
				"issuer": issuer, "authorization_endpoint": issuer + "/auth", "token_endpoint": issuer + "/token", "jwks_uri": issuer + "/keys",
				"userinfo_endpoint": issuer + "/me", "id_token_signing_alg_values_supported": []string{"EdDSA"},
			}
		case r.URL.Path == "/keys":
			answer = claims{"keys": []claims{{"kty": "OKP", "crv": "Ed25519", "x": base64.RawURLEncoding.EncodeToString(public)}}}
		case r.URL.Path == "/me":
			answer = f.userInfo
		case r.URL.Path != "/token":
			w.WriteHeader(http.StatusNotFound)
		case password != "s3cret":
			w.WriteHeader(http.StatusUnauthorized)
			answer = claims{"error": "invalid_client"}
		case r.FormValue("code") != "good" || r.FormValue("code_verifier") != deriveParam("verifier", browserSecret):
			w.WriteHeader(http.StatusBadRequest)
			answer = claims{"error": "invalid_grant"}
		default:
			all := jwt.MapClaims{
				"iss": issuer, "aud": "mqcluster", "sub": "4711", "exp": time.Now().Add(time.Hour).Unix(), "nonce": deriveParam("nonce", browserSecret),
				"preferred_username": "anna", "groups": []string{"staff"},
			}
			maps.Copy(all, f.changed)
			maps.DeleteFunc(all, func(_ string, v any) bool { return v == nil })
			token, _ := jwt.NewWithClaims(jwt.SigningMethodEdDSA, all).SignedString(private)
			answer = claims{"access_token": "x", "token_type": "Bearer", "id_token": token}
		}
		_ = json.NewEncoder(w).Encode(answer)
	}))
	t.Cleanup(server.Close)
	o := config.Defaults().API.Login.OIDC
	o.Issuer, o.ClientID, o.ClientSecretFile = server.URL, "mqcluster", filepath.Join(t.TempDir(), "secret")
	if err := os.WriteFile(o.ClientSecretFile, []byte("s3cret\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	return &o
}

func TestStartHidesTheVerifier(t *testing.T) {
	to, err := new(Client).Start(t.Context(), new(fakeProvider).start(t), browserSecret)
	if err != nil {
		t.Fatal(err)
	}
	u, _ := url.Parse(to)
	q, verifier := u.Query(), deriveParam("verifier", browserSecret)
	if q.Get("code_challenge") != oauth2.S256ChallengeFromVerifier(verifier) || q.Get("scope") != "openid profile email" ||
		q.Get("state") == q.Get("nonce") || strings.Contains(to, verifier) {
		t.Error(to)
	}
}

func TestFinish(t *testing.T) {
	_, otherKey, _ := ed25519.GenerateKey(nil)
	overage := claims{"groups": nil, "_claim_names": claims{"groups": "src1"}, "_claim_sources": claims{"src1": claims{}}}
	for name, c := range map[string]struct {
		fakeProvider
		callback url.Values
		claim    string
		person   string // name and groups
		err      error
		words    string
	}{
		"valid":             {person: "anna staff"},
		"one group as text": {fakeProvider: fakeProvider{changed: claims{"groups": "a b"}}, person: "anna a b"},
		"nested claim":      {fakeProvider: fakeProvider{changed: claims{"realm": claims{"roles": []string{"x"}}}}, claim: "realm.roles", person: "anna x"},
		"claim with dots":   {fakeProvider: fakeProvider{changed: claims{"https://example.org/g": []string{"x"}}}, claim: "https://example.org/g", person: "anna x"},
		"unusable name":     {fakeProvider: fakeProvider{changed: claims{"preferred_username": "a\nb"}}, person: "4711 staff"},
		"groups in UserInfo": {
			fakeProvider: fakeProvider{changed: claims{"groups": nil}, userInfo: claims{"sub": "4711", "groups": []string{"x"}, "preferred_username": "other"}}, person: "anna x",
		},
		"no groups":       {fakeProvider: fakeProvider{changed: claims{"groups": nil}, userInfo: claims{"sub": "4711"}}, person: "anna", words: `"preferred_username"`},
		"too many groups": {fakeProvider: fakeProvider{changed: overage}, person: "anna", words: "too many groups"},

		"UserInfo of another": {fakeProvider: fakeProvider{changed: claims{"groups": nil}, userInfo: claims{"sub": "1"}}, err: ErrRejected, words: "another person"},
		"wrong state":         {callback: url.Values{"state": {deriveParam("state", "other")}}, err: ErrState},
		"no state":            {callback: url.Values{"state": nil}, err: ErrState},
		"wrong code":          {callback: url.Values{"code": {"bad"}}, err: ErrRejected, words: "invalid_grant"},
		"cancelled":           {callback: url.Values{"error": {"access_denied"}}, err: ErrRejected, words: "access_denied"},
		"foreign callback":    {callback: url.Values{"iss": {"https://other.example"}}, err: ErrRejected, words: "other.example"},
		"wrong audience":      {fakeProvider: fakeProvider{changed: claims{"aud": "other"}}, err: ErrRejected, words: "audience"},
		"wrong party":         {fakeProvider: fakeProvider{changed: claims{"aud": []string{"mqcluster", "other"}, "azp": "other"}}, err: ErrRejected, words: `client "other"`},
		"wrong issuer":        {fakeProvider: fakeProvider{changed: claims{"iss": "https://other.example"}}, err: ErrRejected, words: "different provider"},
		"wrong nonce":         {fakeProvider: fakeProvider{changed: claims{"nonce": nil}}, err: ErrRejected, words: "nonce"},
		"wrong key":           {fakeProvider: fakeProvider{signer: otherKey}, err: ErrRejected, words: "signature"},
		"expired":             {fakeProvider: fakeProvider{changed: claims{"exp": 1}}, err: ErrRejected, words: "expired"},
		"no subject":          {fakeProvider: fakeProvider{changed: claims{"sub": nil}}, err: ErrRejected, words: "sub claim"},
	} {
		o := c.start(t)
		o.GroupsClaim = cmp.Or(c.claim, o.GroupsClaim)
		callback := url.Values{"code": {"good"}, "state": {deriveParam("state", browserSecret)}}
		maps.Copy(callback, c.callback)
		p, err := new(Client).Finish(t.Context(), o, browserSecret, callback)
		words := p.NoGroups
		if err != nil {
			words = err.Error()
		}
		if !errors.Is(err, c.err) || strings.Join(slices.Insert(p.Groups, 0, p.Name), " ") != c.person || !strings.Contains(words, c.words) {
			t.Errorf("%s: %+v, %v", name, p, err)
		}
	}
}

func TestEmail(t *testing.T) {
	const address, refused = "a@example.org", "refused"
	for _, c := range []struct {
		groupsClaim, nameClaim string
		verified               any
		userInfo               claims
		want                   string
	}{
		{"email", "preferred_username", true, nil, address},
		{"email", "preferred_username", false, nil, refused},
		{"email", "preferred_username", "false", nil, refused},
		{"groups", "email", false, nil, refused},
		{"groups", "email", nil, nil, address},
		{"email", "email", nil, claims{"email": address, "email_verified": false}, refused},
		{"groups", "preferred_username", "true", nil, address},
		{"groups", "preferred_username", false, nil, "4711"},
		{"groups", "preferred_username", nil, claims{"email": "b@example.org", "email_verified": true}, "4711"},
	} {
		f := fakeProvider{changed: claims{"preferred_username": nil, "email": address, "email_verified": c.verified}, userInfo: claims{"sub": "4711"}}
		maps.Copy(f.userInfo, c.userInfo)
		o := f.start(t)
		o.GroupsClaim, o.NameClaim = c.groupsClaim, c.nameClaim
		p, err := new(Client).Finish(t.Context(), o, browserSecret, url.Values{"code": {"good"}, "state": {deriveParam("state", browserSecret)}})
		if errors.Is(err, ErrRejected) && strings.Contains(err.Error(), "not verified") {
			p.Name = refused
		}
		if p.Name != c.want {
			t.Errorf("%+v: %+v, %v", c, p, err)
		}
	}
}

func TestCheck(t *testing.T) {
	good := new(fakeProvider).start(t)
	for want, change := range map[string]func(*config.OIDCLogin){
		"":                           func(*config.OIDCLogin) {},
		"to exactly that value":      func(o *config.OIDCLogin) { o.Issuer += "/" },
		"404 Not Found":              func(o *config.OIDCLogin) { o.Issuer += "/realms/other" },
		"rejects the client":         func(o *config.OIDCLogin) { o.ClientSecretFile = "" },
		"cannot read api.login.oidc": func(o *config.OIDCLogin) { o.ClientSecretFile += ".missing" },
		"oidc.ca_file":               func(o *config.OIDCLogin) { o.CAFile = o.ClientSecretFile },
	} {
		o := *good
		change(&o)
		if _, err := Check(t.Context(), &o); (err == nil) != (want == "") || err != nil && !strings.Contains(err.Error(), want) {
			t.Errorf("%v, want %q", err, want)
		}
	}
}

func TestPlainHTTPStaysOnThisMachine(t *testing.T) {
	// There is no transport behind the guard, so nothing can be sent.
	if _, err := (safeTransport{}).RoundTrip(httptest.NewRequest(http.MethodPost, "http://192.0.2.1/token", nil)); err == nil {
		t.Error("the client secret would be sent unencrypted")
	}
}
