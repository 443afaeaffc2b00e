//go:build linux

package servers

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/test/support/rawmqtt"
)

// statefulFirewall drops the packets that belong to no connection, as firewalld does.
const statefulFirewall = "nft 'add table inet wall; add chain inet wall in { type filter hook input priority 0; }; add rule inet wall in ct state invalid drop'"

func TestFailures(t *testing.T) {
	t.Parallel()
	l := newLab(t, "abc")
	l.newSite("abc").apply()
	names := []string{"a", "b", "c"}
	for _, name := range names {
		l.on(name, statefulFirewall)
	}
	tr := l.startTraffic(l.admit(l.floating()))
	survives := func(what string, fault func()) { tr.withoutWills(what, func() { tr.survives(what, fault) }) }
	// cut cuts a host off and reconnects it. Then the clients are spread, so that each node has some for the next fault.
	cut := func(what, name string, how func(string)) {
		survives(what, func() { how(name) })
		l.await("the host that is cut off gives up the address", func() error {
			if holders := l.holders(); len(holders) != 1 || holders[0] == name {
				return fmt.Errorf("%v hold it", holders)
			}
			return nil
		})
		holder := l.holder()
		tr.undisturbed(what+", repaired", func() { l.plugIn(name); l.awaitStandby(name) })
		if now := l.holder(); now != holder {
			t.Errorf("%s: the address has moved from %s to %s after the repair", what, holder, now)
		}
		l.on(name, "mqcluster balance")
	}
	cut("the holder's switch", l.holder(), l.isolate)
	cut("the holder's cable", l.holder(), l.unplug)
	cut("another host's cable", l.other(l.holder()), l.unplug)
	tr.undisturbed("a reload of HAProxy", func() {
		l.on(l.holder(), "systemctl reload haproxy; until [ $(pgrep -c haproxy) -ge 3 ]; do sleep 0.1; done")
	})
	cut("another host's cable after a reload", l.other(l.holder()), l.unplug)

	holder := l.holder()
	survives("a planned move", func() { l.on(holder, "systemctl stop keepalived") })
	tr.undisturbed("the return after a planned move", func() { l.on(holder, "systemctl start keepalived"); l.awaitStandby(holder) })
	holder = l.holder()
	survives("a frozen HAProxy", func() { l.on(holder, "pkill -STOP haproxy") })
	l.on(holder, "pkill -CONT haproxy")
	l.awaitStandby(holder)

	survives("a power cut of all hosts, and a late network", func() {
		for _, name := range names {
			l.unplug(name)
		}
		for _, name := range names {
			l.powerOff(name)
		}
		l.bootLate(names...)
	})
	l.awaitEndpoint()
	tr.finish()
}

// BenchmarkHolderCable pulls the cable of the address's holder under 6,000 quiet devices with mutual TLS. It reports the seconds
// until a new connection is accepted, and until the last device has reconnected and subscribed. For comparison, it also reports how
// long the same devices take to connect without a fault.
func BenchmarkHolderCable(b *testing.B) {
	const devices = 6000
	l := newLab(b, "abc")
	l.newSite("abc").apply()
	at := l.admit(l.floating())
	start := time.Now()
	f := l.startFleet(at, devices)
	first := f.lastConnection().Sub(start)
	b.Logf("without a fault, all devices have connected after %.1f s", first.Seconds())
	var accepting, back time.Duration
	for b.Loop() {
		holder := l.holder()
		// During a storm and shortly after it, followers wait four times as long for their leader. This is a calm fleet.
		time.Sleep(30 * time.Second)
		leads := l.status(holder).Leader == holder
		start := time.Now()
		l.unplug(holder)
		f.firstAccepted.Store(0)
		untilNew := f.awaitNewClient().Sub(start)
		untilAccepted := time.Unix(0, f.firstAccepted.Load()).Sub(start)
		f.awaitAll("are back", func(d *device) bool { return d.connectedAt.Load() > start.UnixNano() })
		untilBack := f.lastConnection().Sub(start)
		b.Logf("host %s, leader %v: the first CONNACK after %.1f s, one for an unknown client after %.1f s, all devices after %.1f s",
			holder, leads, untilAccepted.Seconds(), untilNew.Seconds(), untilBack.Seconds())
		accepting, back = max(accepting, untilAccepted), max(back, untilBack)
		f.awaitCommand()
		l.plugIn(holder)
		l.awaitStandby(holder)
		l.on(holder, "mqcluster balance --timeout 2m")
		f.awaitCommand()
	}
	b.ReportMetric(0, "ns/op")
	b.ReportMetric(first.Seconds(), "s-without-fault")
	b.ReportMetric(accepting.Seconds(), "s-to-first-CONNACK")
	b.ReportMetric(back.Seconds(), "s-to-all-devices")
}

// awaitNewClient starts a new client five times a second, and returns when the first one has its CONNACK.
func (f *fleet) awaitNewClient() time.Time {
	ctx, cancel := context.WithTimeout(f.t.Context(), patience)
	defer cancel()
	accepted := make(chan time.Time, 1)
	for i := 0; ctx.Err() == nil; i++ {
		go func() {
			if client, err := f.connect(ctx, rawmqtt.Connect{ClientID: fmt.Sprint("new-", i), CleanStart: true}); err == nil {
				select {
				case accepted <- time.Now():
				default:
				}
				_ = client.Disconnect(0)
			}
		}()
		select {
		case at := <-accepted:
			return at
		case <-time.After(200 * time.Millisecond):
		}
	}
	f.t.Fatal("no new client is accepted")
	return time.Time{}
}
