package sheet

import (
	"fmt"
	"strings"
	"testing"

	"github.com/mqcluster/mqcluster/auth"
)

func TestDescriptionColumns(t *testing.T) {
	long := strings.Repeat("楼", auth.MaxDescription)
	s, err := Read([]byte("name,password,描述,location\nm1,pw,water meter,\"building 3,\n basement\"\nm2,pw,,\nm3,pw,"+long+"x,\n"), Options{})
	if err != nil || len(s.Users) != 3 {
		t.Fatalf("%+v, %v", s, err)
	}
	for i, want := range []string{"water meter, building 3, basement", "", long} {
		if got := s.Users[i].Description; got != want {
			t.Errorf("row %d has the description %q, want %q", i+2, got, want)
		}
	}
}

func TestDescriptionsInAnUnconfirmedEncoding(t *testing.T) {
	for _, c := range []struct {
		name, encoding string
		cells, want    []string
	}{
		{"Windows-1252", "", []string{"K\xfcche", "hall", "Gr\xf6\xdfe"}, []string{"", "hall", ""}},
		{"Windows-1252 that is valid GB 2312", "", []string{"esta\xe7\xe3o"}, []string{""}},
		{"Windows-1252 with one pair that looks Chinese", "", []string{"ESTA\xc7\xc3O", "\xc1GUA", "V\xc1LVULA"}, []string{"", "", ""}},
		{"Windows-1250", "", []string{"pi\xeatro"}, []string{""}},
		{"GBK words", "", []string{"\xcb\xae\xb1\xed"}, []string{"水表"}},
		{"GBK without a word", "", []string{"3\xc2\xa5", "B\xc7\xf8"}, []string{"3楼", "B区"}},
		{"GBK with a rare character", "", []string{"\xcb\xae\xb1\xed", "\xe9F"}, []string{"水表", "镕"}},
		{"GBK that is confirmed", GBK, []string{"B\xc7\xf8"}, []string{"B区"}},
	} {
		text := "name,password,location\n"
		for i, cell := range c.cells {
			text += fmt.Sprintf("m%d,pw,%s\n", i, cell)
		}
		s, err := Read([]byte(text), Options{Encoding: c.encoding})
		if err != nil {
			t.Fatalf("%s: %v", c.name, err)
		}
		for i, want := range c.want {
			if got := s.Users[i].Description; got != want {
				t.Errorf("%s: got %q, want %q", c.name, got, want)
			}
		}
		if warned := strings.Contains(fmt.Sprint(s.Notes), "description is left out"); warned != (c.want[0] == "") {
			t.Errorf("%s: the notes are %q", c.name, s.Notes)
		}
	}
}
