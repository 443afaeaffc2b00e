// Package prose writes names, durations and times as they appear in the sentences of an alarm.
//
// A name is plain text, unless it could be mistaken for a part of the sentence. It is then in quotation marks, and
// whoever formats the times or commands of a sentence skips what is quoted.
package prose

import (
	"fmt"
	"regexp"
	"strconv"
	"strings"
	"time"

	"github.com/mqcluster/mqcluster/auth"
	"github.com/mqcluster/mqcluster/internal/escape"
)

// These limits, in bytes, let several devices fit into a chat message.
const maxName, maxDescription, maxArgument = 64, 120, 100

const timePattern = `\d{4}-\d\d-\d\dT\d\d:\d\d:\d\dZ`

var (
	// plainName matches a single word that does not end like a sentence or a clause.
	plainName = regexp.MustCompile(`^[\pL\pN_./:$@#+=|*-]*[\pL\pN_/#+=*-]$`)
	// plainDescription matches a text without quotation marks whose parentheses are closed and not nested.
	plainDescription = regexp.MustCompile(`^(?:[^"“”()（）]|[(（][^"“”()（）]*[)）])*$`)
	timeOrCommand    = regexp.MustCompile(timePattern + `|mqcluster(?: |$)`)
	quotedOrTime     = regexp.MustCompile(`"(?:[^"\\]|\\.)*"|“[^”]*”|` + timePattern)
)

// Name returns a name that somebody else has chosen, such as a client ID or a topic, in English and Chinese.
func Name(name string) (en, zh string) {
	if name == "" {
		return "(no name)", "（无名称）"
	}
	return quoteUnless(plainName, auth.Shorten(name, maxName))
}

// Device returns the name of a device, followed by its description if it has one.
func Device(name, description string) (en, zh string) {
	en, zh = Name(name)
	if description = strings.Join(strings.Fields(description), " "); description == "" {
		return en, zh
	}
	placeEN, placeZH := quoteUnless(plainDescription, auth.Shorten(description, maxDescription))
	return en + " (" + placeEN + ")", zh + "（" + placeZH + "）"
}

func quoteUnless(plain *regexp.Regexp, text string) (en, zh string) {
	if plain.MatchString(strings.TrimSuffix(text, "…")) && !timeOrCommand.MatchString(text) && escape.Line(text) == text {
		return text, text
	}
	return strconv.Quote(text), "“" + strings.ReplaceAll(escape.Line(text), "”", `\u201d`) + "”"
}

// Argument returns a name that somebody else has chosen as one word of a shell command. It returns placeholder instead if
// the name would not reach the reader unchanged, or could be mistaken for the end of the command.
func Argument(name, placeholder string) string {
	if len(name) > maxArgument || strings.ContainsAny(name, `"“”()（）\`) || timeOrCommand.MatchString(name) || escape.Line(name) != name {
		return placeholder
	}
	return escape.ShellWord(name)
}

// LastArgument is Argument for a name that is not the value of a flag, and so must not look like a flag.
func LastArgument(name, placeholder string) string {
	if strings.HasPrefix(name, "-") {
		return "-- " + Argument(name, placeholder)
	}
	return Argument(name, placeholder)
}

// List joins names in English and Chinese. more is the number of those that are left out.
func List(namesEN, namesZH []string, more int) (en, zh string) {
	en, zh = strings.Join(namesEN, ", "), strings.Join(namesZH, "、")
	if more <= 0 {
		return en, zh
	}
	if !strings.HasSuffix(zh, "）") && !strings.HasSuffix(zh, "”") {
		zh += " "
	}
	return fmt.Sprintf("%s and %d more", en, more), zh + "等"
}

// Count returns a number with its English noun, whose plural ends in s.
func Count[N int | int64 | uint64](n N, noun string) string {
	if n != 1 {
		noun += "s"
	}
	return fmt.Sprintf("%d %s", n, noun)
}

// Duration returns d in its largest unit and the next, such as "1 hour 5 minutes".
func Duration(d time.Duration) (en, zh string) {
	units := []struct {
		size   time.Duration
		en, zh string
	}{{24 * time.Hour, "day", "天"}, {time.Hour, "hour", "小时"}, {time.Minute, "minute", "分钟"}, {time.Second, "second", "秒"}}
	d = max(d, 0).Round(time.Second)
	for len(units) > 1 && d < units[0].size {
		units = units[1:]
	}
	for i, unit := range units[:min(len(units), 2)] {
		n := int64(d / unit.size)
		if d %= unit.size; n == 0 && i > 0 {
			break
		}
		en, zh = fmt.Sprintf("%s %d %s", en, n, unit.en), fmt.Sprintf("%s %d %s", zh, n, unit.zh)
		if n != 1 {
			en += "s"
		}
	}
	return en[1:], zh[1:]
}

// FormatTimes rewrites the times in the text of an alarm, which has them in UTC, for a reader in another time zone.
func FormatTimes(text string, format func(time.Time) string) string {
	return quotedOrTime.ReplaceAllStringFunc(text, func(part string) string {
		if at, err := time.Parse(time.RFC3339, part); err == nil {
			return format(at)
		}
		return part
	})
}
