package fsm

import (
	"fmt"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/google/go-cmp/cmp"

	"github.com/mqcluster/mqcluster/fsm/logpb"
)

func loginItem(id, subject string, expires, ends int64) *logpb.Item {
	it := apiToken(id, expires)
	it.GetApiTokenPut().Login = &logpb.Login{Via: LoginByUser, Subject: subject, Version: "1", ProvedAt: 1, EndsAt: ends}
	return it
}

func renewItem(id string, expires int64) *logpb.Item {
	return &logpb.Item{Kind: &logpb.Item_LoginRenew{LoginRenew: &logpb.LoginRenew{Id: id, ExpiresAt: expires}}}
}

func TestLoginIsRenewedWithinItsLifetime(t *testing.T) {
	r := newTape(t)
	r.admin("a", apiToken("token", 0))
	start := r.stamp
	r.admin("a", loginItem("s", "anna", start+60_000, start+180_000))
	r.admin("a", loginItem("idle", "anna", start+60_000, start+180_000))
	if r.store.APIToken("s") != nil || len(r.store.APITokens()) != 1 || r.store.Login("token") != nil || len(r.store.Logins()) != 2 {
		t.Error("sessions and API tokens are mixed up")
	}
	for _, step := range [][2]int64{{120_000, 120_000}, {90_000, 120_000}, {999_000, 180_000}} {
		r.admin("a", renewItem("s", start+step[0]))
		if got := r.store.Login("s").ExpiresAt - start; got != step[1] {
			t.Errorf("renewed until %d, it expires at %d, want %d", step[0], got, step[1])
		}
	}
	r.stamp += 60_000
	for _, id := range []string{"idle", "token", "missing"} {
		r.admin("a", renewItem(id, start+120_000))
	}
	if r.store.Login("idle").ExpiresAt != start+60_000 || r.store.APIToken("token").ExpiresAt != 0 || r.store.Login("missing") != nil {
		t.Error("something other than a valid session was renewed")
	}
	r.admin("a", loginItem("next", "bob", r.stamp+1000, r.stamp+1000))
	if r.store.Login("idle") != nil {
		t.Error("an expired session is kept")
	}
	again := newTape(t).open(vfs.NewMem())
	again.ApplyBatch(r.logs)
	if diff := cmp.Diff(everything(t, r.store), everything(t, again)); diff != "" {
		t.Error(diff)
	}
}

func TestLoginsEndWithTheirCredential(t *testing.T) {
	put := func(u *logpb.UserPut) *logpb.Item {
		u.Name = "anna"
		return &logpb.Item{Kind: &logpb.Item_UserPut{UserPut: u}}
	}
	r := newTape(t)
	for name, c := range map[string]struct {
		change *logpb.Item
		ends   bool
	}{
		"password":  {put(&logpb.UserPut{Hash: new("other")}), true},
		"disabled":  {put(&logpb.UserPut{Disabled: new(true)}), true},
		"expiry":    {put(&logpb.UserPut{ExpiresAt: new(int64(1))}), true},
		"demoted":   {put(&logpb.UserPut{SetRoles: true, Roles: []string{"api-viewer"}}), true},
		"removed":   {&logpb.Item{Kind: &logpb.Item_UserRemove{UserRemove: &logpb.UserRemove{Name: "anna"}}}, true},
		"MQTT role": {put(&logpb.UserPut{SetRoles: true, Roles: []string{"staff", "api-admin"}}), false},
		"rehashed":  {put(&logpb.UserPut{Hash: new("stronger"), Replaces: "hash"}), false},
	} {
		r.admin("a", put(&logpb.UserPut{Hash: new("hash"), Disabled: new(false), ExpiresAt: new(int64(0)), SetRoles: true, Roles: []string{"api-admin"}}))
		namesake := loginItem("ldap "+name, "anna", r.stamp+dayMillis, r.stamp+dayMillis)
		namesake.GetApiTokenPut().Login.Via = "ldap"
		r.admin("a", namesake)
		r.admin("a", loginItem(name, "anna", r.stamp+dayMillis, r.stamp+dayMillis))
		r.admin("a", c.change)
		if ended := r.store.Login(name) == nil; ended != c.ends || r.store.Login("ldap "+name) == nil {
			t.Errorf("%s: the session has ended: %t; the namesake's is %v", name, ended, r.store.Login("ldap "+name))
		}
	}
	r.admin("a", apiToken("token", 0))
	byToken := loginItem("s", "token", r.stamp+dayMillis, r.stamp+dayMillis)
	byToken.GetApiTokenPut().Login.Via = LoginByToken
	r.admin("a", byToken)
	r.admin("a", &logpb.Item{Kind: &logpb.Item_ApiTokenRemove{ApiTokenRemove: &logpb.ApiTokenRemove{Id: "token"}}})
	if r.store.Login("s") != nil {
		t.Error("a session outlives its API token")
	}
}

func TestLoginsAreBounded(t *testing.T) {
	r := newTape(t)
	begin := func(id, subject string) { r.admin("a", loginItem(id, subject, r.stamp+dayMillis, r.stamp+dayMillis)) }
	begin("0", "anna")
	for i := range 2 * maxLoginsPerPerson {
		begin(fmt.Sprintf("b%04d", i), "bob")
	}
	if n := len(r.store.Logins()); n != maxLoginsPerPerson+1 || r.store.Login("0") == nil || r.store.Login("b0000") != nil {
		t.Errorf("%d sessions; one person must displace only their own oldest", n)
	}
	for i := range maxLogins {
		begin(fmt.Sprintf("c%04d", i), fmt.Sprint("person", i))
	}
	if n := len(r.store.Logins()); n != maxLogins || r.store.Login("0") != nil {
		t.Errorf("%d sessions; the one that was idle longest must go", n)
	}
	if res := r.admin("a", apiToken("token", 0)); res.Err != nil {
		t.Errorf("sessions leave no room for API tokens: %v", res.Err)
	}
}

func TestLoginsDoNotDisplaceAuditedChanges(t *testing.T) {
	st := newState("a")
	for i, operation := range []string{"user/add", AuditLogin, AuditLogout, AuditLearn} {
		st.audit.indexAuditRecord(&logpb.Audit{Pos: uint64(i), By: &logpb.By{Operation: operation}})
	}
	equal(t, "lengths", []int{len(st.audit.changes), len(st.audit.logins), len(st.audit.devices)}, []int{1, 2, 1})
}
