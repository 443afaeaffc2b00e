package node

import (
	"slices"
	"strings"
	"testing"

	"github.com/mqcluster/mqcluster/cluster/consensus"
	"github.com/mqcluster/mqcluster/cluster/mesh"
	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/fsm/logpb"
)

type stateAtLevel struct {
	reached uint32
	members []*logpb.Member
}

func (s stateAtLevel) Reached() uint32          { return s.reached }
func (s stateAtLevel) Members() []*logpb.Member { return s.members }

func TestOldDataGate(t *testing.T) {
	protocols := []string{mesh.ProtoJoin, mesh.ProtoControl, mesh.ProtoRaft, consensus.ProtoSnapshot, mesh.ProtoGossip, consensus.ProtoLease, mesh.ProtoPack}
	members := func(b uint32) []*logpb.Member {
		return []*logpb.Member{{Node: "a", Level: b}, {Node: "b", Level: b}}
	}
	old := stateAtLevel{fsm.MinLevel - 1, members(fsm.MinLevel - 1)}
	for name, tt := range map[string]struct {
		gate       oldDataGate
		open       bool
		restricted []string
		awaits     string
	}{
		"a rolling upgrade":              {oldDataGate{stateAtLevel{fsm.MinLevel, members(fsm.MinLevel)}, false}, true, nil, ""},
		"old data":                       {oldDataGate{old, false}, false, protocols[2:], "this version: b;"},
		"a new node":                     {oldDataGate{stateAtLevel{}, true}, false, protocols[5:], ""},
		"a new node replays old entries": {oldDataGate{old, true}, false, protocols[5:], "this version: b;"},
	} {
		restricted := slices.DeleteFunc(slices.Clone(protocols), func(proto string) bool { return !tt.gate.sameReleaseOnly(proto) })
		if tt.gate.isOpen() != tt.open || !slices.Equal(restricted, tt.restricted) {
			t.Errorf("%s: open %v, and only the same release may use %v", name, tt.gate.isOpen(), restricted)
		}
		if why := tt.gate.waitReason("a"); !strings.Contains(why, tt.awaits) || (why == "") != (tt.awaits == "") {
			t.Errorf("%s: waits because %q", name, why)
		}
	}
}
