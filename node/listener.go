package node

import (
	"cmp"
	"context"
	"errors"
	"net"
	"net/netip"
	"slices"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/broker"
	"github.com/mqcluster/mqcluster/broker/listener"
	"github.com/mqcluster/mqcluster/cluster/ca"
	"github.com/mqcluster/mqcluster/config"
	"github.com/mqcluster/mqcluster/internal/backoff"
	"github.com/mqcluster/mqcluster/internal/fault"
	"github.com/mqcluster/mqcluster/internal/iolock"
	"github.com/mqcluster/mqcluster/login"
	"github.com/mqcluster/mqcluster/ops"
	mtls "github.com/mqcluster/mqcluster/tls"
)

// listenerSet manages the listeners for MQTT clients. If one cannot be opened or reconfigured, the node
// raises an alarm, continues without it or with its previous configuration, and retries.
type listenerSet struct {
	n        *Node
	mu       iolock.Mutex // serialises changes to the listeners
	all      []*clientListener
	obsolete []*clientListener // no longer configured; see replaceObsolete
	deps     listener.Deps
	lastConn atomic.Uint64 // the latest ConnInfo.Number
	closed   bool
	witness  bool
	status   atomic.Pointer[listenerStatus]
	retrying []*retryingListener // the API and health listeners
	accepted []api.Lockout       // what the last reload has reported; see checkLateFiles
}

// listenerStatus is a snapshot of the client listeners that can be read while a change is in progress.
type listenerStatus struct {
	open     int
	problems []api.ClosedListener
}

// clientListener is one configured MQTT listener, which may be open or waiting for a retry.
type clientListener struct {
	wanted  config.Listener
	active  config.Listener    // what it serves with, if it is open
	open    *listener.Listener // nil until it is open
	unwatch func()             // removes it from tlsListeners

	problem  error // why it does not match wanted; nil if it does
	since    time.Time
	retryAt  time.Time
	failures int
	// unchecked means that the last reload could not load its TLS files, so it stays as it is until checkLateFiles clears this.
	unchecked bool
}

// minListenDelay is the shortest delay between two attempts to open a listener.
const minListenDelay = time.Second

var listenBackoff = backoff.Policy{First: minListenDelay, Max: time.Minute}

// reconcile opens or reconfigures a listener to match p.wanted. If that fails, it records the error and
// schedules a retry. The caller holds s.mu.
func (s *listenerSet) reconcile(ctx context.Context, p *clientListener) {
	err := s.openOrReconfigure(ctx, p)
	if err == nil {
		if p.problem != nil {
			s.n.log.Info("the listener now matches its configuration", "listener", p.wanted.Name, "address", p.wanted.Address)
		}
		p.problem, p.failures = nil, 0
		return
	}
	s.recordFailure(p, err)
}

// recordFailure records why a listener does not match p.wanted, and schedules a retry. The caller holds s.mu.
func (s *listenerSet) recordFailure(p *clientListener, err error) {
	if p.problem == nil {
		p.since = time.Now()
	}
	if p.problem == nil || p.problem.Error() != err.Error() {
		s.n.log.Error("cannot open a listener as configured; retrying", "listener", p.wanted.Name, "address", p.wanted.Address, "open", p.open != nil, "err", err)
	}
	p.problem, p.retryAt = err, time.Now().Add(listenBackoff.Delay(p.failures))
	p.failures++
}

func (s *listenerSet) openOrReconfigure(ctx context.Context, p *clientListener) error {
	c := p.wanted // a copy, because connections keep a pointer to it
	t, err := s.n.tls.openForClients(&c)
	if err != nil {
		return err
	}
	var service listener.Service
	if t != nil {
		service.TLS = t.Config
	}
	service.Serve = s.connHandler(&c, t)
	if p.open == nil {
		deps := s.deps
		deps.Service = service
		l, err := listener.Open(ctx, s.configFor(&c), deps)
		if err != nil {
			return err
		}
		p.open = l
		s.n.log.Info("listening", "listener", c.Name, "address", l.Addr().String())
	} else if err := p.open.Configure(s.configFor(&c), service); err != nil {
		return err
	}
	if p.unwatch != nil {
		p.unwatch()
	}
	p.active, p.unwatch = c, func() {}
	if t != nil {
		p.unwatch = s.n.tls.add(ops.Listener{Listener: t, Name: c.Name, Address: c.Address})
	} else {
		s.n.log.Warn("listener without TLS: passwords and messages can be read in transit", "listener", c.Name, "address", c.Address)
	}
	return nil
}

// retry is the periodic task that tries again to open or reconfigure failed listeners whose backoff is over.
func (s *listenerSet) retry(ctx context.Context) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.closed {
		return
	}
	isDue := func(p *clientListener) bool { return p.problem != nil && !time.Now().Before(p.retryAt) }
	for _, p := range s.all {
		if p.unchecked && isDue(p) {
			s.checkLateFiles(ctx, p)
		}
	}
	var closed []*clientListener
	if slices.ContainsFunc(s.all, isDue) || !slices.ContainsFunc(s.all, func(p *clientListener) bool { return p.open == nil }) {
		closed = s.replaceObsolete(ctx)
	}
	for _, p := range s.all {
		if isDue(p) {
			s.reconcile(ctx, p)
		}
	}
	s.updateStatus()
	s.drain(ctx, closed)
}

// updateStatus publishes a new listenerStatus. The caller holds s.mu.
func (s *listenerSet) updateStatus() {
	status := &listenerStatus{open: len(s.openListeners())}
	for _, p := range s.all {
		if p.problem != nil {
			status.problems = append(status.problems, api.ClosedListener{
				Name: p.wanted.Name, Address: p.wanted.Address, Open: p.open != nil, Problem: p.problem.Error(), Since: p.since, Coded: fault.CodedOf(p.problem),
			})
		}
	}
	s.status.Store(status)
}

// close closes all client listeners permanently, when the node stops.
func (s *listenerSet) close() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.closed = true
	var errs []error
	for _, p := range s.openListeners() {
		errs = append(errs, p.close())
	}
	return errors.Join(errs...)
}

// close stops accepting connections. Existing connections stay open.
func (p *clientListener) close() error {
	if p.open == nil {
		return nil
	}
	p.unwatch()
	return p.open.Close()
}

// These constants limit the connections that have not authenticated yet.
const (
	// A connection costs up to 64 KiB during its TLS handshake, and the connections that wait for its slot
	// cost as much again. A flood therefore takes at most a quarter of the memory.
	memoryPerLogin = 512 << 10
	minLogins      = 250
	maxLogins      = 100_000
	// These limit the bytes received from such connections. The node holds three copies of a CONNECT while
	// it waits for the Raft log.
	bytesPerLogin = 16 << 10
	minLoginBytes = 4 << 20
)

// loginBudget returns how many unauthenticated connections a node admits, and how many bytes they may send
// in total. configured is limits.unauthenticated_connections; if it is 0, the number follows from memLimit.
func loginBudget(memLimit uint64, configured int) (conns int, bytes int64) {
	affordable := int(min(max(memLimit/memoryPerLogin, minLogins), maxLogins))
	conns = cmp.Or(configured, affordable)
	// Additional connections still need the bytes for a handshake with a client certificate. Otherwise,
	// handshakes that are nearly complete would be closed.
	return conns, max(int64(affordable)*bytesPerLogin, int64(min(conns, maxLogins))*bytesPerLogin/4, minLoginBytes)
}

// open opens the configured client listeners. Those that fail are retried later, and cause no error.
func (s *listenerSet) open(ctx context.Context) error {
	c := s.n.Config()
	s.deps = listener.Deps{
		Explain: mtls.Classify, Logger: s.n.log, Registerer: s.n.reg, Banned: s.isBanned, Refused: s.n.access.RecordRefusal, Problems: s.n.problems,
		Budget: listener.NewBudget(loginBudget(s.n.mem.limit, c.Limits.UnauthenticatedConnections)),
		Admission: listener.NewAdmission(listener.AdmissionConfig{
			Struggling:     func() bool { return !s.n.admitting.Load() || s.n.consensus.IsApplyBehind() },
			Inspect:        broker.InspectSocket,
			MaxConnections: currentConnLimits(&c.Limits).clients, MemoryLow: s.n.pressure.refusesAll,
			Messages: s.n.broker.MessageCount, MemberDown: s.n.takeover.isAnyMemberDown, LimitedByFiles: s.isLimitedByFiles,
		}),
	}
	if err := s.n.reg.Register(prometheus.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "mqcluster_node_handshakes_waiting", Help: "TLS handshakes waiting for a CPU core.",
	}, func() float64 { return float64(s.deps.Admission.Waiting()) })); err != nil {
		return err
	}
	s.n.secrets.Subscribe(func(k ca.Keys) { s.n.tls.setTicketKeys(k.Tickets) })
	s.n.onClose("listeners", s.close)
	s.applyPlan(ctx, s.plan(c.Listeners), false)
	s.n.serving.Store(true)
	return nil
}

func (s *listenerSet) isBanned(address netip.Addr) bool {
	return s.n.access.ShouldRefuseAddress(address, s.deps.Admission.Waiting() > 0)
}

func (s *listenerSet) configFor(c *config.Listener) listener.Config {
	return listener.Config{
		Name: c.Name, Address: c.Address, Kind: c.Kind, MaxConnections: c.MaxConnections,
		ConnectRate: float64(c.ConnectRate), HandshakeTimeout: s.n.Config().Limits.ConnectTimeout,
		ProxyFrom: c.ProxyFrom, Path: c.Path, AllowedOrigins: c.AllowedOrigins, MaxRecordSize: int(c.TLS.MaxRecordSize),
	}
}

// connHandler returns a listener's handler for new connections. The handler performs the MQTT handshake, and
// returns a function that serves the connection until it ends, or nil if the client was refused.
func (s *listenerSet) connHandler(l *config.Listener, t *mtls.Listener) func(context.Context, net.Conn, listener.Info) func() {
	return func(ctx context.Context, c net.Conn, info listener.Info) (run func()) {
		ci := broker.ConnInfo{Listener: info.Listener, Addr: info.Addr, Remote: info.Remote, Number: s.lastConn.Add(1),
			OnCredentials: info.OnCredentials, OnAuthenticated: info.OnAuthenticated, AwaitTurn: info.AwaitTurn}
		if info.TLS != nil {
			ci.Certificates = info.TLS.PeerCertificates
		}
		ci.UserFromCert, _ = login.CertificateUser(l, ci.Certificates) // the login reports the error
		ci.IgnoreUsername, ci.UsernameAsClientID = l.IgnoreUsername, l.UsernameAsID
		ci.Profile = func(sent broker.Credentials) []byte {
			return s.n.access.CompleteProfile(sent, newProfile(c, &info, l, t))
		}
		forget := s.n.access.TrackConn(c, ci, l)
		serve := s.n.broker.Serve(ctx, c, ci)
		if serve == nil {
			forget()
			return nil
		}
		return func() {
			defer forget()
			serve()
		}
	}
}

// isAnyOpen reports whether the node has started and at least one client listener is open, unless it is a witness.
func (s *listenerSet) isAnyOpen() bool {
	status := s.status.Load()
	return s.n.serving.Load() && status != nil && (status.open > 0 || s.witness)
}

// problems returns the client, API and health listeners that are not open as configured.
func (s *listenerSet) problems() []api.ClosedListener {
	var all []api.ClosedListener
	if status := s.status.Load(); status != nil {
		all = slices.Clone(status.problems)
		for _, r := range s.retrying { // openAdmin has finished appending to it before status is set
			if l, failed := r.problem(); failed {
				all = append(all, l)
			}
		}
	}
	return all
}
