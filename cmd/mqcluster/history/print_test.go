package history

import (
	"bytes"
	"encoding/base64"
	"encoding/csv"
	"encoding/json"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/cmd/mqcluster/cli"
)

func printed(t *testing.T, format string, pages ...api.RecordedPage) (out, warnings string) {
	t.Helper()
	var stdout, stderr bytes.Buffer
	p := &recordedPrinter{Console: &cli.Console{Out: cli.NewEscapingWriter(&stdout), Err: &stderr}, format: format}
	for i := range pages {
		if err := p.printPage(&pages[i]); err != nil {
			t.Fatal(err)
		}
	}
	return stdout.String(), stderr.String()
}

func pageOf(payloads ...string) (page api.RecordedPage) {
	for _, p := range payloads {
		page.Items = append(page.Items, api.RecordedMessage{Time: time.UnixMilli(1798361454061), Offset: "1798361454061-4711.3", Topic: "=t", Publisher: "@p", Payload: []byte(p)})
	}
	return page
}

func TestPayloadsSurviveCSVAndJSON(t *testing.T) {
	payloads := []string{"", "21.5", "-3.5", "-1e5", "-1+1", "-Inf", "=cmd()", " =1", "'quoted", "\t@x", "a,b;\"c\"\nd", "\n=1+1", "ok;x;=1+1;", "ok\n=2+2;", "\x00\xff", "\xfb\xff", "\x1b[2J", "ü\u009b"}
	pages := []api.RecordedPage{pageOf(payloads[:3]...), {}, pageOf(payloads[3:]...)}
	out, _ := printed(t, "csv", pages...)
	rows, err := csv.NewReader(strings.NewReader(out)).ReadAll()
	if err != nil || len(rows) != 1+len(payloads) || rows[0][9] != "payload" {
		t.Fatalf("%v\n%s", err, out)
	}
	for i, row := range rows[1:] {
		for _, cell := range row {
			if strings.IndexAny(strings.TrimLeft(cell, " \n"), "=+-@\t\r") == 0 && cell != "-3.5" && cell != "-1e5" {
				t.Errorf("a spreadsheet would run %q", cell)
			}
		}
		got := regexp.MustCompile(`(^|[;\t\r\n])'`).ReplaceAll([]byte(row[9]), []byte("$1"))
		if row[8] == "base64" {
			got, err = base64.StdEncoding.DecodeString(string(got))
		}
		if string(got) != payloads[i] || err != nil {
			t.Errorf("CSV has %q for %q (%v)", row, payloads[i], err)
		}
	}
	if rows[3][9] != "-3.5" {
		t.Errorf("a number is printed as %q", rows[3][9])
	}
	out, _ = printed(t, "json", pages...)
	for i, line := range strings.Split(strings.TrimSpace(out), "\n") {
		var m api.RecordedMessage
		if err := json.Unmarshal([]byte(line), &m); err != nil || string(m.Payload) != payloads[i] {
			t.Errorf("JSON has %s for %q (%v)", line, payloads[i], err)
		}
	}
}

func TestCSVForExcel(t *testing.T) {
	var out bytes.Buffer
	p, page := &recordedPrinter{Console: new(cli.Console), format: "csv", bom: true}, pageOf("OK\r\n")
	p.appendCSV(&out, page.Items)
	p.headerPrinted = true
	p.appendCSV(&out, page.Items)
	if text := out.String(); strings.LastIndex(text, "\ufeff") != 0 || !strings.HasSuffix(text, ",text,\"OK\r\n\"\n") {
		t.Errorf("got %q", text)
	}
}

func TestTableReportsEachGapOnce(t *testing.T) {
	first, second := pageOf("a\nb\x1b"), pageOf("\x00\xff")
	first.Gap, second.Items[0].Gap = true, true
	out, warnings := printed(t, "table", first, api.RecordedPage{Gap: true}, second, second)
	const want = `TIME                      OFFSET                TOPIC  PAYLOAD
2026-12-27 08:50:54.061Z  1798361454061-4711.3  =t     a\u000ab\u001b
2026-12-27 08:50:54.061Z  1798361454061-4711.3-gap  =t     00ff
2026-12-27 08:50:54.061Z  1798361454061-4711.3-gap  =t     00ff
`
	if out != want || strings.Count(warnings, "may be missing") != 2 {
		t.Errorf("got\n%s%s", out, warnings)
	}
}

func TestRunOfGapsGetsOneWarningWithItsReason(t *testing.T) {
	page := pageOf("1", "2")
	for i := range page.Items {
		page.Items[i].Gap, page.Items[i].GapReason = true, "storage_full"
	}
	if _, warnings := printed(t, "table", page); strings.Count(warnings, "\n") != 1 || !strings.Contains(warnings, "short of storage") {
		t.Errorf("got %q", warnings)
	}
}

func TestChineseTopicsLineUp(t *testing.T) {
	page := pageOf("1", "2")
	page.Items[0].Topic, page.Items[1].Topic = "车间/温度", "hall"
	if out, _ := printed(t, "table", page); !strings.Contains(out, "  车间/温度  1\n") || !strings.Contains(out, "  hall       2\n") {
		t.Errorf("the payloads are out of line:\n%s", out)
	}
}
