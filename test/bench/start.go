package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/mqcluster/mqcluster/internal/localcluster"
	"github.com/mqcluster/mqcluster/internal/poll"
	"github.com/mqcluster/mqcluster/internal/process"
	"github.com/mqcluster/mqcluster/loadgen/bench"
)

// readyIn bounds how long a broker may take to serve.
const readyIn = 30 * time.Second

// starter starts brokers and ends them.
type starter struct {
	options
	dir       string
	pki       *pki
	starts    int
	ends      map[string]func() error // of each target
	clusters  map[string]*localcluster.Cluster
	others    map[string]*otherBroker
	networks  map[string]*network           // of the targets that have a profile
	balancers map[string][]*process.Process // of the target haproxy
	dirs      map[string]string
	pids      map[string][]int
	rabbit    *rabbit // while it runs
	shifted   string  // mqcluster with a virtual clock, once it is built
}

func newStarter(o options, dir string) *starter {
	return &starter{options: o, dir: dir, ends: map[string]func() error{}, clusters: map[string]*localcluster.Cluster{},
		others: map[string]*otherBroker{}, networks: map[string]*network{}, balancers: map[string][]*process.Process{},
		dirs: map[string]string{}, pids: map[string][]int{}}
}

// start starts a target in a directory of its own. Its Restart ends it and starts it again.
func (s *starter) start(ctx context.Context, name string) (bench.Target, error) {
	if name == rabbitTarget && s.rabbit != nil {
		return s.place(s.rabbit.target), nil
	}
	s.starts++
	dir := filepath.Join(s.dir, fmt.Sprintf("%s-%d", name, s.starts))
	if err := os.Mkdir(dir, 0o755); err != nil {
		return bench.Target{}, err
	}
	s.dirs[name] = dir
	t, err := s.startIn(ctx, name, dir)
	t.Restart = func(ctx context.Context) (bench.Target, error) {
		if err := s.end(name); err != nil {
			return bench.Target{}, err
		}
		return s.start(ctx, name)
	}
	s.pids[name] = t.PIDs
	return s.place(t), err
}

// place applies -spread to a target.
func (s *starter) place(t bench.Target) bench.Target {
	if s.spread {
		t.PubAddrs, t.SubAddrs = balance(t.Addrs)
	}
	return t
}

// balance returns addresses that publishers and subscribers use in turn. Every combination of a
// publisher's node and its subscriber's node is equally frequent, as behind a load balancer. The
// first publisher is on the first node, and its subscriber on the last.
func balance(addrs []string) (publishers, subscribers []string) {
	n := len(addrs)
	for i := range n * n {
		subscribers = append(subscribers, addrs[(i+n-1-i/n)%n])
	}
	return addrs, subscribers
}

func (s *starter) startIn(ctx context.Context, name, dir string) (bench.Target, error) {
	switch kind, _, _ := strings.Cut(name, "@"); kind {
	case "one":
		return s.startCluster(ctx, name, dir, 1)
	case "watched":
		return s.startWatched(ctx, name, dir)
	case "stalled":
		return s.startStalled(ctx, name, dir)
	case "three", "three-2ms", "three-10ms", youngFleet, agedFleet:
		return s.startCluster(ctx, name, dir, 3)
	case "seven":
		return s.startCluster(ctx, name, dir, 7)
	case "recording":
		return s.startRecording(ctx, name, dir)
	case "receipts":
		return s.startRecording(ctx, name, dir, "--receipts")
	case balancedTarget:
		return s.startBalanced(ctx, dir)
	case rabbitTarget:
		return s.startRabbit(ctx, dir)
	}
	return s.startOther(ctx, name, dir)
}

// close ends all targets except the named ones, and waits for them.
func (s *starter) close(except ...string) error {
	var errs []error
	for name := range s.ends {
		if !slices.Contains(except, name) {
			errs = append(errs, s.end(name))
		}
	}
	return errors.Join(errs...)
}

// end ends the processes of a target and deletes its data, which can take gigabytes. The logs stay,
// and so does the data of the busy fleet, which may explain a lost message.
func (s *starter) end(target string) error {
	errs := []error{s.ends[target]()}
	delete(s.ends, target)
	delete(s.pids, target)
	if target == balancedTarget {
		return errs[0]
	}
	entries, err := os.ReadDir(s.dirs[target])
	for _, e := range entries {
		if e.IsDir() {
			errs = append(errs, os.RemoveAll(filepath.Join(s.dirs[target], e.Name())))
		}
	}
	return errors.Join(append(errs, err)...)
}

// settle waits, for three seconds at most, until all targets together use less than a fifth of a
// core. One target's background work would otherwise slow down the next.
func (s *starter) settle() {
	const window = 200 * time.Millisecond
	before := -time.Hour
	poll.Until(3*time.Second, window, func() bool {
		var cpu time.Duration
		for _, pids := range s.pids {
			used, _ := usageOf(pids)
			cpu += used
		}
		used := cpu - before
		before = cpu
		return used < window/5
	})
}

// pause sleeps unless the context ends first.
func pause(ctx context.Context, d time.Duration) error {
	select {
	case <-ctx.Done():
		return context.Cause(ctx)
	case <-time.After(d):
		return nil
	}
}
