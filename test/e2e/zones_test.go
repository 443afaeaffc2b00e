//go:build linux

package e2e

import (
	"context"
	"fmt"
	"os"
	"slices"
	"testing"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/internal/process"
	"github.com/mqcluster/mqcluster/test/harness"
	"github.com/mqcluster/mqcluster/test/support/rawmqtt"
	"github.com/mqcluster/mqcluster/test/support/setup"
	"github.com/mqcluster/mqcluster/test/support/transcript"
	"github.com/mqcluster/mqcluster/test/support/transcript/judge"
)

// routedSite has a subnet for each place and a network namespace for each node. The test's own namespace routes between
// the places, and its clients reach all of them, even one that is cut off from the others.
type routedSite struct {
	*harness.Cluster
	nodesAt map[string][]*harness.Node
}

var places = []string{"east", "west", "gate"}

func (c routedSite) shell(format string, args ...any) {
	c.T.Helper()
	_, err := process.Output(c.T.Context(), nil, "", "sh", "-ec", fmt.Sprintf(format, args...))
	setup.Must(c.T, err)
}

func newRoutedSite(t *testing.T) routedSite {
	c := routedSite{harness.EmptyCluster(t, harness.Options{}), map[string][]*harness.Node{}}
	c.shell("echo 1 >/proc/sys/net/ipv4/ip_forward") // of this namespace
	for i, place := range places {
		c.shell("ip link add %s up type bridge; ip address add 10.0.%d.254/24 dev %[1]s", place, i)
	}
	return c
}

func (c routedSite) addAt(place string, flags ...string) *harness.Node {
	n, subnet := c.Add(), fmt.Sprint("10.0.", slices.Index(places, place))
	host := fmt.Sprint(subnet, ".", len(c.Nodes))
	holder, err := process.Start(n.Dir+".netns", nil, "unshare", "--net", "sh", "-c", "echo ready; exec sleep 3600")
	setup.Must(c.T, err)
	c.T.Cleanup(holder.Kill)
	harness.Await(c.T, harness.Patience, func() bool { text, _ := os.ReadFile(n.Dir + ".netns"); return len(text) > 0 }, func() string { return "no namespace" })
	enter := fmt.Sprint("nsenter --net --target ", holder.PID())
	c.shell("ip link add %s up master %s type veth peer name eth0 netns %d", n.ID, place, holder.PID())
	c.shell("%s sh -ec 'ip link set lo up; ip link set eth0 up; ip address add %s/24 dev eth0; ip route add default via %s.254'", enter, host, subnet)
	n.Program = c.File(n.ID+".sh", fmt.Sprintf("#!/bin/sh\nexec %s '%s' \"$@\"\n", enter, harness.Program))
	setup.Must(c.T, os.Chmod(n.Program, 0o700))
	n.Mesh, n.Advertise, n.Health, n.TLS, n.Plain = host+":7883", host+":7883", host+":9883", host+":8883", host+":1883"
	setup.Must(c.T, c.Local.InitOrJoin(c.T.Context(), n.Node, n.Settings(append(flags, "--node.zone", place))...))
	n.WaitReady(harness.Patience)
	c.nodesAt[place] = append(c.nodesAt[place], n)
	return n
}

// changeCut adds or deletes the rules that silently drop all packets between a place and the others.
func (c routedSite) changeCut(action, place string) {
	c.shell("ip rule %s iif %s blackhole", action, place)
	for _, other := range places {
		if other != place {
			c.shell("ip rule %s iif %s to 10.0.%d.0/24 blackhole", action, other, slices.Index(places, place))
		}
	}
}

func TestEachPlaceCanBeLost(t *testing.T) {
	t.Parallel()
	if !inOwnNetwork(t) {
		return
	}
	c := newRoutedSite(t)
	for _, place := range []string{"east", "east", "west", "west"} {
		c.addAt(place)
		c.WaitWhole()
	}
	first := c.Nodes[0]
	first.AwaitCriticalZones("east")
	harness.Says(t, first.CLI("status"), "would stop if it lost zone east", "join --witness")
	c.Prepare()
	at := c.Endpoint()
	witness := c.addAt("gate", "--witness")
	c.WaitWhole()
	first.AwaitCriticalZones()
	harness.Says(t, fmt.Sprint(witness.Doctor()), "survives the loss of any one zone")

	r := c.Record(t)
	var subscribers []*transcript.Subscriber
	var publishers []*transcript.Publisher
	for i := range at.Addresses {
		at.Addresses = slices.Concat(at.Addresses[1:], at.Addresses[:1])
		subscribers = append(subscribers, r.Subscribe(transcript.SubscriberConfig{
			Endpoint: at, Name: fmt.Sprint("sub-", i), Expiry: 3600, Subscriptions: []rawmqtt.Subscription{rawmqtt.Sub("load", 1)},
		}))
		publishers = append(publishers, r.Publish(transcript.PublisherConfig{
			Endpoint: at, Name: fmt.Sprint("pub-", i), Expiry: 3600, QoS: 1, Topics: []string{"load"}, Rate: 50, Window: 20, Size: 64,
		}))
	}
	for i, place := range places {
		r.FaultBegin(place, at.Addresses...)
		c.changeCut("add", place)
		survivor := c.nodesAt[places[(i+1)%2]][0]
		survivor.AwaitStatus("a leader in a room", func(s api.Status) bool {
			return s.Leader != witness.ID && !slices.Contains(c.nodesAt[place], c.Node(s.Leader))
		})
		survivor.AwaitCriticalZones(slices.Delete(slices.Clone(places), i, i+1)...)
		for _, p := range publishers {
			harness.AwaitAcked(t, p, p.Acked()+50, 2*harness.Patience)
		}
		c.changeCut("del", place)
		c.WaitWhole()
		r.FaultEnd(place)
	}
	ctx, cancel := context.WithTimeout(t.Context(), harness.Patience)
	defer cancel()
	for _, p := range publishers {
		setup.Must(t, p.Stop(ctx))
	}
	r.Finish(subscribers...)
	r.Judge(judge.Options{MinAcked: 600, MinOwed: 2400})
}
