package ca

import (
	"bytes"
	"cmp"
	"context"
	"slices"
	"strings"
	"time"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/cluster"
	"github.com/mqcluster/mqcluster/internal/fault"
	"github.com/mqcluster/mqcluster/internal/iolock"
	"github.com/mqcluster/mqcluster/mqtt/tenancy"
	mtls "github.com/mqcluster/mqcluster/tls"
)

// listenerTrust says how an open TLS listener treats a device that has files from the cluster.
type listenerTrust struct {
	Name       string `json:"name"`
	Tenant     string `json:"tenant"`
	Asks       bool   `json:"asks"`       // it asks for a client certificate
	Accepts    bool   `json:"accepts"`    // it also trusts those of the cluster
	Identifies bool   `json:"identifies"` // it takes the user name from the certificate
	// ServerCAs has the result of mtls.Listener.ServerCAs in PEM, unless UnknownCA is set.
	ServerCAs []byte `json:"server_cas"`
	UnknownCA bool   `json:"unknown_ca"`
}

type nodeListeners = cluster.Response[[]listenerTrust]

func (a *Authority) handleListeners(context.Context, cluster.None) (all []listenerTrust, _ error) {
	for _, l := range a.cfg().Listeners {
		if open := a.listenerAt(l.Address); open != nil {
			cas, found := open.ServerCAs()
			all = append(all, listenerTrust{
				Name: l.Name, Tenant: l.Tenant, ServerCAs: mtls.MarshalCertificates(cas...), UnknownCA: !found,
				Asks: l.AsksForCertificate(), Accepts: acceptsOwnCerts(l, a.TrustConfig()), Identifies: l.HasIdentity(),
			})
		}
	}
	return all, nil
}

type listenerCache struct {
	mu    iolock.Mutex
	until time.Time
	nodes []nodeListeners
}

// allListeners asks the nodes for their listeners. It keeps the answers for ten times as long as they took, so that a
// slow node does not delay each certificate of a large import.
func (a *Authority) allListeners(ctx context.Context) []nodeListeners {
	c := &a.listeners
	c.mu.Lock()
	defer c.mu.Unlock()
	if start := time.Now(); !start.Before(c.until) {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), time.Second) // Other requests share the result.
		defer cancel()
		c.nodes = a.listenersRPC.CallAllUp(ctx, cluster.None{})
		c.until = time.Now().Add(10 * time.Since(start))
	}
	return c.nodes
}

// CA returns the CAs for the devices of the park or of the request's tenant, and why issued files would not connect.
// It leaves out nodes that do not respond.
func (a *Authority) CA(ctx context.Context) (api.CACerts, error) {
	return judgeListeners(a.TrustConfig().Trusted, a.allListeners(ctx), api.TenantFrom(ctx)), nil
}

// judgeListeners looks at each node separately, because a load balancer may send a device to any of them.
func judgeListeners(own []byte, nodes []nodeListeners, tenant string) api.CACerts {
	out := api.CACerts{PEM: own}
	var refusing, unverified []string
	var others []byte
	presentsOwn := false
	for _, node := range nodes {
		usable := listenersFor(node.Out, tenant)
		for _, l := range usable {
			if l.Asks && !l.Accepts {
				refusing = append(refusing, node.Node+"/"+l.Name)
			}
			switch {
			case l.UnknownCA:
				unverified = append(unverified, node.Node+"/"+l.Name)
			case len(l.ServerCAs) == 0:
				presentsOwn = true
			case !bytes.Contains(others, l.ServerCAs):
				others = append(others, l.ServerCAs...)
			}
		}
		if len(usable) > 0 && !slices.ContainsFunc(usable, func(l listenerTrust) bool { return l.Identifies }) {
			out.NeedsPassword = true
		}
	}
	// Some devices and tools read only the first certificate of a file.
	if out.DevicePEM = slices.Concat(others, own); presentsOwn {
		out.DevicePEM = slices.Concat(own, others)
	}
	if len(refusing) > 0 {
		out.Warn(fault.IssuedNotAccepted.New(strings.Join(refusing, ", ")))
	}
	if len(unverified) > 0 {
		out.Warn(fault.ServerCAUnknown.New(strings.Join(unverified, ", ")))
	}
	return out
}

// listenersFor returns the listeners that are open to a tenant and accept the cluster's certificates, or all that are
// open to it if none does. A device has no reason to trust the CAs of the others.
func listenersFor(all []listenerTrust, tenant string) []listenerTrust {
	var open, accepting []listenerTrust
	for _, l := range all {
		if l.Tenant != "" && l.Tenant != cmp.Or(tenant, tenancy.Park) {
			continue
		}
		if open = append(open, l); l.Accepts {
			accepting = append(accepting, l)
		}
	}
	if len(accepting) == 0 {
		return open
	}
	return accepting
}
