package bootstrap

// This file handles recovery from a Raft log entry that no node can apply.

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/mqcluster/mqcluster/cluster/consensus"
	"github.com/mqcluster/mqcluster/config"
	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/internal/datadir"
)

// Discard describes the Raft log entries that a recovery before an index deletes.
type Discard struct {
	First uint64 `json:"first"`
	Last  uint64 `json:"last"`
	// Commands counts their commands by kind, such as "publish".
	Commands map[string]int `json:"commands"`
	// Clients are the IDs of the clients that have a command in the first of the entries.
	Clients []string `json:"clients"`
	// Copy is where the recovery keeps the data directory as it was.
	Copy string `json:"copy"`
}

// PlanDiscard sets s.Discard to what a recovery of this stopped node before the given index would delete, or says
// why that is impossible. It changes nothing.
func (s *Survivor) PlanDiscard(cfg config.Config, index uint64) error {
	dir := datadir.Dir(cfg.DataDir)
	switch applied := max(s.AppliedIndex, s.SnapshotIndex); {
	case s.Running:
		return fmt.Errorf("node %s is running: stop it first", s.Node)
	case index <= applied && s.Recovering && dir.HasCopyBefore(index):
		return nil // An interrupted recovery has deleted them, and only needs to finish.
	case s.stateOnly:
		return fmt.Errorf("node %s has no usable Raft log, so there is no entry to discard: leave out --before", s.Node)
	case index <= 1 && applied == 0:
		return errors.New("the first entry creates the cluster: specify the entry at which the node stopped, from its server log")
	case index <= applied:
		return fmt.Errorf("node %s has already applied the entries up to %d, which cannot be undone: specify the entry at which it stopped, from its server log", s.Node, applied)
	case index > s.LastIndex && !(s.Recovering && index == s.LastIndex+1):
		return fmt.Errorf("the Raft log of node %s ends at entry %d: choose a node that stopped at entry %d", s.Node, s.LastIndex, index)
	}
	d := &Discard{First: index, Last: s.LastIndex, Commands: map[string]int{}, Copy: dir.CopyBefore(index)}
	clients := map[string]bool{}
	err := consensus.ReadCommands(dir.Raft(), index, func(at uint64, data []byte) {
		var e logpb.Entry
		if proto.Unmarshal(data, &e) != nil {
			d.Commands["unreadable"]++
			return
		}
		for _, pack := range append(e.GetPacks().GetPacks(), e.GetPack()) {
			for _, it := range pack.GetItems() {
				kind, client := fsm.DescribeCommand(it)
				d.Commands[cmp.Or(kind, "unknown")]++
				if at == index && client != "" {
					clients[client] = true
				}
			}
		}
	})
	if err != nil {
		return fmt.Errorf("read the Raft log of node %s: %w", s.Node, err)
	}
	d.Clients, s.Discard = append([]string{}, slices.Sorted(maps.Keys(clients))...), d
	return nil
}
