package fsm

import (
	"cmp"
	"testing"

	"github.com/mqcluster/mqcluster/fsm/logpb"
)

// Scripts set the settings of MinRelease, so their values stay valid. Any other setting needs a later level.
func TestReleasedSettings(t *testing.T) {
	released := map[string]string{
		"auth.scram": "on", "clock.after_outage": "follow", "cluster.voters": "3", "presence": "retained",
		"queue.max_age": "168h", "queue.max_bytes": "1GiB", "queue.max_messages": "1000000", "queue.qos0": "on",
		"queue.total_bytes": "32GiB", "queue.total_messages": "50000000", "retained.max_bytes": "32GiB",
		"alarms.offline_after": "2d", "alarms.offline_roles": "sensor,valve", "backup.ca_key": "on",
		"devices.max": "250000", "devices.max_age": "30d", "devices.max_bytes": "1GiB",
		"alarms.offline_thresholds": "valve=1h", "audit.max_age": "180d", "backup.history": "on",
		"delayed.max_bytes": "256MiB", "delayed.max_late": "5m", "delayed.max_messages": "100000",
		"login.password_max_age": "90d", "login.password_min_length": "12", "sparkplug.aware": "on", "subscriptions.overlap": "separate",
		"alarms.offline_by_user": "sensor,valve", "compatibility.emqx": "on", "sys.scope": "cluster",
	}
	for key, value := range released {
		if err := CheckSetting(key, value); err != nil {
			t.Error(err)
		}
	}
	for _, k := range SettingKeys() {
		level := LevelOf(&logpb.Item{Kind: &logpb.Item_SettingPut{SettingPut: &logpb.SettingPut{Key: k.Key, Value: cmp.Or(released[k.Key], k.Default)}}})
		if _, known := released[k.Key]; known != (level <= MinLevel) {
			t.Errorf("%s needs level %d, but level %d has exactly the released settings", k.Key, level, MinLevel)
		}
	}
}
