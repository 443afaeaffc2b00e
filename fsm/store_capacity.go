package fsm

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"

	"github.com/mqcluster/mqcluster/fsm/logpb"
)

// DefaultSuffix is appended to a setting's key to name the record that overrides its default in one cluster.
const DefaultSuffix = ".default"

const (
	settingTotalBytes = "queue.total_bytes"
	// settingTotalDefault is the default of queue.total_bytes that fits the volumes. Only the leader writes it. It
	// is replicated so that it survives elections. Without it nothing is dropped, and a low disk refuses publishes.
	settingTotalDefault = settingTotalBytes + DefaultSuffix
	// settingHeadBytes overrides maxOpenBytes if the volumes are too small for it. Only the leader writes it.
	settingHeadBytes = "history.head_bytes"
	// headsPerVolume divides a volume's size to give the limit for open history segments. The rest is for closed
	// segments, the file being written, and deleted records that snapshots and uncompacted tables still hold.
	headsPerVolume = 64
)

// newClusterDefaults are the defaults that init records in a new cluster, where they differ from SettingKey.Default.
var newClusterDefaults = map[string]string{SettingBackupCAKey: "on", SettingBackupHistory: "on", SettingOverlap: OverlapSeparate}

// NewClusterDefault returns the default of the setting in a cluster that this version creates. Older clusters may have
// k.Default instead.
func (k SettingKey) NewClusterDefault() string { return cmp.Or(newClusterDefaults[k.Key], k.Default) }

// DefaultIn returns the default of the setting in a cluster with the given Settings.
func (k SettingKey) DefaultIn(settings map[string]string) string {
	// Older nodes ignore such a record for any other setting, and all nodes must apply the same Limits.
	if k.Key != settingTotalBytes && newClusterDefaults[k.Key] == "" {
		return k.Default
	}
	return cmp.Or(settings[k.Key+DefaultSuffix], k.Default)
}

// FitQueues returns the command that adapts the default of queue.total_bytes to the voters' volumes, or nil if
// none is needed. usable has each volume's bytes less its reserve. The change never drops stored messages.
func (s *Store) FitQueues(usable []uint64) *logpb.SettingPut {
	_, bytes, known := s.Stored()
	if !known || len(usable) == 0 {
		return nil
	}
	settings, fit, value := s.Settings(), queueCapacity(usable), ""
	switch {
	case settings[settingTotalBytes] != "":
		// Keep no adapted default while the limit is set, because unsetting the limit would apply it at once.
	case settings[settingTotalDefault] == "":
		// The first value leaves room beside a backlog that is already there.
		value = fmt.Sprintf("%dMiB", max(fit>>20, uint64(max(bytes+bytes/4, 0)+1<<20-1)>>20))
	case fit < s.Limits().TotalBytes && uint64(max(bytes, 0)) > fit/2:
		return nil // Lower it once the backlog is delivered. Until then, a low disk refuses publishes.
	default:
		value = fmt.Sprintf("%dMiB", fit>>20)
	}
	if value == settings[settingTotalDefault] {
		return nil
	}
	return &logpb.SettingPut{Key: settingTotalDefault, Value: value}
}

// queueCapacity returns how many bytes of queued messages fit on the volumes, rounded down to MiB. A backlog
// takes up to twice its size, and the Raft log needs the rest. It uses the median volume, so that one small
// node does not make the others drop messages.
func queueCapacity(usable []uint64) uint64 {
	median := slices.Sorted(slices.Values(usable))[len(usable)/2]
	return max(median/3>>20, 1) << 20
}

// FitHeads returns the command that adapts HeadBytes to the usable bytes of the voters' volumes, or nil if none
// is needed. A node can evict segment files, but not open segments (heads). The smallest volume decides,
// because smaller heads lose nothing.
func (s *Store) FitHeads(usable []uint64) *logpb.SettingPut {
	if len(usable) == 0 || s.Reached() < levelHistory {
		return nil
	}
	fit := min(max(slices.Min(usable)/headsPerVolume>>20, 1)<<20, maxOpenBytes)
	if fit == s.HeadBytes() {
		return nil
	}
	put := &logpb.SettingPut{Key: settingHeadBytes}
	if fit < maxOpenBytes {
		put.Value = strconv.FormatUint(fit, 10)
	}
	return put
}

// HeadBytes returns the total size of the streams' open segments (heads) at which the largest is closed.
func (s *Store) HeadBytes() uint64 { return headBytesIn(s.Settings()) }

func headBytesIn(settings map[string]string) uint64 {
	if n, err := strconv.ParseUint(settings[settingHeadBytes], 10, 64); err == nil && n > 0 {
		return n
	}
	return maxOpenBytes
}
