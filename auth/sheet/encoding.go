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
	// doubtful is set if the file was read as GBK but does not look Chinese.
	doubtful bool
}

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
	return document{text: string(text), guessedEncoding: "GBK", doubtful: !looksChinese(data)}, nil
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

// looksChinese distinguishes GBK from Windows-1252 and damaged UTF-8, which often decode as GBK too but give
// rare or isolated characters. Chinese text has words, and nearly always stays within GB 2312, where both
// bytes are 0xA1 or above. A run of umlauts in a password has that shape too, so it does not count as a word.
func looksChinese(data []byte) bool {
	run, western, word := 0, true, false
	for i := 0; i < len(data); i++ {
		if data[i] < utf8.RuneSelf {
			run, western = 0, true
			continue
		}
		if data[i] < 0xa1 || data[i] > 0xf7 || i+1 == len(data) || data[i+1] < 0xa1 {
			return false
		}
		western = western && isWesternKey(data[i]) && isWesternKey(data[i+1])
		i++
		run++
		word = word || run >= 2 && !western
	}
	return word
}

func isASCII(text string) bool {
	return !strings.ContainsFunc(text, func(r rune) bool { return r >= utf8.RuneSelf })
}
