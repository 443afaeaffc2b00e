package api

import (
	"fmt"
	"strconv"
	"strings"

	"github.com/mqcluster/mqcluster/internal/fault"
)

// MaxImport is the largest number of users in a UserImport.
const MaxImport = 1000

// UserImport adds users, and updates those that exist.
type UserImport struct {
	Users        []UserEntry `json:"users"`                   // at most 1000 users
	Roles        *[]string   `json:"roles,omitempty"`         // the roles of each user that has none in the request
	KeepExisting bool        `json:"keep_existing,omitempty"` // skip the users that exist and differ
	DryRun       bool        `json:"dry_run,omitempty"`       // report what would happen, and change nothing
}

func (r UserImport) WipeSecrets() {
	for _, e := range r.Users {
		clear(e.Password)
	}
}

func (r UserImport) AuditSubject() string { return fmt.Sprintf("%d users", len(r.Users)) }

func (r UserImport) AuditDetail() string {
	var parts []string
	if r.DryRun {
		parts = append(parts, "dry run")
	}
	if r.KeepExisting {
		parts = append(parts, "existing users kept")
	}
	return strings.Join(parts, ", ")
}

// UserEntry is a user to import, with exactly one of password, password_text, hash and no_password. An existing
// user keeps whatever the entry leaves out. mqcluster user import sends a password that it has generated together
// with its fast hash, so that the node can derive SCRAM keys.
type UserEntry struct {
	Name         string  `json:"name"` // required; the user name
	Password     []byte  `json:"password,omitempty"`
	PasswordText *string `json:"password_text,omitempty"`
	Hash         string  `json:"hash,omitempty"` // the hash of the password
	// A new user gets no password, and an existing one keeps its password.
	NoPassword bool     `json:"no_password,omitempty"`
	Roles      []string `json:"roles,omitempty"`
	// When its access ends: an RFC 3339 time, a date for the end of that day in UTC, or never.
	Expires     string `json:"expires,omitempty"`
	Description string `json:"description,omitempty"` // what and where the device is, in at most 200 characters
}

// entryArg is the argument of an error that numbers the refused user of a UserImport, from 1.
const entryArg = "entry"

// RefuseEntry returns the error for the user with index i in a UserImport. It keeps the code that reason must have.
func RefuseEntry(i int, reason error) error {
	e := fault.From(fmt.Errorf("user %d of the import: %w", i+1, reason))
	e.Args[entryArg] = strconv.Itoa(i + 1)
	return e
}

// RefusedEntry returns what RefuseEntry was called with, so that a client can name the user in its own way. The reason is
// nil for any other error.
func RefusedEntry(err error) (i int, reason error) {
	if err == nil {
		return 0, nil
	}
	e := fault.From(err)
	n, _ := strconv.Atoi(e.Args[entryArg])
	if n < 1 {
		return 0, nil
	}
	e.Msg = strings.TrimPrefix(e.Msg, e.Args[fault.Before])
	delete(e.Args, fault.Before)
	delete(e.Args, entryArg)
	return n - 1, e
}

// UserImportResult counts the users of an import.
type UserImportResult struct {
	Change
	Added     int `json:"added"`             // the number of new users
	Changed   int `json:"changed"`           // the number of updated users
	Unchanged int `json:"unchanged"`         // the number that already had this password, roles and expiry
	Skipped   int `json:"skipped,omitempty"` // the number of users that differ and were kept, or whose name is a tenant's
	// With dry_run or keep_existing, or if a user was skipped: the outcomes, in the order of the request.
	Users []UserOutcome `json:"users,omitempty"`
}

// The actions of a UserOutcome.
const (
	UserAdded     = "add"
	UserChanged   = "change"
	UserUnchanged = "none"
	UserSkipped   = "skip"
)

// UserOutcome is what an import did with one user, or would do.
type UserOutcome struct {
	Name    string   `json:"name"`              // the user name
	Action  string   `json:"action"`            // one of: add, change, none or skip
	Differs []string `json:"differs,omitempty"` // what differs in an existing user, each one of: password, roles, expiry or description
	Reason  string   `json:"reason,omitempty"`  // why a user that does not exist is skipped
	Coded
}

// Count adds an outcome to the totals.
func (r *UserImportResult) Count(o UserOutcome) {
	switch o.Action {
	case UserAdded:
		r.Added++
	case UserChanged:
		r.Changed++
	case UserUnchanged:
		r.Unchanged++
	case UserSkipped:
		r.Skipped++
	}
}
