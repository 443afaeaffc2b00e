package installer

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"time"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/config"
	"github.com/mqcluster/mqcluster/internal/datadir"
	"github.com/mqcluster/mqcluster/node/lockout"
	mtls "github.com/mqcluster/mqcluster/tls"
)

// lockoutTimeout allows a busy node to group a large fleet.
const lockoutTimeout = 10 * time.Minute

// findLockouts returns a sentence for each reason for which devices could not log in to this host's node as it is wanted.
// The comparison runs here, because the node cannot read the new files, and may not know the wanted keys.
func (h *host) findLockouts(ctx context.Context, w *wanted) ([]string, error) {
	if h.name == h.Witness {
		return nil, nil
	}
	ctx, cancel := context.WithTimeout(ctx, lockoutTimeout)
	defer cancel()
	change, err := h.readChange(ctx, w)
	if err != nil {
		return nil, fmt.Errorf("cannot compare the configuration with that of the running node: %w", err)
	}
	change.FloatingAddress, _ = netip.ParseAddr(h.Address) // A site with its own load balancer has none.
	change.Nodes = len(h.servers())
	groups, err := h.client.GroupDevices(ctx, change.Request())
	if err != nil {
		return nil, fmt.Errorf("cannot find out how the devices log in: %w", err)
	}
	var found []string
	for _, l := range change.Check(groups).Lockouts {
		found = append(found, l.String())
	}
	return found, nil
}

func (h *host) readChange(ctx context.Context, w *wanted) (*lockout.Change, error) {
	// Only the configuration in effect is needed. The node's file may be broken, and it may not know the wanted keys.
	plan, err := h.client.PlanConfig(ctx, api.ConfigRequest{File: proposedFile, Text: fmt.Appendf(nil, "node: {id: %q}", h.name)})
	if err != nil {
		return nil, err
	}
	current, err := config.Load(config.Input{File: config.PackagedFile, Text: plan.InForce})
	if err != nil {
		return nil, err
	}
	dir := datadir.Dir(current.DataDir).TLS()
	own, err := mtls.ReadCertificates(dir + "/server.pem")
	if err != nil { // A new node presents its mesh certificate at first.
		own, err = mtls.ReadCertificates(dir + "/node.crt")
	}
	cas, caErr := mtls.ReadCertificates(dir + "/ca.crt")
	if err := errors.Join(err, caErr); err != nil {
		return nil, err
	}
	return lockout.ReadChange(&current.Config, &w.cfg.Config, own[0], cas), nil
}
