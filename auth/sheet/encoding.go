package sheet

import (
	"bytes"
	"fmt"
	"strings"
	"unicode/utf8"

	"golang.org/x/text/encoding/charmap"
	"golang.org/x/text/encoding/simplifiedchinese"

	"github.com/mqcluster/mqcluster/internal/fault"
	"github.com/mqcluster/mqcluster/internal/textfile"
)

// document is the content of a file, converted to UTF-8 with \n line endings.
type document struct {
	text string
	// guessedEncoding is set if the file is not Unicode and the operator did not specify its encoding.
	guessedEncoding string
	confidence      confidence
}

// confidence says how sure it is that a file was read in the right encoding, and so which cells may be other than ASCII.
type confidence int

const (
	confirmed confidence = iota // all cells
	likely                      // only descriptions, since a garbled name or password would lock a device out
	unlikely                    // none
)

func decodeText(data []byte, encoding string) (document, error) {
	if bytes.HasPrefix(data, []byte("PK\x03\x04")) || bytes.HasPrefix(data, []byte("\xd0\xcf\x11\xe0")) {
		return document{}, fault.SheetWorkbook.New()
	}
	if isEMQXBackup(data) {
		return document{}, fault.SheetArchive.New()
	}
	unicode := bytes.IndexByte(data, 0) >= 0
	for _, mark := range []string{"\xef\xbb\xbf", "\xff\xfe", "\xfe\xff"} {
		unicode = unicode || bytes.HasPrefix(data, []byte(mark))
	}
	if encoding == GBK && unicode {
		return document{}, fault.SheetNotGBK.New()
	}
	if unicode || encoding == UTF8 || encoding == "" && utf8.Valid(data) {
		text, err := textfile.Decode(data)
		if err != nil {
			return document{}, fmt.Errorf("the file %w", err)
		}
		return document{text: string(text)}, nil
	}
	if encoding == "" {
		if text, ok := decodeWindows1252(data); ok {
			return document{text: text, guessedEncoding: "Windows-1252"}, nil
		}
	}
	text, err := simplifiedchinese.GB18030.NewDecoder().Bytes(data) // a superset of GBK
	if err == nil {
		text, err = textfile.Decode(text)
	}
	if err != nil {
		return document{}, fault.SheetNotText.New(err)
	}
	if before, _, bad := bytes.Cut(text, []byte("\ufffd")); bad {
		return document{}, fault.SheetGarbled.New(bytes.Count(before, []byte("\n")) + 1)
	}
	if encoding == GBK {
		return document{text: string(text)}, nil
	}
	return document{text: string(text), guessedEncoding: "GBK", confidence: judgeGBK(data)}, nil
}

// decodeWindows1252 decodes data, and reports whether a column title such as "gültig bis" confirms the
// encoding. Any bytes are valid Windows-1252, so the rows alone cannot distinguish it from another code page.
func decodeWindows1252(data []byte) (string, bool) {
	text, err := charmap.Windows1252.NewDecoder().Bytes(data)
	if err == nil {
		text, err = textfile.Decode(text)
	}
	if err != nil {
		return "", false
	}
	western := string(text)
	h := findHeader(western)
	return western, h != nil && h.confirmsEncoding()
}

// isWesternKey reports whether b is, in Windows-1252, a non-ASCII character that Western keyboards can type.
func isWesternKey(b byte) bool {
	return b >= 0xdf || strings.ContainsRune("ÄÖÜÅÆØÉÑÇ§°²³´µ£¡¿", rune(b))
}

// judgeGBK distinguishes GBK from Windows-1252 and damaged UTF-8, which often decode as GBK too but give rare or isolated
// characters. Chinese text nearly always stays within GB 2312, where both bytes are 0xA1 or above. Two umlauts have that
// shape too, so they count for neither side. GBK is confirmed by a word if no character is rare, and is likely if
// common characters outnumber rare ones.
func judgeGBK(data []byte) confidence {
	var common, rare, run int
	western, word := true, false
	for i := 0; i < len(data); i++ {
		if data[i] < utf8.RuneSelf {
			run, western = 0, true
			continue
		}
		switch {
		case data[i] < 0xa1 || data[i] > 0xf7 || i+1 == len(data) || data[i+1] < 0xa1:
			rare++
		case !isWesternKey(data[i]) || !isWesternKey(data[i+1]):
			common, western = common+1, false
		}
		i++
		run++
		word = word || run >= 2 && !western
	}
	switch {
	case word && rare == 0:
		return confirmed
	case common > rare:
		return likely
	}
	return unlikely
}

func isASCII(text string) bool {
	return !strings.ContainsFunc(text, func(r rune) bool { return r >= utf8.RuneSelf })
}
