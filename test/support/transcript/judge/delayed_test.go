package judge

import (
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/test/support/transcript"
)

func TestCheckDelayed(t *testing.T) {
	sent := func() *script {
		s := begun(2).pub("p", 1, 1, 2)
		for i := range s.events {
			if s.events[i].Kind == transcript.PublishSent {
				s.events[i].Delay = 2
			}
		}
		return s
	}
	onTime := func() *script { return sent().pass(2*time.Second).got("s", 1, 1, 2, false) }
	release := transcript.Event{Kind: transcript.Released, PacketID: 1}
	rule(t, []ruling{
		{"on time", onTime(), nil, Options{MinDelayed: 1}},
		{"too few", onTime(), []string{RuleOutage}, Options{MinDelayed: 2}},
		{"early", sent().pass(time.Second).got("s", 1, 1, 2, false), []string{RuleEarly}, Options{}},
		{"twice", onTime().add("s", 1, release).got("s", 1, 1, 2, false), []string{RuleOnce}, Options{}},
		{"lost", sent().pass(time.Minute).add("s", 1, transcript.Event{Kind: transcript.Drained}), []string{RuleSubscribe}, Options{}},
	})
}
