package fsm

import (
	"testing"

	"github.com/cockroachdb/pebble/v2"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/test/support/require"
)

// A read of the record would halt the store here, because Pebble has garbage in its place.
func TestConnectsAndDisconnectsReadNoDeviceRecord(t *testing.T) {
	r := newTape(t)
	spoil := func() {
		require.NoError(t, r.store.gen.Load().db.Set(namedKey(keyDevice, "d"), []byte{0xff}, pebble.NoSync))
	}
	spoil()
	r.connect("b", &logpb.Claim{Client: "d", Expiry: 100})
	r.reopen()
	spoil()
	r.down("b")
	for _, clean := range []bool{false, true} {
		spoil()
		r.connect("a", &logpb.Claim{Client: "d", Expiry: 100, CleanStart: clean})
	}
	if d, _, err := r.store.Device("d"); err != nil || d.Connections != 3 {
		t.Fatalf("got %v, %v", d, err)
	}
}

func TestDeviceRecordIsFoundWithoutASession(t *testing.T) {
	r := newTape(t)
	for want := uint64(1); want <= 3; want++ {
		r.connect("b", &logpb.Claim{Client: "d"})
		r.up("b")
		if d, _, err := r.store.Device("d"); err != nil || d.Connections != want {
			t.Fatalf("after %d connections: %v, %v", want, d, err)
		}
		if want == 2 {
			r.reopen()
		}
	}
}
