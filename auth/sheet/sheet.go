// Package sheet parses lists of users for import: CSV tables saved by a spreadsheet or another broker, and
// NAME:PASSWORD lines, and EMQX's JSON files. It also writes CSV that is safe to open in a spreadsheet.
//
// A file that could be read in two ways is rejected. Errors and notes give line and column numbers but never
// the content of a row, because any cell may be a misplaced password.
package sheet

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/mqcluster/mqcluster/auth"
	"github.com/mqcluster/mqcluster/internal/fault"
)

// These are the values of Options.Format. The empty string means automatic detection.
const (
	FormatLines = "lines"
	FormatTable = "table"
)

// These are values of Options.Hashes.Algorithm, in addition to those of auth.EMQX.
const (
	Plain  = "plain" // Values that only resemble a hash are read as passwords.
	Bcrypt = "bcrypt"
)

// Options control how a user file is parsed.
type Options struct {
	Format string
	// Encoding names the encoding of a file that is neither Unicode nor has Chinese column titles, such as euc-kr.
	Encoding string
	Hashes   auth.EMQX
	// PasswordOptional accepts rows that have neither a password nor a hash.
	PasswordOptional bool
	// EmptyPasswordCells accepts such rows only in a table that has something to update. The caller must reject
	// those that are new users, with ErrNoPassword.
	EmptyPasswordCells bool
	// Zone is the time zone of expiry dates that have none. nil means the local zone.
	Zone *time.Location
}

// Validate checks that the format, the encoding and the hash options are known and consistent.
func (o Options) Validate() error {
	if o.Format != "" && o.Format != FormatLines && o.Format != FormatTable {
		return errors.New("unknown format: use lines or table")
	}
	if _, err := lookupEncoding(o.Encoding); err != nil {
		return err
	}
	switch h := o.Hashes; h.Algorithm {
	case "", Bcrypt, Plain:
		if h.Iterations != 0 || h.SaltPosition != "" && (h.Algorithm != Plain || h.SaltPosition != auth.SaltDisable) {
			return errors.New("a salt position or iteration count requires a hash algorithm that uses it, such as sha256 or pbkdf2-sha256")
		}
		return nil
	}
	return o.Hashes.Validate()
}

// User is one row of a user file. An empty cell leaves its field nil or empty.
type User struct {
	Line        int
	Name        string
	Password    []byte
	Hash        string // in the format that auth.Verify accepts
	Roles       []string
	Expires     *time.Time // The zero time means never.
	Description string
}

// LacksPassword reports whether the row has neither a password nor a hash.
func (u *User) LacksPassword() bool { return len(u.Password) == 0 && u.Hash == "" }

// Expiry returns an RFC 3339 time, "never", or "" for an empty cell.
func (u *User) Expiry() string {
	switch {
	case u.Expires == nil:
		return ""
	case u.Expires.IsZero():
		return "never"
	}
	return u.Expires.UTC().Format(time.RFC3339)
}

// AddRoles appends the roles that the row does not have yet.
func (u *User) AddRoles(roles []string) {
	for _, role := range roles {
		if !slices.Contains(u.Roles, role) {
			u.Roles = append(u.Roles, role)
		}
	}
}

// Fault is an invalid line and the reason why it was rejected. The text of Err follows "line N".
type Fault struct {
	Line int
	Err  error
}

// Faults counts the invalid lines of a file, and lists the first of them.
type Faults struct {
	Count int
	First []Fault // at most maxFaults
}

// Add records an invalid line.
func (f *Faults) Add(line int, err error) {
	if f.Count++; f.Count <= maxFaults {
		f.First = append(f.First, Fault{line, err})
	}
}

// Err returns an error that lists the first invalid lines, or nil if there are none.
func (f *Faults) Err() error {
	var problems []error
	for _, first := range f.First[:min(f.Count, maxListedFaults)] {
		problems = append(problems, fmt.Errorf("line %d %w", first.Line, first.Err))
	}
	if f.Count > maxListedFaults {
		problems = append(problems, fmt.Errorf("and %d more", f.Count-maxListedFaults))
	}
	return errors.Join(problems...)
}

// maxFaults limits Faults.First, and so the memory used for a file in which every line is invalid.
const maxFaults = 1000

// Sheet is a parsed user file.
type Sheet struct {
	Users []User
	// Format is FormatLines, FormatTable or, for a file from EMQX, "json".
	Format string
	// Notes are warnings about what was ignored or assumed. They have the type error only to carry codes.
	Notes []error
}

// Read parses a user file. If any line is invalid, it returns only an error that lists the first such lines.
func Read(data []byte, o Options) (*Sheet, error) {
	s, faults, err := Inspect(data, o)
	if err != nil || faults.Count == 0 {
		return s, err
	}
	return nil, faults.Err()
}

// Inspect returns the valid rows of a file and the faults of the others, for a preview. A file with
// faults must not be imported: they suggest that other rows were misread too. The error is about the
// file as a whole.
func Inspect(data []byte, o Options) (*Sheet, Faults, error) {
	if err := o.Validate(); err != nil {
		return nil, Faults{}, err
	}
	if o.Zone == nil {
		o.Zone = time.Local
	}
	doc, err := decodeText(data, o.Encoding)
	if err != nil {
		return nil, Faults{}, err
	}
	r, err := detectAndRead(doc, o)
	if err != nil {
		return nil, Faults{}, err
	}
	s, err := r.finish()
	return s, r.faults, err
}

// detectAndRead parses doc as a table, as NAME:PASSWORD lines or as JSON, and detects which unless o.Format is set.
func detectAndRead(doc document, o Options) (*reader, error) {
	if o.Format == FormatLines {
		return readLines(doc, o), nil
	}
	if o.Format == "" && beginsAsJSON.MatchString(doc.text) {
		return readJSON(doc, o)
	}
	h := findHeader(doc.text)
	if o.Format == FormatTable {
		if h == nil {
			return nil, fmt.Errorf("no header found in the first %d lines: "+
				"begin the table with a line such as name,password,roles", maxHeaderSearchLines)
		}
		return readTable(doc, h, o)
	}
	lines := readLines(doc, o)
	switch {
	case h == nil:
		return lines, nil
	case lines.faults.Count > 0 || len(lines.Users) == 0:
		return readTable(doc, h, o)
	case h.fitsNextRow():
		return nil, fault.SheetAmbiguous.New(h.line)
	}
	return lines, nil // The supposed header is a comment, or part of a password.
}

// maxListedFaults is how many invalid lines Faults.Err lists.
const maxListedFaults = 10

// reader collects the users and the faults of one file.
type reader struct {
	Sheet
	Options
	lineOf    map[string]int // by user name
	dateOrder dateOrder      // of the expiry column
	faults    Faults
	rowNotes  []rowNote
}

// rowNote is a warning that applies to count rows, beginning at firstLine.
type rowNote struct {
	text             string
	firstLine, count int
}

func newReader(doc document, format string, o Options) *reader {
	return &reader{Sheet: Sheet{Format: format, Notes: doc.notes}, Options: o, lineOf: map[string]int{}}
}

// addRow adds the user of a line. It records a fault instead if err is set or the user is invalid.
func (r *reader) addRow(line int, u User, err error) {
	if err == nil {
		err = r.checkUser(u)
	}
	if err != nil {
		r.faults.Add(line, err)
		return
	}
	u.Line, r.lineOf[u.Name] = line, line
	r.Users = append(r.Users, u)
}

// checkUser validates a user's name and password, and rejects duplicates. It applies to both formats.
func (r *reader) checkUser(u User) error {
	switch {
	case u.Name == "":
		return fault.RowNoName.New()
	case auth.ValidUser(u.Name) != nil:
		return fault.RowNameInvalid.New()
	case looksHashed(u.Name):
		return errors.New("has a password hash in place of the name")
	case r.lineOf[u.Name] != 0:
		return fault.RowDuplicate.New(r.lineOf[u.Name])
	case auth.ValidPassword(u.Password) != nil:
		return errors.New("has a password longer than the MQTT limit of 65535 bytes: shorten it")
	case u.LacksPassword() && !r.PasswordOptional && (!r.EmptyPasswordCells || r.Sheet.Format != FormatTable):
		return ErrNoPassword
	}
	return nil
}

// ErrNoPassword is the fault of a row that needs a password. Its text follows "line N".
var ErrNoPassword = fault.RowNoPassword.New()

func (r *reader) addRowNote(line int, text string) {
	for i := range r.rowNotes {
		if r.rowNotes[i].text == text {
			r.rowNotes[i].count++
			return
		}
	}
	r.rowNotes = append(r.rowNotes, rowNote{text, line, 1})
}

// finish adds the row notes to the sheet and returns it. It fails if the file had no rows.
func (r *reader) finish() (*Sheet, error) {
	if len(r.Users)+r.faults.Count == 0 {
		return nil, fault.SheetEmpty.New()
	}
	for _, m := range r.rowNotes {
		where := fmt.Sprintf("line %d", m.firstLine)
		if m.count > 1 {
			where += fmt.Sprintf(" and %d more", m.count-1)
		}
		r.Notes = append(r.Notes, fault.NoteRows.New(where, m.text))
	}
	return &r.Sheet, nil
}

const (
	// maxCommonName is the maximum length of a certificate's common name, in characters [RFC 5280, A.1].
	maxCommonName = 64
	// maxFileName is in bytes. It leaves space within 255 bytes for the extension and a temporary name.
	maxFileName = 220
)

// CertNames checks that user names can serve as common names, and as the file names NAME.pem and NAME.key
// next to ca.pem. It maps each accepted name, in lower case, to its line.
type CertNames map[string]int

// Add records a user's name, or fails if it is unsuitable or already used. The error's text follows "line N".
func (c CertNames) Add(u User) error {
	folded := strings.ToLower(u.Name)
	switch {
	case strings.HasPrefix(folded, ".") || strings.ContainsAny(folded, `/\`) || folded == "ca":
		return fault.RowNameNotFile.New()
	case utf8.RuneCountInString(u.Name) > maxCommonName || len(u.Name) > maxFileName:
		return fault.RowNameTooLong.New(maxCommonName)
	case c[folded] != 0:
		return fault.RowNameCase.New(c[folded])
	}
	c[folded] = u.Line
	return nil
}
