package login

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/mqcluster/mqcluster/auth"
	"github.com/mqcluster/mqcluster/broker"
	"github.com/mqcluster/mqcluster/cluster"
	"github.com/mqcluster/mqcluster/config"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/internal/backoff"
	"github.com/mqcluster/mqcluster/internal/metricset"
	"github.com/mqcluster/mqcluster/internal/problems"
	"github.com/mqcluster/mqcluster/mqtt/tenancy"
)

// abuseGuard enforces bans, throttles password guessing, and bans scanners and rapidly reconnecting clients.
type abuseGuard struct {
	a        *Authenticator
	throttle *auth.Throttle
	sync     *throttleSync
	inUseRPC *cluster.RPC[addressQuery, bool]
	problems *problems.Registry
	bans     *prometheus.CounterVec

	mu     sync.Mutex
	limits config.Abuse // the limits of the throttle and the tallies
	// offences counts by address what no working client does, such as failed handshakes. bannedConns counts
	// connections from automatically banned addresses, and connects counts logins by client ID.
	offences, bannedConns *auth.Tally[netip.Addr]
	connects              *auth.Tally[string]
	pendingBans           map[string]bool // bans that are being proposed
}

// tableRequest requests all entries of one table of a peer's login throttle.
type tableRequest struct {
	Table auth.Table `json:"table"`
}

func (a *Authenticator) openAbuseGuard(registry *problems.Registry) error {
	set := metricset.New(a.reg, "mqcluster_node_")
	g := &abuseGuard{
		a: a, problems: registry, pendingBans: map[string]bool{}, bannedConns: auth.NewTally[netip.Addr](maxBannedConnRate, time.Second),
		bans: set.CounterVec("automatic_bans_total", "Automatic bans created by this node, by kind.", "kind"),
	}
	a.guard = g
	g.throttle = auth.NewThrottle(auth.ThrottleConfig{Share: func(n auth.Note) { g.sync.queueForPeers(n) }})
	push := cluster.Serve(a.cluster, "/v1/throttle/note", func(_ context.Context, notes []auth.Note) (cluster.None, error) {
		g.throttle.Learn(notes)
		return cluster.None{}, nil
	})
	pull := cluster.Serve(a.cluster, "/v1/throttle/table", func(_ context.Context, r tableRequest) ([]auth.Note, error) {
		return g.throttle.Notes(r.Table), nil
	})
	g.inUseRPC = cluster.Serve(a.cluster, "/v1/address-in-use", g.serveAddressInUse)
	g.sync = &throttleSync{
		throttle: g.throttle, peers: a.cluster.OtherNodes, log: a.log, ctx: a.ctx, unsent: map[string][]auth.Note{},
		pull: func(ctx context.Context, peer string, table auth.Table) ([]auth.Note, error) {
			return pull.CallMember(ctx, peer, tableRequest{table})
		},
		push: func(ctx context.Context, peer string, notes []auth.Note) error {
			_, err := push.CallMember(ctx, peer, notes)
			return err
		},
	}
	g.configure(a.cfg().Abuse)
	for _, kind := range []string{auth.BanAddress, auth.BanClient} {
		g.bans.WithLabelValues(kind)
	}
	set.GaugeFunc("bans", "Active bans.", func() float64 { return float64(a.store.Bans().Len()) })
	return set.Err()
}

// configure applies new abuse limits. If they differ from the current ones, all counts are reset.
func (g *abuseGuard) configure(c config.Abuse) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if c == g.limits {
		return
	}
	g.limits = c
	g.throttle.Configure(c.AddressFailures, c.UserFailures, c.Window)
	g.offences, g.connects = auth.NewTally[netip.Addr](c.ScanLimit, c.Window), auth.NewTally[string](c.FlapLimit, c.Window)
}

// checkBans returns an error if the client ID or address is banned. User bans are checked after
// authentication, so that only a client that has proved to be the user learns of one. With tenants, so are bans
// of client IDs, because the login decides whose ID it is.
func (g *abuseGuard) checkBans(c broker.Credentials) error {
	bans := g.a.store.Bans()
	if ban, ok := bans.Client(c.ClientID); ok && !g.a.store.Policy().HasTenants() {
		return ban.Err()
	}
	return bans.Check(c.Address.Addr(), "", "")
}

// isBadCredentials reports whether err means wrong credentials, rather than a failure to check them.
func isBadCredentials(err error) bool {
	return slices.ContainsFunc([]error{auth.ErrUnknownUser, auth.ErrWrongPassword, auth.ErrProof, auth.ErrSource},
		func(kind error) bool { return errors.Is(err, kind) })
}

// endPasswordCheck reports a login's outcome to the throttle. Only a new wrong guess counts towards a ban.
func (g *abuseGuard) endPasswordCheck(c broker.Credentials, trial *auth.Trial, o auth.Outcome) {
	if trial.End(o) {
		g.recordOffence(c.Address)
	}
}

// recordBadJWT counts each invalid JWT once towards a ban. JWTs cannot be guessed, so they are not throttled.
func (g *abuseGuard) recordBadJWT(c broker.Credentials) {
	if !g.throttle.Seen(problems.Source(c.Address.Addr()), g.a.cache.Fingerprint(c.Password, "token")) {
		g.recordOffence(c.Address)
	}
}

// recordLogin records a successful login (user "" is anonymous), and bans a client that reconnects too often.
func (g *abuseGuard) recordLogin(c broker.Credentials, user string) {
	g.throttle.Succeeded(problems.Source(c.Address.Addr()), user, c.ClientID)
	if tenant, _ := g.a.OwnerOf(c).Tenant(); tenant != "" {
		c.ClientID = tenancy.ClientID(tenant, c.ClientID)
	} else if owner, _ := g.a.store.Policy().SplitClientID(c.ClientID); owner != "" {
		return // The broker refuses this client, which must not get a tenant's device banned.
	}
	g.mu.Lock()
	flapping, limits := len(c.ClientID) <= maxTrackedClientIDLen && g.connects.Add(c.ClientID, time.Now()), g.limits
	g.mu.Unlock()
	if flapping {
		g.startBan(auth.Ban{Kind: auth.BanClient, Value: c.ClientID, Reason: fmt.Sprintf("connected %d times within %s", limits.FlapLimit, limits.Window)}, c.Address.Addr())
	}
}

// maxTrackedClientIDLen is the longest client ID, in bytes, whose logins are counted, as thousands are kept.
const maxTrackedClientIDLen = 1 << 10

const (
	// maxBannedConnRate limits connections per second to a busy node from an automatically banned address.
	maxBannedConnRate = 10
	// maxPendingBans limits concurrent proposals of automatic bans. A failed one counts for banRetryDelay more.
	maxPendingBans = 100
	banRetryDelay  = 2 * time.Second
)

// ShouldRefuseAddress reports whether a listener must close a new connection because its address is banned.
// busy means that handshakes are queued. Many devices may share an offender's address, so an automatic ban
// closes no connection and refuses no login: it only rate-limits new connections while the node is busy.
func (a *Authenticator) ShouldRefuseAddress(address netip.Addr, busy bool) bool {
	ban, banned := a.store.Bans().Address(address)
	if !banned || !ban.Automatic {
		return banned
	}
	return a.guard.exceedsBannedRate(problems.Source(address), busy || a.verifier.Busy())
}

// exceedsBannedRate counts a connection from an automatically banned address, and reports whether to refuse
// it. There is no limit unless the node is busy, or once a client has logged in from that address.
func (g *abuseGuard) exceedsBannedRate(source netip.Addr, busy bool) bool {
	if !busy || g.throttle.InUse(source) {
		return false
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	return !g.bannedConns.Take(source, time.Now())
}

// RecordRefusal counts a connection that a listener refused towards an automatic ban, if the client was at
// fault. A timeout or an eviction only shows that the link is slow or the node is full.
func (a *Authenticator) RecordRefusal(reason string, remote netip.AddrPort) {
	switch reason {
	case "tls", "websocket", "too_much":
		a.guard.recordOffence(remote)
	}
}

// RecordOffence counts misbehaviour, such as a protocol violation, towards an automatic ban of the address.
func (a *Authenticator) RecordOffence(remote netip.AddrPort) { a.guard.recordOffence(remote) }

func (g *abuseGuard) recordOffence(remote netip.AddrPort) {
	source := problems.Source(remote.Addr())
	g.mu.Lock()
	overLimit, limits := g.offences.Add(source, time.Now()), g.limits
	g.mu.Unlock()
	if !overLimit || g.throttle.InUse(source) {
		return
	}
	network := netip.PrefixFrom(source, source.BitLen())
	if source.Is6() {
		network = netip.PrefixFrom(source, 64)
	}
	g.startBan(auth.Ban{Kind: auth.BanAddress, Value: network.String(), Reason: fmt.Sprintf("failed %d times within %s and never got in", limits.ScanLimit, limits.Window)}, remote.Addr())
}

// startBan proposes, in the background, a temporary ban of an address or of a client ID at that address.
func (g *abuseGuard) startBan(b auth.Ban, address netip.Addr) {
	// Failures continue after a ban, and each would otherwise renew it.
	_, inForce := g.a.store.Bans().Address(address)
	if b.Kind == auth.BanClient {
		_, inForce = g.a.store.Bans().Client(b.Value)
	}
	key := b.Kind + "\x00" + b.Value
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.pendingBans[key] || inForce || len(g.pendingBans) >= maxPendingBans || g.a.ctx.Err() != nil {
		return
	}
	g.pendingBans[key] = true
	life := g.limits.BanTime
	g.a.wg.Go(func() {
		if err := g.proposeBan(b, problems.Source(address), life); err != nil {
			g.a.log.Debug("failed to create an automatic ban", "kind", b.Kind, "value", auth.Shorten(b.Value, 128), "err", err)
			backoff.Sleep(g.a.ctx, banRetryDelay)
		}
		g.mu.Lock()
		defer g.mu.Unlock()
		delete(g.pendingBans, key)
	})
}

// proposeBan proposes an automatic ban, unless a running member has known clients at the address to ban, or
// fails to respond: it may have such clients.
func (g *abuseGuard) proposeBan(b auth.Ban, source netip.Addr, life time.Duration) error {
	c := g.a.cluster
	for _, answer := range g.inUseRPC.CallAll(g.a.ctx, addressQuery{source}) {
		switch {
		case answer.Err != nil && c.Member(answer.Node).GetIncarnation() != 0:
			return answer.Err
		case answer.Out && b.Kind == auth.BanAddress:
			return fmt.Errorf("node %s has known clients at that address", answer.Node)
		}
	}
	err := c.Propose(g.a.ctx, &logpb.Item{
		Kind: &logpb.Item_BanPut{BanPut: &logpb.BanPut{Kind: b.Kind, Value: b.Value, Reason: b.Reason, Automatic: true, Lifetime: life.Milliseconds()}},
		By:   &logpb.By{Actor: "node " + c.Node(), Node: c.Node(), Operation: "ban/add", Subject: b.Kind + " " + b.Value, Detail: b.Reason},
	})
	if err != nil {
		return err
	}
	g.bans.WithLabelValues(b.Kind).Inc()
	g.a.log.Warn("automatic ban created", "kind", b.Kind, "value", auth.Shorten(b.Value, 128), "why", b.Reason, "for", life)
	report := problems.Report{Reason: problems.AddressBanned, Source: source.String(), Detail: []any{"err", b.Reason, "for", life}, Line: "automatic ban"}
	if b.Kind == auth.BanClient {
		report.Reason, report.Client = problems.Flapping, b.Value
	}
	g.problems.Record(report)
	return nil
}

// addressQuery asks a member whether clients log in from an address, as normalised by problems.Source.
type addressQuery struct {
	Address netip.Addr `json:"address"`
}

func (g *abuseGuard) serveAddressInUse(_ context.Context, q addressQuery) (bool, error) {
	if g.a.conns.hasLoginFrom(q.Address) {
		g.throttle.Succeeded(q.Address, "", "")
	}
	return g.throttle.InUse(q.Address), nil
}
