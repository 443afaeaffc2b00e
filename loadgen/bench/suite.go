package bench

import (
	"cmp"
	"context"
	"crypto/tls"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/mqcluster/mqcluster/loadgen"
)

// Case is a named benchmark configuration, which --suite selects by its name.
type Case struct {
	Name string
	loadgen.Config
	// Base names the baseline target for ratios. If no target has this name, the first is the baseline.
	Base string
	// MutualTLS connects with a client certificate. Targets that do not support this are skipped.
	MutualTLS bool
	// Fresh restarts the target before each run, if it has a Restart function.
	Fresh bool
	// MaxRounds, if not 0, limits the number of rounds of a slow case.
	MaxRounds int
	// Run, if set, is called instead of loadgen.Run.
	Run func(context.Context, Target, loadgen.Config) (loadgen.Report, error)
}

// persistentCase returns a strict case with persistent sessions, 64-byte payloads and at least QoS 1.
func persistentCase(name string, c loadgen.Config) Case {
	c.Size, c.Persistent, c.Strict = 64, true, true
	c.QoS = cmp.Or(c.QoS, 1)
	return Case{Name: name, Config: c}
}

// reconnectCase returns a case in which clients reconnect to their persistent sessions with TLS session
// resumption. They offer only X25519, as typical devices do.
func reconnectCase(name string, c loadgen.Config) Case {
	c.Scenario, c.Resume, c.Curves = loadgen.Connects, true, []tls.CurveID{tls.X25519}
	return persistentCase(name, c)
}

// Suite returns all predefined cases.
func Suite() []Case {
	return []Case{
		{Name: "S1", Config: loadgen.Config{Scenario: loadgen.FanIn, Clients: 50, Size: 16}},
		{Name: "S1L", Config: loadgen.Config{Scenario: loadgen.FanIn, Clients: 50, Size: 256}},
		{Name: "S2", Config: loadgen.Config{Scenario: loadgen.FanOut, Clients: 500, Size: 64}},
		{Name: "S3", Config: loadgen.Config{Scenario: loadgen.Pairs, Clients: 100, QoS: 1, Window: 100, Size: 64}},
		{Name: "S4", Config: loadgen.Config{Scenario: loadgen.Pairs, Clients: 100, QoS: 2, Window: 100, Size: 64}},
		{Name: "S8", Config: loadgen.Config{Scenario: loadgen.Rate, Clients: 100, QoS: 1, Rate: 5000, Size: 64}},
		{Name: "S8L", Config: loadgen.Config{Scenario: loadgen.Rate, Clients: 100, QoS: 1, Rate: 1000, Size: 64}},
		{Name: "rest", Run: measureIdleCPU},
		telemetryCase("O10", 10, false),
		telemetryCase("O100", 100, false),
		telemetryCase("O1k", 1000, false),
		telemetryCase("O5k", 5000, false),
		telemetryCase("O1kspread", 1000, true),
		telemetryCase("O5kspread", 5000, true),
		// Publishers that wait for each acknowledgement.
		{Name: "W1", Config: loadgen.Config{Scenario: loadgen.Pairs, Clients: 1, QoS: 1, Window: 1, Size: 64}},
		{Name: "W10", Config: loadgen.Config{Scenario: loadgen.Pairs, Clients: 10, QoS: 1, Window: 1, Size: 64}},
		persistentCase("R1", loadgen.Config{Scenario: loadgen.Pairs, Clients: 1, Window: 100}),
		persistentCase("R3", loadgen.Config{Scenario: loadgen.Pairs, Clients: 100, Window: 100}),
		persistentCase("R4", loadgen.Config{Scenario: loadgen.Pairs, Clients: 100, QoS: 2, Window: 100}),
		persistentCase("R8", loadgen.Config{Scenario: loadgen.Rate, Clients: 100, Rate: 5000}),
		persistentCase("R8L", loadgen.Config{Scenario: loadgen.Rate, Clients: 100, Rate: 10, Count: 2}),
		persistentCase("R10k", loadgen.Config{Scenario: loadgen.Broadcast, Clients: 10_000, Count: 30}),
		persistentCase("replay", loadgen.Config{Scenario: loadgen.Offline, Clients: 100, Count: 5000}),
		reconnectCase("connect", loadgen.Config{Clients: 5000, Count: 10_000, Window: 64}),
		// Older devices: a TLS 1.2 session resumes without a key exchange.
		reconnectCase("connect12", loadgen.Config{Clients: 5000, Count: 10_000, Window: 64, MaxTLS: tls.VersionTLS12}),
		// All clients reconnect at once, as after a restart of the load balancer.
		reconnectCase("storm", loadgen.Config{Clients: 5000, Count: 5000, Window: 5000}),
		{Name: "handshake", Base: "null", MutualTLS: true,
			Config: loadgen.Config{Scenario: loadgen.Connects, Count: 2000, Window: 16, HandshakeOnly: true, Curves: []tls.CurveID{tls.X25519}}},
		{Name: "plain", Base: "null", Config: loadgen.Config{Scenario: loadgen.Connects, Count: 2000, Window: 16}},
		{Name: "idle", Fresh: true, MaxRounds: 1, Config: loadgen.Config{Scenario: loadgen.Idle, Clients: 8000, Window: 64}},
		{Name: "idleTLS", MutualTLS: true, Fresh: true, MaxRounds: 1,
			Config: loadgen.Config{Scenario: loadgen.Idle, Clients: 8000, Window: 64, Curves: []tls.CurveID{tls.X25519}}},
		// Distinct filters on one node, and how long they take to reach the other nodes.
		{Name: "filters", Fresh: true, Config: loadgen.Config{Scenario: loadgen.Filters, Clients: 100, Count: 100_000}},
		{Name: "subscriptions", Fresh: true, MaxRounds: 1, Config: loadgen.Config{Scenario: loadgen.Filters, Clients: 1000, Count: 1_000_000, Wait: 20 * time.Second}},
		wildcardCostCase("wildcost", loadgen.Config{}),
		wildcardCostCase("wildcost1", loadgen.Config{QoS: 1}),
		scalingCase("growth", loadgen.Config{}),
		scalingCase("growth1", loadgen.Config{QoS: 1}),
		{Name: "shared", Config: loadgen.Config{Scenario: loadgen.Shared, Clients: 50, Members: 10, QoS: 1, Version: 5, Size: 64}},
		{Name: "wildcards", Config: loadgen.Config{Scenario: loadgen.Wildcards, Clients: 50, QoS: 0, Size: 64}},
		{Name: "offline", Config: loadgen.Config{Scenario: loadgen.Offline, Clients: 10, Count: 2000, QoS: 1, Size: 64}},
		{Name: "retained", Config: loadgen.Config{Scenario: loadgen.Retained, Clients: 10, Count: 2000, QoS: 1, Size: 64}},
	}
}

// CasesByName looks up predefined cases. Without names, it returns a single case that runs custom.
func CasesByName(names []string, custom loadgen.Config) ([]Case, error) {
	if len(names) == 0 {
		return []Case{{Name: cmp.Or(custom.Scenario, loadgen.Pairs), Config: custom}}, nil
	}
	var cases []Case
	for _, name := range names {
		suite := Suite()
		i := slices.IndexFunc(suite, func(k Case) bool { return k.Name == name })
		if i < 0 {
			return nil, fmt.Errorf("unknown case %q: choose from %s", name, CaseNames())
		}
		cases = append(cases, suite[i])
	}
	return cases, nil
}

// CaseNames returns the names of the predefined cases, separated by commas.
func CaseNames() string {
	var names []string
	for _, k := range Suite() {
		names = append(names, k.Name)
	}
	return strings.Join(names, ", ")
}

// Cases looks up predefined cases by name, and sets the duration of those that have no message count.
func Cases(names []string, duration time.Duration) ([]Case, error) {
	cases, err := CasesByName(names, loadgen.Config{})
	for i := range cases {
		if cases[i].Count == 0 {
			cases[i].Duration = duration
		}
	}
	return cases, err
}
