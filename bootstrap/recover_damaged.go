package bootstrap

// This file handles recovery from a node with a damaged Raft log or identity, when no other has more data.

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"slices"

	"github.com/mqcluster/mqcluster/cluster"
	"github.com/mqcluster/mqcluster/cluster/ca"
	"github.com/mqcluster/mqcluster/cluster/consensus"
	"github.com/mqcluster/mqcluster/config"
	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/internal/datadir"
	mtls "github.com/mqcluster/mqcluster/tls"
)

// IsIdentityDamage reports whether an error from opening a node's certificate indicates damaged files.
func IsIdentityDamage(err error) bool {
	others := []error{mtls.ErrExpired, mtls.ErrNotYetValid, mtls.ErrExposedKey, fs.ErrPermission}
	return err != nil && !slices.ContainsFunc(others, func(other error) bool { return errors.Is(err, other) })
}

// inspectIdentity returns the node's record (node.json), and describes damage to it or the certificate. It
// checks only a sole member, which cannot rejoin a cluster, and derives its damaged record from the state.
func inspectIdentity(dir datadir.Dir, state fsm.Summary) (m datadir.Record, damage string, err error) {
	m, err = dir.ReadRecord()
	if len(state.Members) != 1 || errors.Is(err, fs.ErrPermission) {
		return m, "", err
	}
	if err != nil {
		self := state.Members[0]
		m = datadir.Record{
			ClusterID: state.Settings[cluster.SettingID], ClusterName: state.Settings[cluster.SettingName], Node: self.Node, Store: self.Store,
		}
		return m, "node.json is damaged or missing", nil
	}
	if _, err := mtls.OpenIdentity(dir.TLS(), m.ClusterID); IsIdentityDamage(err) {
		return m, "its certificate or key in " + dir.TLS() + " is damaged or missing", nil
	}
	return m, "", nil
}

// reissueIdentity replaces a damaged node certificate with one that it signs with the local CA key.
func reissueIdentity(cfg config.Config, m datadir.Record) error {
	dir := datadir.Dir(cfg.DataDir)
	if _, err := mtls.OpenIdentity(dir.TLS(), m.ClusterID); !IsIdentityDamage(err) {
		return nil
	}
	authority, err := ca.NewKeyring(dir, cfg.Passphrase).Get("")
	if err != nil {
		return fmt.Errorf("issue a new certificate for node %s: %w", m.Node, err)
	}
	if err := dir.MoveToQuarantineUnique(dir.TLS()); err != nil {
		return err
	}
	_, err = issueIdentity(dir, authority, cfg, authority.CertPEM())
	return err
}

// inspectLog fills in s from the Raft log. If that is unusable, it takes index and members from the state.
func (s *Survivor) inspectLog(dir datadir.Dir, state fsm.Summary) error {
	log, err := consensus.Inspect(dir.Raft())
	if err == nil && (log.LastIndex < state.Applied || log.FirstIndex > log.SnapshotIndex+1) {
		err = fmt.Errorf("%w (the files in %s do not reach from the snapshot to the state)", consensus.ErrDamaged, dir.Raft())
	}
	switch {
	case err == nil:
		if s.Inspection = log; log.CommittedIndex > log.LastIndex {
			s.Damage = fmt.Sprintf("the Raft log has lost the committed entries %d to %d", log.LastIndex+1, log.CommittedIndex)
		}
		return s.checkHasState(dir)
	case !errors.Is(err, consensus.ErrDamaged) && !errors.Is(err, consensus.ErrNoLog):
		return err
	case state.Applied == 0:
		return fmt.Errorf("node %s has no usable Raft log in %s (%w) and no state, so there is nothing to recover from: "+
			"choose another surviving node, or restore a backup", s.Node, dir.Raft(), err)
	}
	// The term stays 0, so that every survivor with a log has a higher position.
	s.Damage, s.stateOnly, s.LastIndex = err.Error(), true, state.Applied
	for _, m := range state.Members {
		s.Servers = append(s.Servers, consensus.Server{Node: m.Node, Store: m.Store, Address: m.Address, Voter: m.Voter})
	}
	if s.LostPayloads, err = fsm.InspectLostPayloads(dir.State(), consensus.LogReader(dir.Raft())); err != nil {
		return fmt.Errorf("look for queued messages whose payloads are lost: %w", err)
	}
	return nil
}

// checkHasState fails for a node that has a Raft log but no state, because it was awaiting a peer's snapshot.
func (s *Survivor) checkHasState(dir datadir.Dir) error {
	r, err := dir.ReadRebuild()
	if err == nil && r.Stage == datadir.CatchingUp && r.PeerSnapshot && r.Store == "" && s.AppliedIndex+1 < s.FirstIndex {
		return fmt.Errorf("node %s has no usable state, because %s: start it beside a node that has one, recover that node, or restore a backup", s.Node, r.Reason)
	}
	return err
}

// replaceLog moves an unusable Raft log to the quarantine directory, and creates a new one from the state.
func replaceLog(ctx context.Context, cfg config.Config, m datadir.Record, log *slog.Logger) (err error) {
	dir := datadir.Dir(cfg.DataDir)
	ctx, halt := context.WithCancelCause(ctx)
	defer halt(nil)
	store, err := fsm.Open(ctx, fsm.Config{Dir: dir.State(), Node: m.Node, DropLostPayloads: true}, fsm.Deps{
		Logger: log, Halt: halt, OpenLog: consensus.LogReader(dir.Raft()),
	})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, store.Close(), context.Cause(ctx)) }()
	if err := dir.MoveToQuarantineUnique(dir.Raft()); err != nil {
		return err
	}
	return createLogFromState(cfg, m, store)
}
