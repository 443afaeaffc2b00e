package node

import (
	"strings"
	"testing"

	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/internal/problems"
)

func TestRemedyOfATrimNamesItsLimit(t *testing.T) {
	for reason, want := range map[uint32]string{
		fsm.TrimMessages: "queue.max_messages", fsm.TrimBytes: "queue.max_bytes", fsm.TrimTenantBytes: "tenant set NAME --queue-bytes",
		fsm.TrimTotalMessages: "queue.total_messages", fsm.TrimTotalBytes: "queue.total_bytes",
	} {
		if _, _, _, remedy := problems.Explain(trimProblem(reason), ""); !strings.Contains(remedy, want) {
			t.Errorf("%s: %q does not name %s", trimReasons[reason], remedy, want)
		}
	}
}
