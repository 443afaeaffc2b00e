package prose

import (
	"strings"
	"testing"
	"time"
)

func TestDevice(t *testing.T) {
	long := strings.Repeat("x", 61) + "…"
	for _, tt := range []struct{ name, description, en, zh string }{
		{"b3-env05", "3号楼走廊", "b3-env05 (3号楼走廊)", "b3-env05（3号楼走廊）"},
		{"$user/水表", " hall 3,\u3000east (roof)\n", "$user/水表 (hall 3, east (roof))", "$user/水表（hall 3, east (roof)）"},
		{"", " ", "(no name)", "（无名称）"},
		{strings.Repeat("x", 65535), "", long, long},
		{"a, b. Call 555", "", `"a, b. Call 555"`, "“a, b. Call 555”"},
		{"a.", "", `"a."`, "“a.”"},
		{"a\n# b\u202e", "", `"a\n# b\u202e"`, `“a\u000a# b\u202e”`},
		{"a\"”\xff", "", `"a\"”\xff"`, "“a\"\\u201d\uFFFD”"},
		{"a", "x), b (y", `a ("x), b (y")`, "a（“x), b (y”）"},
		{"a", "x\u202e", `a ("x\u202e")`, `a（“x\u202e”）`},
		{"a", "mqcluster rack", `a ("mqcluster rack")`, "a（“mqcluster rack”）"},
		{"log-2026-12-29T08:13:10Z", "", `"log-2026-12-29T08:13:10Z"`, "“log-2026-12-29T08:13:10Z”"},
	} {
		if en, zh := Device(tt.name, tt.description); en != tt.en || zh != tt.zh {
			t.Errorf("got %s and %s, want %s and %s", en, zh, tt.en, tt.zh)
		}
	}
}

func TestList(t *testing.T) {
	for more, want := range []string{"a, b|a、b", "a, b and 1 more|a、b 等"} {
		names := []string{"a", "b"}
		if en, zh := List(names, names, more); en+"|"+zh != want {
			t.Errorf("got %s|%s, want %s", en, zh, want)
		}
	}
}

func TestDuration(t *testing.T) {
	for d, want := range map[time.Duration]string{
		-time.Second:                  "0 seconds|0 秒",
		59600 * time.Millisecond:      "1 minute|1 分钟",
		90 * time.Second:              "1 minute 30 seconds|1 分钟 30 秒",
		2*time.Hour + 5*time.Second:   "2 hours|2 小时",
		49*time.Hour + 20*time.Minute: "2 days 1 hour|2 天 1 小时",
	} {
		if en, zh := Duration(d); en+"|"+zh != want {
			t.Errorf("%v: got %s|%s, want %s", d, en, zh, want)
		}
	}
}

func TestFormatTimesLeavesNamesAlone(t *testing.T) {
	const at = "2026-12-29T08:13:10Z"
	en, zh := Name(at)
	got := FormatTimes(en+zh+" at "+at, func(t time.Time) string { return t.In(time.FixedZone("", 8*3600)).Format("15:04") })
	if want := en + zh + " at 16:13"; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}

func TestArgument(t *testing.T) {
	for name, want := range map[string]string{
		"dev-1": "dev-1", "a b": "'a b'", "$HOME;`x`": "'$HOME;`x`'", "it's": `'it'\''s'`, "水表": "'水表'", "-f": "-- -f",
		"a)b": "NAME", `a"b`: "NAME", `a\`: "NAME", "a\nb": "NAME", "at-2026-01-02T03:04:05Z": "NAME", strings.Repeat("x", 101): "NAME",
	} {
		if got := LastArgument(name, "NAME"); got != want {
			t.Errorf("%q gives %s, want %s", name, got, want)
		}
	}
}

func TestCount(t *testing.T) {
	for n, want := range []string{"0 topics", "1 topic", "2 topics"} {
		if got := Count(n, "topic"); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}
