//go:build linux

package e2e

import (
	"context"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/internal/process"
	"github.com/mqcluster/mqcluster/test/support/inprocess"
	"github.com/mqcluster/mqcluster/test/support/rawmqtt"
	"github.com/mqcluster/mqcluster/test/support/setup"
	"github.com/mqcluster/mqcluster/test/support/transcript"
	"github.com/mqcluster/mqcluster/test/support/transcript/judge"
)

// routedSite has a subnet for each place and a network namespace for each node. The test's own namespace routes between
// the places, and its clients reach all of them, even one that is cut off from the others.
type routedSite struct {
	*Cluster
	nodesAt map[string][]*Node
}

var places = []string{"east", "west", "gate"}

func (c routedSite) shell(format string, args ...any) {
	c.t.Helper()
	_, err := process.Output(c.t.Context(), nil, "", "sh", "-ec", fmt.Sprintf(format, args...))
	setup.Must(c.t, err)
}

func newRoutedSite(t *testing.T) routedSite {
	c := routedSite{emptyCluster(t, Options{}), map[string][]*Node{}}
	c.shell("echo 1 >/proc/sys/net/ipv4/ip_forward") // of this namespace
	for i, place := range places {
		c.shell("ip link add %s up type bridge; ip address add 10.0.%d.254/24 dev %[1]s", place, i)
	}
	return c
}

func (c routedSite) addAt(place string, flags ...string) *Node {
	n, subnet := c.add(), fmt.Sprint("10.0.", slices.Index(places, place))
	host := fmt.Sprint(subnet, ".", len(c.Nodes))
	holder, err := process.Start(n.Dir+".netns", nil, "unshare", "--net", "sh", "-c", "echo ready; exec sleep 3600")
	setup.Must(c.t, err)
	c.t.Cleanup(holder.Kill)
	await(c.t, patience, func() bool { text, _ := os.ReadFile(n.Dir + ".netns"); return len(text) > 0 }, func() string { return "no namespace" })
	enter := fmt.Sprint("nsenter --net --target ", holder.PID())
	c.shell("ip link add %s up master %s type veth peer name eth0 netns %d", n.ID, place, holder.PID())
	c.shell("%s sh -ec 'ip link set lo up; ip link set eth0 up; ip address add %s/24 dev eth0; ip route add default via %s.254'", enter, host, subnet)
	n.Program = c.file(n.ID+".sh", fmt.Sprintf("#!/bin/sh\nexec %s '%s' \"$@\"\n", enter, program))
	setup.Must(c.t, os.Chmod(n.Program, 0o700))
	n.Mesh, n.Advertise, n.Health, n.TLS, n.Plain = host+":7883", host+":7883", host+":9883", host+":8883", host+":1883"
	setup.Must(c.t, c.local.InitOrJoin(c.t.Context(), n.Node, n.settings(append(flags, "--node.zone", place))...))
	n.WaitReady(patience)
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

func (n *Node) awaitStatus(what string, is func(api.Status) bool) {
	n.t.Helper()
	var s api.Status
	await(n.t, 2*patience, func() bool {
		var err error
		s, err = n.adminOf("").Status(inprocess.Context(n.t))
		return err == nil && s.Quorum && is(s)
	}, func() string { return fmt.Sprintf("want %s, got %+v", what, s) })
}

func (n *Node) awaitCriticalZones(want ...string) {
	n.t.Helper()
	slices.Sort(want)
	n.awaitStatus(fmt.Sprint("the critical zones ", want), func(s api.Status) bool {
		return slices.Equal(s.CriticalZones, want) && !slices.ContainsFunc(s.Members, func(m api.Member) bool { return m.Zone == "" })
	})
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
	first.awaitCriticalZones("east")
	says(t, first.CLI("status"), "would stop if it lost zone east", "join --witness")
	c.prepare()
	at := c.Endpoint()
	witness := c.addAt("gate", "--witness")
	c.WaitWhole()
	first.awaitCriticalZones()
	says(t, fmt.Sprint(witness.doctor()), "survives the loss of any one zone")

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
		survivor.awaitStatus("a leader in a room", func(s api.Status) bool {
			return s.Leader != witness.ID && !slices.Contains(c.nodesAt[place], c.Node(s.Leader))
		})
		survivor.awaitCriticalZones(slices.Delete(slices.Clone(places), i, i+1)...)
		for _, p := range publishers {
			awaitAcked(t, p, p.Acked()+50, 2*patience)
		}
		c.changeCut("del", place)
		c.WaitWhole()
		r.FaultEnd(place)
	}
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	for _, p := range publishers {
		setup.Must(t, p.Stop(ctx))
	}
	r.Finish(subscribers...)
	r.Judge(judge.Options{MinAcked: 600, MinOwed: 2400})
}

func TestWitness(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		c := NewCluster(t, Options{Nodes: 2, Flags: []string{"--node.zone", "east"}})
		west := c.joinWith("--node.zone", "west")
		c.WaitWhole()
		witness := c.joinWith("--witness")
		var east, spare *Node
		west.awaitStatus("one voter in each zone", func(s api.Status) bool {
			if east, spare = c.Nodes[0], c.Nodes[1]; s.Members[1].Votes() {
				east, spare = spare, east
			}
			return len(s.Members) == 4 && s.Members[0].Votes() != s.Members[1].Votes() && s.Members[3].Votes()
		})
		witness.CLI("config", "apply")
		if conn, err := dialTCP(t, witness.TLS); err == nil {
			conn.Close()
			t.Error("the witness listens for clients")
		}
		for i := range 6 {
			name := fmt.Sprint("hook", i)
			if c.setConnector(name, "from: [none]\nwebhook: {url: 'http://%s/livez'}", west.Health); c.owner(name) == witness {
				t.Errorf("the witness runs %s", name)
			}
		}

		// Of the survivors, only the witness has the last message. So it must lead first.
		spare.Kill()
		west.Stop()
		east.awaitStatus("the leader "+east.ID, func(s api.Status) bool { return s.Leader == east.ID && s.Ready() })
		east.Connect(clean("last")).Pub("last", 1, true, "kept")
		east.Kill()
		west.Restart()
		west.awaitStatus("the leader "+west.ID, func(s api.Status) bool { return s.Leader == west.ID })
		says(t, west.CLI("retained", "get", "last"), "kept")

		// After a recovery, the witness is an ordinary node.
		west.Kill()
		witness.Kill()
		witness.CLI("recover", "--yes")
		witness.Restart()
		reader := witness.Connect(clean("reader"))
		reader.Sub(rawmqtt.Sub("last", 1))
		says(t, payloads(reader.Messages(1, patience)), "kept")
		witness.awaitStatus("no witness", func(s api.Status) bool { return !s.Members[0].Witness })
	})
}

func TestBrokenLinkIsNotCalledSafe(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		c := emptyCluster(t, Options{})
		c.launch(3, func(n *Node) []string { return n.settings([]string{"--node.zone", strings.ToUpper(n.ID)}) })
		c.prepare()
		leader, others := c.Leader(), c.Followers()
		c.Links.Cut(others[0], others[1])
		leader.awaitCriticalZones(leader.ID)
		out, err := commandBoth(t, "upgrade", "--check", "--data-dir", leader.Dir)
		says(t, fmt.Sprint(out, err), "repair the network", "exit status 1")

		c.Links.Heal()
		leader = c.Leader()
		others = c.Followers()
		c.Links.Cut(leader, others[0])
		await(t, patience, func() bool { out = others[0].CLI("status"); return strings.Contains(out, "but other nodes have") }, func() string { return out })
		if strings.Contains(out, "an election is in progress") {
			t.Errorf("the cluster has a leader, but status says:\n%s", out)
		}

		// A leave that must be refused disconnects no client.
		others[0].Kill()
		client := others[1].Connect(clean("stays"))
		_, err = others[1].TryCLI("", "leave")
		says(t, fmt.Sprint(err), "would have no quorum")
		client.Pub("still", 1, false, "connected")
	})
}
