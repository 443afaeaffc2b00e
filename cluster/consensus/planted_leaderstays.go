//go:build plant_leader_stays

package consensus

const planted = leaderStays
