//go:build linux

package e2e

import (
	"os/exec"
	"strings"
	"testing"
)

// The commits that were released. A test that depends on what a release lacks names it by its number.
const (
	firstRelease  = "c8092eab03b58df59a32720dd01690b1c05c7c77"
	secondRelease = "799edd53837f82a2ce3fcd2b24a9e6c0fa6060f4"
	thirdRelease  = "b515b8a3233279331f38b04816bdb918ed9c99b4"
	fourthRelease = "4c379b4c1acb47de7db263da95d7a249764612c8"
	fifthRelease  = "66ec7b7f9d4988e3a2de2ba73564882c3c2d049f"
	sixthRelease  = "6414ea11c665f46e72a59767ff07c5a33e0fb232"

	lastRelease = sixthRelease
)

// previous is the version that every build of an earlier commit reports.
const previous = "v0.0.1-previous"

// buildOf returns the program of a revision, which the script builds from the git history unless it is cached.
func buildOf(t *testing.T, revision string) string {
	t.Helper()
	var stderr strings.Builder
	cmd := exec.Command("../../tools/build-release.sh", revision)
	cmd.Stderr = &stderr
	path, err := cmd.Output()
	if err != nil {
		t.Fatalf("build %s: %v\n%s", revision, err, &stderr)
	}
	return strings.TrimSpace(string(path))
}
