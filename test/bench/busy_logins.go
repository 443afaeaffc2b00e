package main

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"strings"
	"sync"
	"time"

	"github.com/mqcluster/mqcluster/internal/localcluster"
	mtls "github.com/mqcluster/mqcluster/tls"
)

// auditor is the user that reads the retained states at the end.
const auditor = "auditor"

// busyShare is what a load process needs to derive its part of the busy fleet.
type busyShare struct {
	Plan busyPlan
	TLS  authorities
}

// authorities are what a load process needs for mutual TLS.
type authorities struct {
	Roots         []byte // PEM of the CA that signed the nodes' certificates
	CACert, CAKey []byte // PEM of the CA that signs the clients' certificates
}

// shares returns one share for each load process.
func (b *busyShare) shares(addrs []string) (all []share) {
	for i := range b.Plan.Generators {
		all = append(all, share{Number: i, Addrs: addrs, Busy: b})
	}
	return all
}

// issuer gives clients their certificates.
type issuer struct {
	ca    *mtls.CA
	roots *x509.CertPool
}

func (a *authorities) issuer() (issuer, error) {
	roots := x509.NewCertPool()
	if !roots.AppendCertsFromPEM(a.Roots) {
		return issuer{}, errors.New("the cluster's CA has no certificate")
	}
	ca, err := mtls.ParseCA(a.CACert, a.CAKey)
	return issuer{ca, roots}, err
}

// config has a new certificate for the name. It resumes its last session, as devices do.
func (i issuer) config(name string) (*tls.Config, error) {
	certPEM, keyPEM, err := i.ca.Issue(mtls.Profile{Kind: mtls.KindClient, Name: name}, time.Now())
	if err != nil {
		return nil, err
	}
	cert, err := tls.X509KeyPair(certPEM, keyPEM)
	return &tls.Config{
		Certificates: []tls.Certificate{cert}, RootCAs: i.roots, ServerName: "localhost", MinVersion: tls.VersionTLS13,
		CurvePreferences:   []tls.CurveID{tls.X25519, tls.CurveP256}, // Devices know no ML-KEM: OpenSSL offers it from 3.5 on.
		ClientSessionCache: tls.NewLRUClientSessionCache(1),
	}, err
}

// createBusyUsers sets the rules of the roles, and has each node import its share of the users,
// because a node hashes passwords on only half of the cores.
func createBusyUsers(ctx context.Context, c *localcluster.Cluster, p *busyPlan) error {
	for r, rules := range roleRules {
		if _, err := c.Nodes[0].RunCommand(ctx, "", append([]string{"acl", "set", "role:" + r.String()}, rules...)...); err != nil {
			return err
		}
	}
	errs := make([]error, len(c.Nodes))
	var wg sync.WaitGroup
	for i, node := range c.Nodes {
		users := map[role][]string{}
		if i == 0 {
			users[dashboardRole] = []string{auditor}
		}
		for n := i; n < p.all(); n += len(c.Nodes) {
			r, _ := p.place(n)
			users[r] = append(users[r], p.name(n))
		}
		wg.Go(func() { errs[i] = importBusyUsers(ctx, c, node, p, users) })
	}
	wg.Wait()
	return errors.Join(errs...)
}

func importBusyUsers(ctx context.Context, c *localcluster.Cluster, node *localcluster.Node, p *busyPlan, users map[role][]string) error {
	for r, names := range users {
		var text strings.Builder
		for _, name := range names {
			fmt.Fprintf(&text, "%s:%s\n", name, p.password(name))
		}
		// The node's own RunCommand would end a large import after a minute.
		if _, err := c.RunCommand(ctx, text.String(), "user", "import", "-", "--role", r.String(), "--timeout", "2m", "--data-dir", node.Dir); err != nil {
			return err
		}
	}
	return nil
}
