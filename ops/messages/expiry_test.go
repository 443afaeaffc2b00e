package messages

import (
	"testing"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/test/support/opstest"
)

func TestExpiryZeroMeansNoExpiry(t *testing.T) {
	item := PublishItem(api.Message{Topic: "a", Payload: []byte("1"), Retain: true, Expiry: new(uint32(0))})
	svc := &Service{Store: opstest.StoreWith(t, item)}
	if m, err := svc.RetainedAt(t.Context(), "a"); err != nil || m.ExpiresAt != 0 {
		t.Errorf("got %+v, %v; want a retained message that does not expire", m, err)
	}
}
