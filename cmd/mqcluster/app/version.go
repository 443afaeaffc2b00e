package app

import (
	"cmp"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/mqcluster/mqcluster/cmd/mqcluster/cli"
)

// Build describes the version of an mqcluster binary.
type Build struct {
	Version string `json:"version"`
	Commit  string `json:"commit"`
	Go      string `json:"go"`
	// Level is the newest feature level that this binary understands.
	Level uint32 `json:"feature_level"`
}

func (a *App) versionCommand() *cobra.Command {
	var out cli.Output
	cmd := &cobra.Command{
		Use:     "version",
		Short:   "Print the version",
		Long:    "Prints the version, the commit, the Go release and the feature level of this binary.",
		Example: "  mqcluster version -o json",
		RunE: func(*cobra.Command, []string) error {
			return out.Show(a.Build, nil, a.printVersion)
		},
	}
	out.AddFlag(a.Console, cmd)
	return cmd
}

// addVersionFlag adds --version. Cobra's built-in flag would also take -v, and print through a template.
func (a *App) addVersionFlag(root *cobra.Command) {
	asked, otherwise := root.Flags().Bool("version", false, "print the version"), root.RunE
	root.RunE = func(cmd *cobra.Command, args []string) error {
		if !*asked {
			return otherwise(cmd, args)
		}
		a.printVersion()
		return nil
	}
}

func (a *App) printVersion() {
	fmt.Fprintf(a.Out, "mqcluster %s\ncommit        %s\ngo            %s\nfeature level %d\n",
		a.Build.Version, cmp.Or(a.Build.Commit, "unknown"), a.Build.Go, a.Build.Level)
}
