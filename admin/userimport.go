package admin

import (
	"fmt"
)

// MaxImport is how many users one UserImport takes.
const MaxImport = 1000

// UserImport is users to add, or to change where they exist. Roles, if not nil,
// become those of each of them.
type UserImport struct {
	Users []UserEntry `json:"users"`
	Roles *[]string   `json:"roles,omitempty"`
}

func (r UserImport) wipe() {
	for _, e := range r.Users {
		clear(e.Password)
	}
}

func (r UserImport) subject() string { return fmt.Sprintf("%d users", len(r.Users)) }

// UserEntry is one user of a UserImport, with a password or the hash of one.
type UserEntry struct {
	Name     string `json:"name"`
	Password []byte `json:"password,omitempty"`
	Hash     string `json:"hash,omitempty"`
}

// UserImportResult counts the users. Those that had this password and these roles
// already are unchanged, and their clients stay.
type UserImportResult struct {
	Change
	Added     int `json:"added"`
	Changed   int `json:"changed"`
	Unchanged int `json:"unchanged"`
}
