// Package datadir manages the data directory of a node: the paths of each component's files, the node record
// (node.json), whose presence marks the directory as complete, and the lock.
package datadir

import (
	"crypto/rand"
	"encoding/hex"
	"errors"
	"fmt"
	"os"
	"os/user"
	"path/filepath"
	"strconv"
	"syscall"

	"github.com/mqcluster/mqcluster/internal/atomicfile"
	"github.com/mqcluster/mqcluster/internal/filelock"
)

// Dir is the path of a node's data directory.
type Dir string

// TLS returns the directory of the node's own certificate and key.
func (d Dir) TLS() string { return filepath.Join(string(d), "tls") }

// CA returns the directory of the cluster CA's certificate, and of its key if this node has it.
func (d Dir) CA() string { return filepath.Join(string(d), "ca") }

// NextCA returns the directory of the new CA during a CA rotation.
func (d Dir) NextCA() string { return filepath.Join(string(d), "ca-next") }

// State returns the directory of the replicated state, which results from applying the Raft log.
func (d Dir) State() string { return filepath.Join(string(d), "state") }

// Raft returns the directory of the Raft log.
func (d Dir) Raft() string { return filepath.Join(string(d), "raft") }

// History returns the directory of the sealed segments of the message histories and the device timeline.
func (d Dir) History() string { return filepath.Join(string(d), "history") }

// Trends returns the path of seven days of cluster load figures. If it is missing, peers supply a copy.
func (d Dir) Trends() string { return filepath.Join(string(d), "trends") }

// Rates returns the path of the node's recent message rates. The node runs without it.
func (d Dir) Rates() string { return filepath.Join(string(d), "rates") }

// Logins returns the file of the dashboard logins that are valid on this node only. The node runs without it.
func (d Dir) Logins() string { return filepath.Join(string(d), "logins.json") }

// Refusals returns the file of the refusals of known devices that have not got through since. The node runs without it.
func (d Dir) Refusals() string { return filepath.Join(string(d), "refusals.json") }

// RefusedBind returns the file that records when an LDAP directory last refused the service account.
func (d Dir) RefusedBind() string { return filepath.Join(string(d), "refused-bind.json") }

func (d Dir) recordPath() string { return filepath.Join(string(d), "node.json") }

// Initialised reports whether the directory contains a node, that is, whether node.json exists.
func (d Dir) Initialised() bool {
	_, err := os.Stat(d.recordPath())
	return err == nil
}

// Record is the content of node.json, which identifies the node and its cluster. Init and join write it last.
type Record struct {
	ClusterID   string `json:"cluster_id"`
	ClusterName string `json:"cluster_name"`
	Node        string `json:"node"`
	// Store identifies this data directory. A node that returns with an empty one is a new Raft server.
	Store string `json:"store"`
	// Peers maps node IDs to mesh addresses as of the join. The replicated state supersedes it.
	Peers map[string]string `json:"peers,omitempty"`
	// Generation changes with each disaster recovery; see consensus.Config. Init leaves it empty.
	Generation string `json:"generation,omitempty"`
	// Recoveries lists the recoveries that led to Generation, oldest first.
	Recoveries []Recovery `json:"recoveries,omitempty"`
	// Recovering is set while mqcluster recover has begun on this node and has not finished.
	Recovering bool `json:"recovering,omitempty"`
	// Forming lists the initial nodes of a cluster that this node created automatically, until
	// enough of them vote.
	Forming []string `json:"forming,omitempty"`
	// Witness is set if the node joined as a witness, which votes but serves no clients.
	Witness bool `json:"witness,omitempty"`
}

// Recovery records that mqcluster recover, run on Node and Store, ended the cluster generation From.
type Recovery struct {
	From  string `json:"from"`
	Node  string `json:"node"`
	Store string `json:"store"`
}

// Remedy is the advice to an operator when a file that identifies the node is damaged.
const Remedy = "put an intact copy back, or empty the directory and replace the node (mqcluster join --replace); " +
	"if this is the only node, keep the directory and run mqcluster recover"

// ReadRecord reads node.json and verifies its checksum.
func (d Dir) ReadRecord() (Record, error) {
	var m Record
	damage, err := readJSON(d.recordPath(), &m)
	if err != nil {
		return m, fmt.Errorf("read the node's record: %w", err)
	}
	if damage != nil {
		return m, fmt.Errorf("the node's record %s is corrupt (%w): %s", d.recordPath(), damage, Remedy)
	}
	return m, nil
}

// WriteRecord replaces node.json and removes the marker of BeginCreation. It is durable on return.
func (d Dir) WriteRecord(m Record) error {
	if err := writeJSON(d.recordPath(), m); err != nil {
		return err
	}
	return d.EndCreation()
}

func (d Dir) create() error {
	if err := d.checkOwner(); err != nil {
		return err
	}
	if err := os.MkdirAll(string(d), 0o700); err != nil {
		return fmt.Errorf("create the data directory %s: %w; create it manually, or choose another with --data-dir", d, err)
	}
	return nil
}

// checkOwner refuses to let root use another user's directory: that user could not open the new files.
func (d Dir) checkOwner() error {
	info, err := os.Stat(string(d))
	if err != nil {
		return nil // the caller creates the directory, or reports that it is missing
	}
	stat, ok := info.Sys().(*syscall.Stat_t)
	if !ok || os.Geteuid() != 0 || stat.Uid == 0 {
		return nil
	}
	owner := strconv.FormatUint(uint64(stat.Uid), 10)
	if u, err := user.LookupId(owner); err == nil {
		owner = u.Username
	}
	return fmt.Errorf("the data directory %s belongs to user %s, who would be unable to read files written by root: run this command as that user (runuser -u %s -- mqcluster …)", d, owner, owner)
}

// ErrInUse is wrapped in the error of Lock while another process holds the lock.
var ErrInUse = errors.New("is in use by another mqcluster process")

// Lock takes an exclusive file lock on the directory. It does not wait, but fails with ErrInUse.
func (d Dir) Lock() (unlock func() error, err error) {
	if err := d.checkOwner(); err != nil {
		return nil, err
	}
	f, err := os.OpenFile(filepath.Join(string(d), "LOCK"), os.O_CREATE|os.O_RDWR, 0o600)
	if err != nil {
		return nil, fmt.Errorf("lock the data directory: %w", err)
	}
	if err := filelock.TryLock(f); err != nil {
		_ = f.Close()
		return nil, fmt.Errorf("the data directory %s %w: stop it first", d, ErrInUse)
	}
	return func() error { return filelock.Close(f) }, nil
}

// NewID returns 64 random bits in hexadecimal.
func NewID() string {
	b := make([]byte, 8)
	_, _ = rand.Read(b) // never fails
	return hex.EncodeToString(b)
}

func (d Dir) storeIDPath() string { return filepath.Join(string(d), "store.id") }

// StoreID returns the random ID of this data directory. The first call creates and stores it.
func (d Dir) StoreID() (string, error) {
	path := d.storeIDPath()
	if data, err := os.ReadFile(path); err == nil && len(data) > 0 {
		return string(data), nil
	}
	id := NewID()
	return id, atomicfile.Write(path, 0o600, []byte(id))
}
