// Package lockout finds the devices that a change of a node's configuration would lock out. Each login records a
// logpb.Profile, and Change.Check compares the profiles with the current and the next configuration.
package lockout

import (
	"crypto/x509"
	"net"
	"net/netip"
	"slices"
	"strconv"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/cluster/ca"
	"github.com/mqcluster/mqcluster/config"
	mtls "github.com/mqcluster/mqcluster/tls"
)

// Change has the current and the next listeners of one node.
type Change struct {
	// FloatingAddress is set if the cluster has one. Holders are the hosts that can hold it; a caller that keeps proxy_from
	// in step with them lists none.
	FloatingAddress netip.Addr
	Holders         []netip.Addr
	// Nodes is the number of nodes that take clients.
	Nodes int

	node          string
	current, next []*listener
	// limit is limits.max_connections if the change lowers it, and otherwise 0.
	limit int
}

// listener is the configuration of a listener, with the contents of its files.
type listener struct {
	*config.Listener
	auth       *config.Auth
	healthPort string     // empty if other hosts cannot reach it
	host       netip.Addr // invalid for a wildcard or a host name
	port       uint32
	// names are those of its certificate. chosenNames leaves out those that a node adds by itself.
	names, chosenNames []string
	// These are nil if their file cannot be read, which is reported as a listener that cannot be opened.
	issuers, clientCAs []uint64
	keyTypes           []string // of cert_file, as in the name of a cipher suite
}

// ReadChange reads the files that two configurations name. own is the certificate that the node presents by default.
func ReadChange(current, next *config.Config, own *x509.Certificate, clusterCAs []*x509.Certificate) *Change {
	// The node's next certificate has the names from its configuration, and those that the CA adds to them.
	added, ownIssuers := describeChain([]*x509.Certificate{own})
	configured := ca.ServerNames(*current)
	added = slices.DeleteFunc(added, func(name string) bool { return slices.Contains(configured, name) })
	read := func(c *config.Config) (all []*listener) {
		for i := range c.Listeners {
			l := &listener{Listener: &c.Listeners[i], auth: &c.Auth, healthPort: publicPort(c.Health.Listen)}
			l.names, l.chosenNames, l.issuers = append(ca.ServerNames(*c), added...), c.ServerNames, ownIssuers
			l.parseAddress()
			l.readFiles(clusterCAs)
			all = append(all, l)
		}
		return all
	}
	change := &Change{node: current.Node.ID, current: read(current), next: read(next)}
	if was, is := current.Limits.MaxConnections, next.Limits.MaxConnections; was == 0 || is < was {
		change.limit = is
	}
	return change
}

func publicPort(address string) string {
	host, port, _ := net.SplitHostPort(address) // The address may be empty.
	if host == "localhost" || net.ParseIP(host).IsLoopback() {
		return ""
	}
	return port
}

func (l *listener) parseAddress() {
	host, port, _ := net.SplitHostPort(l.Address) // The configuration has been validated.
	number, _ := strconv.ParseUint(port, 10, 16)
	l.port = uint32(number)
	if host == "localhost" {
		host = "127.0.0.1"
	}
	if ip, err := netip.ParseAddr(host); err == nil && !ip.IsUnspecified() {
		l.host = ip.Unmap().WithZone("")
	}
}

func (l *listener) readFiles(clusterCAs []*x509.Certificate) {
	if l.TLS.CertFile != "" {
		l.names, l.issuers = nil, nil
		if chain, err := mtls.ReadCertificates(l.TLS.CertFile); err == nil {
			l.names, l.issuers = describeChain(chain)
			for _, c := range chain {
				if !c.IsCA {
					l.keyTypes = append(l.keyTypes, "_"+c.PublicKeyAlgorithm.String()+"_")
				}
			}
		}
		l.chosenNames = l.names
	}
	cas := clusterCAs
	if l.TLS.ClientCAFile != "" {
		var err error
		if cas, err = mtls.ReadCertificates(l.TLS.ClientCAFile); err != nil {
			return
		}
		if l.TLS.TrustClusterCA {
			cas = append(cas, clusterCAs...)
		}
	}
	for _, c := range cas {
		l.clientCAs = append(l.clientCAs, clientCAID(c))
	}
}

func (l *listener) isProxy(address netip.Addr) bool {
	return slices.ContainsFunc(l.ProxyFrom, func(network netip.Prefix) bool { return network.Contains(address) })
}

// Request returns the request for the groups that Check needs.
func (c *Change) Request() (q api.ProfileRequest) {
	for _, l := range slices.Concat(c.current, c.next) {
		for _, network := range l.ProxyFrom {
			q.Networks = append(q.Networks, network.String())
		}
	}
	return q
}
