package access

import (
	"errors"
	"fmt"
	"net/netip"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/mqcluster/mqcluster/auth"
	"github.com/mqcluster/mqcluster/broker"
	"github.com/mqcluster/mqcluster/configuration"
	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/identity"
	"github.com/mqcluster/mqcluster/problems"
)

// guard keeps out who is banned, slows down who guesses passwords, and has the
// cluster ban who goes too far. What it counts is of this node alone; its bans are
// everybody's.
type guard struct {
	a        *Control
	throttle *auth.Throttle
	bans     *prometheus.CounterVec

	mu     sync.Mutex
	limits configuration.Abuse // of what is counted
	// scans counts what no client does that works, flaps connections by client id.
	scans *auth.Tally[netip.Addr]
	flaps *auth.Tally[string]
	// guests are addresses from which somebody was let in of late: many may be behind
	// one, and the bad one is not worth the others.
	guests  *auth.Tally[netip.Addr]
	banning map[string]bool // bans on their way into the log
}

// guestFor is how long an address is not banned for what others there do, after a
// client was last connected from it.
const guestFor = time.Hour

func (a *Control) openGuard() error {
	a.guard = &guard{
		a:        a,
		throttle: auth.NewThrottle(auth.ThrottleConfig{}),
		bans: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "mqcluster_node_automatic_bans_total", Help: "Bans that this node had put into the log by itself, by kind.",
		}, []string{"kind"}),
		guests: auth.NewTally[netip.Addr](1, guestFor), banning: map[string]bool{},
	}
	a.guard.configure(a.cfg().Abuse)
	for _, kind := range []string{auth.BanAddress, auth.BanClient} {
		a.guard.bans.WithLabelValues(kind)
	}
	return errors.Join(a.reg.Register(a.guard.bans), a.reg.Register(prometheus.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "mqcluster_node_bans", Help: "Bans in force.",
	}, func() float64 { return float64(a.store.Bans().Len()) })))
}

// configure changes the limits; what was counted is forgotten.
func (g *guard) configure(c configuration.Abuse) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if c == g.limits {
		return
	}
	g.limits = c
	g.throttle.Configure(c.AddressFailures, c.UserFailures, c.Window)
	g.scans, g.flaps = auth.NewTally[netip.Addr](c.ScanLimit, c.Window), auth.NewTally[string](c.FlapLimit, c.Window)
}

// admits reports whether a client's credentials are to be looked at. user is whom it
// claims to be, if anybody.
func (g *guard) admits(c broker.Credentials, user string) error {
	// Whether a user is banned is told to who has proved to be it.
	if err := g.a.store.Bans().Check(c.Address.Addr(), "", c.ClientID); err != nil {
		return err
	}
	if g.token(c) {
		return nil
	}
	return g.throttle.Allow(problems.Source(c.Address.Addr()), user)
}

// token reports whether the credentials are a token: nobody guesses a signature, and
// whoever comes with a key that is not known yet comes again.
func (g *guard) token(c broker.Credentials) bool {
	return g.a.tokens != nil && identity.IsToken(c.Password)
}

// judged notes what became of credentials, and returns the last word on them. user is
// whom they proved, or whom the client claims to be.
func (g *guard) judged(c broker.Credentials, user string, err error) error {
	source := problems.Source(c.Address.Addr())
	for _, wrong := range []error{auth.ErrUnknownUser, auth.ErrWrongPassword, auth.ErrNoCredentials, auth.ErrProof, auth.ErrSource} {
		if errors.Is(err, wrong) {
			if !g.token(c) {
				g.throttle.Failed(source, user)
			}
			g.misbehaved(c.Address)
			return err
		}
	}
	if err != nil {
		return err
	}
	g.trust(c.Address.Addr(), user)
	now := time.Now()
	g.mu.Lock()
	flaps, limits := len(c.ClientID) <= maxFlapping && g.flaps.Add(c.ClientID, now), g.limits
	g.mu.Unlock()
	if flaps {
		g.ban(auth.BanClient, c.ClientID, fmt.Sprintf("connected %d times within %s", limits.FlapLimit, limits.Window),
			func() bool { _, banned := g.a.store.Bans().Client(c.ClientID); return banned })
	}
	return nil
}

// trust protects a user that has logged in from an address against the failed logins of others.
func (g *guard) trust(address netip.Addr, user string) {
	source := problems.Source(address)
	g.throttle.Succeeded(source, user)
	g.mu.Lock()
	defer g.mu.Unlock()
	g.guests.Add(source, time.Now())
}

// maxFlapping is the length of the client ids whose connections are counted: thousands are.
const maxFlapping = 1 << 10

// Banned is asked by the listeners.
func (a *Control) Banned(address netip.Addr) bool {
	_, banned := a.store.Bans().Address(address)
	return banned
}

// Refused is told by the listeners whom they refused.
func (a *Control) Refused(reason string, remote netip.AddrPort) {
	switch reason {
	case "tls", "websocket", "too_much", "timeout":
		a.guard.misbehaved(remote)
	}
}

// Misbehaved notes that somebody at an address did what no client does that works.
func (a *Control) Misbehaved(remote netip.AddrPort) { a.guard.misbehaved(remote) }

// misbehaved notes that somebody at an address did what no client does that works.
func (g *guard) misbehaved(remote netip.AddrPort) {
	source, now := problems.Source(remote.Addr()), time.Now()
	g.mu.Lock()
	scans, limits := g.scans.Add(source, now) && !g.guests.Has(source, now), g.limits
	g.mu.Unlock()
	if !scans {
		return
	}
	network := netip.PrefixFrom(source, source.BitLen())
	if source.Is6() {
		network = netip.PrefixFrom(source, 64)
	}
	g.ban(auth.BanAddress, network.String(), fmt.Sprintf("failed %d times within %s and never got in", limits.ScanLimit, limits.Window),
		func() bool { return g.a.Banned(remote.Addr()) })
}

// ban has the cluster keep somebody out for a while. It does not wait. inForce looks the ban up:
// connections that are still open fail after it, and each would renew it.
func (g *guard) ban(kind, value, reason string, inForce func() bool) {
	key := kind + "\x00" + value
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.banning[key] || inForce() || len(g.banning) >= 100 || g.a.ctx.Err() != nil || !g.a.cluster.Reached(fsm.LevelIdentity) {
		return
	}
	g.banning[key] = true
	life := g.limits.BanTime
	g.a.wg.Go(func() {
		err := g.a.cluster.Propose(g.a.ctx, &logpb.Item{
			Kind: &logpb.Item_BanPut{BanPut: &logpb.BanPut{Kind: kind, Value: value, Reason: reason, Automatic: true, Lifetime: life.Milliseconds()}},
			By:   &logpb.By{Actor: "node " + g.a.cluster.Node(), Node: g.a.cluster.Node(), Operation: "ban/add", Subject: kind + " " + value, Detail: reason},
		})
		if err == nil {
			g.bans.WithLabelValues(kind).Inc()
			g.a.log.Warn("somebody is banned", "kind", kind, "value", auth.Shorten(value, 128), "why", reason, "for", life)
		} else {
			g.a.log.Debug("a ban did not get into the log", "kind", kind, "err", err)
		}
		g.mu.Lock()
		defer g.mu.Unlock()
		delete(g.banning, key)
	})
}
