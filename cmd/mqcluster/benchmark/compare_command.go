package benchmark

import (
	"errors"
	"fmt"
	"io"
	"os"

	"github.com/spf13/cobra"

	"github.com/mqcluster/mqcluster/loadgen/bench"
)

func compareCommand() *cobra.Command {
	f := &flags{}
	var targets, suite []string
	var rounds int
	var markdown string
	cmd := &cobra.Command{
		Use:   "compare",
		Short: "Run the same scenarios against several brokers and compare the results",
		Long: `Runs each case against the targets alternately (A B A B …), takes the median of the
results, and compares each target with the first one. A target has the form

  name=host:port[,host:port…][,pub=host:port…][,sub=host:port…][,pid=N…]

Select predefined cases with --suite. Without it, the other flags define a single case.`,
		Example: `  mqcluster bench compare --suite S1,S2,S3 --rounds 3 --markdown table.md \
    --target mosquitto=127.0.0.1:1883,pid=100 --target mqcluster=127.0.0.1:1884,pid=101
  mqcluster bench compare --scenario rate --qos 1 --target a=127.0.0.1:1883 --target b=127.0.0.1:1884`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			custom, err := f.loadConfig()
			if err != nil {
				return err
			}
			c := bench.Comparison{Rounds: rounds, Common: custom, Progress: cmd.ErrOrStderr()}
			for _, text := range targets {
				t, err := bench.ParseTarget(text)
				if err != nil {
					return err
				}
				c.Targets = append(c.Targets, t)
			}
			if len(c.Targets) == 0 {
				return errors.New("nothing to compare: specify at least one --target")
			}
			if c.Cases, err = bench.CasesByName(suite, custom); err != nil {
				return err
			}
			result, err := bench.Compare(cmd.Context(), c)
			return errors.Join(err, printResults(cmd.OutOrStdout(), &result, f.output, markdown))
		},
		SilenceUsage: true,
	}
	f.register(cmd)
	p := cmd.Flags()
	p.StringArrayVar(&targets, "target", nil, "broker to test: name=host:port[,pub=…][,sub=…][,pid=N] (repeatable; the first is the baseline for ratios)")
	p.StringSliceVar(&suite, "suite", nil, "predefined cases to run: "+bench.CaseNames())
	p.IntVar(&rounds, "rounds", 3, "number of runs of each case against each target")
	p.StringVar(&markdown, "markdown", "", "also write the table to this file")
	return cmd
}

func printResults(out io.Writer, c *bench.Results, format, markdownFile string) error {
	if markdownFile != "" {
		if err := os.WriteFile(markdownFile, []byte(c.Markdown()), 0o644); err != nil {
			return fmt.Errorf("write --markdown: %w", err)
		}
	}
	return printAs(out, format, c, c.Markdown)
}
