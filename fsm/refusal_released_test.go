package fsm_test

import (
	"os"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/mqcluster/mqcluster/internal/fault"
	"github.com/mqcluster/mqcluster/test/support/require"
)

// unreachableRefusals are the codes of released_outcomes.txt that no log of b515b8a can cause, with the reason.
var unreachableRefusals = map[string]string{
	"name_not_utf8": "an entry with a string that is not UTF-8 can be neither encoded nor decoded",
	"enrol_key_old": "only Store.MayEnrol checks this, before anything is proposed",
	// Its sentence is stored only if the level falls again after such a command was proposed.
	"cert_block_limit": "revoking by serial number needs level 20, and b515b8a has no such command",
}

// TestRefusalLogMatchesRelease applies a log with every kind of refusal and with odd settings. The audit
// outcomes, the limits and the digests must be those that the code of b515b8a reached with the same log.
func TestRefusalLogMatchesRelease(t *testing.T) {
	l := applyRefusalLog(t)
	if diff := cmp.Diff(linesOfFile(t, "testdata/refusals.txt"), l.report); diff != "" {
		t.Errorf("a node of b515b8a would disagree with this version (-b515b8a +now):\n%s", diff)
	}

	caused := map[string]bool{}
	for _, r := range l.refusals {
		code := string(fault.From(r.err).Code)
		if caused[code] = true; code != r.code {
			t.Errorf("the command for %s was refused with %s: %v", r.code, code, r.err)
		}
	}
	for _, line := range linesOfFile(t, "released_outcomes.txt") {
		code, _, found := strings.Cut(line, "|")
		if !found {
			continue
		}
		switch why := unreachableRefusals[code]; {
		case !caused[code] && why == "":
			t.Errorf("no command of the log is refused with %s: add one in refusal_log_test.go", code)
		case caused[code] && why != "":
			t.Errorf("the log causes %s, although %s", code, why)
		}
		delete(caused, code)
	}
	for code := range caused {
		t.Errorf("%s is missing from released_outcomes.txt", code)
	}
}

func linesOfFile(t *testing.T, path string) []string {
	t.Helper()
	text, err := os.ReadFile(path)
	require.NoError(t, err)
	return strings.Split(strings.TrimSuffix(string(text), "\n"), "\n")
}
