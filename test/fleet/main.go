package main

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"path/filepath"
	"syscall"
	"time"
)

// largeFleet is the number of clients from which the balancer and the generators are set up for
// a saturated machine.
const largeFleet = 30_000

// options are the flags.
type options struct {
	plan    plan
	program string
	dir     string
	keep    bool
	memory  string
	steady  time.Duration
	repeat  int // storms
}

// errMissed: a check failed, and its verdict was printed.
var errMissed = errors.New("checks failed")

func main() {
	if len(os.Args) == 2 && os.Args[1] == workerFlag {
		if err := work(os.Stdin, os.Stdout); err != nil {
			fmt.Fprintln(os.Stderr, "fleet: generator:", err)
			os.Exit(1)
		}
		return
	}
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	context.AfterFunc(ctx, stop) // a second signal ends it at once
	if err := run(ctx); err != nil {
		fmt.Fprintln(os.Stderr, "fleet:", err)
		os.Exit(1)
	}
}

func parseFlags() (o options, err error) {
	flag.StringVar(&o.program, "mqcluster", "bin/mqcluster", "the program")
	flag.IntVar(&o.plan.Clients, "clients", 15000, "clients: ten sensors to four devices and one dashboard")
	flag.IntVar(&o.plan.Workers, "workers", 0, "generator processes (default: 2, more where one would run out of files): one in three, at least one of two, has who storms")
	flag.DurationVar(&o.plan.ReadingEvery, "reading", 10*time.Second, "time between two readings of a sensor")
	flag.DurationVar(&o.plan.StateEvery, "state", time.Minute, "time between two retained states of a sensor")
	flag.DurationVar(&o.plan.CommandEvery, "command", 20*time.Second, "time between two commands to a device")
	flag.StringVar(&o.memory, "argon2-memory", "", "memory of one password hash (default: the program's)")
	flag.DurationVar(&o.steady, "steady", time.Minute, "time between two events")
	flag.IntVar(&o.repeat, "storms", 5, "how often a third of the clients reconnects at once")
	flag.StringVar(&o.dir, "dir", "", "directory for data and logs, which is made (default: one in the temporary directory)")
	flag.BoolVar(&o.keep, "keep", false, "leave the directory")
	flag.Parse()
	o.plan.Workers = cmp.Or(o.plan.Workers, max(2, (o.plan.Clients+9999)/10_000))
	switch {
	case flag.NArg() > 0:
		return o, fmt.Errorf("argument %q is not understood: see -help", flag.Arg(0))
	case o.plan.Clients < 60 || o.plan.Clients > 100_000:
		return o, fmt.Errorf("%d clients are too few or too many: give 60 to 100000", o.plan.Clients)
	case o.plan.Workers < 1 || o.repeat < 1:
		return o, errors.New("there must be at least one generator and one storm")
	case o.plan.ReadingEvery <= 0 || o.plan.StateEvery <= 0 || o.plan.CommandEvery <= 0 || o.steady <= 0:
		return o, errors.New("times must be above 0")
	}
	o.plan.Secret = make([]byte, 32)
	if _, err := rand.Read(o.plan.Secret); err != nil {
		return o, err
	}
	if o.dir == "" {
		o.dir, err = os.MkdirTemp("", "mqcluster-fleet-")
	} else {
		err = os.Mkdir(o.dir, 0o700)
	}
	if err != nil {
		return o, fmt.Errorf("the directory of the run cannot be made, choose one that does not exist: %w", err)
	}
	o.dir, err = filepath.Abs(o.dir)
	return o, err
}

// run runs the fleet. Its directory stays where something went wrong.
func run(ctx context.Context) error {
	o, err := parseFlags()
	if err != nil {
		return err
	}
	p := &fleet{options: o}
	err = p.story(ctx)
	p.close()
	switch {
	case err != nil || o.keep:
		fmt.Fprintln(os.Stderr, "fleet: data and logs are in", o.dir)
	default:
		err = os.RemoveAll(o.dir)
	}
	return err
}
