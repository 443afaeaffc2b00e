package api

import (
	"encoding/json"
	"testing"

	"github.com/mqcluster/mqcluster/internal/fault"
)

func TestRefusedEntryReachesTheClient(t *testing.T) {
	reason := fault.TenantDiffers.New("m1")
	text, err := json.Marshal(fault.Public(RefuseEntry(6, reason)))
	if err != nil {
		t.Fatal(err)
	}
	received := decodeError(text)
	if received.Code != fault.TenantDiffers || received.Msg != "user 7 of the import: "+reason.Error() {
		t.Errorf("the client receives %s", text)
	}
	if i, got := RefusedEntry(received); i != 6 || got == nil || got.Error() != reason.Error() || fault.KindOf(got) != fault.KindOf(reason) {
		t.Errorf("got entry %d and %v, want 6 and %v", i, got, reason)
	}
	for _, other := range []error{nil, reason} {
		if _, got := RefusedEntry(other); got != nil {
			t.Errorf("%v is taken for a refused entry", other)
		}
	}
}
