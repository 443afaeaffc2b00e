package ops

import (
	"context"
	"slices"
	"time"

	"github.com/mqcluster/mqcluster/alarm"
	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/cluster"
	"github.com/mqcluster/mqcluster/config"
	"github.com/mqcluster/mqcluster/internal/fault"
	mtls "github.com/mqcluster/mqcluster/tls"
)

// registerListeners adds the operation that asks every node for its listeners, and serves its RPC.
func (op *Operator) registerListeners(o *api.Operations) {
	rpc := cluster.Serve(op.Cluster, "/v1/listeners", op.handleListeners)
	o.ListListeners = func(ctx context.Context) (all []api.NodeListeners, _ error) {
		for _, r := range rpc.CallAll(ctx, cluster.None{}) {
			one := api.NodeListeners{Node: r.Node, Listeners: r.Out}
			if r.Err != nil {
				one.Error = r.Err.Error()
			}
			all = append(all, one)
		}
		return all, nil
	}
}

func (op *Operator) handleListeners(context.Context, cluster.None) ([]api.Listener, error) {
	c, secure := op.Config(), op.Node.Listeners()
	if c.API.Listen != "" && c.API.CertFile == "" {
		// The node tracks the API's certificate only if it comes from a file.
		own, err := mtls.OpenListener(mtls.ListenerConfig{}, op.Identity)
		if err != nil {
			return nil, err
		}
		secure = append(secure, Listener{Listener: own, Address: c.API.Listen})
	}
	return describeListeners(c, secure, op.Node.Closed()), nil
}

// describeListeners combines the configured listeners with their TLS state and their problems.
func describeListeners(c *config.Config, secure []Listener, closed []api.ClosedListener) (all []api.Listener) {
	add := func(l api.Listener, certFile string) {
		l.Open = true
		if i := slices.IndexFunc(closed, func(c api.ClosedListener) bool { return c.Name == l.Name && c.Address == l.Address }); i >= 0 {
			l.Open, l.Problem, l.ProblemCode = closed[i].Open, closed[i].Problem, closed[i].Coded
		}
		// A reload can rename a listener, which keeps its previous TLS state if the new one is unusable.
		if i := slices.IndexFunc(secure, func(s Listener) bool { return s.Address == l.Address }); i >= 0 && l.Open {
			secure[i].describeTLS(&l, certFile)
		}
		all = append(all, l)
	}
	for _, l := range c.Listeners {
		add(api.Listener{
			Name: l.Name, Kind: l.Kind, Address: l.Address, Path: l.Path,
			Identity: l.Identity, RequireClientCert: l.TLS.RequireClientCert,
			AllowUnknownUsers: l.AllowUnknown, AllowAnonymous: l.AllowAnonymous,
			ClientCAFile: l.TLS.ClientCAFile, CRLFile: l.TLS.CRLFile, TrustClusterCA: l.TLS.TrustClusterCA,
		}, l.TLS.CertFile)
	}
	if c.API.Listen != "" {
		add(api.Listener{Name: "api", Kind: "api", Address: c.API.Listen}, c.API.CertFile)
	}
	if c.Health.Listen != "" {
		add(api.Listener{Name: "health", Kind: "health", Address: c.Health.Listen}, "")
	}
	return all
}

// describeTLS adds the certificate in use, and the state of the TLS files, to out.
func (l Listener) describeTLS(out *api.Listener, certFile string) {
	s := mtls.Summarize(l.Leaf())
	out.Certificate = &api.ListenerCert{
		Subject: s.Subject, Issuer: s.Issuer, Names: append(s.DNSNames, s.Addresses...),
		NotBefore: s.NotBefore, NotAfter: s.NotAfter, Key: s.Key, SHA256: s.SHA256,
	}
	if l.FromFile() {
		out.Certificate.File, out.Certificate.Due = certFile, time.Until(s.NotAfter) < alarm.ListenerCertWarningPeriod
	}
	out.Rejected, out.RejectedCode = l.Rejected(), fault.CodedOf(l.Rejection())
	out.CRLExpires, _ = l.CRLOverdue(time.Now())
}
