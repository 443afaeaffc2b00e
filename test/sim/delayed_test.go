package sim

import (
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/mqcluster/mqcluster/test/support/rawmqtt"
	"github.com/mqcluster/mqcluster/test/support/transcript"
)

// delayedWait is how long the last delayed message may take: the longest delay, and the error of the log's wall time.
const delayedWait = 4 * time.Second

// withDelayed adds publishers of delayed messages to half of the plans. It draws from its own source, so that a seed
// keeps the rest of its plan.
func (p *plan) withDelayed() {
	w := crew{Rand: rand.New(rand.NewPCG(p.seed, 63)), load: p.load}
	if w.IntN(2) == 0 {
		return
	}
	for qos := byte(1); qos <= 2; qos++ {
		w.load.publishers = append(w.load.publishers, transcript.PublisherConfig{
			Endpoint: w.endpoint(), Name: fmt.Sprint("later", qos), Topics: []string{fmt.Sprint("later/", qos)}, QoS: qos,
			Delay: uint32(1 + w.IntN(2)), Rate: 10, Window: 5, Size: 16, Expiry: 3600,
		})
	}
	w.listen(transcript.SubscriberConfig{
		Endpoint: w.endpoint(), Name: "awaits", Expiry: 3600, Subscriptions: []rawmqtt.Subscription{rawmqtt.Sub("later/#", 2)},
	}, act(w.IntN(2)))
	p.load, p.minDelayed = w.load, 2
}
