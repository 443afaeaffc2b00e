package bootstrap

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/cluster"
	"github.com/mqcluster/mqcluster/cluster/ca"
	"github.com/mqcluster/mqcluster/cluster/consensus"
	"github.com/mqcluster/mqcluster/config"
	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/internal/datadir"
)

// Survivor describes a node's data, so that an operator who has permanently lost the quorum can choose the
// node from which to recover the cluster.
type Survivor struct {
	ClusterID   string `json:"cluster_id"`
	ClusterName string `json:"cluster_name"`
	Node        string `json:"node"`
	// Voter is set if the node counted towards the quorum.
	Voter bool `json:"voter"`
	// CA is set if the node holds a CA key, which it needs to admit other nodes.
	CA bool `json:"ca_key"`
	consensus.Inspection
	// AppliedIndex is the last entry applied to the state on disk. The Raft log has the later ones.
	AppliedIndex uint64 `json:"applied_index"`
	// LastEntry is the cluster time of the last entry.
	LastEntry time.Time `json:"last_entry"`
	// Lost are the other members, which a recovery removes. Voters come first.
	Lost []consensus.Server `json:"lost"`
	// Alive are those of Lost that still respond.
	Alive []LiveMember `json:"alive,omitempty"`
	// Recovering is set if a recovery has begun on this node and has not finished.
	Recovering bool `json:"recovering,omitempty"`
	// Running is set if the running node supplied this information, which then lacks the times and its vote.
	Running bool `json:"running,omitempty"`
	// Ticket authorises the recovery of this data directory while its Raft log stays at this Position.
	Ticket string `json:"ticket"`
	// Damage says what is wrong with the Raft log. A recovery loses the entries after LastIndex.
	Damage string `json:"damage,omitempty"`
	// LostPayloads are the queued messages that a recovery deletes, because their payloads were only in the damaged log.
	LostPayloads fsm.LostPayloads `json:"lost_payloads,omitzero"`
	// IdentityDamage says what is wrong with node.json or the certificate, in a single-node cluster.
	IdentityDamage string `json:"identity_damage,omitempty"`
	// Discard is set if the recovery deletes the end of the Raft log; see PlanDiscard.
	Discard *Discard `json:"discard,omitempty"`

	stateOnly bool // the Raft log is unusable
}

// IsSoleMember reports whether the node is undamaged and the only member of its cluster, so it needs no recovery.
func (s *Survivor) IsSoleMember() bool { return len(s.Lost) == 0 && !s.isDamaged() && s.Discard == nil }

func (s *Survivor) isDamaged() bool { return s.Damage != "" || s.IdentityDamage != "" }

// Position returns "term.index" of the last Raft entry. The survivor with the highest has the most data.
func (s *Survivor) Position() string { return fmt.Sprintf("%d.%d", s.LastTerm, s.LastIndex) }

// InspectSurvivor describes this node, running or stopped, and probes the other members. It changes nothing.
func InspectSurvivor(ctx context.Context, cfg config.Config) (*Survivor, error) {
	dir := datadir.Dir(cfg.DataDir)
	if !dir.Initialised() && dir.CheckUnused() == nil {
		return nil, fmt.Errorf("the data directory %s contains no node: specify the data directory of a surviving node", dir)
	}
	unlock, err := dir.Lock()
	var s *Survivor
	switch {
	case err == nil:
		defer func() { _ = unlock() }()
		s, _, err = inspectStopped(ctx, dir)
	case errors.Is(err, datadir.ErrInUse):
		s, err = inspectRunning(ctx, dir, cfg, err)
	}
	if err == nil {
		s.Alive = findLiveMembers(ctx, dir, cfg, s)
	}
	return s, err
}

// inspectStopped builds a Survivor from the files in dir, which the caller has locked.
func inspectStopped(ctx context.Context, dir datadir.Dir) (*Survivor, datadir.Record, error) {
	state, err := fsm.Inspect(ctx, dir.State())
	if err != nil {
		return nil, datadir.Record{}, err
	}
	m, identityDamage, err := inspectIdentity(dir, state)
	if err != nil {
		return nil, m, err
	}
	s := &Survivor{ClusterID: m.ClusterID, ClusterName: m.ClusterName, Node: m.Node, AppliedIndex: state.Applied, Recovering: m.Recovering}
	s.IdentityDamage = identityDamage
	if err := s.inspectLog(dir, state); err != nil {
		return nil, m, err
	}
	s.LastEntry = time.UnixMilli(max(s.Stamp, state.Stamp))
	s.fillDerived(dir, m)
	return s, m, nil
}

// inspectRunning builds a Survivor from the admin API, because a node in a container cannot be stopped for
// inspection. It returns inUse if the process that holds the directory does not respond.
func inspectRunning(ctx context.Context, dir datadir.Dir, cfg config.Config, inUse error) (*Survivor, error) {
	m, err := dir.ReadRecord()
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, cluster.Timeout)
	defer cancel()
	st, err := api.NewClient(cfg.Admin.Socket).Status(ctx)
	if err != nil || st.Node != m.Node || st.LastTerm == 0 {
		return nil, inUse
	}
	s := &Survivor{ClusterID: m.ClusterID, ClusterName: m.ClusterName, Node: m.Node, AppliedIndex: st.AppliedIndex, Running: true}
	s.Term, s.LastTerm, s.LastIndex = st.Term, st.LastTerm, st.LastIndex
	for _, member := range st.Members {
		server := consensus.Server{Node: member.Node, Address: member.Address, Voter: member.Votes()}
		if member.Node == m.Node {
			server.Store = m.Store
			if lost := member.LostEntries; lost != nil {
				s.LostEntries = &consensus.LostEntries{First: lost.First, Last: lost.Last}
			}
		}
		s.Servers = append(s.Servers, server)
	}
	s.fillDerived(dir, m)
	return s, nil
}

// fillDerived sets Ticket, CA, Voter and Lost from the Raft configuration and the node's files.
func (s *Survivor) fillDerived(dir datadir.Dir, m datadir.Record) {
	s.Ticket = ticketPrefix(m) + s.Position()
	for _, slot := range []string{dir.CA(), dir.NextCA()} {
		if _, err := os.Stat(slot); err == nil {
			s.CA = true
		}
	}
	for _, server := range s.Servers {
		if server.Node == m.Node && server.Store == m.Store {
			s.Voter = server.Voter
			continue
		}
		s.Lost = append(s.Lost, server)
	}
	slices.SortFunc(s.Lost, func(a, b consensus.Server) int {
		if a.Voter != b.Voter {
			if a.Voter {
				return -1
			}
			return 1
		}
		return strings.Compare(a.Node, b.Node)
	})
}

// recoverTimeout limits the time to apply the rest of the Raft log and to remove the other members.
const recoverTimeout = 10 * time.Minute

// Recover makes a stopped node the only member of its cluster, after the quorum was permanently lost. It
// keeps the node's Raft log and state. It removes the other members, revokes their certificates and
// disconnects their sessions. A new generation ID keeps them out if they return. After a failure it can be
// run again. Writes that the lost nodes acknowledged after the end of this node's Raft log are lost.
//
// Unless index is 0, it first copies the data directory and then deletes the Raft log entries from index on.
func Recover(ctx context.Context, cfg config.Config, index uint64, log *slog.Logger) (*Survivor, error) {
	dir := datadir.Dir(cfg.DataDir)
	if !dir.Initialised() && dir.CheckUnused() == nil {
		return nil, fmt.Errorf("the data directory %s contains no node: specify the data directory of a surviving node", dir)
	}
	unlock, err := dir.Lock()
	if err != nil {
		return nil, err
	}
	defer func() { _ = unlock() }()
	s, m, err := inspectStopped(ctx, dir)
	if err != nil {
		return nil, err
	}
	if cfg.Node.ID != m.Node {
		return nil, fmt.Errorf("the data directory %s belongs to node %s, not to node %s: correct node.id or data_dir", dir, m.Node, cfg.Node.ID)
	}
	if index != 0 {
		if err := s.PlanDiscard(cfg, index); err != nil {
			return nil, err
		}
		if err := dir.KeepCopyBefore(index); err != nil {
			return nil, fmt.Errorf("copy the data directory, so nothing was discarded: %w", err)
		}
	}
	if !m.Recovering && s.IsSoleMember() {
		return nil, fmt.Errorf("node %s is already the only member of its cluster: start it with mqcluster run", m.Node)
	}
	if !m.Recovering {
		// The generation changes first, so that the old members never accept this node once it diverges.
		m.Recoveries = append(m.Recoveries, datadir.Recovery{From: m.Generation, Node: m.Node, Store: m.Store})
		m.Generation, m.Recovering, m.Peers, m.Forming = newGeneration(), true, nil, nil
		m.Witness = false // The only node must serve clients.
		if err := dir.WriteRecord(m); err != nil {
			return nil, err
		}
	}
	if err := reissueIdentity(cfg, m); err != nil {
		return nil, err
	}
	if s.stateOnly {
		err = replaceLog(ctx, cfg, m, log)
	} else {
		err = consensus.Recover(ConsensusConfig(cfg, m, ""), index)
	}
	if err != nil {
		return nil, fmt.Errorf("rewrite the Raft configuration of node %s: %w", m.Node, err)
	}
	ctx, cancel := context.WithTimeout(ctx, recoverTimeout)
	defer cancel()
	err = runOffline(ctx, cfg, m, log, func(ctx context.Context, c *consensus.Consensus, store *fsm.Store) error {
		return removeOtherMembers(ctx, cfg, m, c, store)
	})
	if bug, ok := errors.AsType[*fsm.PanicError](err); ok {
		return nil, bug
	}
	if err != nil {
		return nil, fmt.Errorf("remove the lost members: %w; run mqcluster recover again", err)
	}
	if err := dir.CancelRebuild(); err != nil { // this node's data is the cluster's now
		return nil, err
	}
	m.Recovering = false
	return s, dir.WriteRecord(m)
}

// removeOtherMembers removes every other member from the replicated state, and revokes its certificates.
func removeOtherMembers(ctx context.Context, cfg config.Config, m datadir.Record, c *consensus.Consensus, store *fsm.Store) error {
	self := &logpb.MemberPut{Node: m.Node, Store: m.Store, Address: cfg.Mesh.Advertise, Voter: true}
	// This command returns only after all earlier entries have been applied.
	if err := proposeEach(ctx, c, []*logpb.Item{{Kind: &logpb.Item_MemberPut{MemberPut: self}}}); err != nil {
		return err
	}
	items := []*logpb.Item{{Kind: &logpb.Item_Progress{Progress: &logpb.Progress{Recovered: true}}}}
	for _, cert := range store.Certs() {
		if cert.Kind == ca.KindNode && cert.Subject != m.Node && !cert.Revoked {
			items = append(items, ca.RevokeCommand(cert))
		}
	}
	for _, other := range store.Members() {
		if other.Node != m.Node {
			items = append(items, &logpb.Item{Kind: &logpb.Item_MemberRemove{MemberRemove: &logpb.MemberRemove{Node: other.Node, Store: other.Store}}})
		}
	}
	// The notice comes last, because the removals may be what lets the cluster reach fsm.MinLevel.
	return proposeEach(ctx, c, append(items, recoveredCommand(m.Node, time.Now())))
}

// A recovery ticket is an operator's decision to recover, in a form that can stay in a pod's definition:
// NODE/DISK/POSITION. DISK changes with a recovery or a new volume, and POSITION as soon as the cluster has a
// leader again, so a forgotten ticket never causes a second recovery.

// ticketPrefix returns the part of a recovery ticket that can be checked without opening the Raft log.
func ticketPrefix(m datadir.Record) string {
	disk := sha256.Sum256([]byte(m.Store + " " + m.Generation))
	return fmt.Sprintf("%s/%x/", m.Node, disk[:4])
}

// CheckTicket returns the local node's Survivor if the recovery ticket matches its data directory and Raft
// log, and the quorum is lost or force is set. Otherwise skip says why the node must not be recovered.
func CheckTicket(ctx context.Context, cfg config.Config, ticket string, force bool) (s *Survivor, skip string, err error) {
	dir := datadir.Dir(cfg.DataDir)
	ticket = strings.TrimSpace(ticket)
	switch {
	case ticket == "":
		return nil, "no recovery ticket is set", nil
	case !regexp.MustCompile(`^[^/]+/[0-9a-f]{8}/\d+\.\d+$`).MatchString(ticket):
		return nil, fmt.Sprintf("%q is not a recovery ticket: copy the whole ticket from the output of mqcluster recover --inspect", ticket), nil
	case !dir.Initialised():
		return nil, fmt.Sprintf("the data directory %s contains no node", dir), nil
	}
	m, err := dir.ReadRecord()
	switch node, _, _ := strings.Cut(ticket, "/"); {
	case err != nil:
		return nil, "", err
	case node != m.Node:
		return nil, fmt.Sprintf("the ticket is for node %s, and this is node %s", node, m.Node), nil
	case !m.Recovering && !strings.HasPrefix(ticket, ticketPrefix(m)):
		return nil, "the ticket has already been used, or is for another data directory", nil
	}
	if s, err = InspectSurvivor(ctx, cfg); err != nil || m.Recovering {
		return s, "", err // an interrupted recovery can only be completed
	}
	if s.Ticket != ticket {
		return nil, fmt.Sprintf("the Raft log has changed since the ticket was issued and is now at position %s: if the quorum is still lost, inspect the survivors again", s.Position()), nil
	}
	if s.IsSoleMember() {
		return nil, fmt.Sprintf("node %s is already the only member of its cluster", m.Node), nil
	}
	if err := s.CheckQuorumLost(); err != nil && !force {
		return nil, err.Error(), nil
	}
	return s, "", nil
}
