package app

import (
	"time"

	"github.com/spf13/cobra"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/cmd/mqcluster/cli"
	"github.com/mqcluster/mqcluster/internal/units"
)

// bulkTimeout replaces the default of --timeout in a command that may change millions of objects.
const bulkTimeout = 10 * time.Minute

// bulkFlags are the flags of a command that counts objects before it deletes them.
type bulkFlags struct{ dryRun, yes bool }

func (f *bulkFlags) addTo(cmd *cobra.Command, counted string) {
	cmd.Flags().BoolVar(&f.dryRun, "dry-run", false, "count "+counted+", and change nothing")
	cmd.Flags().BoolVar(&f.yes, "yes", false, "do not ask for confirmation")
}

// confirm reports whether to delete the counted objects, and asks the operator unless --yes is set. For a dry run, or if
// there are none, it prints what would happen instead: the text, or plan for -o json.
func (f *bulkFlags) confirm(r *cli.Remote, plan any, text, objects string, count int) (proceed bool, err error) {
	if f.dryRun || count == 0 {
		return false, r.ShowChangeAs(plan, api.Change{}, nil, text)
	}
	if !f.yes {
		err = r.ConfirmByCount("this "+text, objects, count)
	}
	return err == nil, err
}

// extendAge adds to the least age of a selection the time that a confirmation took. The selection then includes nothing that
// was not counted, such as a fleet that lost its network meanwhile. age is the value of a DeletionAgeFlag.
func extendAge(age string, elapsed time.Duration) string {
	least, _ := units.ParseDuration(age)                                                         // It is 0 without the flag.
	return units.FormatDuration(max(least+elapsed.Truncate(time.Millisecond), time.Millisecond)) // The API refuses 0.
}
