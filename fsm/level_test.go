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
		"api_token_put": LevelAPI, "api_token_remove": LevelAPI, "admin_publish": LevelAPI, "login_renew": LevelDashboard,
		"connector_put": LevelConnectors, "connector_remove": LevelConnectors, "connector_note": LevelConnectors,
		"user_learn": LevelConnectors, "enrol": LevelConnectors, "cert_revoke": LevelAccess, "apply": LevelApply,
		"history_put": LevelHistory, "history_remove": LevelHistory, "history_seal": LevelHistory, "history_trim": LevelHistory, "history_gap": LevelHistory,
		"device_forget": LevelHistory, "resume": LevelV040, "share_put": LevelV040, "member_endpoint": LevelV060, "member_place": LevelV040,
		"delayed_put": LevelV040, "delayed_cancel": LevelV040, "share_return": LevelV050, "share_settle": LevelV050,
		"tenant_put": LevelV040, "tenant_suspend": LevelV040, "tenant_remove": LevelV040,
		"tenant_move": LevelV040, "tenant_usage": LevelV040,

		"alarm_put": LevelDashboard, "alarm_ack": LevelDashboard, "alarm_notified": LevelDashboard,

		"alarm_options_edit": LevelV040, "device_keep": LevelV040, "history_forget": LevelV040,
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
	join := &logpb.Rule{Action: 16, Filter: "pool"}
	wide, levelled := &logpb.Rule{Action: 3, Filter: "a/%u"}, &logpb.Rule{Action: 8, Filter: "%{cert.cn}/%{user}"}
	for _, c := range []struct {
		item  *logpb.Item
		level uint32
		what  string
	}{
		{user(&logpb.UserPut{Hash: &own}), 1, ""},
		{user(&logpb.UserPut{Hash: &foreign}), LevelImport, "a password from another broker"},
		{user(&logpb.UserPut{Hash: &own, Replaces: foreign}), LevelImport, "a password from another broker"},
		{user(&logpb.UserPut{Hash: &own, Replaces: own, Scram: "x"}), LevelIdentity, "a SCRAM password"},
		{user(&logpb.UserPut{SetQuota: true}), LevelIdentity, "a per-user limit"},
		{user(&logpb.UserPut{ExpiresAt: new(int64(0))}), LevelAccess, "a user's expiry date"},
		{user(&logpb.UserPut{NoPassword: true}), LevelAccess, "a user that never takes its password from an authentication backend"},
		{learnItem(&logpb.UserLearn{Add: own}), LevelAccess, "a user with multiple passwords or names"},
		{learnItem(&logpb.UserLearn{Origin: &logpb.Origin{Refusal: "disabled"}}), LevelAccess, "a user with multiple passwords or names"},
		{&logpb.Item{Kind: &logpb.Item_UserRemove{UserRemove: &logpb.UserRemove{RevokeCerts: true}}}, LevelAccess, "revoking a user's certificates"},
		{&logpb.Item{Kind: &logpb.Item_CertPut{CertPut: &logpb.CertPut{Renews: "1"}}}, LevelAccess, "a certificate's key and predecessor"},
		{&logpb.Item{Kind: &logpb.Item_CertPut{CertPut: &logpb.CertPut{Presented: true}}}, LevelV040, "using a certificate of which the cluster has no record"},
		{&logpb.Item{Kind: &logpb.Item_CertRevoke{CertRevoke: &logpb.CertRevoke{Serial: "1"}}}, LevelV040, "revoking a certificate of which the cluster has no record"},
		{&logpb.Item{Kind: &logpb.Item_Enrol{Enrol: &logpb.Enrol{Replace: true}}}, LevelAccess, "an enrolment that replaces certificates"},
		{&logpb.Item{Kind: &logpb.Item_SessionPut{SessionPut: &logpb.SessionPut{Epoch: 1}}}, LevelAccess, "importing a queue during a migration"},
		{loginItem("s", "anna", 1, 1), LevelDashboard, "a personal dashboard login"},
		{acl(rules("*", wide)), 1, ""},
		{acl(rules("*", wide, join)), LevelV040, "a rule with the action join"},
		{learnItem(&logpb.UserLearn{Add: own, Origin: &logpb.Origin{Rules: []*logpb.Rule{join}}}), LevelV040, "a rule with the action join"},
		{acl(rules("anonymous", wide)), LevelImport, "the subject anonymous"},
		{acl(rules("*", wide, &logpb.Rule{Action: 4, Filter: "a"})), LevelImport, "a rule with the action receive"},
		{acl(rules("*", &logpb.Rule{Action: 4, Filter: "%{cert.cn}"})), LevelIdentity, "a rule with a certificate placeholder"},
		{acl(rules("*", levelled, &logpb.Rule{Allow: true, Action: 3, Filter: "$+/#"})), LevelOrder, "a rule with $+"},
		{acl(rules("anonymous", levelled, wide)), LevelHandover, "a rule with %{user} or %{client}"},
		{&logpb.Item{Kind: &logpb.Item_AclReplace{AclReplace: &logpb.AclReplace{Acls: []*logpb.AclPut{rules("*", wide), rules("*", levelled)}}}}, LevelHandover, "a rule with %{user} or %{client}"},
		{setting("queue.max_age", "1h"), 1, ""},
		{setting("queue.qos0", "on"), 2, "queue.qos0"},
		{setting("auth.scram", "on"), LevelIdentity, "auth.scram"},
		{setting("auth.scram", ""), 1, ""},
		{&logpb.Item{Kind: &logpb.Item_MemberPut{MemberPut: &logpb.MemberPut{ServingOnly: true}}}, LevelServing, "a non-voting node"},
		{&logpb.Item{Kind: &logpb.Item_Claim{Claim: &logpb.Claim{Will: &logpb.Will{Bearer: new(logpb.Bearer)}}}}, LevelIdentity, "a last will authorized by a certificate or JWT"},
		{&logpb.Item{Kind: &logpb.Item_UserRemove{}, By: new(logpb.By)}, LevelIdentity, "an audit log entry"},
		{&logpb.Item{Kind: &logpb.Item_AdminPublish{}, By: new(logpb.By)}, LevelAPI, "publishing through the API"},
	} {
		if level, what := LevelOf(c.item); level != c.level || what != c.what {
			t.Errorf("%v needs level %d (%q), want %d (%q)", c.item, level, what, c.level, c.what)
		}
	}
}
