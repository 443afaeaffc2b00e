package main

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"time"

	"github.com/mqcluster/mqcluster/internal/haproxy"
	"github.com/mqcluster/mqcluster/internal/localcluster"
	"github.com/mqcluster/mqcluster/internal/poll"
	"github.com/mqcluster/mqcluster/internal/process"
)

// perBalancer is how many clients one HAProxy serves: it needs two files for each,
// and while a third of them reconnects some more.
const perBalancer = 6000

// balancers are HAProxy processes, each before all nodes.
type balancers struct {
	addresses []string
	processes []*process.Process
}

// startBalancers starts as many as the clients need.
func startBalancers(ctx context.Context, c *localcluster.Cluster, clients int) (b balancers, err error) {
	path, err := process.Find("haproxy")
	if err != nil {
		return b, err
	}
	var servers []haproxy.Server
	for _, n := range c.Nodes {
		_, port, err := net.SplitHostPort(n.Health)
		if err != nil {
			return b, err
		}
		servers = append(servers, haproxy.Server{Name: n.Name, Address: n.Clients, HealthPort: port})
	}
	threads := 2
	if clients >= largeFleet {
		threads = 1 // there are more balancers than cores
	}
	for i := range (clients + perBalancer - 1) / perBalancer {
		free, err := process.FreeAddresses(1)
		if err != nil {
			return b, err
		}
		name := filepath.Join(c.Dir, fmt.Sprintf("balancer%d", i+1))
		// Each has its own source address, because beyond 14,000 connections between two addresses Linux searches long for a port.
		text, err := haproxy.Config{
			MaxConn: 9500, Threads: threads, Rate: 130, Source: fmt.Sprint("127.0.9.", i+1),
			Sections: []haproxy.Section{{Name: "mqtt", Bind: free[0], Servers: servers}},
		}.Render()
		if err := errors.Join(err, os.WriteFile(name+".cfg", []byte(text), 0o600)); err != nil {
			return b, err
		}
		p, err := process.Start(name+".log", nil, path, "-db", "-f", name+".cfg")
		if err != nil {
			return b, err
		}
		b.processes, b.addresses = append(b.processes, p), append(b.addresses, free...)
		err = poll.Await(ctx, 10*time.Second, "haproxy listens", func() (bool, error) {
			conn, err := net.Dial("tcp", free[0])
			if err != nil {
				return false, p.ExitError()
			}
			return true, conn.Close()
		})
		if err != nil {
			return b, err
		}
	}
	return b, nil
}

func (b *balancers) close() {
	for _, p := range b.processes {
		p.Kill() // it has nothing to finish
	}
}
