package ops

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"slices"
	"strings"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"github.com/mqcluster/mqcluster/alarm"
	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/cluster"
	"github.com/mqcluster/mqcluster/cluster/consensus"
	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/internal/datadir"
	"github.com/mqcluster/mqcluster/ops/selfcheck"
	mtls "github.com/mqcluster/mqcluster/tls"
)

// Checkup reports this node's file descriptors, history files, clock offsets, listener certificates and
// password hashing time, and the advice for the cluster.
func (op *Operator) Checkup(ctx context.Context) (api.Checkup, error) {
	out := api.Checkup{Now: time.Now(), Listeners: []api.ListenerCheckup{}}
	var limit unix.Rlimit
	if unix.Getrlimit(unix.RLIMIT_NOFILE, &limit) == nil {
		out.FilesLimit = limit.Cur
	}
	if open, err := os.ReadDir("/proc/self/fd"); err == nil {
		out.FilesOpen = uint64(len(open))
	}
	out.FilesWanted = op.Node.FilesWanted()
	out.History = op.History.Status()
	out.Clocks = op.measureClockOffsets(ctx)
	workers := 0
	for _, member := range op.statusRPC.CallAllWithin(ctx, time.Second, cluster.None{}) {
		// A node that is down is assumed to be like this one.
		workers += cmp.Or(member.Out.HashWorkers, op.Auth.HashWorkers())
	}
	out.SlowHashes, out.HashingTime = op.Auth.EstimateHashing()
	out.HashingTime /= time.Duration(max(workers, 1))
	for _, l := range op.Node.Listeners() {
		out.Listeners = append(out.Listeners, l.checkup())
	}
	out.Advice = op.advice(ctx)
	return out, nil
}

// advice lists the precautions that the cluster lacks.
func (op *Operator) advice(ctx context.Context) (all []api.Advice) {
	add := func(check, found, remedy string) {
		all = append(all, api.Advice{Check: check, Found: found, Remedy: remedy})
	}
	if len(op.backups.Jobs()) == 0 {
		add("backup", "no backup schedule is configured", "set backup.directory and backup.recipient to create one")
	}
	if !includesCAKey(op.Store.Settings()) {
		add("backup", "scheduled backups do not include the CA key: a restore would lock out devices and lose connector secrets",
			"run mqcluster setting set backup.ca_key on; anyone who can decrypt a backup can then issue certificates")
	}
	if s, _ := op.Authority.CAStatus(ctx); s.Stage != api.CASettled { // It never fails.
		add("ca", fmt.Sprintf("a CA rotation is in stage %s, and %d client certificates were issued by the old CA", s.Stage, len(s.OldClients)),
			"renew those certificates, then run mqcluster ca retire; see mqcluster ca status")
	}
	members := op.Store.Members()
	var zoneless []string
	for _, m := range members {
		if m.Zone == "" {
			zoneless = append(zoneless, m.Node)
		}
	}
	if len(zoneless) > 0 && len(zoneless) < len(members) {
		add("zones", "these nodes have no zone, so they may all be in one room: "+strings.Join(zoneless, ", "), "set node.zone on them")
	}
	for _, role := range op.unusedWatchedRoles() {
		add("alarm", fmt.Sprintf("the role %q is watched, but no user or device has it", role),
			"correct alarms.offline_roles or alarms.offline_thresholds with mqcluster setting set")
	}
	return append(all, adviseOnLeftovers(op.Store)...)
}

// includesCAKey reports whether backup.ca_key is on, explicitly or by the default that init and restore record.
func includesCAKey(settings map[string]string) bool {
	return cmp.Or(settings[fsm.SettingBackupCAKey], settings[fsm.SettingBackupCAKey+fsm.DefaultSuffix]) == "on"
}

// unusedWatchedRoles returns the watched roles that no user has, and that no device has had through a JWT.
func (op *Operator) unusedWatchedRoles() (unused []string) {
	for _, w := range op.Store.Limits().WatchedRoles() {
		unused = append(unused, w.Role)
	}
	remove := func(used []string) {
		unused = slices.DeleteFunc(unused, func(role string) bool { return slices.Contains(used, role) })
	}
	remove([]string{fsm.AnyRole})
	policy := op.Store.Policy()
	roles := policy.Roles()
	for u := range policy.EachUser {
		remove(roles.Of(u))
	}
	// After an error, the roles that are left are reported.
	_ = op.Store.EachDevice(func(d fsm.Device) bool { remove(d.TokenRoles); return len(unused) > 0 })
	return unused
}

func (op *Operator) measureClockOffsets(ctx context.Context) []api.PeerClock {
	peers := op.Cluster.OtherNodes()
	out := make([]api.PeerClock, len(peers))
	var wg sync.WaitGroup
	for i, peer := range peers {
		wg.Go(func() { out[i] = op.measureClockOffset(ctx, peer) })
	}
	wg.Wait()
	return out
}

// measureClockOffset measures how far a peer's wall clock is ahead of ours, to within half a round trip.
func (op *Operator) measureClockOffset(ctx context.Context, peer string) api.PeerClock {
	c := api.PeerClock{Node: peer}
	// The first call may have to dial, so only the second one is timed.
	_, err := op.fetchStatus(ctx, peer)
	start := time.Now()
	var s nodeStatus
	if err == nil {
		s, err = op.fetchStatus(ctx, peer)
	}
	if err != nil {
		c.Error = err.Error()
		return c
	}
	c.Uncertain = time.Since(start) / 2
	c.Ahead = time.UnixMicro(s.Now).Sub(start.Add(c.Uncertain))
	return c
}

// checkup reloads the listener's TLS files, and returns any error with its certificate's names and expiry.
func (l Listener) checkup() api.ListenerCheckup {
	out := api.ListenerCheckup{Name: l.Name, Address: l.Address}
	if err := l.Reload(); err != nil {
		out.Problem = err.Error()
	}
	s := mtls.Summarize(l.Leaf())
	out.Names, out.NotAfter = append(s.DNSNames, s.Addresses...), s.NotAfter
	return out
}

func (op *Operator) openSelfCheck() {
	op.Checker = selfcheck.Open(selfcheck.Deps{
		Cluster: op.Cluster, State: op.Store, Log: op.Consensus, StoreID: op.StoreID, Servers: op.Consensus.Servers, HashStates: op.verify.HashStates,
		Interval: func() time.Duration { return op.Config().Storage.VerifyInterval },
		File:     datadir.Dir(op.Config().DataDir).SelfCheck(), Rebuild: op.Node.Rebuild, Logger: op.Logger,
	})
}

// Verify compares the replicated state of all nodes, and reports the outcome to this node's self-check.
func (op *Operator) Verify(ctx context.Context) (api.Verification, error) {
	v, err := op.verify.Verify(ctx)
	if err == nil {
		op.Checker.ReportVerification(len(v.Differences) > 0)
	}
	for i := range v.Nodes {
		v.Nodes[i].Error = op.whyNotVerified(ctx, v.Nodes[i].Node, v.Nodes[i].Error)
	}
	return v, err
}

// whyNotVerified corrects the error of a node that seems down, but has stopped to preserve lost entries.
func (op *Operator) whyNotVerified(ctx context.Context, node, reason string) string {
	if reason == "" {
		return ""
	}
	if s, err := op.fetchStatus(ctx, node); err == nil && s.SelfCheck.LostEntries != nil {
		return (&consensus.LostEntries{First: s.SelfCheck.LostEntries.First, Last: s.SelfCheck.LostEntries.Last}).Error()
	}
	return reason
}

func (op *Operator) selfCheckStatus(st *consensus.Status) alarm.SelfCheck {
	s := alarm.SelfCheck{Disputed: op.Checker.Status().Disputed, Rebuild: op.Node.LastRebuild(), LogDamaged: st.LogDamage != nil}
	if st.LostEntries != nil {
		s.LostEntries = &api.IndexRange{First: st.LostEntries.First, Last: st.LostEntries.Last}
	}
	if st.SnapshotFailure != nil {
		s.SnapshotFailure = st.SnapshotFailure.Error()
	}
	return s
}

// VerifyHistory has every node check its history segment files for damage.
func (op *Operator) VerifyHistory(ctx context.Context) (api.HistoryVerification, error) {
	v, err := op.History.Verify(ctx)
	for i := range v.Nodes {
		v.Nodes[i].Error = op.whyNotVerified(ctx, v.Nodes[i].Node, v.Nodes[i].Error)
	}
	return v, err
}
