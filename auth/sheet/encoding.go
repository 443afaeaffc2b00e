package sheet

import (
	"bytes"
	"cmp"
	"fmt"
	"slices"
	"strings"
	"unicode/utf8"

	"golang.org/x/text/encoding"
	"golang.org/x/text/encoding/htmlindex"
	"golang.org/x/text/encoding/simplifiedchinese"

	"github.com/mqcluster/mqcluster/internal/fault"
	"github.com/mqcluster/mqcluster/internal/textfile"
)

// document is the content of a file, converted to UTF-8 with \n line endings.
type document struct {
	text  string
	notes []error
}

// lookupEncoding returns the encoding with one of the names that web browsers know, or nil for the empty name.
func lookupEncoding(name string) (encoding.Encoding, error) {
	e, err := htmlindex.Get(name)
	switch {
	case name == "":
		return nil, nil
	case err != nil, e == encoding.Replacement: // The index has the latter for names that it knows but cannot decode.
		return nil, fmt.Errorf("unknown encoding %.40q: use a name such as utf-8, gbk, big5, shift_jis, euc-kr or windows-1252", name)
	case e == simplifiedchinese.GBK: // Programs also write the superset under this name.
		return simplifiedchinese.GB18030, nil
	}
	return e, nil
}

// decodeText converts a file that is Unicode, has Chinese column titles in GB18030, or is in the named encoding. It
// guesses nothing, because most bytes are valid in several encodings, and a misread name or password locks a device out.
func decodeText(data []byte, name string) (document, error) {
	named, err := lookupEncoding(name)
	canonical, _ := htmlindex.Name(named) // It is empty if no encoding is named.
	legacy := named != nil && !strings.HasPrefix(canonical, "utf-")
	marked := hasByteOrderMark(data)
	wide := bytes.IndexByte(data, 0) >= 0 // Text has zero bytes only in UTF-16.
	switch {
	case err != nil:
		return document{}, err
	case bytes.HasPrefix(data, []byte("PK\x03\x04")), bytes.HasPrefix(data, []byte("\xd0\xcf\x11\xe0")):
		return document{}, fault.SheetWorkbook.New()
	case isEMQXBackup(data):
		return document{}, fault.SheetArchive.New()
	case legacy && (marked || wide):
		return document{}, fault.SheetNotGBK.New()
	case legacy && utf8.Valid(data) && !isASCII(string(data)):
		// Either the name is wrong, or the file is so short that it is valid UTF-8 by accident.
		return document{}, fault.SheetEncodingAmbiguous.New(name)
	case wide && !marked && strings.HasPrefix(canonical, "utf-16"):
		return decodeWith(named, data)
	case marked, wide, canonical == "utf-8", !legacy && utf8.Valid(data):
		return decodeUnicode(data)
	}
	if doc, err := decodeWith(simplifiedchinese.GB18030, data); findHeader(doc.text).hasChineseTitle() {
		if named != simplifiedchinese.GB18030 {
			doc.notes = []error{fault.NoteEncoding.New("GB18030")}
		}
		return doc, err
	}
	if named == nil {
		return document{}, fault.SheetEncodingNeeded.New()
	}
	return decodeWith(named, data)
}

func hasByteOrderMark(data []byte) bool {
	return slices.ContainsFunc([]string{"\xef\xbb\xbf", "\xff\xfe", "\xfe\xff"}, func(mark string) bool {
		return bytes.HasPrefix(data, []byte(mark))
	})
}

func decodeUnicode(data []byte) (document, error) {
	text, err := textfile.Decode(data)
	switch {
	case err != nil:
		return document{}, fmt.Errorf("the file %w", err)
	case utf8.Valid(data):
		return document{text: string(text)}, nil
	}
	return document{text: string(text)}, checkDecoded(text) // UTF-16 may have half of a surrogate pair.
}

// decodeWith converts data from e. If some bytes are invalid, it returns the text together with the error.
func decodeWith(e encoding.Encoding, data []byte) (document, error) {
	converted, decodeErr := e.NewDecoder().Bytes(data)
	text, err := textfile.Decode(converted)
	if err = cmp.Or(decodeErr, err); err != nil {
		return document{}, fault.SheetNotText.New(err)
	}
	return document{text: string(text)}, checkDecoded(text)
}

// checkDecoded refuses the first line with U+FFFD, which is how a decoder reports invalid bytes.
func checkDecoded(text []byte) error {
	if before, _, found := bytes.Cut(text, []byte("\ufffd")); found {
		return fault.SheetGarbled.New(bytes.Count(before, []byte("\n")) + 1)
	}
	return nil
}

func isASCII(text string) bool {
	return !strings.ContainsFunc(text, func(r rune) bool { return r >= utf8.RuneSelf })
}
