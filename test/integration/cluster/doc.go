// Package cluster tests how nodes form a cluster and keep it: joining, leaving, draining, failover, slow nodes and
// recovery.
package cluster
