package tenants

import (
	"context"
	"maps"
	"testing"

	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/mqtt/session"
	"github.com/mqcluster/mqcluster/test/support/opstest"
)

func TestCopiesFollowDevicesThatKeepPublishing(t *testing.T) {
	n := opstest.NewNode(t)
	n.MustPropose(&logpb.Item{Kind: &logpb.Item_TenantPut{TenantPut: &logpb.TenantPut{Name: "acme", Prefix: "acme/"}}})
	retain := func(payloads map[string]string) {
		for topic, payload := range payloads {
			n.MustPropose(&logpb.Item{Kind: &logpb.Item_AdminPublish{AdminPublish: &logpb.AdminPublish{Topic: topic, Payload: []byte(payload), Retain: true}}})
		}
	}
	retain(map[string]string{"still": "1", "changed": "1", "cleared": "1", "overtaken": "1", "cleared-later": "1"})
	copier := retainedCopier{store: n.Store, tenant: n.Store.Tenants().Get("acme"), filters: []string{"#"}}
	// The devices publish after each run has read the messages, and before its copies are applied.
	for _, meanwhile := range []map[string]string{
		{"changed": "2", "cleared": "", "overtaken": "2", "added": "2"},
		{"acme/overtaken": "3", "acme/cleared-later": ""},
	} {
		copier.propose = func(_ context.Context, copies []*logpb.Item) error {
			retain(meanwhile)
			for _, item := range copies {
				n.MustPropose(item)
			}
			return nil
		}
		if err := copier.run(t.Context()); err != nil {
			t.Fatal(err)
		}
	}
	view, got := n.Store.View(), map[string]string{}
	defer view.Close()
	err := view.Retained("acme/#", nil, view.Pos(), func(_ session.Pos, m *session.Message) bool {
		got[m.Topic] = string(m.Payload)
		return true
	})
	want := map[string]string{"acme/still": "1", "acme/changed": "2", "acme/added": "2", "acme/overtaken": "3"}
	if err != nil || !maps.Equal(got, want) {
		t.Errorf("got %v, %v; want %v", got, err, want)
	}
}
