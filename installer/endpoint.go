package installer

import (
	_ "embed"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"text/template"
	"time"

	"github.com/mqcluster/mqcluster/config"
	"github.com/mqcluster/mqcluster/internal/floating"
	"github.com/mqcluster/mqcluster/internal/haproxy"
)

const (
	HAProxyFile    = floating.HAProxyFile
	KeepalivedFile = "/etc/keepalived/keepalived.conf"
	// SELinux confines keepalived's scripts unless they are in this directory.
	checkScript    = "/usr/libexec/keepalived/mqcluster-check"
	takeoverScript = "/usr/libexec/keepalived/mqcluster-takeover"

	endpointComment = marker + " endpoint install or terraform apply, which overwrite any change."
)

// server is a host with a node.
type server struct {
	name string
	addr netip.Addr
}

// endpoint is a floating address as one of the hosts that share it sees it.
type endpoint struct {
	address netip.Addr
	own     server
	// servers are the hosts whose nodes take clients, in the same order on every host.
	servers    []server
	ports      []string
	healthPort string
	// meshAddress tells this host from one that has replaced it under the same name.
	meshAddress string
	// pause is how long a host may stand still, as for the snapshot of a virtual machine, before it counts as failed.
	pause time.Duration
}

const (
	DefaultPause = 3 * time.Second
	minPause     = time.Second
	maxPause     = 10 * time.Second
)

// CheckPause returns an error unless an endpoint can tolerate pauses of this length.
func CheckPause(pause time.Duration) error {
	if pause < minPause || pause > maxPause {
		return fmt.Errorf("the tolerated pause is %v: choose between %v and %v", pause, minPause, maxPause)
	}
	return nil
}

// newEndpoint checks that a node's configuration suits a floating address, and takes the ports from it. The other nodes
// are assumed to use the same ports.
func newEndpoint(address netip.Addr, servers []server, cfg *config.Config) (*endpoint, error) {
	i := slices.IndexFunc(servers, func(s server) bool { return s.name == cfg.Node.ID })
	if i < 0 {
		return nil, fmt.Errorf("node %s takes no clients, so its host needs no endpoint", cfg.Node.ID)
	}
	if len(servers) < 2 {
		return nil, errors.New("a floating address needs at least two hosts: join the other nodes first")
	}
	if slices.ContainsFunc(servers, func(s server) bool { return s.addr == address }) {
		return nil, fmt.Errorf("%s is the address of a node: choose an unused address of the same network", address)
	}
	e := &endpoint{address: address, own: servers[i], servers: servers, meshAddress: cfg.Mesh.Advertise, pause: DefaultPause}
	health, port, _ := net.SplitHostPort(cfg.Health.Listen)
	if e.healthPort = port; port == "" || health != e.own.addr.String() && !isWildcard(health) {
		return nil, fmt.Errorf("the other hosts must reach the health port: set health.listen to %s:9883, and restart the node", e.own.addr)
	}
	for _, l := range cfg.Listeners {
		host, port, _ := net.SplitHostPort(l.Address)
		if isWildcard(host) {
			return nil, fmt.Errorf("listener %s leaves HAProxy no address to listen on: change its address to %s:%s", l.Name, e.own.addr, port)
		}
		if host != e.own.addr.String() {
			continue
		}
		for _, s := range servers {
			if !slices.ContainsFunc(l.ProxyFrom, func(p netip.Prefix) bool { return p.Contains(s.addr) }) {
				return nil, fmt.Errorf("listener %s would refuse the HAProxy of node %s: add %s/32 to its proxy_from", l.Name, s.name, s.addr)
			}
		}
		e.ports = append(e.ports, port)
	}
	if len(e.ports) == 0 {
		return nil, fmt.Errorf("no listener has this node's address: add one at %s:8883", e.own.addr)
	}
	return e, nil
}

func isWildcard(host string) bool { return host == "" || net.ParseIP(host).IsUnspecified() }

// platform is what the files need to know about the host.
type platform struct {
	// VRRP uses networkInterface, which has the host's own address. The devices may be on another one.
	networkInterface, floatingInterface string

	openFiles        int  // the limit that HAProxy can get
	legacyHAProxy    bool // before version 2.3
	legacyKeepalived bool // before version 2.2.3
}

const (
	// maxConnections covers 100,000 devices, and those that reconnect before their old connection has ended.
	maxConnections = 150_000
	// spareFiles are for HAProxy's listeners, health checks and threads.
	spareFiles = 1000
)

// haproxyConfig returns the configuration of this host's HAProxy.
func (e *endpoint) haproxyConfig(p platform) (file, error) {
	c := haproxy.Config{
		Comment: endpointComment, Service: true, MaxConn: min(maxConnections, (p.openFiles-spareFiles)/2), Legacy: p.legacyHAProxy,
		Source: e.own.addr.String(), Floating: e.own.name, MeshAddress: e.meshAddress, Pause: e.pause,
	}
	for _, port := range e.ports {
		section := haproxy.Section{Name: "mqtt-" + port, Bind: net.JoinHostPort(e.address.String(), port)}
		for _, s := range e.servers {
			section.Servers = append(section.Servers, haproxy.Server{Name: s.name, Address: net.JoinHostPort(s.addr.String(), port), HealthPort: e.healthPort})
		}
		c.Sections = append(c.Sections, section)
	}
	for _, s := range e.peers() {
		c.Peers = append(c.Peers, haproxy.Server{Name: s.name, Address: net.JoinHostPort(s.addr.String(), e.healthPort)})
	}
	text, err := c.Render()
	return file{HAProxyFile, text, 0o644}, err
}

func (e *endpoint) peers() []server {
	return slices.DeleteFunc(slices.Clone(e.servers), func(s server) bool { return s == e.own })
}

//go:embed keepalived.conf.tmpl
var keepalivedTemplate string

// keepalivedConfig returns the configuration of this host's keepalived.
func (e *endpoint) keepalivedConfig(p platform) (file, error) {
	var peers []netip.Addr
	for _, s := range e.peers() {
		peers = append(peers, s.addr)
	}
	interval, missed := e.advertisements(p)
	var text strings.Builder
	err := template.Must(template.New("keepalived.conf").Parse(keepalivedTemplate)).Execute(&text, map[string]any{
		"Comment": endpointComment, "Check": checkScript, "Takeover": takeoverScript, "Record": floating.RecordScript,
		"Interval": fmt.Sprintf("%.2f", interval.Seconds()), "Missed": missed, "FloatingInterface": p.floatingInterface,
		"Interface": p.networkInterface, "Own": e.own.addr, "Peers": peers, "Address": e.address,
		"RouterID": max(1, e.address.As4()[3]),
		// The priorities are far apart, so that the standby hosts do not take the address at the same moment. Even the
		// highest adds a wait, in which a standby that was itself paused hears the next advertisement.
		"Priority": 200 - slices.Index(e.servers, e.own)*190/len(e.servers),
	})
	return file{KeepalivedFile, text.String(), 0o644}, err
}

// advertisements returns how often the holder advertises, and after how many missed advertisements a standby takes the address.
// A pause can begin just before one is due, so the first does not count. The shorter the interval, the sooner after the
// tolerated pause the address moves.
func (e *endpoint) advertisements(p platform) (interval time.Duration, missed int) {
	const usualInterval, margin = 400 * time.Millisecond, 200 * time.Millisecond
	if p.legacyKeepalived { // It always waits for three.
		return (e.pause + margin) / 2, 3
	}
	return usualInterval, 1 + int((e.pause+margin+usualInterval-1)/usualInterval)
}

// scripts returns the scripts that keepalived runs. The check runs every second, so it starts no further program.
func (e *endpoint) scripts(program string) []file {
	const header = "#!/bin/bash\n# " + endpointComment + "\n"
	return []file{
		{checkScript, header + "exec 3<>/dev/tcp/127.0.0.1/" + haproxy.MonitorPort + ` || exit 1
printf 'GET / HTTP/1.0\r\n\r\n' >&3
read -r -t 3 _ status _ <&3 && [ "$status" = 200 ]
`, 0o755},
		{floating.RecordScript, header + recordScript, 0o755},
		{takeoverScript, header + `[ "$1" != again ] || ` + floating.RecordScript + " keepalived MASTER\n" +
			fmt.Sprintf("flock --nonblock /run/mqcluster-takeover.lock %s endpoint takeover %s %s 2>&1 | logger --tag mqcluster-takeover\n",
				strconv.Quote(program), e.address, strings.Join(e.ports, " ")), 0o755},
	}
}
