package login

import (
	"slices"
	"testing"

	"github.com/mqcluster/mqcluster/admin"
	"github.com/mqcluster/mqcluster/auth"
)

func TestBansOfPeople(t *testing.T) {
	f := accessState{bans: auth.NewBans(slices.Values([]auth.Ban{
		{Kind: auth.BanUser, Value: "Bea"}, {Kind: auth.BanUser, Value: "4711"}, {Kind: auth.BanUser, Value: "auto", Automatic: true},
		{Kind: auth.BanClient, Value: "anna"}, {Kind: auth.BanAddress, Value: "0.0.0.0/0"},
	}))}
	for _, tt := range []struct {
		name, subject   string
		local, provider bool
	}{
		{name: "Bea", local: true, provider: true},
		{name: "bea", provider: true},
		{name: "renamed", subject: "4711", provider: true},
		{name: "auto"},
		{name: "anna"},
	} {
		local, provider := f.checkUserBan(tt.name), f.checkOIDCBan(admin.Identity{Name: tt.name, Subject: tt.subject})
		if (local != nil) != tt.local || (provider != nil) != tt.provider {
			t.Errorf("%s: as a local user %v, at a provider %v", tt.name, local, provider)
		}
	}
}
