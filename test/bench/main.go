// Command bench starts mqcluster and other brokers on free ports of the loopback interface, and
// compares them with package bench. make bench, make bench-docs and make fleet run it.
//
//	go run ./test/bench -mqcluster bin/mqcluster -suite S1,S2 -bound S1:one:0.4
//	go run ./test/bench -targets rabbitmq,three,three-10ms -suite 16KiB,wait1
//	go run ./test/bench -suite handshake,idle,idleTLS -targets null,mosquitto,one
//	go run ./test/bench -peer 'other=/opt/other/start.sh {port}' -suite S1
//	go run ./test/bench -version old=/tmp/mqcluster -targets three@old,three -rounds 9
//	go run ./test/bench -targets aged-fleet -suite failover -rounds 1 -age 61m -real-age
//	go run ./test/bench -targets mosquitto,three -suite quiet,powercut -rounds 1 -duration 20s
//	go run ./test/bench -targets haproxy -suite fleet -rounds 1 -clients 600 -steady 10s
//	go run ./test/bench -docs docs/benchmarks.md -suite 500KB
package main

import (
	"cmp"
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/mqcluster/mqcluster/loadgen/bench"
)

func main() {
	runAsLauncher()
	runAsGenerator()
	// If the reader of the output ends, the run continues and cleans up. The signal cannot serve to
	// stop it, because a write to a closed socket raises it too.
	signal.Notify(make(chan os.Signal, 1), syscall.SIGPIPE)
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	if err := run(ctx); err != nil {
		fmt.Fprintln(os.Stderr, "error:", err)
		os.Exit(1)
	}
}

// defaultState is the size of the state in the cases restart and history.
const defaultState = 1_000_000

// options are the flags.
type options struct {
	mqcluster, mosquitto string
	nats                 string
	targets, suite       string
	commands             map[string]string // of peers that the command line adds
	versions             map[string]string // other binaries of mqcluster, by name
	rounds               int
	each                 time.Duration
	docs                 string
	bounds               []bench.Bound
	state                int
	aims                 bool
	snapshots            bool
	rabbitmq             string
	render               bool
	chosen               bool // -suite was given
	devices              int
	age                  time.Duration
	realAge              bool
	profiles             string // the directory for CPU profiles
	spread               bool
	keep                 bool
	habits               habits
	directory            string // for data and logs; empty means a temporary one
	busy                 busyOptions
}

func parse() (options, error) {
	var o options
	flag.StringVar(&o.mqcluster, "mqcluster", "bin/mqcluster", "the binary to measure")
	flag.StringVar(&o.mosquitto, "mosquitto", "mosquitto", "the peer; also looked for in /usr/sbin")
	flag.StringVar(&o.nats, "nats", "nats-server", "the peer; also looked for in /usr/sbin")
	flag.StringVar(&o.rabbitmq, "rabbitmq", "bin/rabbitmq", "the conda environment with RabbitMQ, which make bench-tools installs")
	flag.StringVar(&o.targets, "targets", "mosquitto,nats,one,three", "what to compare: mosquitto, nats, null (a broker that does nothing: the load generator's ceiling, a bare TLS server), one (a node), watched (a node whose metrics are read every second while a trace follows one pair of clients), three (nodes, publishers and subscribers on different ones unless -spread is given), stalled (three, and a subscriber of all messages that never reads), seven (nodes), three-2ms (three with a 2 ms round trip between nodes and 2 ms added to each sync), three-10ms (10 ms and 5 ms), rabbitmq (three nodes with quorum queues), young-fleet and aged-fleet (three nodes for the case failover), haproxy (three nodes behind HAProxy, for the case fleet), recording (three nodes with a history of all messages), receipts (the same with delivery receipts); ratios are to the first, in some cases to null")
	o.commands = map[string]string{}
	flag.Func("peer", "name=COMMAND: one more broker to compare; in the command, split at spaces, {port} is where it shall listen on 127.0.0.1 and {dir} a directory of its own; a script must exec the broker; repeatable", func(s string) error {
		name, command, ok := strings.Cut(s, "=")
		if !ok || name == "" || strings.TrimSpace(command) == "" || !strings.Contains(command, "{") {
			return fmt.Errorf("%q is not name=COMMAND with {port} or {dir} in it", s)
		}
		o.commands[name] = command
		return nil
	})
	o.versions = map[string]string{}
	flag.Func("version", "name=FILE: another binary of mqcluster, for the targets one@name and three@name; repeatable", func(s string) error {
		name, file, ok := strings.Cut(s, "=")
		if !ok || name == "" || file == "" {
			return fmt.Errorf("%q is not name=FILE", s)
		}
		o.versions[name] = file
		return nil
	})
	flag.StringVar(&o.suite, "suite", "S1,S2,S3", "cases, as of mqcluster bench compare; with persistent sessions and random payloads: 64B, 1KiB, 16KiB and 500KB at full load, paced (1,000 messages/s), wait1 and wait2 (one publisher that waits, at QoS 1 and 2); sigkill, sigstop and sigterm, for the pause when the leader gets that signal; slow-leader and slow-follower, for the time until devices are served when its disk becomes slow (only with three-2ms); failover, of a fleet; fleet, a busy fleet with certificates and passwords while the leader is killed and a third reconnects at once (only with haproxy); quiet, a fleet that reports once a minute; quiet-tls, the same with mutual TLS and passwords (only with mosquitto and mqcluster); powercut, the quiet fleet while the leader and then all nodes are killed; storm, the same while all devices drop and return at once; powercut-large, a power cut with 33% of the devices and one with all; tenants, the quiet fleet without tenants and then with one for every 100 devices; workers, for consumers that drain a backlog; tags, for a session with 40,000 filters; resubscribe, for devices that reconnect and subscribe at once, and for what the idle nodes then send during -duration; resubscribe-common, the same with one filter for all; logins, with generated passwords after all nodes were killed; sizing, for docs/operations/sizing.md; restart, of a node with a large state; and history, for reading from a history that grows tenfold (the last two only with one or three)")
	o.state = defaultState
	flag.Func("state", "restart: retained topics, and queued messages; history: recorded messages (default 1000000); fleet: the time between two retained states of a sensor (default 1m)", o.setState)
	flag.IntVar(&o.rounds, "rounds", 0, "runs of each case against each target (default 3; -docs: as planned)")
	flag.DurationVar(&o.each, "duration", 0, "how long a run publishes (default 3s; -docs: as planned)")
	flag.StringVar(&o.docs, "docs", "", "run the cases of docs/benchmarks.md, and write this page (.md), results.json in a directory of its name, the tables in operations/sizing.md beside it, and the targets in test/bench/README.md; with -suite, repeat only those cases")
	flag.BoolVar(&o.render, "render", false, "with -docs: measure nothing, and write the pages from results.json")
	flag.IntVar(&o.devices, "devices", 0, "the size of the fleet (default: failover 3000, quiet, quiet-tls and powercut 15000, powercut-large 100000, logins 1000, resubscribe 6000, tenants 20000)")
	speed := flag.Int("speed", 1, "quiet and powercut: make the devices arrive, report and retry this many times as fast, for short tests")
	flag.BoolVar(&o.spread, "spread", false, "spread publishers and subscribers over all nodes, as a load balancer does (always with -docs)")
	flag.BoolVar(&o.keep, "keep", false, "keep the brokers' logs even if the run succeeds")
	flag.StringVar(&o.directory, "dir", "", "the directory to create for data and logs (default: one in the temporary directory)")
	o.busy.addFlags()
	flag.DurationVar(&o.age, "age", 2*time.Hour, "failover: how long the devices of aged-fleet have been connected")
	flag.BoolVar(&o.realAge, "real-age", false, "failover: wait for -age, instead of advancing a virtual clock")
	flag.BoolVar(&o.snapshots, "snapshots", false, "extend each full-load run of 64B, 1KiB, 16KiB and 500KB until every node has taken a snapshot (always with -docs)")
	flag.StringVar(&o.profiles, "cpuprofile", "", "save each node's CPU and heap profiles of the cases 64B to wait2 in DIRECTORY/CASE-TARGET/NODE, and of quiet and powercut in DIRECTORY/CASE-TARGET/PHASE/NODE/SLICE")
	flag.BoolVar(&o.aims, "aims", false, "measure all that the project aims at, and fail where it is missed")
	flag.Func("bound", "case:target:ratio (ratio*other: to another target than the first), case:target:Nus, case:target:N/s, case:target:Nms or case.figure:target:N: fail if CPU per message is above the ratio or N µs, the rate below N, the 99th percentile above N ms, or the figure above N; repeatable", func(s string) error {
		b, err := parseBound(s)
		o.bounds = append(o.bounds, b)
		return err
	})
	flag.Parse()
	if flag.NArg() > 0 {
		return o, fmt.Errorf("argument %q is not expected: everything is a flag", flag.Arg(0))
	}
	flag.Visit(func(f *flag.Flag) { o.chosen = o.chosen || f.Name == "suite" })
	if o.render && o.docs == "" {
		return o, errors.New("-render needs -docs")
	}
	if o.devices != 0 && o.devices < 3 {
		return o, errors.New("-devices must be at least 3, one for each node")
	}
	if *speed < 1 || *speed > 1000 || *speed > 1 && o.docs != "" {
		return o, errors.New("-speed must be from 1 to 1000, and 1 with -docs")
	}
	o.habits = usualHabits(*speed)
	o.snapshots, o.spread = o.snapshots || o.docs != "", o.spread || o.docs != ""
	for name := range o.commands {
		if !slices.Contains(strings.Split(o.targets, ","), name) {
			o.targets += "," + name
		}
	}
	busy := slices.Contains(strings.Split(o.suite, ","), "fleet")
	if busy && o.state != defaultState || !busy && o.busy.plan.StateEvery != defaultStateEvery {
		return o, errors.New("-state must be a duration such as 5s for the case fleet, and a count for the others")
	}
	err := o.busy.complete()
	return o, err
}

// setState takes the value of -state, which is a count for some cases and a duration for another.
func (o *options) setState(text string) error {
	if count, err := strconv.ParseInt(text, 0, 0); err == nil {
		o.state = int(count)
		return nil
	}
	every, err := time.ParseDuration(text)
	if err != nil {
		return errors.New("it must be a count such as 1000, or a duration such as 5s")
	}
	o.busy.plan.StateEvery = every
	return nil
}

func parseBound(s string) (bench.Bound, error) {
	parts := strings.Split(s, ":")
	if len(parts) != 3 {
		return bench.Bound{}, fmt.Errorf("%q is not case:target:ratio", s)
	}
	b := bench.Bound{Target: parts[1]}
	b.Case, b.Figure, _ = strings.Cut(parts[0], ".")
	number, of, _ := strings.Cut(parts[2], "*")
	b.RatioTo = of
	to := &b.MaxRatio
	if b.Figure != "" {
		to = &b.MaxFigure
	}
	for suffix, field := range map[string]*float64{"us": &b.MaxCPU, "/s": &b.MinRate, "ms": &b.MaxP99} {
		if n, ok := strings.CutSuffix(number, suffix); ok {
			number, to = n, field
		}
	}
	v, err := strconv.ParseFloat(number, 64)
	if err != nil || v <= 0 {
		return b, fmt.Errorf("%q has no number above 0 at its end", s)
	}
	*to = v
	return b, nil
}

// raiseFiles lets the brokers open as many files as this process may. The runtime
// does so for itself and takes it back in children, unless it is set by hand.
func raiseFiles() error {
	var r syscall.Rlimit
	if err := syscall.Getrlimit(syscall.RLIMIT_NOFILE, &r); err != nil {
		return fmt.Errorf("read the limit of open files: %w", err)
	}
	r.Cur = r.Max
	if err := syscall.Setrlimit(syscall.RLIMIT_NOFILE, &r); err != nil {
		return fmt.Errorf("raise the limit of open files to %d: %w", r.Max, err)
	}
	return nil
}

// compare starts the targets, which close ends, and runs the cases against them.
func (s *starter) compare(ctx context.Context, suite, targets string, rounds int, each time.Duration) (bench.Results, error) {
	c := bench.Comparison{Rounds: rounds, Progress: os.Stderr}
	for name := range strings.SplitSeq(targets, ",") {
		t, err := s.start(ctx, name)
		if err != nil {
			return bench.Results{}, fmt.Errorf("start %s: %w", name, err)
		}
		c.Targets = append(c.Targets, t)
	}
	var err error
	if c.Cases, err = s.cases(suite, each); err != nil {
		return bench.Results{}, err
	}
	return bench.Compare(ctx, c)
}

// cases are those of bench and this program's own, which comes last: after it
// processes are others than before.
func (s *starter) cases(suite string, each time.Duration) (all []bench.Case, err error) {
	for name := range strings.SplitSeq(suite, ",") {
		if name == "restart" {
			defer func() { all = append(all, s.restartCase(s.state, s.state)) }()
			continue
		}
		if name == "history" {
			all = append(all, s.historyCase(s.state))
			continue
		}
		if k, ok := s.durableCase(name, each); ok {
			all = append(all, k)
			continue
		}
		if signal, ok := leaderSignals[name]; ok {
			all = append(all, s.pauseCase(name, signal))
			continue
		}
		if some := s.fleetCases(name, each); some != nil {
			all = append(all, some...)
			continue
		}
		if name == "sizing" {
			all = append(all, sizingCases(each)...)
			continue
		}
		some, err := bench.Cases([]string{name}, each)
		if err != nil {
			return nil, err
		}
		if name == "filters" {
			some[0] = s.spreading(some[0])
		}
		all = append(all, some...)
	}
	return all, nil
}

// fleetCases returns nil if the name is not that of a case with a fleet.
func (s *starter) fleetCases(name string, each time.Duration) []bench.Case {
	switch name {
	case "slow-leader", "slow-follower":
		return []bench.Case{s.slowDiskCase(name, name == "slow-leader")}
	case "failover":
		return []bench.Case{s.failoverCase()}
	case "fleet":
		return []bench.Case{s.busyCase()}
	case "quiet":
		return []bench.Case{s.quietCase(each)}
	case quietTLS:
		return []bench.Case{s.quietTLSCase(each)}
	case "powercut":
		return []bench.Case{s.powercutCase(name, cmp.Or(s.devices, quietDevices), each)}
	case "storm":
		return []bench.Case{s.stormCase(each)}
	case largePowercut:
		return s.largePowercutCases(each)
	case "tenants":
		return []bench.Case{s.tenantsCase(each)}
	case "workers":
		return []bench.Case{workersCase()}
	case "resubscribe", "resubscribe-common":
		return []bench.Case{s.resubscribeCase(name, each)}
	case "tags":
		return []bench.Case{tagsCase()}
	case "logins":
		return []bench.Case{s.loginsCase()}
	}
	return nil
}

// makeDirectory creates the directory of a run. It must not exist, because a successful run deletes it.
func makeDirectory(path string) (string, error) {
	if path == "" {
		return os.MkdirTemp("", "mqcluster-bench-")
	}
	if err := os.Mkdir(path, 0o700); err != nil {
		return "", fmt.Errorf("-dir must name a directory that does not exist yet: %w", err)
	}
	return filepath.Abs(path)
}

func run(ctx context.Context) (err error) {
	o, err := parse()
	if err != nil {
		return err
	}
	dir, err := makeDirectory(o.directory)
	if err != nil {
		return err
	}
	s := newStarter(o, dir)
	if s.pki, err = newPKI(dir); err != nil {
		return err
	}
	if err := raiseFiles(); err != nil {
		return err
	}
	defer func() {
		switch err = errors.Join(err, s.close()); {
		case err != nil:
			err = fmt.Errorf("%w\n(the logs are in %s)", err, dir)
		case o.keep:
			fmt.Fprintln(os.Stderr, "the logs are in", dir)
		default:
			err = os.RemoveAll(dir)
		}
	}()
	if s.aims {
		return s.checkAims(ctx)
	}
	if s.docs != "" {
		return s.document(ctx)
	}
	result, err := s.compare(ctx, o.suite, o.targets, cmp.Or(o.rounds, 3), cmp.Or(o.each, 3*time.Second))
	fmt.Print(result.Markdown())
	return errors.Join(err, result.Check(o.bounds))
}
