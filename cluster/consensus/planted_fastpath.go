//go:build plant_fast_path

package consensus

const planted = fastPath
