package localcluster

import (
	"context"
	"encoding/json"
	"fmt"
	"net"
	"net/http"
	"path/filepath"
	"slices"
	"strings"

	"github.com/mqcluster/mqcluster/internal/sockets"
)

// Status is the part of status -o json that tests and tools read.
type Status struct {
	ClusterID    string   `json:"cluster_id"`
	Node         string   `json:"node"`
	Leader       string   `json:"leader"`
	Quorum       bool     `json:"quorum"`
	Term         uint64   `json:"term"`
	CommitIndex  uint64   `json:"commit_index"`
	AppliedIndex uint64   `json:"applied_index"`
	Members      []Member `json:"members"`
}

// Member is one node in a Status.
type Member struct {
	Node    string `json:"node"`
	Address string `json:"address"`
	Role    string `json:"role"`
	Up      bool   `json:"up"`
	Applied uint64 `json:"applied_index"`
	Clients int    `json:"clients"`
	Version string `json:"version"`
}

// Votes reports whether the member is a voter.
func (m Member) Votes() bool { return m.Role == "leader" || m.Role == "voter" }

// Voters counts the voters that are up.
func (s Status) Voters() (count int) {
	for _, m := range s.Members {
		if m.Up && m.Votes() {
			count++
		}
	}
	return count
}

// Status returns the cluster as the node sees it.
func (n *Node) Status(ctx context.Context) (s Status, err error) {
	err = n.DecodeStatus(ctx, &s)
	return s, err
}

// DecodeStatus decodes what status -o json prints. It asks the admin socket, because polling with the command
// would take more CPU time than the nodes do.
func (n *Node) DecodeStatus(ctx context.Context, into any) error {
	dial := func(ctx context.Context, _, _ string) (net.Conn, error) {
		return sockets.Dial(ctx, "unix", filepath.Join(n.Dir, "admin.sock"))
	}
	client := &http.Client{Timeout: commandTimeout, Transport: &http.Transport{DisableKeepAlives: true, DialContext: dial}}
	text, err := n.get(ctx, client, "http://node/v1/status")
	if err != nil {
		return err
	}
	if err := json.Unmarshal([]byte(text), into); err != nil {
		return fmt.Errorf("the status of node %s: %w in %q", n.Name, err, text)
	}
	return nil
}

// Leader returns the running node that all the given nodes name as their leader.
func (c *Cluster) Leader(ctx context.Context, nodes ...*Node) (*Node, error) {
	var names, responses []string
	for _, n := range nodes {
		s, err := n.Status(ctx)
		names, responses = append(names, s.Leader), append(responses, fmt.Sprintf("%s: %q %v", n.Name, s.Leader, err))
	}
	names = slices.Compact(names)
	for _, n := range c.Nodes {
		if len(names) == 1 && n.Name == names[0] && n.Process().Running() {
			return n, nil
		}
	}
	return nil, fmt.Errorf("the nodes name no common leader: %s", strings.Join(responses, "; "))
}

// IsHealthy reports whether all nodes are ready, agree on the leader and vote.
func (c *Cluster) IsHealthy(ctx context.Context) bool {
	if slices.ContainsFunc(c.Nodes, func(n *Node) bool { return !n.Ready(ctx) }) {
		return false
	}
	leader, err := c.Leader(ctx, c.Nodes...)
	if err != nil {
		return false
	}
	s, err := leader.Status(ctx)
	return err == nil && s.Voters() == len(c.Nodes)
}
