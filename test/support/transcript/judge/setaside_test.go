package judge

import (
	"fmt"
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/test/support/transcript"
)

func (s *script) denies(client, filter string) *script {
	return s.add("="+client, 0, transcript.Event{Kind: transcript.ReadDenied, Filter: filter})
}

// setAside lists message p/seq as set aside by the pool.
func (s *script) setAside(seq int, cause string) *script {
	return s.add("", 0, transcript.Event{Kind: transcript.SetAside, Filter: poolFilter, Message: fmt.Sprint("p/", seq), Topic: "t", Note: cause})
}

func (s *script) retried() *script {
	return s.add("", 0, transcript.Event{Kind: transcript.Retried, Filter: poolFilter})
}

func TestCheckMembersWithDifferentRules(t *testing.T) {
	lost, wrong := []string{RuleShared}, []string{RuleSetAside}
	onlyS := func(strategy string) *script { return poolOf(strategy, 1).denies("u", "t") }
	onlyU := func() *script { return poolOf("spread", 1).denies("s", "t") }
	nobody := func() *script { return onlyU().denies("u", "t").jobs(1, 1) }
	rule(t, []ruling{
		{"done by the one that may", onlyS("spread").jobs(1, 1).does("s", 1, 1, 1), nil, Options{}},
		{"given to the one that may not", onlyS("spread").jobs(1, 1).does("u", 1, 1, 1), []string{RuleDenied}, Options{}},
		{"dropped", onlyS("spread").jobs(1, 1), lost, Options{}},
		{"set aside although one may", onlyS("spread").jobs(1, 1).setAside(1, "denied"), wrong, Options{}},
		{"set aside although an offline one may", onlyS("spread").left("s", 1, transcript.Never).jobs(1, 1).setAside(1, "denied"), wrong, Options{}},
		{"waits for the one that may", onlyS("spread").left("s", 1, transcript.Never).jobs(1, 1), nil, Options{}},
		{"waits for one that may not", onlyU().left("s", 1, transcript.Never).jobs(1, 1), lost, Options{}},
		{"waits although another is there", poolOf("spread", 1).left("s", 1, transcript.Never).jobs(1, 1), lost, Options{}},
		{"set aside after the one that may has gone", onlyU().jobs(1, 1).cut("u").setAside(1, "denied"), nil, Options{}},
		{"nobody may, and it is set aside", nobody().setAside(1, "denied"), nil, Options{MinDenied: 1}},
		{"nobody may, and it is dropped", nobody(), lost, Options{}},
		{"nobody may, and a retry drops it", nobody().setAside(1, "denied").retried(), lost, Options{}},
		{"set aside again after a retry", nobody().setAside(1, "denied").retried().setAside(1, "denied"), nil, Options{}},
		{"set aside for a cause that nobody gave", nobody().setAside(1, "too_large"), wrong, Options{}},
		{"set aside and never sent", nobody().setAside(1, "denied").setAside(2, "denied"), []string{RuleForged}, Options{}},
		{"nothing was set aside", onlyU(), []string{RuleOutage}, Options{MinDenied: 1}},
		{"idle beside a job that it may not read", onlyS("spread").jobs(2, 1).got("s", 1, 1, 1, false).pass(2*time.Second).got("s", 1, 2, 1, false), nil, Options{MaxIdle: time.Second}},
		{"passed by another topic", onlyS("first").jobs(2, 1).does("u", 1, 2, 1).does("s", 1, 1, 1).moved(2), nil, Options{}},
		{"passed by its own topic", onlyS("first").jobs(2, 1).does("s", 1, 2, 1).does("s", 1, 1, 1), []string{RuleKeyOrder}, Options{}},
	})
}

func TestCheckEndedGroup(t *testing.T) {
	lost := []string{RuleShared}
	alone := func() *script { return poolOf("topic", 1).unsubscribes("s") }
	ended := func() *script { return alone().jobs(1, 1).cut("u") }
	again := func() *script { return ended().upAt("c", "u", 2, 0, false).sub("u", 2, poolFilter, 1) }
	rule(t, []ruling{
		{"its backlog is set aside", ended().setAside(1, "ended"), nil, Options{MinEnded: 1}},
		{"its backlog is dropped", ended(), lost, Options{}},
		{"its backlog is dropped, and it begins again", again(), lost, Options{}},
		{"an unfinished job is dropped", alone().jobs(1, 1).got("u", 1, 1, 1, false).cut("u"), lost, Options{}},
		{"a finished job is dropped", alone().jobs(1, 1).does("u", 1, 1, 1).cut("u"), nil, Options{}},
		{"published after its end", alone().cut("u").jobs(1, 1), nil, Options{}},
		{"published while its end was open", alone().fault("c").jobs(1, 1).lost("u", 1, 0), nil, Options{}},
		{"it has not ended", poolOf("topic", 1).jobs(1, 1).cut("u").setAside(1, "ended"), []string{RuleSetAside}, Options{}},
		{"done after a retry and a later job", again().pub("p", 1, 2, 1).does("u", 2, 2, 1).setAside(1, "ended").retried().does("u", 2, 1, 1), nil, Options{}},
		{"dropped by a retry", again().setAside(1, "ended").retried(), lost, Options{}},
		{"left by a retry", again().setAside(1, "ended").retried().setAside(1, "ended"), []string{RuleSetAside}, Options{}},
	})
}
