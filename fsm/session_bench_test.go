//go:build unix

package fsm

import (
	"fmt"
	"slices"
	"syscall"
	"testing"
	"time"

	"github.com/hashicorp/raft"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/mqtt/session"
	"github.com/mqcluster/mqcluster/test/support/require"
)

// processCPU returns the CPU time used so far. Unlike elapsed time, it includes the garbage collector, and depends
// little on what else the machine runs.
func processCPU(b *testing.B) time.Duration {
	var u syscall.Rusage
	require.NoError(b, syscall.Getrusage(syscall.RUSAGE_SELF, &u))
	return time.Duration(u.Utime.Nano() + u.Stime.Nano())
}

// BenchmarkFleet is the CPU in apply of one device with a persistent session, a will and a subscription of its own:
// its first connect, its subscribe, the death of its node, and its return. Entries have 20 commands. The memtable is
// flushed between the phases, as it is in a real outage.
func BenchmarkFleet(b *testing.B) {
	const devices, perEntry = 15_000, 20
	spent := map[string]time.Duration{}
	for b.Loop() {
		r := newTape(b)
		r.store.deps.Observe = func([]Event) {}
		measure := func(phase string, logs ...*raft.Log) {
			start := processCPU(b)
			for _, l := range logs {
				r.store.Apply(l)
			}
			for due, ok := r.store.Due(); ok && due <= r.stamp; due, ok = r.store.Due() {
				r.store.Apply(r.entry(&logpb.Entry{Command: &logpb.Entry_Tick{Tick: &logpb.Tick{}}}))
			}
			spent[phase] += processCPU(b) - start
			require.NoError(b, r.store.gen.Load().db.Flush())
		}
		entries := func(command func(client string) *logpb.Item) (logs []*raft.Log) {
			items := make([]*logpb.Item, devices)
			for i := range items {
				items[i] = command(fmt.Sprintf("device-%05d", i*7919%devices)) // Devices come in no order.
			}
			for some := range slices.Chunk(items, perEntry) {
				logs = append(logs, r.entry(r.pack("b", some...)))
			}
			return logs
		}
		claim := func(client string) *logpb.Item {
			return &logpb.Item{Kind: &logpb.Item_Claim{Claim: &logpb.Claim{
				Client: client, Expiry: session.Never, Protocol: 4, Address: "192.0.2.1:50000",
				Will: &logpb.Will{Topic: "state/" + client, Payload: []byte("offline"), Qos: 1},
			}}}
		}
		measure("connect", entries(claim)...)
		measure("subscribe", entries(func(client string) *logpb.Item {
			return &logpb.Item{Kind: &logpb.Item_Subscribe{Subscribe: &logpb.Subscribe{
				Client: client, Epoch: uint64(r.store.Holder(client).Epoch),
				Subscriptions: []*logpb.Subscription{{Filter: "command/" + client, Qos: 1}},
			}}}
		})...)
		down := &logpb.NodeDown{Node: "b", Incarnation: r.inc["b"]}
		measure("down", r.entry(&logpb.Entry{Command: &logpb.Entry_NodeDown{NodeDown: down}}))
		r.up("b")
		measure("return", entries(claim)...)
		if got := r.store.Counts(); got.Connected != devices || got.Subscriptions != devices {
			b.Fatalf("the store has %+v", got)
		}
		require.NoError(b, r.store.Close())
	}
	for phase, d := range spent {
		b.ReportMetric(float64(d.Microseconds())/float64(b.N*devices), "µs/"+phase)
	}
}
