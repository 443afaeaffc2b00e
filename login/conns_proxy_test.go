package login

import (
	"net/netip"
	"testing"

	"github.com/mqcluster/mqcluster/broker"
	"github.com/mqcluster/mqcluster/config"
)

// Two proxies can give the same address and port for different connections. If these shared a record, one
// would get the other's JWT rules, or stay connected after it has lost its access.
func TestConnectionsWithTheSameAddressAreSeparate(t *testing.T) {
	var conns connRegistry
	remote := netip.MustParseAddrPort("192.0.2.7:40000")
	first, second := &config.Listener{}, &config.Listener{}
	conns.add(nil, broker.ConnInfo{Remote: remote, Number: 1}, first)
	forgetSecond := conns.add(nil, broker.ConnInfo{Remote: remote, Number: 2}, second)
	if conns.listenerOf(broker.Credentials{Address: remote, Conn: 2}) != second {
		t.Error("the second connection does not have its own record")
	}
	forgetSecond()
	if conns.listenerOf(broker.Credentials{Address: remote, Conn: 1}) != first {
		t.Error("the first connection has lost its record")
	}
}
