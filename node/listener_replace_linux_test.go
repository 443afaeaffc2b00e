package node

import (
	"fmt"
	"net"
	"slices"
	"strings"
	"testing"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/test/support/rawmqtt"
	"github.com/mqcluster/mqcluster/test/support/require"
)

// The wildcard never opens here, because the load balancer has its port for as long as it is configured.
func TestOldListenerServesUntilTheNewOneOpens(t *testing.T) {
	at := func(address string) string {
		return fmt.Sprintf("listeners: [{kind: tcp, allow_plaintext: true, allow_anonymous: true, address: '%s'}]", address)
	}
	connect := func(address string) *rawmqtt.Client {
		c, err := rawmqtt.Dial(t.Context(), address, nil, 5)
		require.NoError(t, err)
		t.Cleanup(func() { c.Close() })
		if ack, err := c.Connect(rawmqtt.Connect{Version: 5, CleanStart: true}); err != nil || ack.Reason != 0 {
			t.Fatal(ack, err)
		}
		return c
	}
	own := free(t)
	n, f := run(t, at(own))
	await(t, func() bool { return n.Ready().Ready() }, "it is ready")
	balancer, err := net.Listen("tcp", "127.0.0.10:"+portOf(own))
	require.NoError(t, err)
	defer balancer.Close()
	other, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	defer other.Close()
	client := connect(own)
	for _, address := range []string{"0.0.0.0:" + portOf(own), own, balancer.Addr().String(), other.Addr().String()} {
		f.write(t, at(address))
		for _, do := range []api.Do[api.ConfigRequest, api.ConfigResult]{n.PlanConfig, n.ApplyConfig, n.PlanConfig, n.ApplyConfig} {
			result, err := do(t.Context(), api.ConfigRequest{})
			fails := slices.ContainsFunc(result.Changes, func(c api.ConfigChange) bool { return strings.Contains(c.Problem, "is in use") })
			if err != nil || fails != (address != own) {
				t.Fatalf("%s: %+v, %v", address, result.Changes, err)
			}
		}
		require.NoError(t, client.Ping())
		connect(own)
		if !n.listeners.isAnyOpen() || (len(n.listeners.problems()) == 0) != (address == own) {
			t.Errorf("%s: %+v", address, n.Ready())
		}
	}
	other.Close()
	await(t, func() bool { return client.Ping() != nil }, "the old listener closes")
	connect(other.Addr().String())
}
