//go:build linux

package operations

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"regexp"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/test/harness"
	"github.com/mqcluster/mqcluster/test/support/inprocess"
	"github.com/mqcluster/mqcluster/test/support/rawmqtt"
	"github.com/mqcluster/mqcluster/test/support/setup"
)

const (
	siteMeters    = 8
	readingPeriod = 10 * time.Second
	harmLimit     = 5 * time.Minute
)

// siteFault is something that goes wrong at a site. repair undoes all of them.
type siteFault struct {
	name string
	// harms means that readings must fail to get through if this is the only fault. Otherwise they may.
	harms bool
	plant func(s *meterSite, nodes []*harness.Node)
}

var siteFaults = []siteFault{
	{"a node dies", false, func(_ *meterSite, nodes []*harness.Node) { killAll(nodes[:1]) }},
	{"two nodes die", true, func(_ *meterSite, nodes []*harness.Node) { killAll(nodes[:2]) }},
	{"a node is isolated", false, func(s *meterSite, nodes []*harness.Node) { s.Links.Isolate(nodes[0]) }},
	{"a link breaks", false, func(s *meterSite, nodes []*harness.Node) { s.Links.Cut(nodes[0], nodes[1]) }},
	{"a disk is slow", false, func(s *meterSite, nodes []*harness.Node) { s.Bubble().Disk(nodes[0].ID).SetLatency(2 * time.Second) }},
	{"all disks are slow", true, func(s *meterSite, nodes []*harness.Node) {
		for _, n := range nodes {
			s.Bubble().Disk(n.ID).SetLatency(1200 * time.Millisecond)
		}
	}},
	{"two nodes stay drained", false, func(_ *meterSite, nodes []*harness.Node) { drainAll(nodes[:2]) }},
	{"all nodes stay drained", true, func(_ *meterSite, nodes []*harness.Node) { drainAll(nodes) }},
	{"the load balancer stops", true, func(s *meterSite, _ []*harness.Node) {
		s.setTrouble("", cutOff)
		s.background.SetCutOff(true)
	}},
	{"the collector hangs", true, func(s *meterSite, _ []*harness.Node) { s.setTrouble("collector", hung) }},
	{"the collector crashes", true, func(s *meterSite, _ []*harness.Node) { s.setTrouble("collector", cutOff) }},
	{"a worker hangs", false, func(s *meterSite, _ []*harness.Node) { s.setTrouble("worker-0", hung) }},
	{"the workers are gone", true, func(s *meterSite, _ []*harness.Node) { s.setTrouble("worker", cutOff) }},
	{"the meters' rule has a typo", true, func(s *meterSite, _ []*harness.Node) {
		s.change("", "acl", "set", "user:meter", "allow publish metres/#")
	}},
	{"the backend's rule has a typo", true, func(s *meterSite, _ []*harness.Node) {
		s.change("", "acl", "set", "user:backend", "allow subscribe metres/#")
	}},
	{"the backend's receive rule has a typo", true, func(s *meterSite, _ []*harness.Node) {
		s.change("", "acl", "set", "user:backend", "allow request #", "allow receive metres/#")
	}},
	{"the meters' password changes", true, func(s *meterSite, _ []*harness.Node) {
		s.change("another password\n", "user", "passwd", "meter", "--stdin")
	}},
}

func killAll(nodes []*harness.Node) {
	for _, n := range nodes {
		if n.Running() {
			n.Kill()
		}
	}
}

func drainAll(nodes []*harness.Node) {
	for _, n := range nodes {
		_, _ = n.TryCLI("", "drain") // An earlier fault may prevent it.
	}
}

// TestHarmRaisesAnAlarm plants faults, and judges from the clients' side. The first seeds have one fault each, so that
// no alarm about a cause can stand in for one about a symptom. Later seeds have two.
func TestHarmRaisesAnAlarm(t *testing.T) {
	for seed := range len(siteFaults) + harness.Sized(3, 100) {
		t.Run(fmt.Sprint("seed=", seed), func(t *testing.T) {
			inprocess.Test(t, func(t *testing.T) { testHarm(t, seed) })
		})
	}
}

func testHarm(t *testing.T, seed int) {
	rng := rand.New(rand.NewPCG(uint64(seed), 0))
	s := newMeterSite(t, rng)
	shuffled := func() []*harness.Node {
		nodes := slices.Clone(s.Nodes)
		rng.Shuffle(len(nodes), func(i, j int) { nodes[i], nodes[j] = nodes[j], nodes[i] })
		return nodes
	}
	time.Sleep(2 * time.Minute)
	if alarms := s.agreedAlarms(); len(alarms) > 0 || s.isHarmed(time.Now().Add(-40*time.Second), time.Now().Add(-readingPeriod)) {
		t.Fatalf("the healthy site loses readings, or has the alarms %q", alarms)
	}

	faults := []siteFault{siteFaults[seed%len(siteFaults)]}
	if seed >= len(siteFaults) {
		faults = []siteFault{siteFaults[rng.IntN(len(siteFaults))], siteFaults[rng.IntN(len(siteFaults))]}
	}
	for _, f := range faults {
		t.Log(f.name)
		f.plant(s, shuffled())
	}
	began := time.Now()
	time.Sleep(harmLimit + readingPeriod)
	harmed := true
	for from := began; from.Before(began.Add(harmLimit)); from = from.Add(time.Minute) {
		harmed = harmed && s.isHarmed(from, from.Add(time.Minute))
	}
	for _, n := range s.Running() {
		if status, err := statusJSON(n); err == nil && harmed && api.AlarmRank(status.Health.Level) < api.AlarmRank(api.AlarmWarning) {
			t.Errorf("the clients have been harmed for %v, but %s says %+v", harmLimit, n.ID, status.Health)
		}
	}
	t.Logf("harmed: %t, alarms: %q", harmed, s.agreedAlarms())
	if len(faults) == 1 && faults[0].harms && !harmed {
		t.Error("the fault has harmed nobody, so it shows nothing")
	}
	s.stopOneIfSafe(shuffled())

	s.repair()

	for range 10 {
		if time.Sleep(time.Minute); len(s.attentionNeeded()) == 0 {
			break
		}
	}
	if left := s.attentionNeeded(); len(left) > 0 {
		t.Fatalf("ten minutes after the repair, these alarms remain: %q", left)
	}
	if !s.stopOneIfSafe(shuffled()) {
		t.Error("no node of the repaired cluster can be stopped")
	}
}

type clientTrouble int

const (
	cutOff clientTrouble = iota + 1 // It loses its connection, and cannot connect.
	hung                            // It stays connected, and acknowledges nothing.
)

// meterSite has meters whose readings go to a collector, and to a pool of two workers.
type meterSite struct {
	*harness.Cluster
	background *harness.Site
	ctx        context.Context //nolint:containedctx // it ends the clients
	start      time.Time
	repairs    atomic.Int32

	mu       sync.Mutex
	troubles map[string]clientTrouble // by a prefix of the client ID
	// done has a reading, after the name of who has dealt with it: the meter by getting a quick acknowledgement.
	done map[string]bool
}

func newMeterSite(t *testing.T, rng *rand.Rand) *meterSite {
	s := &meterSite{Cluster: harness.NewCluster(t, harness.Options{}), troubles: map[string]clientTrouble{}, done: map[string]bool{}}
	s.AddUser("meter", harness.Password)
	s.AddUser("backend", harness.Password)
	s.Nodes[0].CLI("acl", "set", "user:"+harness.User, "allow both #")
	s.Nodes[0].CLI("acl", "set", "*", "--clear")
	s.setRules()
	s.background = s.StartSite(harness.SiteOptions{Devices: 3, Period: readingPeriod, Sleepers: 2, ScriptPause: readingPeriod})
	ctx, cancel := context.WithCancel(inprocess.Context(t))
	var clients sync.WaitGroup
	t.Cleanup(func() { cancel(); clients.Wait() })
	s.ctx, s.start = ctx, time.Now()
	for id, filter := range map[string]string{"collector": "meters/#", "worker-0": "$share/pool/meters/#", "worker-1": "$share/pool/meters/#"} {
		clients.Go(func() {
			s.stayConnected(id, "backend", 5, len(id), func(c *rawmqtt.Client) { s.consume(c, id, filter) })
		})
	}
	for i := range siteMeters {
		id, version := fmt.Sprint("meter-", i), byte(4+rng.IntN(2))
		clients.Go(func() { s.stayConnected(id, "meter", version, i, func(c *rawmqtt.Client) { s.report(c, id) }) })
	}
	return s
}

func (s *meterSite) setRules() {
	s.change("", "acl", "set", "user:meter", "allow publish meters/#")
	s.change("", "acl", "set", "user:backend", "allow subscribe meters/#")
}

// change runs a command on the first node that takes it. An earlier fault may have left none.
func (s *meterSite) change(stdin string, args ...string) {
	for _, n := range s.Running() {
		if _, err := n.TryCLI(stdin, args...); err == nil {
			return
		}
	}
}

func (s *meterSite) setTrouble(prefix string, trouble clientTrouble) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.troubles[prefix] = trouble
}

func (s *meterSite) has(id string, trouble clientTrouble) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	for prefix, planted := range s.troubles {
		if planted == trouble && strings.HasPrefix(id, prefix) {
			return true
		}
	}
	return false
}

func (s *meterSite) repair() {
	s.Links.Heal()
	for _, n := range s.Nodes {
		if s.Bubble().Disk(n.ID).Heal(); !n.Running() {
			n.Start()
		}
	}
	time.Sleep(time.Minute)
	for _, n := range s.Nodes {
		n.CLI("drain", "--off")
	}
	s.WaitWhole()
	s.background.SetCutOff(false)
	s.setRules()
	s.change(harness.Password+"\n", "user", "passwd", "meter", "--stdin")
	s.mu.Lock()
	defer s.mu.Unlock()
	clear(s.troubles)
	s.repairs.Add(1)
}

// stayConnected runs a client, which tries one node after the other, beginning with the given one.
func (s *meterSite) stayConnected(id, name string, version byte, node int, work func(*rawmqtt.Client)) {
	o := harness.Persistent(id, 3600)
	if o.Version, o.Username, o.Password = version, &name, new(harness.Password); version == 4 {
		o.Properties = nil
	}
	for ; s.ctx.Err() == nil; node++ {
		if !s.has(id, cutOff) {
			ctx, cancel := context.WithTimeout(s.ctx, 5*time.Second)
			c, err := rawmqtt.Dial(ctx, s.Nodes[node%len(s.Nodes)].TLS, s.ClientTLS, version)
			if cancel(); err == nil {
				if ack, err := c.Connect(o); err == nil && ack.Reason == 0 {
					work(c)
				}
				_ = c.Close()
			}
		}
		time.Sleep(2 * time.Second)
	}
}

func (s *meterSite) slotAt(at time.Time) int { return int(at.Sub(s.start) / readingPeriod) }

func (s *meterSite) markDone(who, reading string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.done[who+" "+reading] = true
}

func (s *meterSite) report(c *rawmqtt.Client, id string) {
	for packetID := uint16(1); ; packetID++ {
		if time.Sleep(readingPeriod - time.Since(s.start)%readingPeriod); s.ctx.Err() != nil || s.has(id, cutOff) {
			return
		}
		sent := time.Now()
		reading := fmt.Sprint(id, "/", s.slotAt(sent))
		if _, err := c.PublishAcked(rawmqtt.Publish{Topic: "meters/" + id, QoS: 1, ID: packetID, Payload: []byte(reading)}); err != nil {
			return
		}
		if time.Since(sent) < 2*time.Second {
			s.markDone("meter", reading)
		}
	}
}

// consume handles messages until the connection fails. A repair restarts the program.
func (s *meterSite) consume(c *rawmqtt.Client, id, filter string) {
	kind, _, _ := strings.Cut(id, "-")
	repairs := s.repairs.Load()
	_, err := c.Subscribe(1, rawmqtt.Sub(filter, 1))
	for pinged := time.Now(); err == nil && s.ctx.Err() == nil && !s.has(id, cutOff) && s.repairs.Load() == repairs; {
		var p *rawmqtt.Packet
		switch p, err = c.Read(readingPeriod); {
		case errors.Is(err, os.ErrDeadlineExceeded):
			err = nil
		case err == nil && p.Type == rawmqtt.PUBLISH && !s.has(id, hung):
			s.markDone(kind, string(p.Payload))
			err = c.Ack(p)
		}
		if err == nil && time.Since(pinged) > 2*readingPeriod {
			err, pinged = c.Ping(), time.Now()
		}
	}
}

// isHarmed reports whether a reading that was due in a period was acknowledged late, or has not reached a consumer.
func (s *meterSite) isHarmed(from, to time.Time) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	for slot := s.slotAt(from) + 1; slot <= s.slotAt(to); slot++ {
		for i := range siteMeters {
			reading := fmt.Sprintf("meter-%d/%d", i, slot)
			if !s.done["meter "+reading] || !s.done["collector "+reading] || !s.done["worker "+reading] {
				return true
			}
		}
	}
	return false
}

func statusJSON(n *harness.Node) (s api.Status, err error) {
	out, err := n.TryCLI("", "status", "-o", "json")
	if out != "" {
		err = json.Unmarshal([]byte(out), &s)
	}
	return s, err
}

// kindsOf leaves out the alarms that are no longer observed, which only the list of alarms has.
func kindsOf(alarms []api.Alarm) []string {
	kinds := map[string]bool{}
	for _, a := range alarms {
		if !a.Clearing {
			kinds[a.Kind] = true
		}
	}
	return slices.Sorted(maps.Keys(kinds))
}

// attentionNeeded returns the texts of the alarms above a notice.
func (s *meterSite) attentionNeeded() (texts []string) {
	status, err := statusJSON(s.Nodes[0])
	setup.Must(s.T, err)
	for _, a := range status.Alarms {
		if a.Level != api.AlarmNotice {
			texts = append(texts, a.Text)
		}
	}
	return texts
}

// agreedAlarms requires every node to show the same alarms in all its views, and returns their kinds. The views are read one
// after the other, and the metrics follow a poll, so they may differ for a moment.
func (s *meterSite) agreedAlarms() (all []string) {
	for _, n := range s.Running() {
		var views map[string][]string
		harness.Await(s.T, harness.Patience, func() bool {
			views = alarmViews(n)
			return !slices.ContainsFunc(slices.Collect(maps.Values(views)), func(kinds []string) bool { return !slices.Equal(kinds, views["status"]) })
		}, func() string { return fmt.Sprintf("the views of %s differ: %q", n.ID, views) })
		all = append(all, views["status"]...)
	}
	return slices.Compact(slices.Sorted(slices.Values(all)))
}

var (
	alarmInMetrics = regexp.MustCompile(`(?m)^mqcluster_cluster_alarms\{alarm="(\w+)"\} [1-9]`)
	alarmInDoctor  = regexp.MustCompile(`see mqcluster runbook (\w+)`)
)

// alarmViews returns the kinds of the active alarms, by the view that shows them.
func alarmViews(n *harness.Node) map[string][]string {
	found := func(pattern *regexp.Regexp, text string) (kinds []string) {
		for _, m := range pattern.FindAllStringSubmatch(text, -1) {
			kinds = append(kinds, m[1])
		}
		return slices.Compact(slices.Sorted(slices.Values(kinds)))
	}
	status, err := statusJSON(n)
	setup.Must(n.T, err)
	var list api.AlarmList
	setup.Must(n.T, json.Unmarshal([]byte(n.CLI("alarm", "list", "-o", "json")), &list))
	var overview api.Overview
	resp, err := n.SocketClient().Get("http://node/v1/overview")
	setup.Must(n.T, err)
	defer resp.Body.Close()
	setup.Must(n.T, json.NewDecoder(resp.Body).Decode(&overview))
	metrics, _ := scrape(n)
	for _, a := range status.Alarms {
		if a.Level == api.AlarmNotice { // The metric counts only the other levels.
			metrics += fmt.Sprintf("\nmqcluster_cluster_alarms{alarm=%q} 1", a.Kind)
		}
	}
	doctor, _ := n.TryCLI("", "doctor")
	views := map[string][]string{
		"status": kindsOf(status.Alarms), "alarm list": kindsOf(list.Items), "dashboard": kindsOf(overview.Alarms),
		"metrics": found(alarmInMetrics, metrics), "doctor": found(alarmInDoctor, doctor),
	}
	if a, b := fmt.Sprint(status.Health), fmt.Sprint(overview.Health); a != b {
		views["verdicts"] = []string{a, b}
	}
	return views
}

// stopOneIfSafe stops the first node for which upgrade --check passes, and requires that clients are still served.
func (s *meterSite) stopOneIfSafe(nodes []*harness.Node) (stopped bool) {
	for _, n := range nodes {
		if _, err := n.TryCLI("", "upgrade", "--check"); !n.Running() || err != nil {
			continue
		}
		n.Stop()
		harness.Await(s.T, harness.RecoveryTime, func() bool { return slices.ContainsFunc(s.Running(), servesClients) },
			func() string { return "the stop of " + n.ID + " was called safe, but no client is served" })
		return true
	}
	return false
}

func servesClients(n *harness.Node) bool {
	c, ack, err := n.TryConnect(harness.Clean("probe"))
	if err != nil || ack.Reason != 0 {
		return false
	}
	defer c.Close()
	ack, err = c.PublishAcked(rawmqtt.Publish{Topic: "probe", QoS: 1, ID: 1})
	return err == nil && ack.Reason < 0x80
}
