package fsm

import (
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/internal/fault"
)

// Level is the highest feature level that this binary supports.
const Level = LevelV070

// MinLevel is the feature level that all code outside this package assumes, and MinRelease is the release that added
// it. A rolling upgrade starts from that release.
const (
	MinLevel   = levelV060
	MinRelease = "0.6.0"
)

// A feature level names the commands and behaviour that a cluster may use once every member supports them. The levels
// below MinLevel remain only where they change how a stored log is applied, and each comment says how.
const (
	levelParkedWills = 3 // After a takeover, the will waits for the previous connection's disconnect record.
	levelLeft        = 5 // A session records the Raft index of its disconnect.
	levelIdentity    = 7 // The state has the reached level, the audit log and the versions of the ACLs.
	// From levelHandover, takeovers are ordered, a share group that is entirely offline keeps its messages for the first
	// member that returns, a QoS 2 message is also identified by topic and payload, and a Tick has the wall time offset.
	levelHandover  = 9
	levelSelfCheck = 12 // The state has a digest of the applied commands.
	levelOrder     = 14 // The permission for a will may come from a rule that begins with $+.
	levelQueues    = 15 // Each connector has counters and its own queue filters.
	levelHistory   = 17 // Apply records histories, device records and receipts.
	// From levelV040, share groups are work queues, a failed node's sessions are disconnected in steps, delayed messages
	// are released, and audit records store error codes instead of sentences.
	levelV040 = 20
	// From levelV050, share groups count failed attempts, delayed wills are revised, and tenants have their own audit
	// limits, Sparkplug prefixes and records of removed users.
	levelV050 = 21
	// From levelV060, logins are recorded, an arrival cancels a delayed will, equal answers of an HTTP backend are stored
	// once, and the state refers to large payloads in the Raft log.
	levelV060 = 22
	// LevelV070 is the level of release 0.7.0.
	LevelV070 = 23
)

// LevelOf returns the feature level that the cluster must have reached before a command may be proposed. A command or
// field that a node of MinRelease does not know needs a case here, or that node would halt or diverge.
//
// Changes of the membership need no level, so that a cluster below MinLevel can remove or replace a member that holds it
// back. Neither does the empty command with which a backup checks that its node is up to date.
func LevelOf(item *logpb.Item) uint32 {
	switch k := item.Kind.(type) {
	case *logpb.Item_MemberPut, *logpb.Item_MemberRemove, *logpb.Item_TokenSpend:
		return 0
	case *logpb.Item_TokenPut:
		if k.TokenPut.GetEnrolment() == nil {
			return 0
		}
	case *logpb.Item_CertPut:
		if kind := k.CertPut.GetKind(); kind == CertKindNode || kind == CertKindListener {
			return 0
		}
	case *logpb.Item_DelayedPublish:
		return LevelV070
	case *logpb.Item_HistoryGap:
		if k.HistoryGap.GetSkipped() != 0 {
			return LevelV070
		}
	case *logpb.Item_SettingPut:
		if needsLevelV070(k.SettingPut) || k.SettingPut.GetKey() == settingSessionLimit {
			return LevelV070
		}
	case *logpb.Item_ConnectorNote:
		namesPublisher := func(r *logpb.Rejection) bool { return r.GetRefused().GetPublisher() != "" }
		if slices.ContainsFunc(k.ConnectorNote.GetSettlement().GetRejected(), namesPublisher) {
			return LevelV070
		}
	case *logpb.Item_SessionsEnd, *logpb.Item_RetainedDelete:
		return LevelV070
	case *logpb.Item_Progress:
		if proto.Size(k.Progress) == 0 {
			return 0
		}
	case *logpb.Item_Claim:
		if k.Claim.GetReader() != nil {
			return LevelV070
		}
	case *logpb.Item_Outbound:
		if slices.ContainsFunc(k.Outbound.GetMarks(), refersToSent) {
			return LevelV070
		}
	case *logpb.Item_Subscribe:
		if k.Subscribe.GetReader() != nil {
			return LevelV070
		}
	}
	return MinLevel
}

// raiseReachedLevel stores the feature level that all members support, if it is the highest so far, and
// starts the connector counters and device records that the new level enables.
func (a *applier) raiseReachedLevel() {
	if a.level <= a.reached || a.level < levelIdentity {
		return
	}
	before := a.reached
	a.setReachedLevel(a.level)
	a.set([]byte(metaLevel), uint64Value(uint64(a.level)))
	for _, name := range sortedKeys(a.visible.connectors) {
		a.connectors.ensureLedger(name)
	}
	if before < levelHistory && a.level >= levelHistory {
		a.startDeviceTimeline()
	}
	if a.level >= levelV050 {
		a.resetGroups()
	}
}

func (st *state) setReachedLevel(level uint32) {
	st.reached = level
	st.updateVisible(func(t *visibleState) { t.reached = level })
}

// Reached returns the highest feature level that all members ever supported at the same time, or 0 below
// levelIdentity. Commands of that level may be proposed, because CheckNodeLevel keeps older nodes out.
// It does not block.
func (s *Store) Reached() uint32 { return s.visible.Load().reached }

// CheckNodeLevel returns an error if a node of this feature level must not join, lead or serve clients. It would
// halt at commands that it does not know, or silently ignore rules that it does not know. It does not block.
func (s *Store) CheckNodeLevel(level uint32) error {
	if reached := s.Reached(); level < reached {
		return fault.Errorf(fault.Conflict, "the node's version is too old for this cluster, which has reached feature level %d: "+
			"install the version of the other nodes", reached)
	}
	return nil
}
