package sheet

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
	"unicode"

	"github.com/mqcluster/mqcluster/internal/fault"
)

// columnKind is what a column of a user table contains, according to its title.
type columnKind int

const (
	unknownColumn columnKind = iota
	// Three kinds of column can hold the user name. The first kind that a table has is used.
	loginColumn
	nameColumn
	serialColumn
	passwordColumn
	hashColumn
	saltColumn
	rolesColumn
	expiresColumn
	descriptionColumn
	superuserColumn
	numColumnKinds
)

func (c columnKind) holdsName() bool   { return c >= loginColumn && c <= serialColumn }
func (c columnKind) holdsSecret() bool { return c == passwordColumn || c == hashColumn }

// kindOfTitle classifies a column by its English, German or Chinese title; see docs/guides/user-import.md.
func kindOfTitle(title string) columnKind {
	switch strings.TrimPrefix(normaliseTitle(title), "mqtt") {
	case "username", "user", "userid", "login", "loginname", "account", "accountname", "benutzer", "benutzername",
		"用户名", "用户", "用户名称", "用户id", "账号", "帐号", "账户", "帐户", "登录名":
		return loginColumn
	case "name", "device", "devicename", "deviceid", "clientid", "名称", "设备", "设备名", "设备名称", "设备id", "设备编号", "客户端id":
		return nameColumn
	case "id", "serial", "serialnumber", "sn", "序列号":
		return serialColumn
	case "password", "passwd", "pass", "pwd", "pw", "secret", "passwort", "kennwort", "密码", "口令", "登录密码", "设备密码":
		return passwordColumn
	case "passwordhash", "hash", "hashedpassword", "密码哈希", "哈希":
		return hashColumn
	case "salt", "盐", "盐值":
		return saltColumn
	case "roles", "role", "rolle", "rollen", "角色":
		return rolesColumn
	case "expires", "expiry", "expiration", "expiresat", "expireson", "expirydate", "expirationdate", "validuntil", "validto",
		"gültigbis", "gueltigbis", "ablaufdatum", "verfallsdatum",
		"有效期", "有效期至", "到期", "到期日", "到期日期", "到期时间", "过期日期", "过期时间":
		return expiresColumn
	case "description", "location", "beschreibung", "standort", "描述", "设备描述", "位置", "安装位置", "地点", "安装地点":
		return descriptionColumn
	case "issuperuser", "superuser", "超级用户":
		return superuserColumn
	}
	return unknownColumn
}

// normaliseTitle converts a title to lower case, and removes spaces, punctuation and a remark in brackets.
func normaliseTitle(title string) string {
	if i := strings.IndexAny(title, "(（"); i > 0 {
		if last := strings.TrimRight(title, "* "); strings.HasSuffix(last, ")") || strings.HasSuffix(last, "）") {
			title = title[:i]
		}
	}
	return strings.Map(func(r rune) rune {
		if unicode.IsSpace(r) || strings.ContainsRune("_-.*", r) {
			return -1
		}
		return unicode.ToLower(r)
	}, strings.TrimRight(title, ":："))
}

// maxHeaderSearchLines is how many non-empty lines are searched for the header row.
const maxHeaderSearchLines = 20

// header is the row of a table that has the column titles.
type header struct {
	line   int
	titles []cell
	above  string  // the text before the header
	rows   scanner // positioned at the record after the header
	// columns lists the indexes of the columns of each kind.
	columns [numColumnKinds][]int
}

func newHeader(titles []cell) *header {
	h := &header{titles: titles}
	for i, title := range titles {
		if !title.empty() {
			kind := kindOfTitle(title.text)
			h.columns[kind] = append(h.columns[kind], i)
		}
	}
	return h
}

// nameKind returns the kind of column that holds the user names, or unknownColumn if there is none. An ID may
// be just a row number, so it counts only if no other column could be the name.
func (h *header) nameKind() columnKind {
	switch {
	case len(h.columns[loginColumn]) > 0:
		return loginColumn
	case len(h.columns[nameColumn]) > 0:
		return nameColumn
	case len(h.columns[serialColumn]) > 0 && len(h.columns[unknownColumn]) == 0:
		return serialColumn
	}
	return unknownColumn
}

func (h *header) hasSecret() bool {
	return len(h.columns[passwordColumn])+len(h.columns[hashColumn]) > 0
}

// isCertain reports whether the row is certainly a header: it has a name title and a known title of another
// kind. A name title alone may be a data row whose user is called "user".
func (h *header) isCertain() bool {
	for kind := passwordColumn; kind < numColumnKinds; kind++ {
		if len(h.columns[kind]) > 0 {
			return h.nameKind() != unknownColumn
		}
	}
	return false
}

// passwordWord matches a title that may be meant for passwords, such as "new password".
var passwordWord = regexp.MustCompile(`(?i)pass|pw|secret|hash|kennwort|密码|口令`)

// onlyDescribesUsers reports whether a table without a password column has something to update, and no column that
// its author may take for one.
func (h *header) onlyDescribesUsers() bool {
	return h.isCertain() && !slices.ContainsFunc(h.titles, func(c cell) bool { return passwordWord.MatchString(c.text) })
}

// hasChineseTitle reports whether there is a header, and it has a known Chinese title. A wrong encoding would garble that.
func (h *header) hasChineseTitle() bool {
	isChinese := func(r rune) bool { return unicode.Is(unicode.Han, r) }
	return h != nil && slices.ContainsFunc(h.titles, func(c cell) bool {
		return strings.ContainsFunc(normaliseTitle(c.text), isChinese) && kindOfTitle(c.text) != unknownColumn
	})
}

// checkTitles rejects an unknown title that may be a garbled known one, because ignoring its column could drop every
// expiry date.
func (h *header) checkTitles() error {
	for _, i := range h.columns[unknownColumn] {
		if strings.ContainsRune(h.titles[i].text, unicode.ReplacementChar) {
			return fmt.Errorf("line %d is a header with a corrupt character in column %d: retype the column title", h.line, i+1)
		}
	}
	return nil
}

// fitsNextRow reports whether the first non-empty row after the header has a cell for every title.
func (h *header) fitsNextRow() bool {
	for rows := h.rows; rows.rest != ""; {
		if record, err := rows.next(); err != nil || usedWidth(record) > 0 {
			return len(record) >= usedWidth(h.titles)
		}
	}
	return false
}

// findHeader searches the first lines for the header row, with each separator. It returns the first row that
// is certainly a header, or else the first that has a name column, or else nil.
func findHeader(text string) *header {
	var first *header
	offset, n, tried := 0, 0, 0
	for line := range strings.Lines(text) {
		n++
		if strings.Trim(line, ",;\t\" \n") != "" {
			if tried++; tried > maxHeaderSearchLines {
				break
			}
			for _, separator := range []byte("\t;,") {
				rows := scanner{rest: text[offset:], line: n, separator: separator}
				titles, err := rows.next()
				h := newHeader(titles)
				if err != nil || h.nameKind() == unknownColumn {
					continue
				}
				h.line, h.above, h.rows = n, text[:offset], rows
				if h.isCertain() {
					return h
				}
				if first == nil || first.line == n && len(titles) >= len(first.titles) {
					first = h
				}
			}
		}
		offset += len(line)
	}
	return first
}

// validate rejects a header that has duplicate columns, lacks a required password column, or follows a user.
func (h *header) validate(o Options) error {
	for kind, at := range h.columns {
		if kind := columnKind(kind); len(at) > 1 && (kind == h.nameKind() || kind >= passwordColumn && kind != descriptionColumn) {
			return fmt.Errorf("line %d is a header in which %s and %s have the same meaning: rename or remove one; the title username takes precedence over other names",
				h.line, h.describeColumn(at[0]), h.describeColumn(at[1]))
		}
	}
	if !h.hasSecret() && !o.PasswordOptional && (!o.EmptyPasswordCells || !h.onlyDescribesUsers()) {
		return fmt.Errorf("line %d is a header without a password column: "+
			"add one, or use --generate-passwords, --generate-certs or --no-password; "+
			"to change only the roles, expiry or location of existing users, use --existing update", h.line)
	}
	return h.checkNoUserAbove()
}

// checkNoUserAbove rejects a line above the header that looks like a user, because the supposed header may
// then be a data row of a table that has no header.
func (h *header) checkNoUserAbove() error {
	n := 0
	for line := range strings.Lines(h.above) {
		n++
		s := scanner{rest: line, separator: h.rows.separator}
		record, err := s.next()
		if err != nil || line[0] == '#' || len(record) != len(h.titles) || usedWidth(record) < 2 || h.cell(record, h.nameKind()).empty() {
			continue
		}
		if !h.hasSecret() || !h.cell(record, passwordColumn).empty() || !h.cell(record, hashColumn).empty() {
			return fmt.Errorf("line %d looks like a user, but the header is on line %d: move the line below the header, or remove it", n, h.line)
		}
	}
	return nil
}

// cell returns the record's cell in the column of the given kind, or an empty cell if there is none.
func (h *header) cell(record []cell, kind columnKind) cell {
	if at := h.columns[kind]; len(at) > 0 && at[0] < len(record) {
		return record[at[0]]
	}
	return cell{}
}

// describeColumn names column i for a message. It omits the title unless the row is certainly a header,
// because the cell could be a password.
func (h *header) describeColumn(i int) string {
	if !h.isCertain() || h.titles[i].empty() {
		return fmt.Sprintf("column %d", i+1)
	}
	return fmt.Sprintf("column %d (%.40q)", i+1, h.titles[i].text)
}

// ignoredParts returns a note for any text above the header, and one for any columns that are not used.
func (h *header) ignoredParts() (notes []error) {
	if strings.Trim(h.above, ",;\t\" \n") != "" {
		notes = append(notes, fault.NotePreamble.New(h.line))
	}
	var ignored []string
	for i, title := range h.titles[:usedWidth(h.titles)] {
		if kind := kindOfTitle(title.text); kind == unknownColumn || kind.holdsName() && kind != h.nameKind() {
			ignored = append(ignored, h.describeColumn(i))
		}
	}
	if len(ignored) > 0 {
		notes = append(notes, fault.NoteColumns.New(strings.Join(ignored, ", ")))
	}
	return notes
}
