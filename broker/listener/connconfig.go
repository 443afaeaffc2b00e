package listener

import (
	"cmp"
	"fmt"
	"log/slog"
	"math"
	"sync/atomic"

	"golang.org/x/time/rate"
)

// connConfig is the version of a listener's configuration that a connection keeps from accept to close.
type connConfig struct {
	Config
	Service
	log     *slog.Logger
	limiter *rate.Limiter // nil without a limit
	metrics *metrics
	webTLS  atomic.Pointer[webSocketTLS]
}

// Config returns the configuration that applies to new connections.
func (l *Listener) Config() Config { return l.current.Load().Config }

// Configure replaces the configuration for new connections. The address must stay the same. Existing
// connections are not affected.
func (l *Listener) Configure(cfg Config, service Service) error {
	if err := cfg.Validate(); err != nil {
		return err
	}
	if service.Serve == nil || cfg.isTLS() && service.TLS == nil {
		return fmt.Errorf("listener %s: Serve and, for %s, TLS are needed", cfg.Name, cfg.Kind)
	}
	s := &connConfig{Config: cfg, Service: service, log: l.deps.Logger}
	s.log = cmp.Or(s.log, slog.New(slog.DiscardHandler))
	s.log = s.log.With("listener", cfg.Name)
	var err error
	if s.metrics, err = newMetrics(l.deps.Registerer, cfg.Name); err != nil {
		return fmt.Errorf("listener %s: register metrics: %w", cfg.Name, err)
	}
	if cfg.ConnectRate > 0 {
		s.limiter = rate.NewLimiter(rate.Limit(cfg.ConnectRate), cmp.Or(cfg.ConnectBurst, int(math.Ceil(cfg.ConnectRate))))
	}
	l.current.Store(s)
	return nil
}
