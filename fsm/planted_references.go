//go:build plant_truncate_without_copy

package fsm

const planted = keepReferences
