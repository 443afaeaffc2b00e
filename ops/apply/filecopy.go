package apply

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/internal/fault"
	"github.com/mqcluster/mqcluster/internal/textfile"
	"github.com/mqcluster/mqcluster/ops/manifest"
)

const (
	// inPlaceDelay is how long a file that was written in place must stay unchanged. Nothing of it is
	// applied earlier: a truncated list of rules, roles or limits can be valid and allow more.
	inPlaceDelay = 30 * time.Second
	// copiesDifferDelay is how long the voters' copies may differ. The kubelet takes up to 90 s to update one.
	copiesDifferDelay = 3 * time.Minute

	unreadableCopy = "unreadable"
)

// fileCopy is this node's copy of apply.file. Followers track theirs too, so that a new leader knows
// whether it is being written. Only version may be called concurrently.
type fileCopy struct {
	files      fileStates
	resolved   string    // the path without symbolic links
	completeAt time.Time // from when the file counts as complete
	digest     atomic.Pointer[string]
}

// version returns a short hash of the content, or "" on a node without apply.file.
func (c *fileCopy) version() string { return *cmp.Or(c.digest.Load(), new("")) }

// pollComplete updates the file's state and digest, and reports whether its writer has probably finished.
func (c *fileCopy) pollComplete(path string, now time.Time) bool {
	changed := c.files == nil || c.files.anyChanged()
	if changed {
		c.recordChange(path, now)
	}
	if changed || c.version() == unreadableCopy {
		digest := unreadableCopy
		if text, err := textfile.Read(path, manifest.MaxFile); err == nil {
			sum := sha256.Sum256(text)
			digest = hex.EncodeToString(sum[:4])
		}
		c.digest.Store(&digest)
	}
	return !now.Before(c.completeAt)
}

// recordChange stats a changed file and sets completeAt: at once after a rename, later after a write in place.
func (c *fileCopy) recordChange(path string, now time.Time) {
	first, was, from := c.files == nil, c.files[path], c.resolved
	c.files = fileStates{}
	c.files.record(path)
	c.resolved, _ = filepath.EvalSymlinks(path) // "" if it is missing
	switch is := c.files[path]; {
	case is == nil, from != "" && from != c.resolved, !os.SameFile(was, is) && wasRenamedInto(is, path, c.resolved):
		c.completeAt = time.Time{}
	case first && is.ModTime().Before(now):
		c.completeAt = is.ModTime().Add(inPlaceDelay)
	default:
		c.completeAt = now.Add(inPlaceDelay)
	}
}

// wasRenamedInto distinguishes a renamed file from one that was deleted and created again: a rename changes
// the directory after the last write, and a creation before it.
func wasRenamedInto(file os.FileInfo, paths ...string) bool {
	for _, path := range paths {
		if dir, err := os.Stat(filepath.Dir(path)); err == nil && !dir.ModTime().Before(file.ModTime()) {
			return true
		}
	}
	return false
}

// copiesWatch remembers since when the voters' copies of apply.file have differed.
type copiesWatch struct {
	mu    sync.Mutex
	since time.Time
}

// DifferingCopies describes the copy of each reachable voter, once they have differed for copiesDifferDelay.
// copies has the version of each member's copy.
func (s *Service) DifferingCopies(members []api.Member, copies []string, now time.Time) (all []string) {
	w, versions := &s.copies, map[string]bool{}
	for i, m := range members {
		if m.Up && m.Votes() && (!m.Witness || copies[i] != "") {
			versions[copies[i]] = true
			all = append(all, m.Node+" "+cmp.Or(copies[i], "none"))
		}
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	if len(versions) < 2 {
		w.since = time.Time{}
		return nil
	}
	if w.since.IsZero() {
		w.since = now
	}
	if now.Sub(w.since) < copiesDifferDelay {
		return nil
	}
	return all
}

// maxFileNodes limits the list of nodes that applied apply.file, which would grow as nodes are replaced.
const maxFileNodes = 16

// fingerprint identifies a copy of apply.file with its secrets. It is a fast hash, against which
// passwords could be guessed, so the state stores only a password hash of it.
func fingerprint(text []byte, secrets map[string]string) string {
	sum := sha256.Sum256(fmt.Appendf(nil, "%x %q", sha256.Sum256(text), secrets)) // fmt sorts the keys
	return hex.EncodeToString(sum[:])
}

// checkFileOrder refuses a copy of apply.file that may be older than the one in effect. Otherwise it
// sets p.fileRecord, unless the record is up to date. appliedInTerm says that this node has applied
// its file since it became the leader.
//
// Clocks cannot order copies, and neither can contents, because a revert repeats an old one. But if a
// node once applied the file in effect and now has another, that other one is newer.
func (p *applyPlan) checkFileOrder(ctx context.Context, own string, appliedInTerm bool) error {
	self, current := p.Cluster.Node(), p.now.Applies.GetFile()
	hash, err := p.Hasher.HashUnlessSame(current.GetHash(), []byte(own))
	if err != nil {
		return err
	}
	appliedHere := slices.Contains(current.GetNodes(), self)
	switch {
	case hash == current.GetHash() && appliedHere:
		return nil
	case hash == current.GetHash():
		others := current.Nodes[max(0, len(current.Nodes)+1-maxFileNodes):]
		p.fileRecord = &logpb.AppliedFile{Hash: hash, Nodes: append(slices.Clone(others), self)}
		return nil
	case appliedInTerm && (appliedHere || current == nil): // the copy has changed on the leader
	case len(p.changes) == 0 && len(p.errs) == 0: // it undoes nothing
	default:
		if reason := p.compareCopies(ctx, own, current.GetNodes()); reason != "" {
			return fault.Errorf(fault.Conflict, "this copy or its secrets may be older than those in effect, because %s; "+
				"if this copy is the right one, you can also run mqcluster apply --prune with it", reason)
		}
	}
	p.fileRecord = &logpb.AppliedFile{Hash: hash, Nodes: []string{self}}
	return nil
}

// compareCopies returns why this node's copy is not known to be the newest, with the remedy, or "".
// Every voter that responds must have the same copy. So must one of the nodes that applied the file
// in effect, unless they have all left the cluster or no longer use apply.file.
func (s *Service) compareCopies(ctx context.Context, own string, appliedBy []string) (reason string) {
	confirmed := slices.Contains(appliedBy, s.Cluster.Node())
	for _, m := range s.Cluster.Members() {
		applied := slices.Contains(appliedBy, m.Node)
		if m.Node == s.Cluster.Node() || !m.Voter && !applied {
			continue
		}
		switch other, err := s.compareRPC.CallMember(ctx, m.Node, own); {
		case err != nil && applied:
			reason = fmt.Sprintf("node %s applied those and is not responding: start it, or remove it from the cluster", m.Node)
		case err != nil || !other.HasFile:
		case !other.Same:
			return fmt.Sprintf("those of node %s differ: give every voter the same file and secrets", m.Node)
		case applied:
			confirmed = true
		}
	}
	if confirmed {
		return ""
	}
	return reason
}

// copyComparison is a node's response to a fingerprint. A copy that is unreadable or invalid is not the same.
type copyComparison struct {
	HasFile bool `json:"has_file"`
	Same    bool `json:"same"`
}

// handleCompareCopy is the RPC that compares this node's copy of apply.file with the leader's fingerprint.
func (s *Service) handleCompareCopy(ctx context.Context, leaders string) (out copyComparison, err error) {
	path := s.Config().Apply.File
	if out.HasFile = path != ""; !out.HasFile {
		return out, nil
	}
	release, err := s.acquireApplySlot(ctx, discardEvents)
	if err != nil {
		return out, err
	}
	defer release()
	if text, err := textfile.Read(path, manifest.MaxFile); err == nil {
		local := &manifest.LocalResolver{Dir: filepath.Dir(path), Getenv: os.LookupEnv}
		_, errs := manifest.Parse(s.Kinds, text, local.Resolve, 0)
		out.Same = errs == nil && fingerprint(text, local.Secrets) == leaders
	}
	return out, nil
}
