// Launcher runs a cluster for cluster.py, which drives it through standard input.
//
//	launcher BINARY DIRECTORY NODES [TENANT...]
//
// When all nodes vote, it prints their MQTT addresses, and on a second line those of the tenants'
// listeners on the first node. It then answers each request line with one line of JSON, and
// kills the nodes when its input ends.
package main

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"

	"github.com/mqcluster/mqcluster/internal/localcluster"
	"github.com/mqcluster/mqcluster/internal/process"
)

func main() {
	if len(os.Args) < 4 {
		fmt.Fprintln(os.Stderr, "usage: launcher BINARY DIRECTORY NODES [TENANT...]")
		os.Exit(2)
	}
	count, err := strconv.Atoi(os.Args[3])
	if err == nil {
		err = run(context.Background(), &localcluster.Cluster{Program: os.Args[1], Dir: os.Args[2]}, count, os.Args[4:])
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

func run(ctx context.Context, c *localcluster.Cluster, count int, tenants []string) error {
	defer c.Kill()
	addresses := map[string]string{}
	listeners, err := process.FreeAddresses(len(tenants))
	if err != nil {
		return err
	}
	err = c.Launch(ctx, count, func(n *localcluster.Node) []string {
		addresses[n.Name] = n.Clients
		const open = "tcp,allow_plaintext=true,allow_anonymous=true,address="
		flags := []string{"--limits.max-keep-alive", "60s", "--limits.topic-alias-maximum", "64", "--listener", open + n.Clients}
		if n == c.Nodes[0] {
			for i, tenant := range tenants {
				flags = append(flags, "--listener", open+listeners[i]+",tenant="+tenant)
			}
		}
		return flags
	})
	if err != nil {
		return err
	}
	rules := []string{"acl", "set", "*", "deny subscribe test/nosubscribe", "allow both #"}
	// Paho's test of subscription identifiers expects one PUBLISH with all of them.
	commands := [][]string{rules, {"setting", "set", "subscriptions.overlap", "single"}}
	for _, tenant := range tenants {
		commands = append(commands, []string{"tenant", "set", tenant}, slices.Concat(rules, []string{"--tenant", tenant}))
	}
	for _, args := range commands {
		if _, err := c.Nodes[0].RunCommand(ctx, "", args...); err != nil {
			return err
		}
	}
	out := json.NewEncoder(os.Stdout)
	err = errors.Join(out.Encode(addresses), out.Encode(listeners))
	for in := bufio.NewScanner(os.Stdin); err == nil && in.Scan(); {
		var result any
		if result, err = answer(ctx, c, in.Text()); err == nil {
			err = out.Encode(result)
		}
	}
	return err
}

// answer serves a request. None waits, because the threads of the caller share one pipe.
func answer(ctx context.Context, c *localcluster.Cluster, request string) (any, error) {
	what, name, _ := strings.Cut(request, " ")
	switch what {
	case "whole":
		return c.IsHealthy(ctx), c.ExitError()
	case "leader":
		running := slices.DeleteFunc(slices.Clone(c.Nodes), func(n *localcluster.Node) bool { return !n.Process().Running() })
		if leader, err := c.Leader(ctx, running...); err == nil {
			name = leader.Name
		}
		return name, c.ExitError()
	}
	for _, n := range c.Nodes {
		switch request {
		case "start " + n.Name:
			return nil, n.Start()
		case "kill " + n.Name:
			n.Kill()
			return nil, nil
		case "ready " + n.Name:
			return n.Ready(ctx), nil
		case "check " + n.Name:
			complaints := []string{}
			if err := n.CheckLog(); err != nil {
				complaints = append(complaints, err.Error())
			}
			return complaints, nil
		}
	}
	return nil, fmt.Errorf("unknown request %q", request)
}
