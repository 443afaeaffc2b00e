package loadgen

import (
	"fmt"

	"github.com/mqcluster/mqcluster/internal/seqcheck"
)

// fillersPerSubscriber is the number of filters that match nothing which each subscriber of a Wildcards pair
// adds, so that the broker's topic matching has work to do.
const fillersPerSubscriber = 20

// createClients creates the scenario's publishers and subscribers and their topics, without connecting.
func (r *run) createClients() {
	c := &r.cfg
	base := "b/" + r.name
	r.readSize = 64 << 10
	switch c.Scenario {
	case FanIn:
		r.addSubscriber(0, c.Clients, nil, base+"/in")
		for range c.Clients {
			r.addPublisher(base+"/in", 1)
		}
	case FanOut:
		for range c.Clients {
			r.addSubscriber(0, 1, nil, base+"/out")
		}
		r.addPublisher(base+"/out", c.Clients)
	case Shared:
		g := &shareGroup{flows: make([]seqcheck.Flow, c.Clients)}
		r.groups = append(r.groups, g)
		for range c.Members {
			r.addSubscriber(0, c.Clients, g, "$share/bench/"+base+"/in")
		}
		for range c.Clients {
			r.addPublisher(base+"/in", 1)
		}
	case Wildcards:
		r.addSubscriber(0, c.Clients, nil, base+"/+/v")
		r.addSubscriber(0, c.Clients, nil, base+"/#")
		for i := range c.Clients {
			filters := []string{fmt.Sprintf("%s/%d/#", base, i)}
			for k := range fillersPerSubscriber {
				filters = append(filters, fmt.Sprintf("%s/+/x%d/%d/#", base, k, i))
			}
			r.addSubscriber(i, 1, nil, filters...)
			r.addPublisher(fmt.Sprintf("%s/%d/v", base, i), 3)
		}
	case Broadcast:
		for range c.Clients {
			r.addSubscriber(0, 1, nil, base+"/all")
		}
		r.addPublisher(base+"/all", c.Clients)
	case Retained:
		r.addSubscriber(0, c.Clients, nil, base+"/#")
		for i := range c.Clients {
			r.addPublisher(fmt.Sprintf("%s/%d/%s", base, i, topicDigits), 1)
		}
	default: // Pairs, Rate, Offline
		for i := range c.Clients {
			r.addPair(base, i)
		}
	}
	switch {
	case len(r.subs) > 1000:
		r.readSize = 4 << 10
	case len(r.subs) > 64:
		r.readSize = 16 << 10
	}
}

// addPair adds publisher i and the subscriber of its topics.
func (r *run) addPair(base string, i int) {
	c := &r.cfg
	topic := fmt.Sprintf("%s/%d", base, i)
	filters := []string{topic}
	if c.Topics > 1 {
		filters = filters[:0]
		for k := range c.Topics {
			filters = append(filters, fmt.Sprintf("%s/%08d", topic, k))
		}
	}
	if c.Fillers > 0 {
		filters = append(filters[:0], topic+"/#")
		for k := i; k < c.Fillers; k += c.Clients {
			filters = append(filters, fillerFilter(base, k))
		}
	}
	r.addSubscriber(i, 1, nil, filters...)
	if c.Topics > 1 {
		topic += "/" + topicDigits
	}
	r.addPublisher(topic, 1)
}

// fillerFilter returns the kth wildcard filter that matches only the leading levels of a pair's topic.
func fillerFilter(base string, k int) string {
	switch k % 4 {
	case 0:
		return fmt.Sprintf("%s/+/x%d/#", base, k)
	case 1:
		return fmt.Sprintf("%s/+/+/x%d", base, k)
	case 2:
		return fmt.Sprintf("+/+/+/x%d/#", k)
	}
	return fmt.Sprintf("%s/%d/+/x%d", base, k/4, k)
}

// addSubscriber adds a subscriber that expects messages from publishers first to first+n-1. g may be nil.
func (r *run) addSubscriber(first, n int, g *shareGroup, filters ...string) {
	c, i := &r.cfg, len(r.subs)
	s := &subscriber{run: r, id: fmt.Sprintf("b%s-s%d", r.name, i), addr: c.SubAddrs[i%len(c.SubAddrs)], filters: filters,
		tally: tally{firstPublisher: uint32(first), flows: make([]seqcheck.Flow, n), group: g}}
	if c.QoS == 0 && c.Window > 0 && !c.isPaced() {
		s.credits = make([]int64, n)
	}
	r.subs = append(r.subs, s)
}

func (r *run) addPublisher(topic string, receivers int) {
	c, i := &r.cfg, len(r.pubs)
	r.pubs = append(r.pubs, &publisher{run: r, index: uint32(i), id: fmt.Sprintf("b%s-p%d", r.name, i), topic: topic,
		addr: c.PubAddrs[i%len(c.PubAddrs)], receivers: receivers})
}
