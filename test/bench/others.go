package main

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strings"

	"github.com/mqcluster/mqcluster/internal/poll"
	"github.com/mqcluster/mqcluster/internal/process"
	"github.com/mqcluster/mqcluster/loadgen/bench"
)

// mosquittoConf has the limits off, so that nothing is dropped. It stays the user
// that started it, who may read the key.
const mosquittoConf = `user root
listener %s 127.0.0.1
listener %s 127.0.0.1
cafile %s
certfile %s
keyfile %s
require_certificate true
allow_anonymous true
max_inflight_messages 0
max_queued_messages 0
persistence false
log_dest none
`

// natsConf lets a subscriber fall far behind and a publisher have as much under
// way as MQTT allows, so that nothing is dropped and nothing is sent twice. What is
// stored goes to files; when those are synced is left to nats-server.
const natsConf = `server_name: bench
host: 127.0.0.1
port: %s
max_connections: 20000
max_payload: 16MB
max_pending: 1GB
write_deadline: "60s"
jetstream { store_dir: "%s" }
mqtt { host: 127.0.0.1, port: %s, ack_wait: "1h", max_ack_pending: 65535 }
`

// otherBroker is a target of one process.
type otherBroker struct {
	log, program string
	args         []string
	process      *process.Process // nil after Kill
}

func (b *otherBroker) Process() *process.Process { return b.process }

func (b *otherBroker) Start() (err error) {
	b.process, err = process.Start(b.log, nil, b.program, b.args...)
	return err
}

func (b *otherBroker) Kill() {
	b.process.Kill()
	b.process = nil
}

// startOther starts a target of one process and waits until its first address takes
// connections.
func (s *starter) startOther(ctx context.Context, name, dir string) (t bench.Target, err error) {
	a, err := process.FreeAddresses(2)
	if err != nil {
		return t, err
	}
	t = bench.Target{Name: name, Addrs: a[:1]}
	var command []string
	conf, text := filepath.Join(dir, "conf"), ""
	switch name {
	case "mosquitto":
		t.MutualAddrs, t.MutualTLS = a[1:], s.pki.client
		command, text = []string{s.mosquitto, "-c", conf}, fmt.Sprintf(mosquittoConf, port(a[0]), port(a[1]), s.pki.ca, s.pki.cert, s.pki.key)
	case "nats":
		// Its MQTT gateway has one port, so there is none with TLS beside it, and Debian's
		// 2.9 does not know QoS 2.
		t.NoQoS2 = true
		command, text = []string{s.nats, "-c", conf}, fmt.Sprintf(natsConf, port(a[1]), filepath.Join(dir, "store"), port(a[0]))
	case "null": // the load generator's ceiling, and with TLS a bare server
		t.MutualAddrs, t.MutualTLS = a[1:], s.pki.client
		command = []string{s.mqcluster, "bench", "null", "--listen", a[0], "--tls-listen", a[1],
			"--cert", s.pki.cert, "--key", s.pki.key, "--cafile", s.pki.ca}
	default: // one that the command line names
		command = strings.Fields(strings.NewReplacer("{port}", port(a[0]), "{dir}", dir).Replace(s.commands[name]))
	}
	if len(command) == 0 {
		return t, errors.New("unknown target: see -targets in -help, or add it with -peer")
	}
	path, err := process.Find(command[0])
	if err != nil {
		return t, err
	}
	if err := os.WriteFile(conf, []byte(text), 0o644); err != nil {
		return t, err
	}
	b := &otherBroker{log: filepath.Join(dir, "log"), program: path, args: command[1:]}
	if err := b.Start(); err != nil {
		return t, err
	}
	s.others[name], s.ends[name] = b, func() error { return process.Stop(readyIn, b.process) }
	t.PIDs = []int{b.process.PID()}
	return t, b.awaitListener(ctx, t.Addrs[0])
}

func (b *otherBroker) awaitListener(ctx context.Context, address string) error {
	return poll.Await(ctx, readyIn, b.program+" listens", func() (bool, error) {
		conn, err := (&net.Dialer{}).DialContext(ctx, "tcp", address)
		if err != nil {
			return false, b.process.ExitError()
		}
		return true, conn.Close()
	})
}

func port(addr string) string {
	_, port, _ := net.SplitHostPort(addr)
	return port
}
