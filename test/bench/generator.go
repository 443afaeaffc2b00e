package main

import (
	"context"
	"encoding/gob"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"os/exec"
	"sync"
	"time"
)

// generatorVariable makes this program a load process, which is controlled through its standard input.
const generatorVariable = "MQCLUSTER_BENCH_GENERATOR"

// devicesPerGenerator keeps a load process below a limit of 20,000 open files.
const devicesPerGenerator = 15_000

// share is one load process's part of a fleet.
type share struct {
	Number, Devices int
	Addrs           []string
	Habits          habits
	Accounts        accounts
}

// accounts are the logins of a fleet's devices, which are anonymous without them.
type accounts struct {
	Users  [][]string // the name and the password of each device
	Prefix string     // what the collector's filter needs in front of the devices' topics
}

// order is a request to a load process. Each is answered with an update, even an empty one.
type order struct {
	Start  bool  // connect the devices
	Drop   bool  // close the connections of the devices, which then connect again
	Killed []int // indexes of nodes
	Stop   bool  // take no more readings
}

type update struct {
	Counts counts
	Delays []time.Duration
}

type generator struct {
	share
	ledger  *ledger
	devices []*quietDevice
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

// generate follows orders until its input ends. The devices end with the process.
func generate(in *gob.Decoder, out *gob.Encoder) error {
	g, ctx := new(generator), context.Background()
	if err := in.Decode(&g.share); err != nil {
		return err
	}
	g.ledger = newLedger(len(g.Addrs), g.Devices)
	// The collectors' indexes are beyond those of the devices, and differ so that they start on different nodes.
	collector := &quietDevice{g: g, index: devicesPerGenerator + g.Number, id: fmt.Sprint("collector-", g.Number),
		filter: fmt.Sprintf("%sreadings/%d/+", g.Accounts.Prefix, g.Number), collector: true, buffer: make([]byte, 64<<10)}
	go collector.run(ctx, 0)
	for {
		var o order
		if err := in.Decode(&o); err != nil {
			return err
		}
		if o.Start {
			g.startDevices(ctx)
		}
		if o.Drop {
			for _, d := range g.devices {
				d.drop()
			}
		}
		if o.Stop {
			g.ledger.stop()
		}
		g.ledger.forget(o.Killed)
		var u update
		u.Counts, u.Delays = g.ledger.take()
		if err := out.Encode(u); err != nil {
			return err
		}
	}
}

func (g *generator) startDevices(ctx context.Context) {
	for i := range g.Devices {
		id := fmt.Sprintf("device-%d-%d", g.Number, i)
		d := &quietDevice{g: g, index: i, id: id, filter: "commands/" + id, buffer: make([]byte, 64),
			due: time.Now().Add(rand.N(g.Habits.Interval))}
		g.devices = append(g.devices, d)
		go d.run(ctx, rand.N(g.Habits.Arrival))
	}
}

// generatorProcess is a load process as its parent sees it.
type generatorProcess struct {
	cmd *exec.Cmd
	in  *gob.Encoder
	out *gob.Decoder
}

type generators []generatorProcess

// startGenerators starts this program as often as the devices need. The caller closes the result
// even after an error.
func startGenerators(devices int, addrs []string, h habits, a accounts) (all generators, err error) {
	self, err := os.Executable()
	if err != nil {
		return nil, err
	}
	n := (devices + devicesPerGenerator - 1) / devicesPerGenerator
	for i := range n {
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
		part := share{Number: i, Devices: (devices + i) / n, Addrs: addrs, Habits: h, Accounts: a}
		if a.Users != nil {
			part.Accounts.Users, a.Users = a.Users[:part.Devices], a.Users[part.Devices:]
		}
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
	for _, u := range updates {
		sum.Counts.add(u.Counts)
		sum.Delays = append(sum.Delays, u.Delays...)
	}
	return sum, nil
}

func (all generators) close() {
	for _, g := range all {
		_ = g.cmd.Process.Kill() // it may have ended
		_ = g.cmd.Wait()         // the status is that of the kill
	}
}
