package fsm

import (
	"fmt"
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/mqtt/session"
	"github.com/mqcluster/mqcluster/mqtt/tenancy"
)

const (
	floodMessage = 64 << 10
	floodTopics  = 50
	floodLimit   = 128 * floodMessage // 8 MiB
)

// floodTape has the tenants acme and beta, and queues of floodLimit bytes.
type floodTape struct{ *tape }

func newFloodTape(t *testing.T) floodTape {
	r := floodTape{newTape(t)}
	r.mustApply(tenantItem("acme", nil))
	r.mustApply(tenantItem("beta", nil))
	r.set("queue.max_bytes", "8MiB")
	return r
}

// flood publishes up to limit messages for acme, and returns their number and the last position when it is throttled.
func (r floodTape) flood(limit int) (sent int, last session.Pos) { return r.floodAs("acme", limit) }

func (r floodTape) floodAs(tenant string, limit int) (sent int, last session.Pos) {
	for ; sent < limit && r.floodOf(tenant) == nil; sent++ {
		it := sizedMessage(fmt.Sprint(tenant, "/m/", sent%floodTopics), floodMessage, false)
		it.Tenant = tenant
		last = r.admin("a", it).Pos
	}
	return sent, last
}

func (r floodTape) floodOf(tenant string) *Flood {
	r.store.ReviewFloods(r.stamp)
	return r.store.Tenants().Get(tenant).Flood()
}

func (r floodTape) recordUsage(day string, messages, bytes int64) {
	days := []*logpb.UsageDay{{Tenant: "acme", Day: day, MessagesIn: messages, BytesIn: bytes}}
	r.mustApply(&logpb.Item{Kind: &logpb.Item_TenantUsage{TenantUsage: &logpb.TenantUsage{Days: days}}})
}

func TestFloodIsThrottledAtItsShare(t *testing.T) {
	history := func(filter string) func(floodTape) {
		return func(r floodTape) {
			r.defineHistory(&logpb.HistoryPut{Name: "all", Filters: []string{filter}, MaxBytes: floodLimit})
		}
	}
	connector := func(filter string) func(floodTape) {
		return func(r floodTape) {
			it := sinkOf("sink", filter)
			it.GetConnectorPut().MaxBytes = floodLimit / 2
			r.mustApply(it)
		}
	}
	for name, c := range map[string]struct {
		setUp          func(floodTape)
		queue, history string
		after          int // messages; 0 for never
	}{
		"session":     {func(r floodTape) { r.away("billing", "+/m/+") }, "billing", "", 32},
		"two filters": {func(r floodTape) { r.away("billing", "acme/#", "beta/#") }, "billing", "", 32},
		"many filters": {func(r floodTape) {
			var filters []string
			for i := range floodTopics {
				filters = append(filters, fmt.Sprint("+/m/", i))
			}
			r.away("billing", filters...)
		}, "billing", "", 32},
		"share group":       {func(r floodTape) { r.away("worker", "$share/g/#") }, "$share/g/#", "", 32},
		"connector":         {connector("#"), ConnectorClient("sink"), "", 16},
		"history":           {history("#"), "", "all", 64},
		"session for acme":  {setUp: func(r floodTape) { r.away("billing", "acme/#") }},
		"connector of acme": {setUp: connector("acme/#")},
		"history for acme":  {setUp: history("acme/#")},
		"acme's session":    {setUp: func(r floodTape) { r.away(tenancy.ClientID("acme", "d"), "acme/#", "$park/#") }},
		"other topics":      {setUp: func(r floodTape) { r.away("billing", "+/other") }},
	} {
		t.Run(name, func(t *testing.T) {
			r := newFloodTape(t)
			c.setUp(r)
			sent, _ := r.flood(140)
			switch f := r.floodOf("acme"); {
			case c.after == 0 && f != nil:
				t.Errorf("throttled after %d messages: %+v", sent, f)
			case c.after == 0:
			case f == nil || f.Queue != c.queue || f.History != c.history || sent < c.after || sent > c.after+floodCheckBytes/floodMessage:
				t.Errorf("after %d messages, the flood is %+v", sent, f)
			case r.floodOf("beta") != nil:
				t.Error("the neighbour is throttled")
			}
		})
	}
}

func TestFloodEnds(t *testing.T) {
	for name, end := range map[string]func(floodTape, session.Pos){
		"the reader catches up": func(r floodTape, last session.Pos) {
			_, epoch := r.connect("a", &logpb.Claim{Client: "billing", Expiry: 100})
			r.admin("a", &logpb.Item{Kind: &logpb.Item_Progress{Progress: &logpb.Progress{Sessions: []*logpb.SessionProgress{
				{Client: "billing", Epoch: epoch, Cursor: uint64(last)},
			}}}})
		},
		"the session ends":    func(r floodTape, _ session.Pos) { r.connect("a", &logpb.Claim{Client: "billing", CleanStart: true}) },
		"the limit is raised": func(r floodTape, _ session.Pos) { r.set("queue.max_bytes", "1GiB") },
	} {
		t.Run(name, func(t *testing.T) {
			r := newFloodTape(t)
			r.away("billing", "#")
			_, last := r.flood(128)
			if r.floodOf("acme") == nil {
				t.Fatal("the flood is not throttled")
			}
			end(r, last)
			if sent, _ := r.flood(16); sent != 16 {
				t.Errorf("throttled again after %d messages", sent)
			}
		})
	}
}

// A history that is too small must not stop the largest tenant.
func TestUsualTrafficIsNoFlood(t *testing.T) {
	const daily = 48
	r := newFloodTape(t)
	r.elapse(10 * 24 * time.Hour)
	r.recordUsage("1970-01-08", daily, daily*floodMessage)
	r.recordUsage("1970-01-09", 1000*daily, 1000*daily*floodMessage) // One earlier flood does not become usual.
	r.recordUsage("1970-01-10", daily, daily*floodMessage)
	r.defineHistory(&logpb.HistoryPut{Name: "all", Filters: []string{"#"}, MaxBytes: floodLimit})
	if sent, _ := r.flood(floodFactor * daily); sent != floodFactor*daily || r.floodOf("acme") != nil {
		t.Fatalf("throttled after %d messages", sent)
	}
	if sent, _ := r.flood(8); r.floodOf("acme") == nil {
		t.Fatalf("not throttled after %d more", sent)
	}
}

// A flood's messages can stay in a history for days.
func TestFloodThatHasStoppedIsNotThrottled(t *testing.T) {
	r := newFloodTape(t)
	r.defineHistory(&logpb.HistoryPut{Name: "all", Filters: []string{"#"}, MaxBytes: floodLimit})
	r.flood(128)
	if r.elapse(floodPause - time.Second); r.floodOf("acme") == nil {
		t.Fatal("the pause has ended early")
	}
	if r.elapse(2 * time.Second); r.floodOf("acme") != nil {
		t.Fatal("still throttled after the pause")
	}
	sent, _ := r.flood(128)
	if sent > floodCheckBytes/floodMessage {
		t.Errorf("the flood went on for %d messages", sent)
	}
	paidFor := time.Duration(sent*floodMessage/minThrottledBytes/floodFactor) * time.Second
	if r.elapse(paidFor - 10*time.Second); r.floodOf("acme") == nil {
		t.Error("the second flood was not paid for")
	}
	if r.elapse(20 * time.Second); r.floodOf("acme") != nil {
		t.Error("still throttled after the second flood was paid for")
	}
}

// floodTargets are the ways to give a floodTape something that holds floodLimit bytes of all topics.
func floodTargets() map[string]func(floodTape) {
	return map[string]func(floodTape){
		"session": func(r floodTape) { r.away("billing", "#") },
		"share group": func(r floodTape) {
			r.away("worker", "$share/g/#")
			r.mustApply(operatorMessage("beta/m", "waits"))
		},
		"connector": func(r floodTape) {
			it := sinkOf("sink", "#")
			it.GetConnectorPut().MaxBytes = floodLimit
			r.mustApply(it)
		},
		"history": func(r floodTape) {
			r.defineHistory(&logpb.HistoryPut{Name: "all", Filters: []string{"#"}, MaxBytes: floodLimit})
		},
	}
}

// TestFloodsLeaveRoom has several tenants flood what the park has filled in part. Each gets the least that is a flood.
func TestFloodsLeaveRoom(t *testing.T) {
	const capacity = floodLimit / floodMessage
	for name, setUp := range floodTargets() {
		for _, c := range []struct{ ofPark, tenants int }{{capacity * 8 / 10, 1}, {capacity / 2, 2}, {0, 4}, {0, 5}} {
			t.Run(fmt.Sprint(name, c), func(t *testing.T) {
				r, total := newFloodTape(t), c.ofPark
				setUp(r)
				for range c.ofPark {
					r.mustApply(sizedMessage("park", floodMessage, false))
				}
				for i := range c.tenants {
					r.mustApply(tenantItem(fmt.Sprint("t", i), nil))
				}
				for i := range capacity * c.tenants {
					sent, _ := r.floodAs(fmt.Sprint("t", i%c.tenants), 1)
					total += sent
				}
				if total >= capacity {
					t.Errorf("%d messages were let in, of which %d fit", total, capacity)
				}
			})
		}
	}
}

// What is full already loses its oldest messages anyway, so a new tenant keeps its whole share.
func TestFullQueueThrottlesNobodyEarly(t *testing.T) {
	for name, setUp := range floodTargets() {
		t.Run(name, func(t *testing.T) {
			r := newFloodTape(t)
			setUp(r)
			for range 140 {
				r.mustApply(sizedMessage("park", floodMessage, false))
			}
			r.plan(r.store.NewTrimmer())
			if sent, _ := r.flood(128); sent != 32 {
				t.Errorf("throttled after %d messages", sent)
			}
		})
	}
}

func (r floodTape) floodDelayed(limit int) (sent int) {
	for ; sent < limit && r.floodOf("acme") == nil; sent++ {
		m := &logpb.Delayed{Topic: "acme/m", Payload: make([]byte, floodMessage), Qos: 1, FromApi: true, Tenant: "acme"}
		r.mustApply(&logpb.Item{Kind: &logpb.Item_DelayedPut{DelayedPut: &logpb.DelayedPut{Seconds: 60, Message: m}}})
	}
	return sent
}

func TestDelayedMessagesDoNotFloodAReaderThatKeepsUp(t *testing.T) {
	r := newFloodTape(t)
	_, epoch := r.connect("a", &logpb.Claim{Client: "billing", Expiry: 100})
	r.subscribe("a", "billing", epoch, 1, "#")
	if sent := r.floodDelayed(64); sent != 64 {
		t.Errorf("throttled after %d messages", sent)
	}
}

func TestFloodOutlastsARestart(t *testing.T) {
	for name, setUp := range floodTargets() {
		t.Run(name, func(t *testing.T) {
			r := newFloodTape(t)
			setUp(r)
			r.flood(128)
			before, ofPeer := *r.floodOf("acme"), r.store.Intakes()
			if r.reopen(); !r.store.LacksIntakes() {
				t.Error("the node would not ask the others")
			}
			r.store.AdoptIntakes(ofPeer)
			if after := r.floodOf("acme"); after == nil || *after != before || r.store.LacksIntakes() {
				t.Errorf("the flood %+v is now %+v", before, after)
			}
		})
	}
}

func TestDelayedFloodIsThrottledBeforeItIsDue(t *testing.T) {
	for name, setUp := range floodTargets() {
		t.Run(name, func(t *testing.T) {
			r := newFloodTape(t)
			setUp(r)
			if sent := r.floodDelayed(128); sent < 32 || sent > 68 {
				t.Errorf("throttled after %d messages", sent)
			}
		})
	}
}
