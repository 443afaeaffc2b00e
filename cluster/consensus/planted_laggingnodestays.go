//go:build plant_lagging_node_stays

package consensus

const planted = laggingNodeStays
