package fsm

import (
	"testing"

	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/mqcluster/mqcluster/fsm/logpb"
)

// TestLevelOfEveryKind: whoever adds a kind of item says here which level it needs.
func TestLevelOfEveryKind(t *testing.T) {
	levels := map[protoreflect.Name]uint32{
		"publish": 1, "claim": 1, "release": 1, "subscribe": 1, "unsubscribe": 1, "progress": 1, "rel": 1, "outbound": 1,
		"user_put": 1, "user_remove": 1, "acl_put": 1, "token_put": 1, "token_spend": 1, "token_revoke": 1,
		"member_put": 1, "member_remove": 1, "cert_put": 1, "setting_put": 1, "session_end": 1, "trim": 1,
		"session_put": LevelImport, "ban_put": LevelIdentity, "ban_remove": LevelIdentity, "audit_put": LevelIdentity,
		"acl_replace": LevelIdentity, "secret_put": LevelIdentity,
		"api_token_put": LevelAPI, "api_token_remove": LevelAPI, "admin_publish": LevelAPI,
		"connector_put": LevelConnectors, "connector_remove": LevelConnectors, "connector_note": LevelConnectors,
		"user_learn": LevelConnectors, "enrol": LevelConnectors, "cert_revoke": LevelAccess,
	}
	kinds := new(logpb.Item).ProtoReflect().Descriptor().Oneofs().ByName("kind").Fields()
	for i := range kinds.Len() {
		kind := kinds.Get(i)
		item := new(logpb.Item)
		item.ProtoReflect().Set(kind, item.ProtoReflect().NewField(kind))
		want, known := levels[kind.Name()]
		if !known {
			t.Errorf("%s has no level here", kind.Name())
		}
		level, what := LevelOf(item)
		if level != want || (what == "") != (level == 1) || what == "this command" {
			t.Errorf("%s needs level %d (%q), want %d", kind.Name(), level, what, want)
		}
	}
	if kinds.Len() != len(levels) {
		t.Errorf("there are %d kinds, and %d here", kinds.Len(), len(levels))
	}
}

// TestLevelOfContents: what is in an item may need more than its kind does.
func TestLevelOfContents(t *testing.T) {
	user := func(u *logpb.UserPut) *logpb.Item { return &logpb.Item{Kind: &logpb.Item_UserPut{UserPut: u}} }
	rules := func(subject string, rules ...*logpb.Rule) *logpb.AclPut {
		return &logpb.AclPut{Subject: subject, Rules: rules}
	}
	acl := func(a *logpb.AclPut) *logpb.Item { return &logpb.Item{Kind: &logpb.Item_AclPut{AclPut: a}} }
	setting := func(key, value string) *logpb.Item {
		return &logpb.Item{Kind: &logpb.Item_SettingPut{SettingPut: &logpb.SettingPut{Key: key, Value: value}}}
	}
	own, foreign := "$argon2id$v=19$", "$7$101$"
	wide, levelled := &logpb.Rule{Action: 3, Filter: "a/%u"}, &logpb.Rule{Action: 8, Filter: "%{cert.cn}/%{user}"}
	for _, c := range []struct {
		item  *logpb.Item
		level uint32
		what  string
	}{
		{user(&logpb.UserPut{Hash: &own}), 1, ""},
		{user(&logpb.UserPut{Hash: &foreign}), LevelImport, "a password from another broker"},
		{user(&logpb.UserPut{Hash: &own, Replaces: foreign}), LevelImport, "a password from another broker"},
		{user(&logpb.UserPut{Hash: &own, Replaces: own, Scram: "x"}), LevelIdentity, "a password for SCRAM"},
		{user(&logpb.UserPut{SetQuota: true}), LevelIdentity, "limits of a user"},
		{user(&logpb.UserPut{ExpiresAt: new(int64(0))}), LevelAccess, "a user's expiry date"},
		{user(&logpb.UserPut{NoPassword: true}), LevelAccess, "a user that never gets a password from a source"},
		{learnItem(&logpb.UserLearn{Add: own}), LevelAccess, "several passwords or names of a user"},
		{learnItem(&logpb.UserLearn{Origin: &logpb.Origin{Refusal: "disabled"}}), LevelAccess, "several passwords or names of a user"},
		{&logpb.Item{Kind: &logpb.Item_UserRemove{UserRemove: &logpb.UserRemove{RevokeCerts: true}}}, LevelAccess, "revoking a user's certificates"},
		{&logpb.Item{Kind: &logpb.Item_CertPut{CertPut: &logpb.CertPut{Renews: "1"}}}, LevelAccess, "a certificate's key and predecessor"},
		{&logpb.Item{Kind: &logpb.Item_Enrol{Enrol: &logpb.Enrol{Replace: true}}}, LevelAccess, "an enrolment that replaces certificates"},
		{&logpb.Item{Kind: &logpb.Item_SessionPut{SessionPut: &logpb.SessionPut{Epoch: 1}}}, LevelAccess, "taking over a queue during a move"},
		{acl(rules("*", wide)), 1, ""},
		{acl(rules("anonymous", wide)), LevelImport, "the subject anonymous"},
		{acl(rules("*", wide, &logpb.Rule{Action: 4, Filter: "a"})), LevelImport, "a rule about receive"},
		{acl(rules("*", &logpb.Rule{Action: 4, Filter: "%{cert.cn}"})), LevelIdentity, "a rule about certificates"},
		{acl(rules("*", levelled, &logpb.Rule{Allow: true, Action: 3, Filter: "$+/#"})), LevelOrder, "a rule with $+"},
		{acl(rules("anonymous", levelled, wide)), LevelHandover, "a rule with %{user} or %{client}"},
		{&logpb.Item{Kind: &logpb.Item_AclReplace{AclReplace: &logpb.AclReplace{Acls: []*logpb.AclPut{rules("*", wide), rules("*", levelled)}}}}, LevelHandover, "a rule with %{user} or %{client}"},
		{setting("queue.max_age", "1h"), 1, ""},
		{setting("queue.qos0", "on"), 2, "queue.qos0"},
		{setting("auth.scram", "on"), LevelIdentity, "auth.scram"},
		{setting("auth.scram", ""), 1, ""},
		{&logpb.Item{Kind: &logpb.Item_MemberPut{MemberPut: &logpb.MemberPut{ServingOnly: true}}}, LevelServing, "a node that serves only"},
		{&logpb.Item{Kind: &logpb.Item_Claim{Claim: &logpb.Claim{Will: &logpb.Will{Bearer: new(logpb.Bearer)}}}}, LevelIdentity, "a will that goes by a certificate or token"},
		{&logpb.Item{Kind: &logpb.Item_UserRemove{}, By: new(logpb.By)}, LevelIdentity, "an entry of the audit"},
		{&logpb.Item{Kind: &logpb.Item_AdminPublish{}, By: new(logpb.By)}, LevelAPI, "a message of the API"},
	} {
		if level, what := LevelOf(c.item); level != c.level || what != c.what {
			t.Errorf("%v needs level %d (%q), want %d (%q)", c.item, level, what, c.level, c.what)
		}
	}
}
