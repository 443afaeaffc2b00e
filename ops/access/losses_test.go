package access

import (
	"slices"
	"testing"

	"github.com/mqcluster/mqcluster/auth"
	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/login"
)

func TestLostAccessNamesNoFilterOfAnImportedQueue(t *testing.T) {
	const deposit = "$share/deposit/\x001/0"
	if !fsm.IsDeposit(deposit) {
		t.Fatalf("%q is not the filter of an imported queue", deposit)
	}
	allowing := func(filter string) *auth.Policy {
		rules := []auth.Rule{{Allow: true, Action: auth.Request, Filter: filter}, {Allow: true, Action: auth.Receive, Filter: filter}}
		return auth.NewPolicy(1, nil, nil).WithACL(auth.ACL{Subject: auth.Everyone, Rules: rules})
	}
	client := login.AccessPreview{Who: auth.Who{User: "backend", ClientID: "backend"}}
	loss, _ := accessLossOf(client, []string{deposit, "readings/#"}, allowing("#"), allowing("reading/#"))
	if !slices.Equal(loss.Subscribe, []string{"readings/#"}) {
		t.Errorf("got %q, want only readings/#", loss.Subscribe)
	}
}
