package mesh

import (
	"io"
	"net"
	"testing"

	"github.com/mqcluster/mqcluster/test/support/require"
)

func TestNodeWithOldDataTalksOnlyToItsRelease(t *testing.T) {
	type node struct {
		level   uint32
		oldData bool
	}
	previous, current, waiting := node{level: 1}, node{level: 2}, node{level: 2, oldData: true}
	for name, tt := range map[string]struct {
		a, b    node
		connect bool
	}{
		"a rolling upgrade":              {previous, current, true},
		"both have old data":             {waiting, waiting, true},
		"one has old data":               {waiting, current, true},
		"old data and a previous binary": {waiting, previous, false},
	} {
		t.Run(name, func(t *testing.T) {
			virtual(t, func(t *testing.T, n *testNetwork) {
				meshes := map[string]*Mesh{}
				for id, spec := range map[string]node{"a": tt.a, "b": tt.b} {
					m := n.open(Config{Node: id, Level: spec.level})
					m.deps.SameReleaseOnly = func(proto string) bool { return spec.oldData && proto == ProtoRaft }
					for _, proto := range []string{ProtoRaft, ProtoControl} {
						m.Handle(proto, func(_ string, c net.Conn) {
							_, _ = io.WriteString(c, proto)
							_ = c.Close()
						})
					}
					m.Start()
					meshes[id] = m
				}
				for from, to := range map[string]string{"a": "b", "b": "a"} {
					for proto, want := range map[string]bool{ProtoRaft: tt.connect, ProtoControl: true} {
						c, err := meshes[from].Dial(t.Context(), to, proto)
						if (err == nil) != want {
							t.Fatalf("%s dials %s for %s: %v", from, to, proto, err)
						}
						if err == nil {
							got, err := io.ReadAll(c)
							require.NoError(t, err)
							if _ = c.Close(); string(got) != proto {
								t.Errorf("%s reached the handler of %q", proto, got)
							}
						}
					}
				}
			})
		})
	}
}

// A machine without a certificate must not reach a handler under a name that skips the rules of ProtoJoin.
func TestJoinHasNoReleaseName(t *testing.T) {
	virtual(t, func(t *testing.T, n *testNetwork) {
		m := n.open(Config{Node: "a", Level: 2})
		m.Handle(ProtoJoin, func(string, net.Conn) {})
		if proto, err := m.protocolOf(ReleaseName(ProtoJoin, 2)); err == nil {
			t.Errorf("accepted as %s", proto)
		}
	})
}
