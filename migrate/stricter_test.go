package migrate

import (
	"os"
	"slices"
	"strings"
	"testing"
)

func TestStricterLimits(t *testing.T) {
	page, err := os.ReadFile("../docs/reference/limits.md")
	if err != nil {
		t.Fatal(err)
	}
	const foreign = "a client ID that is in use by another user's connection or session"
	for _, tt := range []struct {
		conf, limit string
		named       bool
	}{
		{"", "limits.max_subscriptions", true},
		{"", "limits.connect_timeout", true},
		{"", "limits.max_packet_size", true},
		{"max_packet_size 12000000", "limits.max_packet_size", false},
		{"max_packet_size 20000000", "limits.max_packet_size", true},
		{"message_size_limit 0", "limits.max_packet_size", true},
		{"", "queue.max_messages", false},
		{"max_queued_messages 0", "queue.max_messages", false},
		{"", "queue.max_bytes", false},
		{"", "queue.total_bytes", true},
		{"max_queued_bytes 1000", "queue.max_bytes", false},
		{"", "limits.receive_maximum", false},
		{"max_inflight_messages 0", "limits.receive_maximum", true},
		{"", "a last will on a topic that the client may not publish to", true},
		{"", foreign, false},
		{"use_identity_as_username true\nacl_file a", foreign, true},
	} {
		all := plan(t, memoryFiles{"m.conf": "listener 1883\n" + tt.conf + "\n", "a": "user dev1\n"}).stricterLimits()
		if got := slices.ContainsFunc(all, func(l StricterLimit) bool { return l.Limit == tt.limit }); got != tt.named {
			t.Errorf("with %q, %s is named: %v", tt.conf, tt.limit, got)
		}
		for _, l := range all {
			if strings.Contains(l.Limit, ".") && !strings.Contains(string(page), "\n| `"+l.Limit+"` |") {
				t.Errorf("docs/reference/limits.md has no row for %s", l.Limit)
			}
		}
	}
}
