package mosquitto

import (
	"fmt"
	"strings"
)

// Verdict says whether a line or record of a Mosquitto file is imported.
type Verdict byte

// The values of Verdict.
const (
	// Taken means that the line is imported. Note.Why names its equivalent.
	Taken Verdict = iota
	// NotNeeded means that the line is skipped and nothing is lost. Note.Why gives the reason.
	NotNeeded
	// NotSupported means that the line's effect is lost. Note.Why says what to do instead.
	NotSupported
)

// String returns the verdict as the import report prints it.
func (v Verdict) String() string {
	switch v {
	case Taken:
		return "taken"
	case NotNeeded:
		return "not needed"
	}
	return "not supported"
}

// MarshalText encodes the verdict as its String, for reports in JSON.
func (v Verdict) MarshalText() ([]byte, error) { return []byte(v.String()), nil }

// Note is one entry of the import report: a line or record of a Mosquitto file, its verdict and the reason.
type Note struct {
	File string `json:"file"`
	// Line starts at 1. It is 0 for a file that is not read by line.
	Line    int     `json:"line,omitempty"`
	Text    string  `json:"text"`
	Verdict Verdict `json:"verdict"`
	Why     string  `json:"why"`
	// Key identifies the object that the line belongs to, from UserKey, RulesKey, FileKey, MountKey or Bridge.NoteKey.
	// The importer uses it to correct the verdict if that object later fails to import.
	Key string `json:"-"`
	// DeniedSubject is set for a deny rule that is not imported, to the ACL subject that would gain access.
	DeniedSubject string `json:"-"`
}

// UserKey returns the Note.Key that marks a report entry as belonging to a user.
func UserKey(name string) string { return "user " + name }

// RulesKey returns the Note.Key that marks a report entry as belonging to an ACL subject's rules.
func RulesKey(subject string) string { return "rules of " + subject }

// FileKey returns the Note.Key that marks a report entry as a setting that names this file.
func FileKey(name string) string { return "file " + name }

// MountKey returns the Note.Key that marks a report entry as setting this mount point.
func MountKey(prefix string) string { return "mount point " + prefix }

// String formats the note as "file:line: verdict: text: why".
func (n Note) String() string {
	at := n.File
	if n.Line > 0 {
		at = fmt.Sprintf("%s:%d", n.File, n.Line)
	}
	return at + ": " + n.Verdict.String() + ": " + n.Text + ": " + n.Why
}

// maxNoteText is the maximum number of bytes that a report entry quotes from a line.
const maxNoteText = 200

// newNote returns a report entry. It replaces unprintable characters in text and truncates it.
func newNote(file string, line int, text string, v Verdict, why string) Note {
	text = strings.Map(func(r rune) rune {
		if r < ' ' || r == 0x7f {
			return '?'
		}
		return r
	}, strings.ToValidUTF8(text, "?"))
	if len(text) > maxNoteText {
		text = strings.ToValidUTF8(text[:maxNoteText], "") + "…"
	}
	return Note{File: file, Line: line, Text: text, Verdict: v, Why: why}
}
