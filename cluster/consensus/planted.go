package consensus

// plantedFault is a deliberate bug that a build tag enables, to show that the tests find it.
type plantedFault int

const (
	noFault          plantedFault = iota
	fastPath                      // plant_fast_path: raft's heartbeat fast path is on, so that logs can diverge
	leaderStays                   // plant_leader_stays: a slow leader does not give way
	laggingNodeStays              // plant_lagging_node_stays: a node gets a lease however far it is behind
)
