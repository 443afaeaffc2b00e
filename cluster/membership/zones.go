package membership

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"strings"

	"github.com/mqcluster/mqcluster/fsm/logpb"
)

// defaultWitnessZone is the zone of a witness without node.zone, which is meant to stand apart from all other nodes.
const defaultWitnessZone = "witness"

// IsWitness reports whether this node votes without serving clients.
func (g *Manager) IsWitness() bool { return g.witness }

// RecordZone is the periodic task with which a node keeps its zone, and whether it is a witness, in its member record.
func (g *Manager) RecordZone(ctx context.Context) {
	own, zone := g.cluster.Member(g.cluster.Node()), strings.ToLower(g.cfg().Node.Zone)
	if g.witness {
		zone = cmp.Or(zone, defaultWitnessZone)
	}
	if own.GetStore() != g.storeID || own.Zone == zone && own.Witness == g.witness || !g.consensus.HasLease() {
		return
	}
	place := &logpb.MemberPlace{Node: own.Node, Store: own.Store, Zone: zone, Witness: g.witness}
	if err := g.cluster.Propose(ctx, &logpb.Item{Kind: &logpb.Item_MemberPlace{MemberPlace: place}}); err != nil {
		g.log.Debug("failed to record the node's zone; will retry", "err", err)
	}
}

// votersByZone counts the voters in each zone. The members without a zone count as one zone.
func votersByZone(members []memberStatus) map[string]int {
	inZone := map[string]int{}
	for _, s := range members {
		if s.voter {
			inZone[s.zone]++
		}
	}
	return inZone
}

// pickForSpread returns one of the ready members if its zone has at least two voters fewer than another. Its promotion
// makes one voter too many, so pickDemotion then takes a vote from the other zone. No vote moves while a voter is down.
func pickForSpread(members, ready []memberStatus) []string {
	inZone := votersByZone(members)
	if len(inZone) == 0 || slices.ContainsFunc(members, func(s memberStatus) bool { return s.voter && !s.up }) {
		return nil
	}
	most := slices.Max(slices.Collect(maps.Values(inZone)))
	for _, s := range ready {
		if s.zone != "" && !s.unlisted && inZone[s.zone]+2 <= most {
			return []string{s.node}
		}
	}
	return nil
}

// limitForZones lowers a limit of five voters to three if only then the quorum survives the loss of any zone. That is so
// with three zones of which two have a single node.
func limitForZones(members []*logpb.Member, limit int) int {
	inZone, spreadable := map[string]int{}, 0
	for _, m := range members {
		if m.ServingOnly {
			continue
		}
		if inZone[m.Zone]++; inZone[m.Zone] <= limit/2 {
			spreadable++
		}
	}
	if inZone[""] == 0 && len(inZone) >= 3 && spreadable < limit {
		return 3
	}
	return limit
}
