//go:build linux

package operations

import (
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/test/harness"
	"github.com/mqcluster/mqcluster/test/support/inprocess"
)

// TestGrowingQueueIsAnnouncedEarly follows the alarm's own command, after a restart.
func TestGrowingQueueIsAnnouncedEarly(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		c, hook, _ := harness.NewAlarmCluster(t, harness.Options{Nodes: 1})
		n := c.Nodes[0]
		n.CLI("setting", "set", "queue.total_bytes", "16MiB")
		n.LeaveSession("backend")
		grow := func(minutes int) {
			for range minutes {
				n.PublishBulk(10, 5000, "backend")
				time.Sleep(time.Minute) // advances the virtual clock
			}
		}
		grow(18)
		const key = "queues_near_limit"
		text := hook.Await("started", key).Text
		harness.Says(t, text, "% of queue.total_bytes (16MiB), and will fill it in about 5 hours", "is that of session backend, offline since")

		n.Stop()
		n.Restart()
		grow(2)
		if slices.Contains(harness.AlarmLines(hook.All()), "ended "+key) {
			t.Error("the restart has ended the alarm")
		}
		command := regexp.MustCompile(`\(mqcluster ([^)]+)\)`).FindStringSubmatch(text)
		if command == nil {
			t.Fatalf("no command in %q", text)
		}
		n.CLI(strings.Fields(command[1])...)
		time.Sleep(4 * time.Minute) // advances the virtual clock
		hook.Await("ended", key)
	})
}
