package cli

import (
	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

// completionsAnnotation is the annotation of a flag that holds the values of CompleteFlag.
const completionsAnnotation = "completions"

// CompleteFlag makes the shell offer values for a flag of cmd.
func CompleteFlag(cmd *cobra.Command, name string, values ...string) {
	flags := cmd.Flags()
	if flags.Lookup(name) == nil {
		flags = cmd.PersistentFlags()
	}
	_ = flags.SetAnnotation(name, completionsAnnotation, values) // It fails only for an unknown flag.
}

// registerCompletions passes the values of CompleteFlag to Cobra, for cmd and its subcommands. It is called only
// when a shell asks, because Cobra never frees them, or the tree of commands that they refer to.
func registerCompletions(cmd *cobra.Command) {
	cmd.LocalFlags().VisitAll(func(f *pflag.Flag) {
		if values, ok := f.Annotations[completionsAnnotation]; ok {
			// It fails only if an alias of the command has registered the same flag.
			_ = cmd.RegisterFlagCompletionFunc(f.Name, cobra.FixedCompletions(values, cobra.ShellCompDirectiveNoFileComp))
		}
	})
	for _, sub := range cmd.Commands() {
		registerCompletions(sub)
	}
}
