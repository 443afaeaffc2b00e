package sheet

import (
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"
	"unicode"

	"github.com/mqcluster/mqcluster/auth"
)

// separators suggest that a name is several cells run together, a password among them.
const separators = ",;\t|，；"

var (
	// mangled matches what a spreadsheet leaves of a long number or of a formula that failed.
	mangled = regexp.MustCompile(`^(\d[.,]\d+E\+\d+|#(NAME\?|N/A|REF!|VALUE!|DIV/0!|NUM!|NULL!|ERROR!)|Err:5\d\d)$`)
	// macAddress matches at the start of a text.
	macAddress = regexp.MustCompile(`^[[:xdigit:]]{2}(:[[:xdigit:]]{2}){5,7}\b`)
	yearFirst  = regexp.MustCompile(`^(?P<y>\d{4})[-/.年](?P<m>\d\d?)[-/.月](?P<d>\d\d?)日?(?:[ T](?P<t>\d\d?:\d\d(?::\d\d)?))?$`)
	dayFirst   = regexp.MustCompile(`^(?P<d>\d\d?)\.(?P<m>\d\d?)\.(?P<y>\d{4})(?: (?P<t>\d\d?:\d\d(?::\d\d)?))?$`)
)

func readTable(doc document, h *header, o Options) (*reader, error) {
	if err := h.check(o); err != nil {
		return nil, err
	}
	r := newReader(doc, FormatTable, o)
	r.Notes = append(r.Notes, h.notes()...)
	// A title that is known in Chinese confirms the encoding.
	r.doubtful = r.doubtful && !slices.ContainsFunc(h.titles, func(c cell) bool {
		return !isASCII(normalTitle(c.text)) && columnOf(c.text) != unknown
	})
	for rows := h.rows; rows.rest != ""; {
		line := rows.line
		record, err := rows.next()
		if err != nil {
			r.add(line, User{}, err)
			break
		}
		if width(record) == 0 {
			continue
		}
		var u User
		if err = h.checkShape(record); err == nil {
			u, err = r.row(line, h, record)
		}
		r.add(line, u, err)
	}
	return r, nil
}

// checkShape refuses a row whose cells may have shifted. With three columns or more, even an empty
// extra cell may be the last column, pushed out by a separator in the password.
func (h *header) checkShape(record []cell) error {
	n, titled := len(record), width(h.titles)
	switch {
	case n < titled:
		return fmt.Errorf("has %d cells, and the header on line %d has %d: use the header's separator, and keep empty cells", n, h.line, titled)
	case width(record) > titled || n > len(h.titles) && titled > 2:
		return fmt.Errorf("has %d cells, and the header on line %d has %d: quote cells that contain the separator, and remove extra cells or give them a title", n, h.line, titled)
	case columnOf(h.cell(record, h.nameKind()).text).names() && !h.certain(), newHeader(record).certain():
		return errors.New("is a second header: remove it")
	}
	return nil
}

func (r *reader) row(line int, h *header, record []cell) (u User, err error) {
	if u.Name, err = readName(h.cell(record, h.nameKind()), h.hasSecret()); err != nil {
		return u, err
	}
	if err := r.rowSecret(line, h, record, &u); err != nil {
		return u, err
	}
	if u.Roles, err = readRoles(h.cell(record, rolesColumn).text); err != nil {
		return u, err
	}
	if u.Expires, err = readExpiry(h.cell(record, expiresColumn).text, r.Zone); err != nil {
		return u, err
	}
	if super := h.cell(record, superuserColumn).text; super == "1" || strings.EqualFold(super, "true") {
		r.remark(line, "a superuser is imported as an ordinary user: give it permissions with mqcluster acl set")
	}
	return u, nil
}

func readName(c cell, passwordColumn bool) (string, error) {
	name := strings.TrimSpace(c.text)
	switch {
	case mangled.MatchString(name) || strings.HasPrefix(name, `="`):
		return "", errors.New("has a name that a spreadsheet turned into a number or formula: format the column as text and enter it again")
	case strings.HasPrefix(name, "#") && !c.quoted:
		return "", errors.New("has a name that begins with #, and tables have no comments: remove the line, or quote the name")
	case strings.ContainsAny(name, separators) && !c.quoted,
		!passwordColumn && !c.quoted && strings.Contains(name, ":") && macAddress.FindString(name) != name:
		return "", errors.New("has a separator inside the name: use the header's separator, or quote the name")
	case strings.ContainsFunc(name, func(r rune) bool { return r == unicode.ReplacementChar || unicode.Is(unicode.Cf, r) }):
		return "", errors.New("has an invisible or damaged character in the name: type it again")
	}
	return unguard(name), nil
}

func (r *reader) rowSecret(line int, h *header, record []cell, u *User) error {
	c, hash := h.cell(record, passwordColumn), h.cell(record, hashColumn)
	s := secret{salt: h.cell(record, saltColumn).text, declared: !hash.empty()}
	switch {
	case s.declared && !c.empty():
		return errors.New("has both a password and a hash: keep one")
	case s.declared:
		c = hash
	case c.empty():
		return nil
	}
	s.text = c.text
	if err := r.readSecret(s, u); err != nil || u.Hash != "" {
		return err
	}
	switch {
	case strings.ContainsAny(c.text, "\n\ufffd"):
		return errors.New("has a line break or a damaged character in the password: type it again")
	case mangled.MatchString(c.text):
		return errors.New("has a password that a spreadsheet turned into a number or formula: format the column as text and enter it again")
	case r.Hashes.Algorithm != Plain && bareDigest.MatchString(c.text):
		return errors.New("has a password that looks like a hash: " + algorithmAdvice)
	case c.trimmed:
		r.remark(line, "blanks around the password are removed; quotes would keep them")
	case c.text != strings.TrimSpace(c.text):
		r.remark(line, "blanks inside the quotes are part of the password")
	}
	return nil
}

// readRoles splits at any separator but a blank, which role names may contain.
func readRoles(text string) (roles []string, err error) {
	for role := range strings.FieldsFuncSeq(text, func(r rune) bool { return strings.ContainsRune(separators+"、\n", r) }) {
		if role = strings.TrimSpace(role); role != "" && !slices.Contains(roles, role) {
			roles = append(roles, role)
		}
		if auth.ValidRoles(roles) != nil {
			return nil, errors.New("has too many roles, or one with a control character or of more than 255 bytes")
		}
	}
	return roles, nil
}

// readExpiry reads what auth.ParseExpiry does, and the forms into which spreadsheets rewrite a
// date, unless they leave the order of day and month open.
func readExpiry(text string, zone *time.Location) (*time.Time, error) {
	text = strings.TrimSpace(text)
	switch strings.ToLower(text) {
	case "":
		return nil, nil
	case "never", "永久", "长期":
		return &time.Time{}, nil
	}
	for _, form := range []*regexp.Regexp{yearFirst, dayFirst} {
		m := form.FindStringSubmatch(text)
		if m == nil {
			continue
		}
		part := func(name string) string { return m[form.SubexpIndex(name)] }
		text = fmt.Sprintf("%s-%02s-%02s", part("y"), part("m"), part("d"))
		for _, layout := range []string{time.DateTime, "2006-01-02 15:04"} {
			if at, err := time.ParseInLocation(layout, text+" "+part("t"), zone); err == nil {
				return checkedExpiry(at.UTC().Format(time.RFC3339), zone)
			}
		}
		text += part("t") // a time that does not exist must not pass as the whole day
		break
	}
	return checkedExpiry(text, zone)
}

func checkedExpiry(text string, zone *time.Location) (*time.Time, error) {
	at, err := auth.ParseExpiry(text, zone)
	if err != nil {
		return nil, errors.New("has an expiry that is not a date, or whose day and month could be swapped: write 2027-03-31, 2027-03-31 18:00 or never")
	}
	return &at, nil
}
