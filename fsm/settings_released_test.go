package fsm

import "testing"

// Scripts set the settings of 799edd5, which include those of c8092ea.
func TestReleasedSettings(t *testing.T) {
	for key, value := range map[string]string{
		"auth.scram": "on", "clock.after_outage": "follow", "cluster.voters": "3", "presence": "retained",
		"queue.max_age": "168h", "queue.max_bytes": "1GiB", "queue.max_messages": "1000000", "queue.qos0": "on",
		"queue.total_bytes": "32GiB", "queue.total_messages": "50000000", "retained.max_bytes": "32GiB",
	} {
		if err := CheckSetting(key, value); err != nil {
			t.Error(err)
		}
	}
}
