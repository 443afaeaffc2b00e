package cli

import (
	"errors"
	"fmt"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

// UsageError is an error in the command line. Its exit code is 2.
type UsageError struct{ error }

// ErrDrift is the outcome of a successful comparison that found differences; its exit code is 3.
var ErrDrift = errors.New("the cluster has drifted from the file")

// NoNodeError means that the service was started before there is a node to run. Its exit code is 78, EX_CONFIG of
// sysexits.h, after which the systemd unit does not try again.
type NoNodeError struct{ Err error }

func (e NoNodeError) Error() string { return e.Err.Error() }

func Usagef(format string, args ...any) error { return UsageError{fmt.Errorf(format, args...)} }

func wrapFlagError(cmd *cobra.Command, err error) error {
	if errors.Is(err, ErrPasswordArgument) {
		return ErrPasswordArgument
	}
	// After a mistyped command, its flags are unknown too.
	if usage, is := errors.AsType[UsageError](cmd.ValidateArgs(cmd.Flags().Args())); is && errors.Is(usage.error, errNoCommand) {
		return usage
	}
	return UsageError{fmt.Errorf("%w: see %s --help", err, cmd.CommandPath())}
}

// flagValue implements pflag.Value with functions.
type flagValue struct {
	kind string // the type name in the help
	get  func() string
	set  func(text string) error
}

func (v flagValue) String() string        { return v.get() }
func (v flagValue) Type() string          { return v.kind }
func (v flagValue) Set(text string) error { return v.set(text) }

// NormalizeFlag accepts underscores in flag names, as in the configuration file, and --node for --node.id.
func NormalizeFlag(_ *pflag.FlagSet, name string) pflag.NormalizedName {
	if name == "node" {
		name = "node.id"
	}
	return pflag.NormalizedName(strings.ReplaceAll(name, "_", "-"))
}

func ShowHelp(cmd *cobra.Command, _ []string) error { return cmd.Help() }

var errNoCommand = errors.New("has no command")

// UnknownCommand returns the usage error for a subcommand that cmd does not have.
func UnknownCommand(cmd *cobra.Command, name, hint string) error {
	return Usagef("%s %w %q: %s", cmd.CommandPath(), errNoCommand, name, hint)
}

// GroupArgs validates the arguments of a command group: any argument is reported as an unknown subcommand.
func GroupArgs(cmd *cobra.Command, args []string) error {
	if len(args) == 0 {
		return nil
	}
	hint := fmt.Sprintf("see %s --help", cmd.CommandPath())
	cmd.SuggestionsMinimumDistance = 2
	if near := cmd.SuggestionsFor(args[0]); len(near) > 0 {
		hint = fmt.Sprintf("did you mean %s?", near[0])
	}
	return UnknownCommand(cmd, args[0], hint)
}

// AddFlagAlias gives a flag a second name, which the help mentions in the flag's own line. The flag counts as changed
// under either name. Using both names is an error.
func AddFlagAlias(flags *pflag.FlagSet, flag *pflag.Flag, alias string) {
	value, used := flag.Value, ""
	named := func(name string) pflag.Value {
		return flagValue{value.Type(), value.String, func(text string) error {
			if used != "" && used != name {
				return fmt.Errorf("--%s is another name for --%s, so specify only one", alias, flag.Name)
			}
			used, flag.Changed = name, true
			return value.Set(text)
		}}
	}
	flags.AddFlag(&pflag.Flag{Name: alias, Value: named(alias), Hidden: true})
	flag.Value, flag.Usage = named(flag.Name), flag.Usage+"; also --"+alias
}

// ArgCount returns a validator that accepts low to high arguments. A negative high means no upper limit.
func ArgCount(low, high int) cobra.PositionalArgs {
	return func(cmd *cobra.Command, args []string) error {
		if len(args) < low || high >= 0 && len(args) > high {
			return Usagef("usage: %s (got %d arguments)", cmd.UseLine(), len(args))
		}
		return nil
	}
}

// OptionalArg returns the argument of a command that takes at most one, or "" if there is none.
func OptionalArg(args []string) string { return strings.Join(args, "") }

// Exclusive returns a usage error if more than one of the flags is set, or if none is and one is required.
func Exclusive(cmd *cobra.Command, required bool, names ...string) error {
	var given []string
	for _, name := range names {
		if cmd.Flags().Changed(name) {
			given = append(given, "--"+name)
		}
	}
	switch {
	case len(given) > 1:
		return Usagef("%s are mutually exclusive: specify only one", strings.Join(given, " and "))
	case len(given) == 0 && required:
		return Usagef("one of --%s is required: see %s --help", strings.Join(names, ", --"), cmd.CommandPath())
	}
	return nil
}

// NotEmpty returns a usage error if one of the flags was given an empty value, as an unset shell variable does.
func NotEmpty(cmd *cobra.Command, names ...string) error {
	for _, name := range names {
		if f := cmd.Flags().Lookup(name); f.Changed && f.Value.String() == "" {
			return Usagef("--%s is empty: check the variable or file that supplies its value", name)
		}
	}
	return nil
}

// Group returns a command that only contains subcommands, and prints its help if it is run alone.
func Group(use, short, long, example string, commands ...*cobra.Command) *cobra.Command {
	cmd := &cobra.Command{Use: use, Short: short, Long: long, Example: example, Args: GroupArgs, RunE: ShowHelp}
	Add(cmd, commands...)
	return cmd
}

// Add adds subcommands to parent. One without an Args validator gets the argument count of its Use line: NAME
// is required, [NAME] is optional, and [NAME...] is any number.
func Add(parent *cobra.Command, commands ...*cobra.Command) {
	for _, v := range commands {
		if v.Args == nil {
			v.Args = ArgCount(countArgs(v.Use))
		}
	}
	parent.AddCommand(commands...)
}

// countArgs returns how many arguments a cobra Use line allows. high is -1 if there is no upper limit.
func countArgs(use string) (low, high int) {
	for _, word := range strings.Fields(use)[1:] {
		switch {
		case word[0] == '-': // The remaining words describe flags.
			return low, high
		case strings.HasSuffix(word, "...]"):
			return low, -1
		case word[0] != '[':
			low++
		}
		high++
	}
	return low, high
}
