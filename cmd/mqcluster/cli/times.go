package cli

import (
	"cmp"
	"fmt"
	"regexp"
	"time"

	"github.com/spf13/cobra"

	"github.com/mqcluster/mqcluster/config"
	"github.com/mqcluster/mqcluster/internal/moment"
	"github.com/mqcluster/mqcluster/internal/units"
)

const (
	zoneFlag   = "time-zone"
	timeLayout = "2006-01-02 15:04:05Z07:00"
)

// TimeForms ends the help of a flag that takes a time.
const TimeForms = "such as 2h, 08:00, yesterday or '2026-12-24 09:00'"

// addZoneFlag adds --time-zone to cmd and its subcommands.
func (a *Console) addZoneFlag(cmd *cobra.Command) {
	a.zone = nil
	cmd.PersistentFlags().Var(flagValue{"zone", func() string { return "" }, a.setZone}, zoneFlag,
		"time zone in which times are printed and read: local, a name such as Asia/Shanghai, or an offset such as +08:00 "+
			"(default: local on a terminal, otherwise times are printed in UTC)")
}

func (a *Console) setZone(name string) (err error) {
	if a.zone = time.Local; name != "local" {
		a.zone, err = moment.LoadZone(name)
	}
	return err
}

// ReadZoneVariable takes the time zone from the environment, if cmd has the flag --time-zone and it was not given.
func (a *Console) ReadZoneVariable(cmd *cobra.Command) error {
	name := Getenv(a.Env, config.TimeZoneEnv)
	if flag := cmd.Flags().Lookup(zoneFlag); name == "" || flag == nil || flag.Changed {
		return nil
	}
	if err := a.setZone(name); err != nil {
		return Usagef("invalid %s: %w", config.TimeZoneEnv, err)
	}
	return nil
}

// OutputZone returns the zone in which times are printed. The default is this machine's on a terminal. Otherwise it is
// UTC, on which scripts rely.
func (a *Console) OutputZone() *time.Location {
	if isTerminal(a.RawOut()) {
		return a.InputZone()
	}
	return cmp.Or(a.zone, time.UTC)
}

// InputZone returns the zone of a time of day that has none. The default is this machine's.
func (a *Console) InputZone() *time.Location { return cmp.Or(a.zone, time.Local) }

// TimeText formats t for display, to the second and with its offset. It returns "" for the zero time.
func (a *Console) TimeText(t time.Time) string {
	if t.IsZero() {
		return ""
	}
	return t.In(a.OutputZone()).Format(timeLayout)
}

// AgeText formats the time since t, to the second, or from two days on to the hour. It returns "" for the zero time.
func AgeText(t time.Time) string {
	if t.IsZero() {
		return ""
	}
	if hours := int(time.Since(t).Hours()); hours >= 48 {
		return fmt.Sprintf("%dd%dh", hours/24, hours%24)
	}
	return max(time.Since(t), 0).Round(time.Second).String()
}

// UTCText is TimeText for a message that is composed without a Console.
func UTCText(t time.Time) string { return new(Console).TimeText(t) }

var utcText = regexp.MustCompile(`\d{4}-\d\d-\d\d \d\d:\d\d:\d\dZ`)

// InOutputZone converts the times that UTCText has put into a message.
func (a *Console) InOutputZone(message string) string {
	return utcText.ReplaceAllStringFunc(message, func(text string) string {
		if t, err := time.Parse(timeLayout, text); err == nil && !t.IsZero() {
			return a.TimeText(t)
		}
		return text
	})
}

// ParseTime reads a time that the user has typed. Without a chosen zone, a date alone means midnight UTC, as it does
// in the API. That holds on a terminal too, so that a script selects the same period wherever its output goes.
func (a *Console) ParseTime(text string, now time.Time) (time.Time, error) {
	if t, err := moment.Parse(text, now); err == nil && a.zone == nil {
		return t, nil
	}
	return moment.ParseIn(text, now, a.InputZone())
}

// ResolveTime replaces a time that the user has typed with a form that needs no time zone setting, and returns the
// time. It keeps a duration, which then counts back from the node's clock. An empty text gives the zero time.
func (a *Console) ResolveTime(name string, text *string, now time.Time) (time.Time, error) {
	if *text == "" {
		return time.Time{}, nil
	}
	t, err := a.ParseTime(*text, now)
	if err != nil {
		return t, fmt.Errorf("invalid %s: %w", name, err)
	}
	if _, err := units.ParseDuration(*text); err != nil {
		*text = t.UTC().Format(time.RFC3339Nano)
	}
	return t, nil
}

// ResolvePeriod calls ResolveTime for --since and --until, and warns if nothing can have happened between them.
func (a *Console) ResolvePeriod(since, until *string) error {
	now := time.Now()
	from, err := a.ResolveTime("since", since, now)
	if err != nil {
		return err
	}
	to, err := a.ResolveTime("until", until, now)
	switch {
	case err != nil:
		return err
	case *until != "" && to.Equal(from):
		fmt.Fprintf(a.Err, "warning: the period is empty, because it begins and ends at %s; for a whole day, end it on the next\n", a.TimeText(from))
	case *until != "" && to.Before(from):
		fmt.Fprintf(a.Err, "warning: the period from %s until %s is empty\n", a.TimeText(from), a.TimeText(to))
	case from.After(now):
		fmt.Fprintf(a.Err, "warning: the period begins in the future, at %s\n", a.TimeText(from))
	}
	return nil
}
