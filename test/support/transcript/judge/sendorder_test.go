package judge

import (
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/test/support/transcript"
)

func TestCheckSendOrder(t *testing.T) {
	broken := []string{RuleSendOrder}
	sent := func(first, second byte) *script { return begun(1).pub("p", 1, 1, first).pub("p", 1, 2, second) }
	// dead is a device that has sent a QoS 0 message and lost its connection.
	dead := func() *script {
		return (&script{}).upAt("c", "s", 1, transcript.Never, false).sub("s", 1, "r", 1).device("a", 1).
			add("d", 1, transcript.Event{Kind: transcript.PublishSent, Message: "data", Seq: 1, Topic: "r"}).add("d", 1, transcript.Event{Kind: transcript.Cut})
	}
	rule(t, []ruling{
		{"in order", sent(1, 0).got("s", 1, 1, 1, false).got("s", 1, 2, 0, false), nil, Options{}},
		{"QoS 0 overtakes", sent(1, 0).got("s", 1, 2, 0, false).got("s", 1, 1, 1, false), broken, Options{}},
		{"QoS 1 overtakes", sent(0, 1).got("s", 1, 2, 1, false).got("s", 1, 1, 0, false), broken, Options{}},
		{"QoS 0 is lost", sent(0, 1).got("s", 1, 2, 1, false), nil, Options{}},
		{"the subscriber does not keep up", sent(1, 0).pass(2*time.Second).got("s", 1, 2, 0, false).got("s", 1, 1, 1, false), nil, Options{}},
		{"it has caught up again", begun(1).pub("p", 1, 1, 1).pass(2*time.Second).got("s", 1, 1, 1, false).pass(6*time.Second).
			pub("p", 1, 2, 1).pub("p", 1, 3, 0).got("s", 1, 3, 0, false).got("s", 1, 2, 1, false), broken, Options{}},
		{"the will comes last", dead().hears("s", 0, "data").hears("s", 1, "will-1"), nil, Options{}},
		{"the will overtakes", dead().hears("s", 1, "will-1").hears("s", 0, "data"), broken, Options{}},
	})
}
