package history

import (
	"bytes"
	"encoding/base64"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"strconv"
	"strings"
	"unicode/utf8"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/auth/sheet"
	"github.com/mqcluster/mqcluster/cmd/mqcluster/cli"
	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/internal/escape"
)

// recordedPrinter prints recorded messages one page at a time.
type recordedPrinter struct {
	*cli.Console
	format string
	follow bool
	bom    bool

	headerPrinted bool
	lastOffset    string // of the last message printed
	lastReason    string // of the gap before that message
	gapWarned     bool   // A gap after lastOffset has been reported.
	// The widths of a table's columns only grow, because later pages are not known yet.
	timeWidth, offsetWidth, topicWidth int
}

// maxTopicWidth is the number of terminal cells beyond which a topic does not widen its column.
const maxTopicWidth = 80

func (p *recordedPrinter) printPage(page *api.RecordedPage) error {
	var b bytes.Buffer
	out := p.Out
	switch p.format {
	case "json":
		if err := appendJSONLines(&b, page.Items); err != nil {
			return err
		}
	case "csv":
		out = p.PayloadOut()
		p.appendCSV(&b, page.Items)
	default:
		p.appendTable(&b, page.Items)
	}
	if _, err := out.Write(b.Bytes()); err != nil {
		return fmt.Errorf("cannot print the result: %w", err)
	}
	p.headerPrinted = true
	for i := range page.Items {
		m := &page.Items[i]
		// Every message that was recorded while others were skipped has a gap, so a run of them gets one warning.
		if m.Gap && !p.gapWarned && (m.GapReason == "" || m.GapReason != p.lastReason) {
			p.warnOfGap("before offset "+m.Offset, m.GapReason)
		}
		p.lastOffset, p.lastReason, p.gapWarned = m.Offset, m.GapReason, false
	}
	if page.Gap && !p.gapWarned {
		p.gapWarned = true
		p.warnOfGap("at the end of the range", page.GapReason)
	}
	return nil
}

func (p *recordedPrinter) warnOfGap(where, reason string) {
	why := "they were deleted or lost, the cluster was restored, or --since is not an offset of this history"
	if known := fsm.ParseGapReason(reason); known != 0 {
		why = known.Describe() + "; mqcluster history show lists the period"
	}
	fmt.Fprintf(p.Err, "warning: messages may be missing %s: %s\n", where, why)
}

func appendJSONLines(b *bytes.Buffer, all []api.RecordedMessage) error {
	encoder := json.NewEncoder(b)
	encoder.SetEscapeHTML(false)
	for i := range all {
		if err := encoder.Encode(&all[i]); err != nil {
			return err
		}
	}
	return nil
}

func (p *recordedPrinter) appendTable(b *bytes.Buffer, all []api.RecordedMessage) {
	var rows [][4]string
	if !p.headerPrinted {
		rows = append(rows, [4]string{"TIME", "OFFSET", "TOPIC", "PAYLOAD"})
	}
	for i := range all {
		m := &all[i]
		offset, topic, payload := m.Offset, cli.Printable(m.Topic), payloadText(m.Payload, p.format == "wide")
		if m.Gap {
			offset += "-gap"
		}
		if p.format != "wide" {
			topic = cli.Shorten(topic, maxTopicWidth)
		}
		rows = append(rows, [4]string{m.Time.In(p.OutputZone()).Format("2006-01-02 15:04:05.000Z07:00"), offset, topic, cli.Printable(payload)})
	}
	for _, row := range rows {
		p.timeWidth = max(p.timeWidth, len(row[0]), len("2026-12-24 09:00:00.000Z"))
		p.offsetWidth = max(p.offsetWidth, len(row[1]), len("1798361454061-4711.3"))
		p.topicWidth = max(p.topicWidth, min(cli.Width(row[2]), maxTopicWidth))
	}
	for _, row := range rows {
		fmt.Fprintf(b, "%-*s  %-*s  %s  %s\n", p.timeWidth, row[0], p.offsetWidth, row[1], cli.Pad(row[2], p.topicWidth), row[3])
	}
}

func (p *recordedPrinter) appendCSV(b *bytes.Buffer, all []api.RecordedMessage) {
	var line []byte
	if !p.headerPrinted {
		if p.bom {
			b.WriteString("\ufeff")
		}
		b.Write(sheet.AppendRow(line, "time", "offset", "gap", "topic", "qos", "retain", "publisher", "user", "encoding", "payload"))
	}
	for i := range all {
		m := &all[i]
		encoding, payload := "text", string(m.Payload)
		if !isText(m.Payload) {
			encoding, payload = "base64", base64.StdEncoding.EncodeToString(m.Payload)
		}
		line = sheet.AppendRow(line[:0], m.Time.In(p.OutputZone()).Format("2006-01-02T15:04:05.000Z07:00"), m.Offset, strconv.FormatBool(m.Gap),
			m.Topic, strconv.Itoa(m.QoS), strconv.FormatBool(m.Retain), m.Publisher, m.User, encoding)
		line[len(line)-1] = ','
		if isDecimal(payload) {
			// An apostrophe would turn -3.5 into text.
			line = append(append(line, payload...), '\n')
		} else {
			line = sheet.AppendRow(line, payload)
		}
		b.Write(line)
	}
}

// isText reports whether a payload is UTF-8 with no control characters but tabs and line ends.
func isText(payload []byte) bool {
	for part := range bytes.SplitSeq(payload, []byte("\r")) {
		if !bytes.Equal(escape.Text(part), part) {
			return false
		}
	}
	return true
}

func isDecimal(text string) bool {
	_, err := strconv.ParseFloat(text, 64)
	return err == nil && strings.Trim(text, "+-.0123456789eE") == "" && !strings.ContainsAny(text, "xX_")
}

// payloadText returns a payload as text, or in hexadecimal if it is binary. It is shortened unless whole is true.
func payloadText(payload []byte, whole bool) string {
	switch {
	case !whole:
		return cli.PayloadText(payload)
	case !utf8.Valid(payload):
		return hex.EncodeToString(payload)
	}
	return string(payload)
}
