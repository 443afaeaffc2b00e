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
	"github.com/mqcluster/mqcluster/loadgen/bench"
)

// balancedTarget is the target of the case fleet.
const balancedTarget = "haproxy"

// clientsPerBalancer keeps one HAProxy below the limit of open files. It needs two for each client,
// and more while a third of them reconnect.
const clientsPerBalancer = 6000

// startBalanced starts three nodes that require a certificate and a password, and as many HAProxy
// processes as the busy fleet needs. The target's addresses are those of HAProxy.
func (s *starter) startBalanced(ctx context.Context, dir string) (bench.Target, error) {
	t := bench.Target{Name: balancedTarget}
	c := &localcluster.Cluster{Program: s.mqcluster, Dir: dir}
	s.clusters[t.Name], s.balancers[t.Name] = c, nil
	s.ends[t.Name] = func() error {
		for _, b := range s.balancers[t.Name] {
			b.Kill()
		}
		return c.Stop(readyIn)
	}
	program, err := process.Find("haproxy")
	if err != nil {
		return t, err
	}
	if err := c.Launch(ctx, 3, s.balancedFlags); err != nil {
		return t, err
	}
	for _, n := range c.Nodes {
		t.PIDs = append(t.PIDs, n.Process().PID())
	}
	if t.Addrs, err = process.FreeAddresses((s.busy.plan.all() + clientsPerBalancer - 1) / clientsPerBalancer); err != nil {
		return t, err
	}
	for i, address := range t.Addrs {
		if err := s.startBalancer(ctx, program, c, i+1, address); err != nil {
			return t, err
		}
	}
	return t, nil
}

func (s *starter) balancedFlags(n *localcluster.Node) []string {
	flags := []string{"--drain.delay", "0s", "--listener",
		"tls,address=" + n.Clients + ",require_client_cert=true,client_ca_file=" + s.pki.ca + ",min_version=1.3,proxy_from=127.0.0.0/8"}
	if s.busy.argon2Memory != "" {
		flags = append(flags, "--auth.argon2-memory", s.busy.argon2Memory)
	}
	return flags
}

// startBalancer starts one HAProxy in front of all nodes, and waits until it listens.
func (s *starter) startBalancer(ctx context.Context, program string, c *localcluster.Cluster, number int, address string) error {
	var servers []haproxy.Server
	for _, n := range c.Nodes {
		_, port, err := net.SplitHostPort(n.Health)
		if err != nil {
			return err
		}
		servers = append(servers, haproxy.Server{Name: n.Name, Address: n.Clients, HealthPort: port})
	}
	threads := 2
	if s.busy.plan.all() >= largeFleet {
		threads = 1 // there are more balancers than cores
	}
	name := filepath.Join(c.Dir, fmt.Sprint("balancer", number))
	// Each has its own source address, because beyond 14,000 connections between two addresses Linux searches long for a port.
	text, err := haproxy.Config{
		MaxConn: 9500, Threads: threads, Rate: 130, Source: fmt.Sprint("127.0.9.", number),
		Sections: []haproxy.Section{{Name: "mqtt", Bind: address, Servers: servers}},
	}.Render()
	if err := errors.Join(err, os.WriteFile(name+".cfg", []byte(text), 0o600)); err != nil {
		return err
	}
	p, err := process.Start(name+".log", nil, program, "-db", "-f", name+".cfg")
	if err != nil {
		return err
	}
	s.balancers[balancedTarget] = append(s.balancers[balancedTarget], p)
	return poll.Await(ctx, 10*time.Second, "haproxy listens", func() (bool, error) {
		conn, err := net.Dial("tcp", address)
		if err != nil {
			return false, p.ExitError()
		}
		return true, conn.Close()
	})
}
