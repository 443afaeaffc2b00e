package consensus

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"github.com/hashicorp/raft"
	raftboltdb "github.com/hashicorp/raft-boltdb/v2"
	"google.golang.org/protobuf/proto"

	"github.com/mqcluster/mqcluster/cluster/raftlog"
	"github.com/mqcluster/mqcluster/cluster/snapshot"
	"github.com/mqcluster/mqcluster/fsm/logpb"
)

// ErrNoLog means that the directory holds no Raft log.
var ErrNoLog = errors.New("there is no Raft log in the data directory")

// Inspection summarises the Raft log, the vote and the snapshot of a stopped node.
type Inspection struct {
	// Term is raft's current term, VoteTerm and VotedFor its last vote.
	Term     uint64 `json:"term"`
	VoteTerm uint64 `json:"vote_term"`
	VotedFor string `json:"voted_for,omitempty"`
	// LastIndex and LastTerm are those of the last entry, or of the snapshot if no entry follows it. Of two
	// survivors, the one with the greater (LastTerm, LastIndex) has every committed entry that the other has.
	FirstIndex    uint64 `json:"first_index"`
	LastIndex     uint64 `json:"last_index"`
	LastTerm      uint64 `json:"last_term"`
	SnapshotIndex uint64 `json:"snapshot_index"`
	// CommittedIndex is the last entry that the node recorded as committed. If it is above LastIndex,
	// the log has lost its end.
	CommittedIndex uint64 `json:"committed_index,omitempty"`
	// Stamp is the latest timestamp among the entries after the snapshot, in ms of cluster time, or 0.
	Stamp int64 `json:"stamp"`
	// Written is when raft.db or a journal was last modified.
	Written time.Time `json:"written"`
	// Servers are the members in the newest Raft configuration.
	Servers []Server `json:"servers"`
	// LostEntries is set if the node has stopped because the others lack these entries.
	LostEntries *LostEntries `json:"lost_entries,omitempty"`

	hasEntries bool
}

// Inspect summarises the Raft log in dir without changing it. The node must not be running.
func Inspect(dir string) (Inspection, error) {
	path := filepath.Join(dir, "raft.db")
	info, err := os.Stat(path)
	if errors.Is(err, os.ErrNotExist) {
		return Inspection{}, ErrNoLog
	}
	if err != nil {
		return Inspection{}, fmt.Errorf("read the Raft log: %w", err)
	}
	db, err := raftlog.OpenReadOnly(dir, snapshotIndexIn(dir))
	if err != nil {
		return Inspection{}, err
	}
	in, err := inspectDir(db, dir)
	in.Written = info.ModTime()
	for n := range 2 {
		if info, err := os.Stat(raftlog.JournalPath(dir, n)); err == nil && info.ModTime().After(in.Written) {
			in.Written = info.ModTime()
		}
	}
	return in, errors.Join(err, db.Close())
}

// ReadCommands calls f with the index and data of each command of the Raft log in dir, from the given index on. The node must not be running.
func ReadCommands(dir string, from uint64, f func(index uint64, data []byte)) (err error) {
	db, err := raftlog.OpenReadOnly(dir, snapshotIndexIn(dir))
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, db.Close()) }()
	last, err := db.LastIndex()
	for i := from; i <= last && err == nil; i++ {
		var l raft.Log
		if err = db.GetLog(i, &l); err == nil && l.Type == raft.LogCommand {
			f(l.Index, l.Data)
		}
	}
	return err
}

// inspectDir calls inspect with the newest snapshot that is in dir or recorded in db.
func inspectDir(db raftlog.LogStore, dir string) (Inspection, error) {
	recorded := new(raft.SnapshotMeta)
	if err := readRecord(db, keySnapshot, recorded); err != nil {
		return Inspection{}, err
	}
	newest, err := snapshot.Newest(dir)
	if err != nil && !snapshot.IsUnreadableUpTo(err, recorded.Index) {
		return Inspection{}, wrapSnapshotDamage(err)
	}
	if newest == nil || newest.Index < recorded.Index {
		newest = recorded
	}
	return inspect(db, newest)
}

// inspect summarises the Raft log in db, which continues the snapshot newest. That is zero if there is none.
func inspect(db raftlog.LogStore, newest *raft.SnapshotMeta) (in Inspection, err error) {
	var committed commitRecord
	if err := errors.Join(readRecord(db, keyLostEntries, &in.LostEntries), readRecord(db, keyCommitted, &committed)); err != nil {
		return in, err
	}
	in.CommittedIndex = committed.Terms.lastIndex()
	if in.Term, err = raftlog.ReadUint64(db, raftlog.KeyTerm); err != nil {
		return in, err
	}
	if in.VoteTerm, err = raftlog.ReadUint64(db, raftlog.KeyVoteTerm); err != nil {
		return in, err
	}
	cand, err := db.Get(raftlog.KeyVoteCand)
	if err != nil && !errors.Is(err, raftboltdb.ErrKeyNotFound) {
		return in, fmt.Errorf("read the vote: %w", err)
	}
	in.VotedFor, _, _ = splitAddress(raft.ServerAddress(cand))
	if in.FirstIndex, err = db.FirstIndex(); err != nil {
		return in, fmt.Errorf("read the Raft log: %w", err)
	}
	last, err := db.LastIndex()
	if err != nil {
		return in, fmt.Errorf("read the Raft log: %w", err)
	}
	in.SnapshotIndex, in.LastIndex, in.LastTerm = newest.Index, newest.Index, newest.Term
	conf := newest.Configuration
	for i := max(in.FirstIndex, in.SnapshotIndex+1); i != 0 && i <= last; i++ {
		var l raft.Log
		if err := db.GetLog(i, &l); err != nil {
			return in, fmt.Errorf("read Raft log entry %d: %w", i, err)
		}
		in.LastIndex, in.LastTerm = l.Index, l.Term
		switch l.Type {
		case raft.LogConfiguration:
			conf = raft.DecodeConfiguration(l.Data)
		case raft.LogCommand:
			if stamp := entryTimestamp(l.Data); stamp > in.Stamp {
				in.Stamp = stamp
			}
		}
	}
	in.Servers = serversOf(conf)
	in.hasEntries = in.LastIndex > 0
	return in, nil
}

// entryTimestamp returns an encoded entry's cluster time in ms, for display only, or 0 if it is malformed.
func entryTimestamp(data []byte) int64 {
	var e logpb.Entry
	if proto.Unmarshal(data, &e) != nil {
		return 0
	}
	return e.Stamp
}

func serversOf(conf raft.Configuration) (out []Server) {
	for _, s := range conf.Servers {
		node, store := splitID(s.ID)
		_, _, address := splitAddress(s.Address)
		out = append(out, Server{Node: node, Store: store, Address: address, Voter: s.Suffrage == raft.Voter})
	}
	return out
}

// Recover makes this node the only member of its Raft group, by appending a configuration entry to its log.
// All earlier entries stay and are committed when the node is opened, and the state is untouched. Raft's own
// RecoverCluster would replace both by a snapshot of the FSM that it is given. Recover is durable on return,
// and appends nothing if the node is alone already. The node must not be running.
//
// Entries that the lost members committed beyond the end of this log are gone. Entries at its end that were
// never acknowledged become committed.
//
// The caller has already chosen a new Config.Generation, so that servers of the old group are refused.
//
// Unless index is 0, Recover first deletes the entries from index on. The caller has checked that neither the
// snapshot nor the state contains them.
func Recover(cfg Config, index uint64) (err error) {
	if err := cfg.checkAndSetDefaults(); err != nil {
		return err
	}
	if _, err := os.Stat(filepath.Join(cfg.Dir, "raft.db")); err != nil {
		return ErrNoLog
	}
	db, err := raftlog.Open(nil, cfg.Dir, cfg.JournalBytes, snapshotIndexIn(cfg.Dir))
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, db.Close()) }()
	in, err := inspectDir(db, cfg.Dir)
	if err != nil {
		return err
	}
	if !in.hasEntries {
		return ErrNoLog
	}
	// From now on, this log alone decides what is committed.
	if err := errors.Join(writeRecord(db, keyLostEntries, nil), writeRecord(db, keyCommitted, nil)); err != nil {
		return fmt.Errorf("write raft.db: %w", err)
	}
	if index != 0 && index <= in.LastIndex {
		if err := db.DeleteRange(index, in.LastIndex); err != nil {
			return fmt.Errorf("delete the entries from %d on: %w", index, err)
		}
		if in, err = inspectDir(db, cfg.Dir); err != nil {
			return err
		}
	}
	self := Server{Node: cfg.Node, Store: cfg.Store, Address: cfg.Address, Voter: true}
	if len(in.Servers) == 1 && in.Servers[0] == self {
		return nil
	}
	// The entry gets a new term: no other server can have one with its index and term, or a vote in it.
	term := max(in.Term, in.LastTerm) + 1
	if err := db.SetUint64(raftlog.KeyTerm, term); err != nil {
		return fmt.Errorf("store the term: %w", err)
	}
	conf := raft.Configuration{Servers: []raft.Server{{
		ID: serverID(self.Node, self.Store), Address: serverAddress(self.Node, self.Store, self.Address), Suffrage: raft.Voter,
	}}}
	err = db.StoreLog(&raft.Log{
		Index: in.LastIndex + 1, Term: term, Type: raft.LogConfiguration,
		Data: raft.EncodeConfiguration(conf), AppendedAt: time.Now(),
	})
	if err != nil {
		return fmt.Errorf("store the new configuration: %w", err)
	}
	return nil
}
