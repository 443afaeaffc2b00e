package mesh

import (
	"context"
	"errors"
	"fmt"
	"net"
	"strings"
)

// Each protocol has a second ALPN name, which only nodes of the same feature level accept. A node that must not talk to
// other releases (Deps.SameReleaseOnly) uses only that name. Any other node uses it when a peer refuses the usual one.

var errOtherRelease = errors.New("this node's data is too old for a rolling upgrade, so it talks only to nodes of its own version: " +
	"start all nodes with this version")

// ReleaseName returns the ALPN name of a protocol that only nodes of the given feature level accept.
func ReleaseName(proto string, level uint32) string { return fmt.Sprintf("%s+%d", proto, level) }

// protocolOf returns the protocol that an incoming connection requests with an ALPN name, or why it is refused.
func (m *Mesh) protocolOf(name string) (string, error) {
	proto, sameRelease := strings.CutSuffix(name, ReleaseName("", m.cfg.Level))
	switch _, known := m.handlers[proto]; {
	case !known, sameRelease && proto == ProtoJoin:
		return "", errNoProtocol
	case !sameRelease && m.deps.SameReleaseOnly(proto):
		return "", errOtherRelease
	}
	return proto, nil
}

// dial connects to peer at addr for a protocol, under the name that both nodes allow.
func (m *Mesh) dial(ctx context.Context, addr, peer, proto string) (*Conn, error) {
	if !m.deps.SameReleaseOnly(proto) {
		c, err := m.dialName(ctx, addr, peer, proto, proto)
		if alert, ok := errors.AsType[*net.OpError](err); !ok || alert.Op != "remote error" {
			return c, err
		}
	}
	return m.dialName(ctx, addr, peer, proto, ReleaseName(proto, m.cfg.Level))
}
