package sheet

import (
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"unicode"

	"github.com/mqcluster/mqcluster/auth"
	"github.com/mqcluster/mqcluster/internal/fault"
)

// separators are the characters that may separate cells. A name that contains one may include a password.
const separators = ",;\t|，；"

const superuserNote = "a superuser is imported as an ordinary user: give it permissions with mqcluster acl add"

var macAddressPrefix = regexp.MustCompile(`^[[:xdigit:]]{2}(:[[:xdigit:]]{2}){5,7}\b`)

func readTable(doc document, h *header, o Options) (*reader, error) {
	if err := h.checkTitles(); err != nil {
		return nil, err
	}
	if err := h.validate(o); err != nil {
		return nil, err
	}
	r := newReader(doc, FormatTable, o)
	r.Notes = append(r.Notes, h.ignoredParts()...)
	r.dateOrder = h.detectDateOrder()
	for rows := h.rows; rows.rest != ""; {
		line := rows.line
		record, err := rows.next()
		if err != nil {
			r.addRow(line, User{}, err)
			break
		}
		if usedWidth(record) == 0 {
			continue
		}
		var u User
		if err = h.checkShape(record); err == nil {
			u, err = r.parseRow(line, h, record)
		}
		r.addRow(line, u, err)
	}
	return r, nil
}

// checkShape rejects a repeated header, and a row whose cells may have shifted. With three columns or more,
// even an empty extra cell may be the last column, pushed out by a separator in the password.
func (h *header) checkShape(record []cell) error {
	n, titled := len(record), usedWidth(h.titles)
	switch {
	case n < titled:
		return fault.RowFewCells.New(n, h.line, titled)
	case usedWidth(record) > titled || n > len(h.titles) && titled > 2:
		return fault.RowManyCells.New(n, h.line, titled)
	case kindOfTitle(h.cell(record, h.nameKind()).text).holdsName() && !h.isCertain(), newHeader(record).isCertain():
		return fault.RowSecondHeader.New()
	}
	return nil
}

func (r *reader) parseRow(line int, h *header, record []cell) (u User, err error) {
	if err := h.checkMangled(record); err != nil {
		return u, err
	}
	if u.Name, err = parseName(h.cell(record, h.nameKind()), h.hasSecret()); err != nil {
		return u, err
	}
	if err := r.readRowSecret(line, h, record, &u); err != nil {
		return u, err
	}
	if u.Roles, err = parseRoles(unescapeFormulas(h.cell(record, rolesColumn).value())); err != nil {
		return u, err
	}
	expiry := strings.TrimSpace(h.cell(record, expiresColumn).text)
	if u.Expires, err = parseExpiry(expiry, r.dateOrder, r.Zone); err != nil {
		return u, err
	}
	if possibleOrders(expiry) == eitherOrder {
		r.addRowNote(line, "the expiry is read as "+r.dateOrder.String()+", like the other dates in its column")
	}
	u.Description = r.readDescription(line, h, record)
	if super := h.cell(record, superuserColumn).text; super == "1" || strings.EqualFold(super, "true") {
		r.addRowNote(line, superuserNote)
	}
	return u, nil
}

// readDescription joins the cells of the description columns into one line. It repairs what it can, because a fault in a
// description is no reason to refuse a user.
func (r *reader) readDescription(line int, h *header, record []cell) string {
	var parts []string
	for _, i := range h.columns[descriptionColumn] {
		if i < len(record) && !record[i].empty() && !record[i].isNull() {
			words := strings.FieldsFunc(unescapeFormulas(record[i].text), func(r rune) bool { return unicode.IsSpace(r) || unicode.IsControl(r) })
			parts = append(parts, strings.Join(words, " "))
		}
	}
	text := []rune(strings.Join(parts, ", "))
	if len(text) > auth.MaxDescription {
		r.addRowNote(line, fmt.Sprintf("the description is cut to %d characters", auth.MaxDescription))
	}
	return string(text[:min(len(text), auth.MaxDescription)])
}

func parseName(c cell, hasSecretColumn bool) (string, error) {
	name := strings.TrimSpace(c.text)
	switch {
	case strings.HasPrefix(name, `="`):
		return "", fault.RowCellNumber.New("a name")
	case strings.HasPrefix(name, "#") && !c.quoted:
		return "", errors.New("has a name that begins with #, but tables do not support comments: remove the line, or quote the name")
	case strings.ContainsAny(name, separators) && !c.quoted,
		!hasSecretColumn && !c.quoted && strings.Contains(name, ":") && macAddressPrefix.FindString(name) != name:
		return "", fault.RowNameSeparator.New()
	case strings.ContainsFunc(name, func(r rune) bool { return r == unicode.ReplacementChar || unicode.Is(unicode.Cf, r) }):
		return "", fault.RowNameCorrupt.New()
	}
	return unescapeFormulas(name), nil
}

func (r *reader) readRowSecret(line int, h *header, record []cell, u *User) error {
	c, hash, salt := h.cell(record, passwordColumn), h.cell(record, hashColumn), h.cell(record, saltColumn)
	s := secret{salt: salt.value(), inHashColumn: !hash.empty()}
	if salt.quoted && salt.spellsNull() {
		r.addRowNote(line, "the salt is a database's NULL in quotes, and is used as text: empty the cell if there is no salt")
	}
	switch {
	case c.isNull() || hash.isNull():
		return errors.New("has a database's NULL in place of the password: empty the cell, or quote it if that is the password")
	case s.inHashColumn && !c.empty():
		return errors.New("has both a password and a hash: keep one")
	case s.inHashColumn:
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
		return fault.RowPasswordCorrupt.New()
	case r.Hashes.Algorithm != Plain && bareDigest.MatchString(c.text):
		return fault.RowHashUnknown.New("a password that looks like a hash")
	case c.trimmed:
		r.addRowNote(line, "whitespace around the password is removed; quote the password to keep it")
	case c.text != strings.TrimSpace(c.text):
		r.addRowNote(line, "whitespace inside the quotes is part of the password")
	}
	return nil
}

// parseRoles splits a cell into distinct, valid roles. It does not split at spaces, which a role may contain.
func parseRoles(text string) (roles []string, err error) {
	for role := range strings.FieldsFuncSeq(text, func(r rune) bool { return strings.ContainsRune(separators+"、\n", r) }) {
		if role = strings.TrimSpace(role); role != "" && !slices.Contains(roles, role) {
			roles = append(roles, role)
		}
		if auth.ValidRoles(roles) != nil {
			return nil, errors.New("has too many roles, or a role that contains a control character or is longer than 255 bytes")
		}
	}
	return roles, nil
}

var (
	// scientificNumber matches a long number that a spreadsheet has rounded, but not a room name such as 1E-01.
	scientificNumber = regexp.MustCompile(`^-?\d+(([.,]\d+)?E\+|[.,]\d+E-)\d+$`)
	// spreadsheetError matches what a spreadsheet saves for a formula that failed, or for a column that
	// is too narrow. The words are listed because #SECRET! is a possible password.
	spreadsheetError = regexp.MustCompile(`^(#{3,}|(Err|Fehler|Erreur|Errore|错误) ?:\d{3}|#(N/?[ABDV]|N\.A\.|Н/Д|GETTING_DATA|DATEN_ABRUFEN|SAKNAS|I/T)!?|#[¡¿]?(` +
		strings.Join([]string{
			`NAME|REF|VALUE|DIV/0|NUM|NULL|ERROR|SPILL|CALC|FIELD|BLOCKED|CONNECT|BUSY|UNKNOWN|EXTERNAL|PYTHON|TIMEOUT`,
			`WERT|BEZUG|ZAHL|ÜBERLAUF|KALK|FELD|BLOCKIERT|VERBINDEN|BELEGT|UNBEKANNT|FEHLER`, // German
			`NOM|VALEUR|NOMBRE|NUL|EPARS|PROPAGATION|CHAMP`,                                  // French
			`NOME|VALOR|VALORE|RIF|NULO|NULLO|NÚM|DESBORDAMIENTO|DESPEJAR|ESPANSIONE`,        // Spanish, Portuguese, Italian
			`NAAM|WAARDE|VERW|GETAL|LEEG|DEEL/0|DELING\.DOOR\.0|OVERLOOP`,                    // Dutch
			`ИМЯ|ЗНАЧ|ССЫЛКА|ЧИСЛО|ПУСТО|ДЕЛ/0|溢出|名称|值|引用`,
		}, "|") + `) ?[!?])$`)
)

// checkMangled rejects a row in which a spreadsheet has replaced a used cell with an error value or a rounded
// number. As a password, such a value would be easy to guess.
func (h *header) checkMangled(record []cell) error {
	for _, c := range []struct {
		kind columnKind
		what string
	}{
		{h.nameKind(), "a name"}, {passwordColumn, "a password"}, {hashColumn, "a hash"},
		{saltColumn, "a salt"}, {rolesColumn, "a role"}, {expiresColumn, "an expiry"},
	} {
		switch text := strings.TrimSpace(h.cell(record, c.kind).text); {
		case spreadsheetError.MatchString(text):
			return fault.RowCellError.New(c.what)
		case scientificNumber.MatchString(text):
			return fault.RowCellNumber.New(c.what)
		}
	}
	return nil
}
