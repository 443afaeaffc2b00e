package sheet

import (
	"bytes"
	"errors"
	"fmt"
	"strings"
	"unicode/utf8"

	"golang.org/x/text/encoding/simplifiedchinese"

	"github.com/mqcluster/mqcluster/textfile"
)

// document is a file as UTF-8 with line feeds.
type document struct {
	text string
	// guessed: it was read as GBK because it is not Unicode. doubtful: it does not look Chinese.
	guessed, doubtful bool
}

func decode(data []byte, encoding string) (document, error) {
	if bytes.HasPrefix(data, []byte("PK\x03\x04")) || bytes.HasPrefix(data, []byte("\xd0\xcf\x11\xe0")) {
		return document{}, errors.New("the file is a workbook or an archive: save the sheet as CSV")
	}
	unicode := bytes.IndexByte(data, 0) >= 0
	for _, mark := range []string{"\xef\xbb\xbf", "\xff\xfe", "\xfe\xff"} {
		unicode = unicode || bytes.HasPrefix(data, []byte(mark))
	}
	if encoding == GBK && unicode {
		return document{}, errors.New("the file is UTF-8 or UTF-16, not GBK: leave out --encoding")
	}
	if unicode || encoding == UTF8 || encoding == "" && utf8.Valid(data) {
		text, err := textfile.Decode(data)
		if err != nil {
			return document{}, fmt.Errorf("the file %w", err)
		}
		return document{text: string(text)}, nil
	}
	text, err := simplifiedchinese.GB18030.NewDecoder().Bytes(data) // a superset of GBK
	if err == nil {
		text, err = textfile.Decode(text)
	}
	if err != nil {
		return document{}, fmt.Errorf("the file is neither UTF-8 nor GBK: %w", err)
	}
	if before, _, bad := bytes.Cut(text, []byte("\ufffd")); bad {
		return document{}, fmt.Errorf("the file is not UTF-8, and line %d is not GBK either: save it as UTF-8", bytes.Count(before, []byte("\n"))+1)
	}
	return document{text: string(text), guessed: encoding == "", doubtful: encoding == "" && !looksChinese(data)}, nil
}

// looksChinese tells GBK from Windows-1252 and damaged UTF-8, which often decode as GBK too.
// Those give rare or isolated characters. Chinese has words, and nearly always stays within
// GB 2312, where both bytes are 0xA1 or above.
func looksChinese(data []byte) bool {
	run, word := 0, false
	for i := 0; i < len(data); i++ {
		if data[i] < utf8.RuneSelf {
			run = 0
			continue
		}
		if data[i] < 0xa1 || data[i] > 0xf7 || i+1 == len(data) || data[i+1] < 0xa1 {
			return false
		}
		i++
		run++
		word = word || run >= 2
	}
	return word
}

func isASCII(text string) bool {
	return !strings.ContainsFunc(text, func(r rune) bool { return r >= utf8.RuneSelf })
}
