// Package admin is the HTTP server through which operators, programs and load balancers reach a node.
// api.Operations lists the operations that it serves, and ops implements them.
//
// It has three listeners. The Unix socket (mode 0600), which the mqcluster program uses through api.Client,
// allows every operation. The network API (api.listen) requires a token, a dashboard session or a client
// certificate, whose role determines the permissions. The health port (health.listen) serves /livez, /readyz
// and /metrics without authentication, and changes nothing.
package admin

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"net/netip"
	"os"
	"runtime"
	"sync"
	"syscall"
	"time"

	"github.com/pires/go-proxyproto"
	"github.com/prometheus/client_golang/prometheus"

	"github.com/mqcluster/mqcluster/admin/httplimit"
	"github.com/mqcluster/mqcluster/admin/logins"
	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/internal/sockets"
)

// Config has the addresses and limits of a Server. An empty address disables its listener.
type Config struct {
	Node         string // this node's id
	Socket       string // path of the Unix socket of the API
	HealthListen string // host:port of the probes and metrics
	APIListen    string // host:port of the API with TLS, and of the dashboard
	// ProxyFrom are the networks whose connections to APIListen must begin with a PROXY header.
	ProxyFrom []netip.Prefix
	// APIConns and HealthConns limit the connections of each listener; 0 means MaxConns and MaxHealthConns.
	APIConns, HealthConns int
	// Memory is the node's memory limit in bytes, which determines the maximum request size; 0 means none.
	Memory uint64

	// Tests shorten these timeouts; 0 means the default.
	headerTimeout, stallTimeout time.Duration
}

// Deps are the operations that a Server serves and the components that it uses.
type Deps struct {
	Operations api.Operations
	// Auditor, if not nil, records every requested change.
	Auditor Auditor
	// Listen opens HealthListen and APIListen. If it is nil, they are opened as TCP ports, without retries.
	Listen func(ctx context.Context, address string) (net.Listener, error)
	// TLS and Access are needed for APIListen.
	TLS    *tls.Config
	Access Access
	// Authenticator checks dashboard logins with a password or OpenID Connect. The network API needs it.
	Authenticator Authenticator
	// ChangePassword, if not nil, lets the people whom Authenticator knows change their own password.
	ChangePassword PasswordChanger
	// Logins, if not nil, makes dashboard sessions valid on every node.
	Logins LoginStore
	// LocalLogins has the sessions that are valid only on this node. If it is nil, they are kept in memory.
	LocalLogins *logins.Registry
	// Enrolment, if not nil, serves /.well-known/est/ at APIListen, without API authentication.
	Enrolment http.Handler
	Health    Health
	Gatherer  prometheus.Gatherer
	// IsMember reports whether the cluster has a node at this mesh address. It must not block, and may be nil.
	IsMember func(address string) bool
	// Stale returns why the node's state may be out of date, or "". It must not block, and may be nil.
	Stale func() string
	// MemoryFits reports whether the node could use that many more bytes and still accept clients. It may be nil.
	MemoryFits func(bytes int64) bool
	// Registerer, if not nil, receives the server's own metrics.
	Registerer prometheus.Registerer
	Logger     *slog.Logger
	// TenantOperations is the table that is served for each tenant. api.TenantFrom tells its operations which one.
	TenantOperations api.Operations
}

// Server serves the API and the probes until Close.
type Server struct {
	log     *slog.Logger
	auditor Auditor
	denials denialLimiter
	stale   func() string
	limits  *httplimit.Limits
	memory  *requestMemory
	// requests and streams count those in flight on the network API, by Principal.Key.
	requests, streams *httplimit.Slots[string]
	headerTimeout     time.Duration // for reading a request's header
	health            net.Listener
	socket            net.Listener
	api               net.Listener
	servers           []*http.Server
	serving           sync.WaitGroup
	cancelRequests    context.CancelFunc
	// streamCtx is cancelled when Close begins, which ends all watch streams.
	streamCtx     context.Context //nolint:containedctx // it spans the server's lifetime
	cancelStreams context.CancelFunc
	closeOnce     sync.Once
	closeErr      error
}

// The connection limits of the network API and the health port, if there are enough file descriptors.
const (
	MaxConns       = 256
	MaxHealthConns = 64
)

const (
	defaultHeaderTimeout = 5 * time.Second
	idleTimeout          = time.Minute
	closeTimeout         = 3 * time.Second
)

// Open starts the configured listeners. It replaces a stale Unix socket, but fails if one is still in use.
func Open(ctx context.Context, config Config, deps Deps) (*Server, error) {
	s := &Server{
		log: deps.Logger, auditor: deps.Auditor, memory: newRequestMemory(config.Memory), denials: newDenialLimiter(), stale: deps.Stale,
		requests: httplimit.NewSlots[string](maxRequests), streams: httplimit.NewSlots[string](maxStreams),
		headerTimeout: cmp.Or(config.headerTimeout, defaultHeaderTimeout),
	}
	s.memory.fits = deps.MemoryFits
	if deps.Listen == nil {
		deps.Listen = func(ctx context.Context, address string) (net.Listener, error) {
			return sockets.Listen(ctx, net.ListenConfig{}, "tcp", address)
		}
	}
	var err error
	if s.limits, err = httplimit.New(config.stallTimeout, deps.Registerer); err != nil {
		return nil, fmt.Errorf("register the API metrics: %w", err)
	}
	// Requests outlive the context of Open but not Close.
	base, stop := context.WithCancel(api.WithMaxElements(context.WithoutCancel(ctx), s.memory.maxElements()))
	s.cancelRequests = stop
	s.streamCtx, s.cancelStreams = context.WithCancel(base)
	handler := s.newAPIMux(deps.Operations, deps.TenantOperations)
	if config.Socket != "" {
		listener, err := listenUnix(ctx, config.Socket)
		if err != nil {
			stop()
			return nil, err
		}
		s.socket = listener
		s.serve(base, s.limits.Listener(listener, "socket", 0), handler) // unlimited, so that an operator can always connect
	}
	if config.APIListen != "" {
		if err := s.openNetworkAPI(ctx, base, config, deps, handler); err != nil {
			_ = s.Close()
			return nil, err
		}
	}
	if config.HealthListen != "" {
		listener, err := deps.Listen(ctx, config.HealthListen)
		if err != nil {
			_ = s.Close()
			return nil, fmt.Errorf("cannot open the health listener: set health.listen to a free address: %w", err)
		}
		s.health = listener
		// Some load balancers send a PROXY header before their checks. It is accepted and ignored.
		optional := &proxyproto.Listener{
			Listener:          s.limits.Listener(listener, "health", cmp.Or(config.HealthConns, MaxHealthConns)),
			ReadHeaderTimeout: s.headerTimeout,
			ConnPolicy: func(proxyproto.ConnPolicyOptions) (proxyproto.Policy, error) {
				return proxyproto.IGNORE, nil
			},
		}
		s.serve(base, optional, s.healthHandler(deps.Health, deps.IsMember, deps.Gatherer))
	}
	return s, nil
}

// Close ends the streams, gives other requests closeTimeout to finish, and closes the listeners.
func (s *Server) Close() error {
	s.closeOnce.Do(func() {
		ctx, cancel := context.WithTimeout(context.Background(), closeTimeout)
		defer cancel()
		s.cancelStreams()
		var errs []error
		// Requests are cancelled only if they do not finish within the grace period.
		for _, server := range s.servers {
			if err := server.Shutdown(ctx); err != nil {
				s.cancelRequests()
				errs = append(errs, server.Close())
			}
		}
		s.cancelRequests()
		s.serving.Wait()
		s.closeErr = errors.Join(errs...)
	})
	return s.closeErr
}

func (s *Server) serve(base context.Context, listener net.Listener, handler http.Handler) {
	// The limits count connections, so HTTP/2 is off and each connection has one request at a time.
	var protocols http.Protocols
	protocols.SetHTTP1(true)
	server := &http.Server{
		Protocols:         &protocols,
		ConnState:         httplimit.ConnState,
		Handler:           handler,
		BaseContext:       func(net.Listener) context.Context { return base },
		ConnContext:       withPeerActor,
		ReadHeaderTimeout: s.headerTimeout,
		ReadTimeout:       time.Minute,
		IdleTimeout:       idleTimeout,
		MaxHeaderBytes:    httplimit.MaxHeader,
		ErrorLog:          slog.NewLogLogger(s.log.Handler(), slog.LevelDebug),
	}
	s.servers = append(s.servers, server)
	s.serving.Go(func() {
		if err := server.Serve(listener); !errors.Is(err, http.ErrServerClosed) {
			s.log.Error("the admin listener stopped: restart the node", "address", listener.Addr().String(), "err", err)
		}
	})
}

// listenUnix listens on a Unix socket that only its owner may open, and replaces a stale one.
func listenUnix(ctx context.Context, path string) (net.Listener, error) {
	if stack := sockets.StackOf(ctx); stack != nil {
		return stack.Listen(ctx, "unix", path) // It has no file.
	}
	if conn, err := (&net.Dialer{Timeout: time.Second}).DialContext(ctx, "unix", path); err == nil {
		_ = conn.Close()
		return nil, fmt.Errorf("another node is listening on %s: stop it, or give this node its own data directory", path)
	} else if errors.Is(err, syscall.ECONNREFUSED) {
		if err := os.Remove(path); err != nil {
			return nil, fmt.Errorf("cannot remove the stale admin socket left by a previous process: %w", err)
		}
	}
	// Linux gives the file the mode of the unbound socket, so no other user can connect before the chmod.
	private := net.ListenConfig{Control: func(_, _ string, raw syscall.RawConn) error {
		var modeErr error
		if err := raw.Control(func(fd uintptr) { modeErr = syscall.Fchmod(int(fd), 0o600) }); err != nil {
			return err
		}
		if runtime.GOOS != "linux" {
			return nil // macOS and the BSDs have no mode for an unbound socket
		}
		return modeErr
	}}
	listener, err := private.Listen(ctx, "unix", path)
	if err != nil {
		return nil, fmt.Errorf("cannot open the admin socket: set admin.socket to a path of at most 107 bytes in a directory owned by this user: %w", err)
	}
	if err := os.Chmod(path, 0o600); err != nil {
		_ = listener.Close()
		return nil, fmt.Errorf("cannot restrict the permissions of the admin socket: %w", err)
	}
	return listener, nil
}
