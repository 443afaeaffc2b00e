// Package bootstrap prepares a node's data directory before the node runs. It creates the first node of a
// cluster (empty or from a backup), joins a cluster, recovers one that has lost its quorum, and rebuilds a
// node whose files are corrupt. Auto chooses between creating and joining by asking the peers.
package bootstrap
