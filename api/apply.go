package api

import (
	"fmt"
	"github.com/mqcluster/mqcluster/internal/fault"
)

// Exported is the declarative file that describes a cluster.
type Exported struct {
	Text     string   `json:"text"`               // the file, in YAML
	Warnings []string `json:"warnings,omitempty"` // what the export may lack
}

// ApplyRequest is a declarative file with the secrets that it refers to. The node reads none of its own files or
// environment variables for it.
type ApplyRequest struct {
	Text    string            `json:"text"`              // required; the file, in YAML or JSON
	Secrets map[string]string `json:"secrets,omitempty"` // the content of each reference, by file:PATH or env:NAME
	Prune   bool              `json:"prune,omitempty"`   // remove the owner's objects that the file no longer lists
	Adopt   bool              `json:"adopt,omitempty"`   // make the file's owner the owner of all objects in it
	Force   bool              `json:"force,omitempty"`   // allow a mass prune, and changes that lose messages
}

// ApplyEvent has exactly one of its properties. A long list is split across several events.
type ApplyEvent struct {
	Progress    string         `json:"progress,omitempty"`    // the current step in words
	Errors      []FileError    `json:"errors,omitempty"`      // mistakes in the file; a problem event follows
	Differences []ObjectChange `json:"differences,omitempty"` // the objects that differ from the file
	Losses      []AccessLoss   `json:"losses,omitempty"`      // for a dry run: clients that would lose access
	Result      *ApplyResult   `json:"result,omitempty"`      // the totals, in the last event
}

// FileError is a mistake in a declarative file.
type FileError struct {
	Line    int    `json:"line"`    // the line number; 0 if it concerns the whole file
	Message string `json:"message"` // the cause and the remedy
	Coded
}

// FileErrorOf returns err as a mistake in a line.
func FileErrorOf(line int, err error) FileError {
	return FileError{line, err.Error(), fault.CodedOf(err)}
}

// In returns the error in the form that editors understand.
func (e FileError) In(file string) string {
	if e.Line == 0 {
		return file + ": " + e.Message
	}
	return fmt.Sprintf("%s:%d: %s", file, e.Line, e.Message)
}

// The actions of an ObjectChange.
const (
	ActionAdd    = "add"
	ActionChange = "change"
	ActionRemove = "remove"
)

// ObjectChange is what an apply does to one object. It contains no secret.
type ObjectChange struct {
	Action  string   `json:"action"`            // one of: add, change or remove
	Kind    string   `json:"kind"`              // one of: setting, acl, user, connector or history
	Name    string   `json:"name"`              // the object's name, key or subject
	Details []string `json:"details,omitempty"` // the differences in words
}

// AccessLoss is a connected client that a change would disconnect or restrict.
type AccessLoss struct {
	Node         string `json:"node"`
	Client       string `json:"client"`
	User         string `json:"user"`
	Offline      bool   `json:"offline,omitempty"`      // the device is not connected now, and loses access when it returns
	Disconnected string `json:"disconnected,omitempty"` // why the connection would be closed; absent if it stays open
	// Up to 10 filters that it could no longer publish to, whether or not it does so now.
	Publish   []string `json:"publish,omitempty"`
	Subscribe []string `json:"subscribe,omitempty"` // up to 10 parts of its subscriptions that it would lose
}

// ApplyResult counts the objects that an apply has changed, or would change.
type ApplyResult struct {
	Change
	Owner     string   `json:"owner"`              // the owner under which the file is applied
	Added     int      `json:"added"`              // the number of new objects
	Changed   int      `json:"changed"`            // the number of updated objects
	Removed   int      `json:"removed"`            // the number of removed objects
	Unchanged int      `json:"unchanged"`          // the number of objects that already match the file
	Affected  int      `json:"affected,omitempty"` // for a dry run: how many clients would lose access
	Unasked   []string `json:"unasked,omitempty"`
	Drift     *Drift   `json:"drift,omitempty"` // set by a dry run
}

// Drift says whether the cluster has departed from a file.
type Drift struct {
	Found         bool             `json:"found"`          // whether there is a difference or an unlisted object
	UnlistedCount int              `json:"unlisted_count"` // the number of objects that concern the file but are not in it
	Unlisted      []UnlistedObject `json:"unlisted"`       // the first 100 of those objects
}

// UnlistedObject is an object that counts as drift although the apply would leave it alone.
type UnlistedObject struct {
	Kind   string `json:"kind"`   // one of: setting, acl, user, connector or history
	Name   string `json:"name"`   // the object's name
	Reason string `json:"reason"` // one of: rules, role, prunable or unowned
}

// The reasons of an UnlistedObject.
const (
	DriftRules    = "rules"    // an ACL without an owner applies to a user of the file
	DriftRole     = "role"     // a user without an owner has a role that the file defines
	DriftPrunable = "prunable" // pruning would remove it
	DriftUnowned  = "unowned"  // it has no owner, and the file has a section for its kind
)

// Summary gives the counts in words.
func (r *ApplyResult) Summary() string {
	return fmt.Sprintf("%d added, %d changed, %d removed, %d unchanged", r.Added, r.Changed, r.Removed, r.Unchanged)
}
