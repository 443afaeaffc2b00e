package main

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/mqcluster/mqcluster/internal/poll"
	"github.com/mqcluster/mqcluster/internal/process"
	"github.com/mqcluster/mqcluster/loadgen/bench"
)

const rabbitTarget = "rabbitmq"

var rabbitNodes = []string{"a@127.0.0.1", "b@127.0.0.1", "c@127.0.0.1"}

// rabbitConf gives persistent sessions quorum queues. The default prefetch of 10 would hold the
// subscribers back, and the read buffer is sized for large messages. docs/benchmarks.md lists
// these settings.
const rabbitConf = `listeners.tcp = none
mqtt.listeners.tcp.1 = %s
mqtt.durable_queue_type = quorum
mqtt.prefetch = 100
mqtt.max_packet_size_authenticated = 16777216
mqtt.tcp_listen_options.buffer = 131072
mqtt.tcp_listen_options.nodelay = true
mqtt.tcp_listen_options.backlog = 4096
distribution.listener.interface = 127.0.0.1
log.console = true
log.console.level = warning
log.file = false
cluster_formation.peer_discovery_backend = classic_config
`

// rabbit is three RabbitMQ nodes and their port mapper, all on the loopback interface.
type rabbit struct {
	target    bench.Target
	scripts   string
	env       []string
	processes []*process.Process
}

func (s *starter) startRabbit(ctx context.Context, dir string) (bench.Target, error) {
	prefix, err := filepath.Abs(s.rabbitmq)
	if err != nil {
		return bench.Target{}, err
	}
	r := &rabbit{target: bench.Target{Name: rabbitTarget, NoQoS2: true}, scripts: filepath.Join(prefix, "lib", "rabbitmq", "sbin")}
	if _, err := os.Stat(r.scripts); err != nil {
		return r.target, fmt.Errorf("RabbitMQ is not installed (make bench-tools): %w", err)
	}
	s.ends[rabbitTarget] = func() error {
		for _, p := range r.processes {
			p.Kill() // its data is deleted anyway
		}
		s.rabbit = nil
		return nil
	}
	if err := r.start(ctx, prefix, dir); err != nil {
		return r.target, errors.Join(err, s.end(rabbitTarget))
	}
	s.rabbit = r
	return r.target, nil
}

func (r *rabbit) start(ctx context.Context, prefix, dir string) error {
	free, err := process.FreeAddresses(2 + 2*len(rabbitNodes))
	if err != nil {
		return err
	}
	mapper, tool, free := free[0], free[1], free[2:]
	write := func(name, text string) string {
		path := filepath.Join(dir, name)
		err = errors.Join(err, os.WriteFile(path, []byte(text), 0o600))
		return path
	}
	write(".erlang.cookie", rand.Text())
	r.env = []string{
		"PATH=" + filepath.Join(prefix, "bin") + ":/usr/bin:/bin", "HOME=" + dir, "LANG=C.UTF-8",
		"ERL_EPMD_ADDRESS=127.0.0.1", "ERL_EPMD_PORT=" + port(mapper), "ERL_CRASH_DUMP_SECONDS=0",
		"ERL_INETRC=" + write("inetrc", "{lookup, [file]}.\n"), // no DNS
		// These also reach the short-lived Erlang nodes that the server and its tools start.
		"ERL_AFLAGS=-start_epmd false -kernel inet_dist_use_interface {127,0,0,1}",
		"RABBITMQ_USE_LONGNAME=true", "RABBITMQ_CTL_DIST_PORT_MIN=" + port(tool), "RABBITMQ_CTL_DIST_PORT_MAX=" + port(tool),
		"RABBITMQ_CTL_ERL_ARGS=-name tool@127.0.0.1", // every node must be able to reach rabbitmqctl
		"RABBITMQ_ENABLED_PLUGINS_FILE=" + write("plugins", "[rabbitmq_mqtt].\n"), "RABBITMQ_LOG_BASE=" + dir,
		"RABBITMQ_MNESIA_BASE=" + filepath.Join(dir, "data"),
		"RABBITMQ_SCHEDULER_BIND_TYPE=u", // the nodes share the cores
		// The script then replaces itself with the server, so that its process ID is the one to measure.
		"RABBITMQ_ALLOW_INPUT=true",
	}
	run := func(name, address string, env []string, program string, args ...string) error {
		p, err := process.Start(filepath.Join(dir, name+".log"), slices.Concat(r.env, env), program, args...)
		if err != nil {
			return err
		}
		r.processes = append(r.processes, p)
		return poll.Await(ctx, 2*time.Minute, name+" listens", func() (bool, error) {
			conn, err := (&net.Dialer{}).DialContext(ctx, "tcp", address)
			if err != nil {
				return false, p.ExitError()
			}
			return true, conn.Close()
		})
	}
	if err != nil {
		return err
	}
	if err := run("epmd", mapper, nil, filepath.Join(prefix, "bin", "epmd")); err != nil {
		return err
	}
	// One after the other, so that each node joins the first.
	for i, node := range rabbitNodes {
		clients, peers := free[2*i], free[2*i+1]
		lines := []string{fmt.Sprintf(rabbitConf, clients)}
		for k, known := range rabbitNodes[:i+1] { // it would wait for a node that has not started
			lines = append(lines, fmt.Sprintf("cluster_formation.classic_config.nodes.%d = %s\n", k+1, known))
		}
		conf := write(node+".conf", strings.Join(lines, ""))
		if err != nil {
			return err
		}
		env := []string{"RABBITMQ_NODENAME=" + node, "RABBITMQ_DIST_PORT=" + port(peers), "RABBITMQ_CONFIG_FILE=" + conf,
			// If Erlang does not name the node, RabbitMQ first tests the port by listening on all interfaces.
			fmt.Sprintf("RABBITMQ_SERVER_ADDITIONAL_ERL_ARGS=-noinput -name %s -kernel inet_dist_listen_min %s inet_dist_listen_max %[2]s", node, port(peers))}
		if err := run(node, clients, env, filepath.Join(r.scripts, "rabbitmq-server")); err != nil {
			return fmt.Errorf("RabbitMQ node %s: %w", node, err)
		}
		r.target.Addrs, r.target.PIDs = append(r.target.Addrs, clients), append(r.target.PIDs, r.processes[i+1].PID())
	}
	r.target.PubAddrs, r.target.SubAddrs = r.target.Addrs[:1], r.target.Addrs[2:]
	return nil
}

// checkQueues fails unless each of the load's subscribers has a replicated queue.
func (r *rabbit) checkQueues(ctx context.Context, subscribers int) error {
	ctx, cancel := context.WithTimeout(ctx, readyIn)
	defer cancel()
	// SUBACK needs only a quorum, so the third member of a new queue may still be starting.
	return poll.UntilNil(readyIn/2, time.Second, func() error {
		list, err := process.Output(ctx, r.env, "", filepath.Join(r.scripts, "rabbitmqctl"), "--node", rabbitNodes[0],
			"list_queues", "name", "type", "durable", "online", "--formatter", "json")
		if err != nil {
			return fmt.Errorf("list RabbitMQ's queues: %w", err)
		}
		return checkQueueList(list, subscribers)
	})
}

func checkQueueList(list string, subscribers int) error {
	var queues []struct {
		Name, Type string
		Durable    bool
		Online     any // a list of nodes, or "" for other types of queue
	}
	if err := json.Unmarshal([]byte(list), &queues); err != nil {
		return fmt.Errorf("read RabbitMQ's list of queues %.100q: %w", list, err)
	}
	if len(queues) != subscribers {
		return fmt.Errorf("RabbitMQ has %d queues for %d subscribers", len(queues), subscribers)
	}
	for _, q := range queues {
		online, _ := q.Online.([]any)
		missing := slices.ContainsFunc(rabbitNodes, func(node string) bool { return !slices.Contains(online, any(node)) })
		if q.Type != "quorum" || !q.Durable || missing {
			return fmt.Errorf("RabbitMQ's queue %s is not a durable quorum queue that is online on %s: its type is %q, durable is %t, and it is online on %v",
				q.Name, strings.Join(rabbitNodes, ", "), q.Type, q.Durable, online)
		}
	}
	return nil
}
