package apply

import (
	"strings"
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/fsm"
)

func TestApplyHistories(t *testing.T) {
	s := newSite(t)
	const file = "histories:\n  plant: {filters: [plant/#, hall/+], max_age: 30d, max_bytes: 1MiB}\n  cmd: {filters: [cmd/#], receipts: true, qos0: false}\n"
	s.writes(0, file, "dry", "add history plant [filters: hall/+, plant/# max_age: 30d max_bytes: 1MiB qos0: true receipts: false expect_every: 0s]")
	s.writes(1, file, "", "2 added")
	s.writes(0, file, "", "2 unchanged")
	s.says(s.text(), []string{"histories:\n  cmd:\n    filters:\n      - cmd/#\n    max_age: 7d\n    max_bytes: 1GiB\n    qos0: false\n    receipts: true\n  plant:\n"})
	s.writes(0, s.text(), "")

	s.node.Publish("plant/1", 100, time.Now().Add(-48*time.Hour))
	s.writes(1, strings.Replace(file, "1MiB", "40GiB", 1), "", "max_bytes: 1MiB -> 40GiB", "may grow to 41GiB on every node, but node b has space for only 10GiB")
	s.writes(1, strings.Replace(file, "30d", "3d", 1), "", "max_age: 30d -> 3d")
	shorter := strings.Replace(file, "30d", "1d", 1)
	s.rejects(shorter, "dry", "f:2: the new limits of history plant delete up to 100 of its 100 messages: use --force")
	s.rejects(strings.Replace(file, "1MiB", "64KiB", 1), "", "of its 100 messages: use --force")
	s.writes(0, shorter, "dry force", "[the new limits of history plant delete up to 100")

	const pruned = "histories:\n  cmd: {filters: [cmd/#, plant/#]}\n"
	s.rejects(pruned, "", `f:2: the filter "plant/#" of history "cmd" overlaps the filter "plant/#" of history "plant"`)
	s.rejects(pruned, "prune", "removing history plant deletes all its messages (100): use --force")
	s.writes(1, pruned, "prune force", "remove history plant", "change history cmd")
	if _, owned := s.Store.Objects().Owners[fsm.Object{Kind: fsm.KindHistory, Name: "plant"}]; owned {
		t.Error("a removed history still has an owner")
	}
}

func TestApplyInvalidHistories(t *testing.T) {
	s := newSite(t)
	for entry, want := range map[string]string{
		"h: {}":                                    "at least one topic filter",
		"Plant: {filters: [a]}":                    "not a valid history name",
		"h: {filters: a}":                          "filters must be a list",
		"h: {filters: [a/#/b]}":                    `"a/#/b" cannot be recorded`,
		"h: {filters: [a], max_age: 30}":           `max_age: "30" is not a duration`,
		"h: {filters: [a], max_age: 5us}":          "at least 1s",
		"h: {filters: [a], max_bytes: 1.5GiB}":     "is not a size",
		"h: {filters: [a], max_bytes: 40}":         "at least 64KiB",
		"h: {filters: [a], maxage: 1d}":            `unknown key "maxage"`,
		"h: {filters: [a]}\n  i: {filters: ['#']}": `f:3: the filter "#" of history "i" overlaps`,
	} {
		s.rejects("histories:\n  "+entry+"\n", "", want)
	}
	s.writes(1, "histories:\n  h: {filters: ['#', $presence/#], max_age: 0}\n", "", "all QoS 0 messages go through the Raft log", "presence is off")
	s.writes(0, s.text(), "")
}
