//go:build linux

package e2e

import (
	"os"
	"strings"
	"testing"

	"github.com/mqcluster/mqcluster/test/harness"
)

// scale applies another number of voters, and demands that these nodes then vote.
func (s *site) scale(voters, want string) {
	s.t.Helper()
	s.values["voters"] = voters
	s.apply()
	harness.Await(s.t, harness.Patience, func() bool { return s.voting() == want }, func() string { return s.voting() + " vote, want " + want })
	s.must(harness.Command(s.t, "", "status", "--check", "--data-dir", s.disk("n1")))
}

func TestTerraformScalesToOneAndBack(t *testing.T) {
	t.Parallel()
	s := newSite(t, harness.Program)
	s.scale("3", "n1 n2 n3")
	s.scale("1", "n1")
	if _, err := os.Stat(s.disk("n2")); err == nil {
		t.Error("the disk of n2 is left")
	}
	s.scale("3", "n1 n2 n3")
}

// With two of five voters down, the removal of another is refused. With one down, it keeps the quorum.
func TestTerraformScalesInWithNodesDown(t *testing.T) {
	t.Parallel()
	s := newSite(t, harness.Program)
	s.scale("5", "n1 n2 n3 n4 n5")
	s.kill("n2")
	s.kill("n3")
	ready := func() bool {
		_, err := harness.Command(t, "", "status", "--check", "--data-dir", s.disk("n1"))
		return err == nil
	}
	harness.Await(t, harness.Patience, ready, func() string { return "n1 is not ready" })

	s.values["voters"] = "3"
	out, err := s.terraform(append([]string{"apply", "-auto-approve", "-no-color"}, s.options()...)...)
	if err == nil || !strings.Contains(out, "cannot leave the cluster") {
		t.Fatalf("apply was not refused: %v\n%s", err, out)
	}
	harness.Await(t, harness.Patience, func() bool { return ready() && s.voting() == "n1 n4 n5" }, func() string { return s.voting() + " vote" })

	s.values["voters"] = "5"
	s.apply(`-replace=module.cluster.terraform_data.node["n2"]`)
	s.scale("3", "n1 n2")
}
