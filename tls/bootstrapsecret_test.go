package mtls

import (
	"encoding/hex"
	"strings"
	"testing"
)

func TestWeakSecretsAreRefused(t *testing.T) {
	for text, strong := range map[string]bool{
		NewSecret():                                         true,
		" Zq3vB8xLk0TgN5wYh2RcJ7mPd9SfA1uE\r\n":             true,
		"9f86d081884c7d659a2feaa0c55ad015":                  true,
		"n4bQgYhMfWWaL+qgxVrQFaO/TxsrC4Is0V1sFbDwCgg=":      true,
		"mqcluster-secret-Zq3vB8xLk0TgN5wYh2RcJ7mPd9SfA1uE": true,
		"Zq3vB8xLk0TgN5secretJ7mPd9SfA1uE":                  true,
		"${3vB8x}k0T!N5wY{{RcJ7m%d9Sf$(u}":                  true,
		"${MQCLUSTER_BOOTSTRAP_SECRET_VALUE}":               false,
		"${VAULT_KV_PROD_EU_WEST_BROKER_JOIN_KEY}":          false,
		"$(VAULT_KV_PROD_EU_WEST_BROKER_JOIN_KEY)":          false,
		"$VAULT_KV_PROD_EU_WEST_BROKER_JOIN_KEY":            false,
		"{{.Values.broker.mesh.sharedJoinKey}}":             false,
		"<put-the-shared-key-of-the-mesh-in-this-file>":     false,
		"REPLACE_ME_WITH_A_RANDOM_SECRET_VALUE":             false,
		"":                                                  false,
		"Zq3vB8xLk0TgN5wYh2RcJ7mPd9SfA1u":                   false,
		strings.Repeat("a", 64):                             false,
		strings.Repeat("Password123!", 4):                   false,
		"abcdefghijklmnopqrstuvwxyz0123456789":              false,
		"correct horse battery staple and more":             false,
		"Zq3vB8xLk0TgN5wYh2RcJ7mPd9SfA1uE\nsecond-line":     false,
	} {
		if _, err := ParseSecret([]byte(text)); (err == nil) != strong {
			t.Errorf("%q: %v", text, err)
		}
	}
}

func TestRandomSecretsAreNoPlaceholders(t *testing.T) {
	for range 20_000 {
		if text := NewSecret()[:minSecretLen]; isPlaceholder([]byte(text)) {
			t.Fatalf("%q is refused", text)
		}
	}
}

// The expected values are from Python's hmac. Nodes of different versions must agree on them.
func TestProof(t *testing.T) {
	s := must(ParseSecret([]byte("Zq3vB8xLk0TgN5wYh2RcJ7mPd9SfA1uE")))
	binding := []byte("binding")
	proof := s.Proof(RoleClient, binding)
	if got := hex.EncodeToString(proof); got != "fae287641e14826c1d2164334f956f82735273053789fff84c4aac9171ca51b4" || s.ID() != "d06c49dcd6d5b51b" {
		t.Errorf("proof %s, ID %s", got, s.ID())
	}
	if !s.Verify(RoleClient, binding, proof) {
		t.Error("a genuine proof is refused")
	}
	for name, accepted := range map[string]bool{
		"the other role":     s.Verify(RoleServer, binding, proof),
		"another connection": s.Verify(RoleClient, []byte("another"), proof),
		"no connection":      s.Verify(RoleClient, nil, s.Proof(RoleClient, nil)),
		"no secret":          Secret{}.Verify(RoleClient, binding, Secret{}.Proof(RoleClient, binding)),
		"no proof":           s.Verify(RoleClient, binding, nil),
	} {
		if accepted {
			t.Errorf("accepted with %s", name)
		}
	}
}
