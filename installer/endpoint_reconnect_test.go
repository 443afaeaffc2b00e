package installer

import (
	"context"
	"encoding/binary"
	"fmt"
	"net/netip"
	"testing"

	"github.com/google/go-cmp/cmp"
	"pgregory.net/rapid"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/test/support/require"
	"github.com/mqcluster/mqcluster/test/support/seed"
)

// TestTickleChecksum verifies as a receiver does: the sum of all words, with the checksum, is a multiple of 0xffff (RFC 1071).
func TestTickleChecksum(t *testing.T) {
	seed.Check(t, func(t *rapid.T) {
		draw := func() netip.AddrPort {
			return netip.AddrPortFrom(netip.AddrFrom4([4]byte(rapid.SliceOfN(rapid.Byte(), 4, 4).Draw(t, "address"))), rapid.Uint16().Draw(t, "port"))
		}
		from, to := draw(), draw()
		packet := tickleACK(from, to)
		const protocolTCP = 6
		sum := protocolTCP + len(packet)
		for _, part := range [][]byte{from.Addr().AsSlice(), to.Addr().AsSlice(), packet} {
			for i := 0; i < len(part); i += 2 {
				sum += int(binary.BigEndian.Uint16(part[i:]))
			}
		}
		if sum%0xffff != 0 || binary.BigEndian.Uint16(packet) != from.Port() || binary.BigEndian.Uint16(packet[2:]) != to.Port() {
			t.Fatalf("from %s to %s: %x", from, to, packet)
		}
	})
}

func TestAllPagesOfClientsAreRead(t *testing.T) {
	c := &api.Client{}
	c.SessionPage = func(_ context.Context, q api.SessionQuery) (api.Page[api.SessionState], error) {
		return map[string]api.Page[api.SessionState]{
			"":   {Items: []api.SessionState{{Client: "$connector"}, {Client: "d1", Address: "10.0.1.1:1001"}}, Next: "d1"},
			"d1": {Items: []api.SessionState{{Client: "d2", Address: "[2001:db8::1]:1002"}, {Client: "d3", Address: "10.0.1.3:1003"}}},
		}[q.Cursor], nil
	}
	c.ListDevices = func(_ context.Context, q api.DeviceQuery) (api.DevicePage, error) {
		return map[string]api.DevicePage{
			"":     {Items: []api.Device{{Address: "10.0.1.4:1004"}}, Next: "more"},
			"more": {Items: []api.Device{{Address: "10.0.1.5:1005"}}},
		}[q.Cursor], nil
	}
	var got []string
	visit := func(client netip.AddrPort) { got = append(got, fmt.Sprint(client)) }
	require.NoError(t, eachConnected(t.Context(), c, visit))
	require.NoError(t, eachOrphaned(t.Context(), c, visit))
	if diff := cmp.Diff([]string{"10.0.1.1:1001", "10.0.1.3:1003", "10.0.1.4:1004", "10.0.1.5:1005"}, got); diff != "" {
		t.Error(diff)
	}
}
