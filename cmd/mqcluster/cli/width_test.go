package cli

import (
	"strings"
	"testing"
	"unicode/utf8"
)

func TestWidth(t *testing.T) {
	for text, want := range map[string]int{
		"": 0, "dev-2": 5, "一号车间温度计": 14, "（Ａ）": 6, "ｱ": 1, "온도계": 6, "\u110b\u1169\u11ab": 2,
		"é": 1, "e\u0301": 1, "か\u3099": 2, "°…": 2, "🔥": 2, "a\u200db": 2,
	} {
		if got := Width(text); got != want {
			t.Errorf("%q takes %d cells, want %d", text, got, want)
		}
	}
}

func TestTruncate(t *testing.T) {
	for _, tt := range []struct {
		text  string
		cells int
		want  string
	}{
		{"温度计", 6, "温度计"}, {"温度计", 5, "温度"}, {"温度计", 1, ""}, {"e\u0301x", 1, "e\u0301"}, {"abc", 0, ""}, {"abc", -1, ""},
	} {
		if got := Truncate(tt.text, tt.cells); got != tt.want {
			t.Errorf("%q in %d cells is %q, want %q", tt.text, tt.cells, got, tt.want)
		}
	}
}

func TestShorten(t *testing.T) {
	if got, want := Shorten(strings.Repeat("温", 40)+"1", 80), strings.Repeat("温", 23)+"…"+strings.Repeat("温", 15)+"1"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
	if fits := strings.Repeat("温", 40); Shorten(fits, 80) != fits {
		t.Error("a text that fits was shortened")
	}
	if got := Shorten("a"+strings.Repeat("\u0301", 30_000), 80); len(got) > 80*maxBytesPerCell || !utf8.ValidString(got) {
		t.Errorf("combining marks leave %d bytes", len(got))
	}
}

func TestTableLinesUpInCells(t *testing.T) {
	var out strings.Builder
	table := (&Output{Console: &Console{Out: &out}}).Table("NAME STATE")
	for _, name := range []string{"dev-2", "一号车间温度计", "cafe\u0301"} {
		table.Row(name, "enabled")
	}
	table.Flush()
	want := "NAME            STATE\n" + "dev-2           enabled\n" + "一号车间温度计  enabled\n" + "cafe\u0301            enabled\n"
	if out.String() != want {
		t.Errorf("got\n%swant\n%s", &out, want)
	}
}

func TestProgressFitsIntoOneLine(t *testing.T) {
	var out strings.Builder
	(&Progress{w: &out}).Update("a%s", strings.Repeat("温", 60))
	if want := "\r\x1b[Ka" + strings.Repeat("温", 38); out.String() != want {
		t.Errorf("got %q, want %q", &out, want)
	}
}
