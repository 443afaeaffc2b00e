package clients

import (
	"testing"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/fsm/logpb"
)

func TestImportedQueueIsNotASubscription(t *testing.T) {
	svc := serviceWith(t, &logpb.Item{Kind: &logpb.Item_SessionPut{SessionPut: &logpb.SessionPut{
		Client: "dev", Protocol: 5, Expiry: 3600, Remaining: 3600,
		Subscriptions: []*logpb.Subscription{{Filter: "down", Qos: 1}},
		Deposits:      []*logpb.Deposit{{Topic: "down", Qos: 1}, {Topic: "down", Qos: 1, Subscription: 7}},
	}}})
	if stored := svc.Store.Session("dev").GetSubscriptions(); len(stored) != 3 {
		t.Fatalf("the stored subscriptions are %v", stored)
	}
	shown, err := svc.ShowSession(t.Context(), "dev")
	if err != nil || shown.Subscriptions != 1 || len(shown.Subs) != 1 || shown.Subs[0].Filter != "down" || shown.Queued != 2 {
		t.Errorf("session show: %+v, %v", shown, err)
	}
	list, err := svc.SessionPage(t.Context(), api.SessionQuery{Limit: 10})
	if err != nil || len(list.Items) != 1 || list.Items[0].Subscriptions != 1 {
		t.Errorf("session list: %+v, %v", list, err)
	}
}
