package main

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/mqcluster/mqcluster/internal/process"
)

// usage is the processor time that the parts had used at the end of a phase.
type usage struct {
	phase                        string
	at                           time.Time
	nodes, balancers, generators time.Duration
}

// mark notes it.
func (p *fleet) mark(phase string) {
	u := usage{phase: phase, at: time.Now()}
	for _, n := range p.cluster.Nodes {
		u.nodes += cpuTime(n.Process().PID())
	}
	for _, b := range p.balancers.processes {
		u.balancers += cpuTime(b.PID())
	}
	for _, pid := range p.workers.pids() {
		u.generators += cpuTime(pid)
	}
	p.usage = append(p.usage, u)
}

// passwords tells how each node checked the passwords since it was started.
func (p *fleet) passwords(ctx context.Context) (string, error) {
	var parts []string
	for _, n := range p.cluster.Nodes {
		m, err := n.Metrics(ctx)
		if err != nil {
			return "", err
		}
		const checks = "mqcluster_node_password_checks_total"
		parts = append(parts, fmt.Sprintf("%s hashed %.0f and remembered %.0f", n.Name, m[checks+`{how="hashed"}`], m[checks+`{how="remembered"}`]))
	}
	return strings.Join(parts, ", "), nil
}

// cpuTime is what a process has used, 0 if it is gone.
func cpuTime(pid int) time.Duration {
	u, _ := process.UsageOf(pid)
	return u.CPU
}
