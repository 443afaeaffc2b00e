//go:build plant_shared_never_blocked

package fsm

const planted = neverBlocked
