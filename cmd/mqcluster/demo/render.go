package demo

import (
	"fmt"
	"strings"
	"time"

	"github.com/mqcluster/mqcluster/cmd/mqcluster/cli"
	"github.com/mqcluster/mqcluster/internal/units"
)

// style is the parameter of an ANSI SGR escape sequence, or empty for plain text.
type style string

const (
	noStyle      style = ""
	bold         style = "1"
	dim          style = "2"
	red          style = "1;31"
	green        style = "32"
	yellow       style = "33"
	reverseVideo style = "7"
)

type span struct {
	text  string
	style style
}

type line []span

func styledLine(s style, format string, args ...any) line {
	return line{{fmt.Sprintf(format, args...), s}}
}

// render lays out v as at most height lines, none longer than width.
func render(v view, width, height int) []line {
	head := append([]line{titleLine(v, width)}, nodeLines(v.nodes)...)
	head = append(head, nil)
	head = append(head, subscriberLines(v)...)
	head = append(head, nil, styledLine(bold, "WHAT HAPPENED"))
	foot := append([]line{nil}, exampleLines(v.examples, width)...)
	foot = append(foot, phaseLine(v, width))

	// The latest events fill the space between the header and the footer.
	space := max(0, height-len(head)-len(foot))
	events := eventLines(v.events)
	events = events[max(0, len(events)-space):]
	out := append(head, events...)
	for range space - len(events) {
		out = append(out, nil)
	}
	out = append(out, foot...)
	out = out[:min(len(out), max(0, height))]
	for i := range out {
		out[i] = out[i].truncate(width)
	}
	return out
}

func titleLine(v view, width int) line {
	left := fmt.Sprintf(" mqcluster demo: %d nodes, mutual TLS; endpoint %s", len(v.nodes), v.endpoint)
	return line{{alignLeftRight(left, fmt.Sprintf("%d:%02d ", int(v.elapsed.Minutes()), int(v.elapsed.Seconds())%60), width), reverseVideo}}
}

func phaseLine(v view, width int) line {
	devices := ""
	if v.devices > 0 {
		devices = fmt.Sprintf("%d of %d devices online", v.online, v.devices)
	}
	return line{{alignLeftRight(v.phase, devices, width), dim}}
}

func alignLeftRight(left, right string, width int) string {
	gap := width - cli.Width(left) - cli.Width(right)
	return left + strings.Repeat(" ", max(1, gap)) + right
}

func nodeLines(nodes []nodeView) []line {
	out := []line{styledLine(bold, "NODE  STATE     ROLE       LEASE    APPLIED  CLIENTS  MSG/S IN    OUT      PID")}
	for _, n := range nodes {
		state, stateStyle := nodeState(n)
		l := line{{fmt.Sprintf("%-6s", n.name), noStyle}, {fmt.Sprintf("%-10s", state), stateStyle}}
		if !n.scraped {
			pid := "-"
			if n.pid != 0 {
				pid = fmt.Sprint(n.pid)
			}
			out = append(out, append(l, span{fmt.Sprintf("%-9s %6s %10s %8s %9s %6s %8s", "-", "-", "-", "-", "-", "-", pid), dim}))
			continue
		}
		role := span{fmt.Sprintf("%-9s ", n.role), noStyle}
		if n.leader {
			role.style = bold
		}
		lease := span{fmt.Sprintf("%5.1fs", n.lease.Seconds()), noStyle}
		if n.lease == 0 {
			lease = span{"  none", yellow}
		}
		out = append(out, append(l, role, lease, span{fmt.Sprintf(" %10s %8d %9.0f %6.0f %8d",
			units.Thousands(int(n.applied)), n.clients, n.in, n.out, n.pid), noStyle}))
	}
	return out
}

func nodeState(n nodeView) (string, style) {
	switch {
	case n.pid == 0:
		return "down", red
	case n.ready:
		return "ready", green
	case n.scraped:
		return "not ready", yellow
	}
	return "starting", yellow
}

func subscriberLines(v view) []line {
	out := []line{styledLine(bold, "QOS 1 FOR        ACKED  DELIVERED  TWICE  IN FLIGHT  LOST   MAX GAP  SESSION")}
	for _, s := range v.subscribers {
		gap, lost := "-", green
		if s.showGap {
			gap = formatMillis(s.counts.gap)
		}
		if s.counts.lost > 0 {
			lost = red
		}
		out = append(out, line{
			{fmt.Sprintf("%-12s %9s %10s %6d %10s ", s.name, units.Thousands(s.counts.acked), units.Thousands(s.counts.delivered),
				s.counts.duplicates, units.Thousands(s.counts.pending)), noStyle},
			{fmt.Sprintf("%5d", s.counts.lost), lost},
			{fmt.Sprintf(" %9s  %s", gap, s.location), noStyle},
		})
	}
	return out
}

func eventLines(events []event) []line {
	var out []line
	for _, e := range events {
		out = append(out, line{{formatElapsed(e.at) + "  ", dim}, {e.text, map[severity]style{goodEvent: green, badEvent: red}[e.severity]}})
	}
	return out
}

func formatElapsed(at time.Duration) string { return fmt.Sprintf("%6.1f s", at.Seconds()) }

func exampleLines(commands []string, width int) []line {
	var out []line
	for _, command := range commands {
		parts := wrapCommand(command, width)
		// A link cannot be wrapped or truncated. The login form also accepts its token.
		if url, token, isLink := strings.Cut(command, "#token="); isLink && len(command) > width {
			parts = []string{"dashboard  " + url, "API token  " + token}
		}
		for _, part := range parts {
			out = append(out, styledLine(noStyle, "%s", part))
		}
	}
	return out
}

// wrapCommand splits a command before its options into lines of at most width, where possible. All but the
// last end with a backslash, so that they can be pasted into a shell.
func wrapCommand(command string, width int) (out []string) {
	current := ""
	for i, word := range strings.Split(command, " -") {
		switch {
		case i == 0:
			current = word
		case cli.Width(current)+len(" -")+cli.Width(word)+len(` \`) > width:
			out = append(out, current+` \`)
			current = "  -" + word
		default:
			current += " -" + word
		}
	}
	return append(out, current)
}

func (l line) truncate(width int) line {
	var out line
	for _, s := range l {
		if length := cli.Width(s.text); length > width {
			s.text = cli.Truncate(s.text, width)
			return append(out, s)
		} else {
			width -= length
		}
		out = append(out, s)
	}
	return out
}

// ansi returns the line's text, with escape sequences for its styles if colour is set.
func (l line) ansi(colour bool) string {
	var b strings.Builder
	for _, s := range l {
		if colour && s.style != noStyle {
			b.WriteString("\x1b[" + string(s.style) + "m" + s.text + "\x1b[0m")
		} else {
			b.WriteString(s.text)
		}
	}
	return b.String()
}
