package main

import (
	"context"
	"encoding/gob"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"sync"
)

// generatorVariable makes this program a load process, which is controlled through its standard input.
const generatorVariable = "MQCLUSTER_BENCH_GENERATOR"

// share is one load process's part of a fleet.
type share struct {
	Number int
	Addrs  []string
	// One of these is set.
	Quiet *quietShare
	Busy  *busyShare
}

// order is a request to a load process. Each is answered with an update, even an empty one.
type order struct {
	Start  bool  // connect the devices
	Drop   bool  // close the connections of the devices, or of a third of a busy fleet, which then connect again
	Killed []int // indexes of nodes
	Stop   bool  // publish no more messages

	// These are for a busy fleet.
	Prepare   bool // collect garbage for the last time
	Publish   bool // begin to publish
	StormOver bool // the dropped clients are back
}

// update is the state of a load process, or of all together.
type update struct {
	Counts   counts
	Timings  []timing       // since the previous update
	Failures map[string]int // why connections ended or did not begin
	Messages messageRecord  // empty until the order to stop
}

// generator is what the clients of a load process have in common.
type generator struct {
	share
	ledger *ledger
}

// population is the clients of a load process.
type population interface {
	follow(context.Context, order) error
}

// runAsGenerator does not return in a load process.
func runAsGenerator() {
	if os.Getenv(generatorVariable) == "" {
		return
	}
	if err := generate(gob.NewDecoder(os.Stdin), gob.NewEncoder(os.Stdout)); !errors.Is(err, io.EOF) {
		fmt.Fprintln(os.Stderr, "load process:", err)
		os.Exit(1)
	}
	os.Exit(0)
}

// generate follows orders until its input ends. The clients end with the process.
func generate(in *gob.Decoder, out *gob.Encoder) error {
	g, ctx := new(generator), context.Background()
	if err := in.Decode(&g.share); err != nil {
		return err
	}
	clients, err := g.populate(ctx)
	if err != nil {
		return err
	}
	for {
		var o order
		if err := in.Decode(&o); err != nil {
			return err
		}
		if err := clients.follow(ctx, o); err != nil {
			return err
		}
		if o.Stop {
			g.ledger.stop()
		}
		g.ledger.forget(o.Killed)
		if err := out.Encode(g.ledger.take()); err != nil {
			return err
		}
	}
}

// populate creates the ledger and the clients.
func (g *generator) populate(ctx context.Context) (population, error) {
	if g.Busy != nil {
		g.ledger = newLedger(len(g.Addrs), busyPayloadSize)
		return newBusyPopulation(g)
	}
	g.ledger = newLedger(len(g.Addrs), readingSize)
	return newQuietPopulation(ctx, g)
}

// generatorProcess is a load process as its parent sees it.
type generatorProcess struct {
	cmd *exec.Cmd
	in  *gob.Encoder
	out *gob.Decoder
}

type generators []generatorProcess

// startGenerators starts this program once for each share. The caller closes the result even after an error.
func startGenerators(shares []share) (all generators, err error) {
	self, err := os.Executable()
	if err != nil {
		return nil, err
	}
	for i, part := range shares {
		cmd := exec.Command(self)
		cmd.Env, cmd.Stderr = append(os.Environ(), generatorVariable+"=1"), os.Stderr
		in, inErr := cmd.StdinPipe()
		out, outErr := cmd.StdoutPipe()
		if err := errors.Join(inErr, outErr); err != nil {
			return all, err
		}
		if err := cmd.Start(); err != nil {
			return all, fmt.Errorf("start a load process: %w", err)
		}
		all = append(all, generatorProcess{cmd, gob.NewEncoder(in), gob.NewDecoder(out)})
		if err := all[i].in.Encode(part); err != nil {
			return all, err
		}
	}
	return all, nil
}

// send gives the order to all load processes, and adds up their answers.
func (all generators) send(o order) (sum update, err error) {
	updates, errs := make([]update, len(all)), make([]error, len(all))
	var wg sync.WaitGroup
	for i, g := range all {
		wg.Go(func() {
			if errs[i] = g.in.Encode(o); errs[i] == nil {
				errs[i] = g.out.Decode(&updates[i])
			}
		})
	}
	wg.Wait()
	if err := errors.Join(errs...); err != nil {
		return sum, fmt.Errorf("a load process has ended: %w", err)
	}
	return addUpdates(updates...), nil
}

// addUpdates also finds the missing messages, because a publisher and its subscribers can be in different processes.
func addUpdates(updates ...update) update {
	sum := update{Failures: map[string]int{}}
	for _, u := range updates {
		sum.Counts.add(u.Counts)
		sum.Timings = append(sum.Timings, u.Timings...)
		sum.Messages.merge(u.Messages)
		for cause, n := range u.Failures {
			sum.Failures[cause] += n
		}
	}
	sum.Counts.Missing = sum.Messages.findLosses().lost
	return sum
}

func (all generators) pids() (pids []int) {
	for _, g := range all {
		pids = append(pids, g.cmd.Process.Pid)
	}
	return pids
}

func (all generators) close() {
	for _, g := range all {
		_ = g.cmd.Process.Kill() // it may have ended
		_ = g.cmd.Wait()         // the status is that of the kill
	}
}
