package sheet

import (
	"fmt"
	"strings"
	"testing"

	"github.com/mqcluster/mqcluster/internal/fault"
)

const (
	englishHeader = "name,password\r\n"
	gbkHeader     = "\xd3\xc3\xbb\xa7,\xc3\xdc\xc2\xeb\r\n" // 用户,密码
	// koreanRow has the name 온도계 in EUC-KR, which is 柯档拌 in GBK.
	koreanRow = "\xbf\xc2\xb5\xb5\xb0\xe8,hunter2\r\n"
)

func TestEncodings(t *testing.T) {
	for _, tt := range []struct {
		text, encoding, name string
		noted                bool
	}{
		{text: englishHeader + koreanRow, encoding: "euc-kr", name: "온도계"},
		{text: englishHeader + "\xe9F,hunter2", encoding: "GBK", name: "镕"},
		{text: englishHeader + "\x95\x32\x82\x36,hunter2", encoding: "gbk", name: "𠀀"}, // only in GB18030
		{text: "\x84\x31\x95\x33" + englishHeader + "\xe9F,hunter2", encoding: "gb18030", name: "镕"},
		{text: englishHeader + "\xb3\x5c,hunter2", encoding: "big5", name: "許"},
		{text: englishHeader + "\x83\x7c,hunter2", encoding: "shift_jis", name: "ポ"}, // The second byte is a separator.
		{text: "M\xfcller\x80:hunter2", encoding: "windows-1252", name: "Müller€"},
		{text: "Benutzer;Passwort;g\xfcltig bis\nM\xfcller;hunter2;", encoding: "cp1252", name: "Müller"},
		{text: englishHeader + "plain,hunter2", encoding: "gbk", name: "plain"},
		{text: englishHeader + "温度计,hunter2", name: "温度计"},
		{text: englishHeader + "温度计,hunter2", encoding: "utf-8", name: "温度计"},
		{text: string(encode(t, "温度计:hunter2", "utf-16be")), encoding: "utf-16", name: "温度计"},
		{text: string(encode(t, "温度计:hunter2", "utf-16le")[2:]), encoding: "utf-16le", name: "温度计"},
		{text: gbkHeader + "\xe9F,hunter2", name: "镕", noted: true},
		{text: gbkHeader + "\xe9F,hunter2", encoding: "gbk", name: "镕"},
		{text: gbkHeader + "\xe9F,hunter2", encoding: "windows-1252", name: "镕", noted: true},
	} {
		s, err := Read([]byte(tt.text), Options{Encoding: tt.encoding})
		if err != nil {
			t.Errorf("%q as %q: %v", tt.text, tt.encoding, err)
			continue
		}
		noted := strings.Contains(fmt.Sprint(s.Notes), "read as GB18030")
		if diff := diffUsers([]User{{Name: tt.name, Password: []byte("hunter2")}}, s.Users); diff != "" || noted != tt.noted {
			t.Errorf("%q as %q: %s\nnotes: %q", tt.text, tt.encoding, diff, s.Notes)
		}
	}
}

func TestRefusedEncodings(t *testing.T) {
	for _, tt := range []struct {
		text, encoding string
		code           fault.Code
		says           string
	}{
		{englishHeader + koreanRow, "", fault.SheetEncodingNeeded, "--encoding"},
		{englishHeader + "\xcb\xae\xb1\xed,hunter2", "", fault.SheetEncodingNeeded, "--encoding"}, // 水表
		{"a:hunter2\xe4", "", fault.SheetEncodingNeeded, "--encoding"},
		{"name,password,location\na,hunter2,K\xfcche", "", fault.SheetEncodingNeeded, "--encoding"},
		{"Benutzer;Passwort;g\xfcltig bis\na;hunter2;", "", fault.SheetEncodingNeeded, "--encoding"},
		// Neither an unknown title nor a remark in brackets is one of our Chinese column names.
		{"name,password(\xc3\xdc\xc2\xeb),\xb1\xb8\xd7\xa2\na,hunter2,", "", fault.SheetEncodingNeeded, "--encoding"},

		{gbkHeader + "a,b\r\nc,hunter2\xe9\r\n", "", fault.SheetGarbled, "line 3 "},
		{englishHeader + "a,hunter2\xff", "euc-kr", fault.SheetGarbled, "line 2 "},
		{"a:b\rc:d\re:hunter2\x81", "windows-1252", fault.SheetGarbled, "line 3 "},
		{string(encode(t, "a:b\nc:hunter2", "utf-16le")) + "\x00\xd8", "", fault.SheetGarbled, "line 2 "},
		{gbkHeader + "a,hunter2", "utf-8", "", "is not UTF-8: see line 1"},

		{"\ufeff" + englishHeader + "a,hunter2", "gbk", fault.SheetNotGBK, "omit --encoding"},
		{string(encode(t, "a:hunter2", "utf-16le")[2:]), "big5", fault.SheetNotGBK, "omit --encoding"},
		{englishHeader + "水表,hunter2", "gbk", fault.SheetEncodingAmbiguous, "as gbk"},
		{englishHeader + "3\xc2\xa5,hunter2", "gbk", fault.SheetEncodingAmbiguous, "save it as UTF-8"}, // 3楼, or 3¥ in UTF-8

		{"a:hunter2", "klingon", "", `unknown encoding "klingon": use a name such as`},
		{"a:hunter2", "iso-2022-kr", "", "unknown encoding"},
	} {
		_, err := Read([]byte(tt.text), Options{Encoding: tt.encoding})
		if err == nil || fault.From(err).Code != tt.code || !strings.Contains(err.Error(), tt.says) || strings.Contains(err.Error(), "hunter2") {
			t.Errorf("%q as %q: %v; want the code %q, %q and no password", tt.text, tt.encoding, err, tt.code, tt.says)
		}
	}
}
