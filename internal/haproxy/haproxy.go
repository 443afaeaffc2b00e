// Package haproxy writes the configuration of HAProxy in front of a cluster. Every HAProxy file of the project, in
// deploy and on a user's servers, comes from its one template.
package haproxy

import (
	_ "embed"
	"strings"
	"text/template"
	"time"
)

// MonitorPort is the port of 127.0.0.1 at which HAProxy answers 200 while its host may hold the floating address.
const MonitorPort = "9884"

// DefaultRate is the number of new connections per second that HAProxy admits unless a Config says otherwise.
const DefaultRate = 2000

// Config is what differs between the files. Its texts are written as they are, so the caller must validate them.
type Config struct {
	// Comment is the text at the top of the file, without comment marks.
	Comment string
	// Service is set if systemd starts HAProxy as root. It then logs to syslog and changes to the user haproxy.
	Service bool
	// MaxConn limits the connections; 0 leaves it to HAProxy, which derives it from the open file limit.
	MaxConn int
	// Threads is 0 for one thread per core.
	Threads int
	// Rate limits the new connections per second; 0 means DefaultRate.
	Rate int
	// Source is the address from which the nodes are reached; empty means any.
	Source string
	// Resolver is the DNS server for nodes whose addresses can change; empty means none.
	Resolver string
	// Legacy omits the keywords that HAProxy has only since version 2.3.
	Legacy bool
	// Floating is the name of the node on this host, if the sections listen on a floating address.
	Floating string
	// With Floating, MeshAddress is that of this host's node, and Peers are the other nodes with the addresses of their health ports.
	MeshAddress string
	Peers       []Server
	// Pause is how long a node's host may stand still without losing its clients; 0 means about a second.
	Pause    time.Duration
	Sections []Section
}

// Fall returns the number of failed checks after which a node is down. The last of them begins after Pause.
func (c Config) Fall() int {
	// A check of a silent host waits for inter, and the next one follows after fastinter.
	const failedCheck = 700 * time.Millisecond
	return 2 + int(c.Pause/failedCheck)
}

// Section is one port for clients.
type Section struct {
	Name, Bind string
	Servers    []Server
}

// Server is a node. Address is host:port, and HealthPort is the port of /readyz on the same host.
type Server struct{ Name, Address, HealthPort string }

//go:embed haproxy.cfg.tmpl
var source string

var file = template.Must(template.New("haproxy.cfg").Funcs(template.FuncMap{
	"lines":       func(text string) []string { return strings.Split(text, "\n") },
	"monitorPort": func() string { return MonitorPort },
	"defaultRate": func() int { return DefaultRate },
	// Some connections are reserved for the monitor, so that a full load balancer keeps its address.
	"forClients": func(all int) int { return all - min(100, all/10) },
}).Parse(source))

// Render returns the text of the configuration file. With Floating, there must be at least one section.
func (c Config) Render() (string, error) {
	var text strings.Builder
	err := file.Execute(&text, c)
	return text.String(), err
}
