package mosquitto

import (
	"fmt"
	"strings"

	"github.com/mqcluster/mqcluster/auth"
)

// PasswordKept is the Note.Why of a user that is imported with its password.
const PasswordKept = "the existing password keeps working and is rehashed with argon2id at the next login"

// Password is one user's entry in a Mosquitto password file.
type Password struct {
	Line int
	Name string
	// Hash is copied from the file: $6$SALT$SUM, $7$ITERATIONS$SALT$SUM or $argon2id$….
	Hash string
}

// ParsePasswords parses a password file, and returns a note for each entry. If a name occurs twice, the last
// entry wins, as in Mosquitto. An entry that cannot be imported appears only in the notes.
func ParsePasswords(file string, data []byte) ([]Password, []Note) {
	var out []Password
	var notes []Note
	userIndex := map[string]int{} // by name, the index in out
	noteOf := map[string]int{}    // by name, the index in notes
	for n, line := range numberedLines(data) {
		if strings.TrimSpace(line) == "" || line[0] == '#' {
			continue
		}
		name, hash, _ := strings.Cut(line, ":")
		hash = strings.TrimSpace(hash)
		name = strings.TrimSpace(name)
		// The hash stays out of the report.
		text := name + ":" + hashKind(hash)
		if len(line) > maxLine {
			notes = append(notes, newNote(file, n, text, NotSupported, fmt.Sprintf("the line is longer than %d bytes: add this user with mqcluster user add", maxLine)))
			continue
		}
		if why := whyHashUnusable(name, hash); why != "" {
			notes = append(notes, newNote(file, n, text, NotSupported, why))
			continue
		}
		p := Password{Line: n, Name: name, Hash: hash}
		if i, twice := userIndex[name]; twice {
			notes[noteOf[name]].Verdict, notes[noteOf[name]].Why = NotNeeded, fmt.Sprintf("line %d defines the same user, and the last entry is used", n)
			out[i] = p
		} else {
			userIndex[name] = len(out)
			out = append(out, p)
		}
		noteOf[name] = len(notes)
		notes = append(notes, newNote(file, n, text, Taken, PasswordKept))
		notes[len(notes)-1].Key = UserKey(name)
	}
	return out, notes
}

// hashKind describes a hash for the report without revealing it: "$7$…", "(plain text)" or "(no password)".
func hashKind(hash string) string {
	if hash == "" {
		return "(no password)"
	}
	if rest, ok := strings.CutPrefix(hash, "$"); ok {
		if kind, _, more := strings.Cut(rest, "$"); more && len(kind) < 16 {
			return "$" + kind + "$…"
		}
	}
	return "(plain text)"
}

// whyHashUnusable returns the reason why a user name and password hash cannot be imported, or "" if they can.
func whyHashUnusable(name, hash string) string {
	switch {
	case name == "":
		return "the user name is empty: add the user with a name with mqcluster user add"
	case hash == "":
		return "the user has no password, so mosquitto also refuses it: add it with a password using mqcluster user add"
	case hash[0] != '$':
		return "the password is in plain text, which mosquitto built with TLS also rejects: hash the file with mosquitto_passwd -U and import again"
	}
	if strings.HasPrefix(hash, "$argon2id$") {
		return "" // its parameters are checked when it is verified
	}
	if err := auth.ValidHash(hash); err != nil {
		return fmt.Sprintf("%v: set a new password with mqcluster user add", err)
	}
	return ""
}
