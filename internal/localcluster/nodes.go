// Package localcluster runs mqcluster clusters on this machine, with one process per node, for the demo, the
// benchmarks and the tests. Like an operator, it uses only the program's commands, ports and admin socket.
package localcluster

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/mqcluster/mqcluster/internal/poll"
	"github.com/mqcluster/mqcluster/internal/process"
)

const (
	// commandTimeout limits a command such as init or join, and startTimeout the wait until a node is ready.
	commandTimeout = time.Minute
	startTimeout   = time.Minute
)

// Cluster is a set of local nodes that run one binary. The first node runs init, and the others join it.
type Cluster struct {
	Program string
	Dir     string   // holds the nodes' data directories and server logs
	Env     []string // additional environment variables for all nodes and commands
	// FreeAddress chooses the nodes' addresses; nil means process.FreeAddresses.
	FreeAddress func() string
	// Runner, if not nil, runs the nodes and commands instead of child processes.
	Runner Runner

	Nodes []*Node
	Token string // the join token that init printed
}

// Runner runs mqcluster inside this process. Its methods are like process.Start and process.Output.
type Runner interface {
	Start(n *Node, env []string, args ...string) (*process.Process, error)
	Output(ctx context.Context, env []string, stdin string, args ...string) (string, error)
}

// Node is one node of a local Cluster, running or not. Its fields may be changed only while it is stopped.
type Node struct {
	Name, Dir, LogFile string
	// Clients, Mesh and Health are the listen addresses reserved for the node. The caller configures a
	// listener at Clients. The other nodes dial Advertise.
	Clients, Mesh, Health, Advertise string
	// Program runs the node and its commands; empty means the cluster's.
	Program string
	Env     []string // overrides the cluster's for the node, but not for its commands

	cluster *Cluster
	process atomic.Pointer[process.Process] // nil if the node was not started, or was stopped on purpose
}

// Add appends a node with free addresses to the cluster. It creates no files and starts no process.
func (c *Cluster) Add(name string) (n *Node, err error) {
	var free []string
	if c.FreeAddress != nil {
		free = []string{c.FreeAddress(), c.FreeAddress(), c.FreeAddress()}
	} else if free, err = process.FreeAddresses(3); err != nil {
		return nil, err
	}
	n = &Node{Name: name, Dir: filepath.Join(c.Dir, name), LogFile: filepath.Join(c.Dir, name+".log"),
		Clients: free[0], Mesh: free[1], Advertise: free[1], Health: free[2], cluster: c}
	c.Nodes = append(c.Nodes, n)
	return n, nil
}

// Launch adds and starts the nodes n1, n2 and so on, and waits until all are ready, vote and agree on the
// leader. The count must be one at which every node votes: 1, 3 or 5.
func (c *Cluster) Launch(ctx context.Context, count int, flags func(*Node) []string) error {
	for i := range count {
		n, err := c.Add(fmt.Sprintf("n%d", i+1))
		if err != nil {
			return err
		}
		if err := c.InitOrJoin(ctx, n, flags(n)...); err != nil {
			return err
		}
		if err := n.AwaitReady(ctx); err != nil {
			return err
		}
	}
	return poll.Await(ctx, startTimeout, "all nodes are ready and vote", func() (bool, error) { return c.IsHealthy(ctx), c.ExitError() })
}

// InitOrJoin runs init for the first node, or join for any other, with the given flags, and then starts the node.
func (c *Cluster) InitOrJoin(ctx context.Context, n *Node, flags ...string) error {
	args, stdin := []string{"init"}, ""
	if n != c.Nodes[0] {
		// The token goes through standard input, so that it does not appear in the process list.
		args, stdin = []string{"join", c.Nodes[0].Advertise, "--token", "-"}, c.Token+"\n"
	}
	text, err := n.RunCommand(ctx, stdin, slices.Concat(args, n.Flags(), flags)...)
	if err != nil {
		return err
	}
	if n == c.Nodes[0] {
		if c.Token = regexp.MustCompile(`MQ1\.[A-Za-z0-9_.-]+`).FindString(text); c.Token == "" {
			return errors.New("init printed no join token")
		}
	}
	return n.Start()
}

// Flags returns the flags that pass the node's name and addresses to init, join or restore.
func (n *Node) Flags() []string {
	return []string{"--node", n.Name, "--mesh.listen", n.Mesh, "--mesh.advertise", n.Advertise, "--health.listen", n.Health}
}

// RunCommand runs an mqcluster command to completion and returns its standard output.
func (c *Cluster) RunCommand(ctx context.Context, stdin string, args ...string) (string, error) {
	return c.runProgram(ctx, c.Program, stdin, args)
}

// RunCommand runs an mqcluster command with the node's binary and data directory, and returns its standard output.
func (n *Node) RunCommand(ctx context.Context, stdin string, args ...string) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, commandTimeout)
	defer cancel()
	return n.cluster.runProgram(ctx, cmp.Or(n.Program, n.cluster.Program), stdin, append(slices.Clip(args), "--data-dir", n.Dir))
}

func (c *Cluster) runProgram(ctx context.Context, program, stdin string, args []string) (text string, err error) {
	if env := append(cleanEnvironment(), c.Env...); c.Runner != nil {
		text, err = c.Runner.Output(ctx, env, stdin, args...)
	} else {
		text, err = process.Output(ctx, env, stdin, program, args...)
	}
	if err != nil {
		return "", fmt.Errorf("%s failed: %w", args[0], err)
	}
	return text, nil
}

// ExitError returns an error if any node has exited without being stopped or killed.
func (c *Cluster) ExitError() error {
	var errs []error
	for _, n := range c.Nodes {
		errs = append(errs, n.ExitError())
	}
	return errors.Join(errs...)
}

// Stop shuts all nodes down gracefully. It kills those that exceed the timeout, and then returns an error.
func (c *Cluster) Stop(timeout time.Duration) error {
	var all []*process.Process
	for _, n := range c.Nodes {
		all = append(all, n.process.Swap(nil))
	}
	return process.Stop(timeout, all...)
}

// Kill kills all nodes.
func (c *Cluster) Kill() {
	for _, n := range c.Nodes {
		n.Kill()
	}
}

// cleanEnvironment returns this process's environment without the variables of mqcluster and systemd.
func cleanEnvironment() (out []string) {
	for _, variable := range os.Environ() {
		name, _, _ := strings.Cut(variable, "=")
		switch {
		case strings.HasPrefix(name, "MQCLUSTER_"):
		case name == "NOTIFY_SOCKET", name == "WATCHDOG_USEC", name == "WATCHDOG_PID", name == "JOURNAL_STREAM":
		default:
			out = append(out, variable)
		}
	}
	return out
}

// Start starts the node's process. It does not wait until the node is ready.
func (n *Node) Start() error { return n.StartWith("run", "--data-dir", n.Dir) }

// StartWith starts the node's process with the given arguments instead of the run command.
func (n *Node) StartWith(args ...string) (err error) {
	var p *process.Process
	if env := slices.Concat(cleanEnvironment(), n.cluster.Env, n.Env); n.cluster.Runner != nil {
		p, err = n.cluster.Runner.Start(n, env, args...)
	} else {
		p, err = process.Start(n.LogFile, env, cmp.Or(n.Program, n.cluster.Program), args...)
	}
	if err != nil {
		return fmt.Errorf("node %s cannot be started: %w", n.Name, err)
	}
	n.process.Store(p)
	return nil
}

// AwaitReady waits until /readyz succeeds. It fails if the node exits or startTimeout passes first.
func (n *Node) AwaitReady(ctx context.Context) error {
	return poll.Await(ctx, startTimeout, "node "+n.Name+" is ready", func() (bool, error) { return n.Ready(ctx), n.ExitError() })
}

// Process returns the node's process, which may have exited, or nil if it was stopped or never started.
func (n *Node) Process() *process.Process { return n.process.Load() }

// ExitError returns an error if the node has exited without being stopped or killed.
func (n *Node) ExitError() error {
	if err := n.Process().ExitError(); err != nil {
		return fmt.Errorf("node %s %w", n.Name, err)
	}
	return nil
}

// Kill sends SIGKILL to the node and waits until its process has exited.
func (n *Node) Kill() { n.process.Swap(nil).Kill() }
