// Package floating reads what a host knows about the floating address that mqcluster endpoint install has set up on it.
// It needs no privileges, no netlink socket and no view of other processes, so it works in the sandbox of the node's service.
package floating

import (
	"context"
	"fmt"
	"io"
	"io/fs"
	"net"
	"net/netip"
	"os"
	"regexp"
	"strings"
	"time"

	"github.com/mqcluster/mqcluster/internal/haproxy"
	"github.com/mqcluster/mqcluster/internal/sockets"
)

const (
	// HAProxyFile has the address, and names the node to which the endpoint belongs.
	HAProxyFile = "/etc/haproxy/haproxy.cfg"
	// RecordScript records an event in a file of RunDir: its name, and the seconds since the boot. A host whose endpoint was
	// last installed before release 0.6.0 lacks this script, whatever version its node runs.
	RecordScript = "/usr/libexec/keepalived/mqcluster-record"
	// RunDir has the last event of each of keepalived, haproxy and install.
	RunDir = "/run/mqcluster-endpoint"

	// maxInstallTime is how long the record of an installation counts, in case its process was killed.
	maxInstallTime = 4 * time.Minute
	monitorTimeout = 400 * time.Millisecond
)

// The states of keepalived. It names the first three itself.
const (
	Master  = "MASTER"
	Backup  = "BACKUP"
	Fault   = "FAULT"
	Stopped = "STOP"
)

// Report is the state of one host. It is zero if the host has no endpoint. Nodes send it to each other as JSON.
type Report struct {
	// Address is the floating address with one of its ports.
	Address netip.AddrPort `json:"address,omitzero"`
	// State is that of keepalived. It is empty if the endpoint is too old to record it.
	State      string `json:"state,omitempty"`
	Installing bool   `json:"installing,omitempty"`
	// Holds is set if an interface has the address, whatever keepalived thinks.
	Holds bool `json:"holds,omitempty"`
	// ServingFor is how long the host has held the address without a restart of its HAProxy. It is 0 unless both work now.
	ServingFor time.Duration `json:"serving_for,omitempty"`
}

// Host is the means by which a Report is made.
type Host struct {
	Files        fs.FS
	Holds        func(context.Context, netip.AddrPort) bool
	ProxyAnswers func(context.Context) bool
}

// Local returns the host on which this process runs.
func Local() Host { return Host{Files: os.DirFS("/"), Holds: isLocal, ProxyAnswers: monitorAnswers} }

var bindPattern = regexp.MustCompile(`bind (\S+) .*transparent`)

// Read returns the state of the endpoint that belongs to the node with this mesh address. It may block for monitorTimeout.
func (h Host) Read(ctx context.Context, meshAddress string) (r Report) {
	config := h.readFile(HAProxyFile)
	bind := bindPattern.FindStringSubmatch(config)
	if bind == nil || !strings.Contains(config, "member="+meshAddress+"\n") {
		return r
	}
	r.Address, _ = netip.ParseAddrPort(bind[1]) // An invalid address means no endpoint.
	r.Holds = h.Holds(ctx, r.Address)
	// HAProxy is asked first, because one that answers has recorded its start.
	answers := r.Holds && h.ProxyAnswers(ctx)
	_, proxyAge := h.lastEvent("haproxy")
	state, stateAge := h.lastEvent("keepalived")
	if r.State = state; state == "" && h.readFile(RecordScript) != "" {
		r.State = Stopped
	}
	if answers && (r.State == Master || r.State == "") {
		r.ServingFor = max(min(proxyAge, stateAge), time.Nanosecond)
	}
	install, installAge := h.lastEvent("install")
	r.Installing = install == "START" && installAge < maxInstallTime
	return r
}

// lastEvent returns the last recorded event of a subject and its age, or else "" and the time since the boot. The wall clock
// is of no use here, because it is often corrected just after a boot.
func (h Host) lastEvent(subject string) (event string, age time.Duration) {
	var at, now float64
	_, _ = fmt.Sscan(h.readFile(RunDir+"/"+subject), &event, &at)
	_, _ = fmt.Sscan(h.readFile("/proc/uptime"), &now)
	return event, time.Duration((now - at) * float64(time.Second))
}

func (h Host) readFile(path string) string {
	text, _ := fs.ReadFile(h.Files, path[1:]) // A missing file is like an empty one.
	return string(text)
}

// isLocal asks the kernel for the source of its route to the address, which sends no packet. Binding to the address would
// prove nothing on a host with net.ipv4.ip_nonlocal_bind.
func isLocal(ctx context.Context, address netip.AddrPort) bool {
	conn, err := sockets.Dial(ctx, "udp4", address.String())
	if err != nil {
		return false
	}
	defer conn.Close()
	source, _, _ := net.SplitHostPort(conn.LocalAddr().String())
	return source == address.Addr().String()
}

// monitorAnswers waits for a response, because the kernel also accepts connections for a process that hangs or is exiting.
func monitorAnswers(ctx context.Context) bool {
	deadline := time.Now().Add(monitorTimeout)
	conn, err := sockets.DialWith(ctx, net.Dialer{Deadline: deadline}, "tcp", "127.0.0.1:"+haproxy.MonitorPort)
	if err != nil {
		return false
	}
	defer conn.Close()
	// After an error of these two calls, there is no response.
	_ = conn.SetDeadline(deadline)
	_, _ = io.WriteString(conn, "GET / HTTP/1.0\r\n\r\n")
	response, _ := io.ReadAll(io.LimitReader(conn, 1024))
	return strings.Contains(string(response), " 200 ")
}
