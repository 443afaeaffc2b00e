package messages

import (
	"fmt"
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/internal/fault"
	"github.com/mqcluster/mqcluster/test/support/opstest"
)

func TestRetainedByAge(t *testing.T) {
	const many = maxDeletedMessages + 1
	n := opstest.NewNode(t)
	svc := &Service{Store: n.Store, Cluster: n.Cluster, Changes: n.Changes}
	retain := func(topic string) {
		n.MustPropose(PublishItem(api.Message{Topic: topic, Payload: []byte("1"), Retain: true}))
	}
	retain("ota/timeless") // The log has no time yet.
	n.Publish("other", 1, time.Now().Add(-2*time.Hour))
	for i := range many {
		retain(fmt.Sprintf("ota/%03d", i))
	}
	retain("elsewhere")
	n.Publish("other", 1, time.Now())
	retain("ota/fresh")

	if page, err := svc.Retained(t.Context(), api.RetainedQuery{Filter: "ota/#", OlderThan: "1h", Limit: 1000}); err != nil || len(page.Items) != many {
		t.Errorf("the list has %d messages, want %d: %v", len(page.Items), many, err)
	}
	if found, err := svc.CountRetained(t.Context(), api.RetainedCountQuery{Filter: "ota/#", OlderThan: "1h"}); err != nil || found.Count != many {
		t.Errorf("the count is %d, want %d: %v", found.Count, many, err)
	}
	for _, age := range []string{"", "old", "-1h"} {
		if _, err := svc.ClearOldRetained(t.Context(), api.OldRetained{Filter: "#", OlderThan: age}); fault.KindOf(err) != fault.Invalid {
			t.Errorf("older_than %q: %v", age, err)
		}
	}

	proposals := 0
	n.BeforePropose = func() error {
		if proposals++; proposals == 2 { // The first batch is selected by now.
			retain("ota/007")
		}
		return nil
	}
	q := api.OldRetained{Filter: "ota/#", OlderThan: "1h"}
	asked := &api.Asked{Detail: q.AuditDetail()}
	if got, err := svc.ClearOldRetained(api.WithAsked(t.Context(), asked), q); err != nil || asked.Detail != "older than 1h: 256 topics" {
		t.Errorf("got %+v, %v, with the audit detail %q", got, err, asked.Detail)
	}
	left, err := svc.CountRetained(t.Context(), api.RetainedCountQuery{Filter: "#"})
	if got := fmt.Sprint(left.Examples); err != nil || got != "[elsewhere ota/007 ota/fresh ota/timeless]" {
		t.Errorf("the topics left are %s: %v", got, err)
	}
}
