package broker

import (
	"strings"
	"testing"
	"time"
)

func TestLargeMessagesAreReportedEarly(t *testing.T) {
	onVirtualTime(t, testLargeMessagesAreReportedEarly)
}
func testLargeMessagesAreReportedEarly(t *testing.T) {
	n := newCluster(t, 1, Config{ProgressInterval: time.Hour}).nodes[0]
	s := connect(t, n, 5, "s", persistent).subscribe(sub("t", 1))
	p, payload := connect(t, n, 5, "p"), strings.Repeat("x", earlyReportBytes/8)
	before := n.store.Session("s").Cursor
	for i := range 8 {
		if n.store.Session("s").Cursor != before {
			t.Fatalf("the cursor was reported after %d messages, want 8", i)
		}
		p.publish("t", payload, 1, false)
		s.wantMessages("t", payload)
	}
	until(t, func() bool { return n.store.Session("s").Cursor > before }, "the cursor is not reported")
}
