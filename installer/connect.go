package installer

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"slices"
	"time"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/config"
	"github.com/mqcluster/mqcluster/internal/sockets"
	mtls "github.com/mqcluster/mqcluster/tls"
)

const (
	dialTimeout = 3 * time.Second
	// connectTimeout allows for a vote to be granted, and for HAProxy to notice a node that has started.
	connectTimeout = 30 * time.Second
)

// connect checks what this host can see of the service: that the members have their votes, that it reaches every node as a
// load balancer must, and that a TLS handshake through the floating address arrives at a node of this cluster. It
// leaves out the hosts that are down.
func (h *host) connect(ctx context.Context, w *wanted, down []string) error {
	if err := await(ctx, h.progress, settleTimeout, func() error { return h.checkMembers(ctx, down) }); err != nil {
		return err
	}
	return await(ctx, h.progress, connectTimeout, func() error {
		for _, s := range h.servers() {
			if slices.Contains(down, s.name) {
				continue
			}
			ports := []string{clientPort}
			if w.endpoint != nil {
				ports = append(slices.Clone(w.endpoint.ports), healthPort)
			}
			for _, port := range ports {
				conn, err := sockets.DialWith(ctx, net.Dialer{Timeout: dialTimeout}, "tcp", net.JoinHostPort(s.addr.String(), port))
				if err != nil {
					return fmt.Errorf("port %s of host %s cannot be reached: check its firewall: %w", port, s.name, err)
				}
				_ = conn.Close()
			}
		}
		if w.endpoint == nil {
			return nil
		}
		return h.checkHandshake(ctx, w.cfg.Listeners)
	})
}

func (h *host) checkMembers(ctx context.Context, down []string) error {
	status, err := h.status(ctx)
	for _, m := range status.Members {
		if (!m.Up || !m.Ready || m.Role == api.RoleNonVoter) && !slices.Contains(down, m.Node) {
			return fmt.Errorf("node %s is not ready, or has not caught up", m.Node)
		}
	}
	return err
}

// checkHandshake hangs up as soon as it has verified the node's certificate. The cluster has no account for this purpose, and
// would count a complete handshake as a refused device.
func (h *host) checkHandshake(ctx context.Context, listeners []config.Listener) error {
	main := listeners[slices.IndexFunc(listeners, func(l config.Listener) bool { return portOf(l) == clientPort })]
	roots, err := mtls.ReadPool(dataDir + "/tls/ca.crt")
	var own []*x509.Certificate
	if main.TLS.CertFile != "" {
		own, err = mtls.ReadCertificates(main.TLS.CertFile)
	}
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, dialTimeout)
	defer cancel()
	address := net.JoinHostPort(h.Address, clientPort)
	conn, err := sockets.Dial(ctx, "tcp", address)
	if err != nil {
		return fmt.Errorf("a connection through %s fails: %w", address, err)
	}
	defer conn.Close()
	errVerified := errors.New("the certificate is right")
	err = tls.Client(conn, &tls.Config{
		RootCAs: roots, ServerName: h.Address, MinVersion: tls.VersionTLS12,
		InsecureSkipVerify: own != nil, //nolint:gosec // The operator's certificate need not have the address, so it is compared instead.
		VerifyConnection: func(s tls.ConnectionState) error {
			if own != nil && !slices.ContainsFunc(own, s.PeerCertificates[0].Equal) {
				return errors.New("the certificate is not the one in the listener's cert_file")
			}
			return errors.Join(errVerified, conn.Close())
		},
	}).HandshakeContext(ctx)
	if !errors.Is(err, errVerified) {
		return fmt.Errorf("a TLS handshake through %s fails: %w", address, err)
	}
	return nil
}
