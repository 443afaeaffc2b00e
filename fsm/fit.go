package fsm

import (
	"fmt"
	"slices"

	"github.com/mqcluster/mqcluster/fsm/logpb"
)

const (
	settingTotalBytes = "queue.total_bytes"
	// settingFitted replaces the default of settingTotalBytes where volumes are too small
	// for it. Only the leader writes it. It is in the state so that it survives elections.
	settingFitted = "queue.total_bytes.default"
)

// DefaultIn returns the default of the setting in a cluster with the given Settings.
func (k SettingKey) DefaultIn(settings map[string]string) string {
	if v := settings[settingFitted]; k.Key == settingTotalBytes && v != "" {
		return v
	}
	return k.Default
}

// FitQueues returns the change that fits the default of queue.total_bytes to the voters'
// volumes, or nil. usable has the size of each volume less its low mark. The change never
// makes a queue drop messages that are stored now.
func (s *Store) FitQueues(usable []uint64) *logpb.SettingPut {
	_, bytes, known := s.Stored()
	if !known || len(usable) == 0 {
		return nil
	}
	settings, fit, value := s.Settings(), queueShare(usable), ""
	switch {
	case settings[settingTotalBytes] != "":
		// No fitted default is kept meanwhile: unsetting the limit would apply it at once.
	case fit >= DefaultLimits().TotalBytes:
	case fit < s.Limits().TotalBytes && uint64(max(bytes, 0)) > fit/2:
		return nil // lowered when the backlog is delivered; until then a low disk refuses publishes
	default:
		value = fmt.Sprintf("%dMiB", fit>>20)
	}
	if value == settings[settingFitted] {
		return nil
	}
	return &logpb.SettingPut{Key: settingFitted, Value: value}
}

// queueShare is how many bytes of messages the volumes hold, in whole MiB. A backlog takes
// up to twice its size, and the log needs the rest. The median decides, so that one small
// node does not cost the others their messages.
func queueShare(usable []uint64) uint64 {
	median := slices.Sorted(slices.Values(usable))[len(usable)/2]
	return max(median/3>>20, 1) << 20
}
