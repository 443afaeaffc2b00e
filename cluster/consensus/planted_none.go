//go:build !plant_fast_path && !plant_leader_stays && !plant_lagging_node_stays

package consensus

const planted = noFault
