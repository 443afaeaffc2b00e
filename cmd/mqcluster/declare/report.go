package declare

import (
	"cmp"
	"fmt"
	"strings"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/cmd/mqcluster/cli"
)

// report accumulates the events of an apply. It is what -o json prints.
type report struct {
	*api.ApplyResult
	DryRun      bool               `json:"dry_run"`
	Differences []api.ObjectChange `json:"differences"`
	Losses      []api.AccessLoss   `json:"losses,omitempty"`
	Errors      []api.FileError    `json:"errors,omitempty"`
}

func (r *report) addEvent(e api.ApplyEvent) error {
	r.Errors, r.Differences, r.Losses = append(r.Errors, e.Errors...), append(r.Differences, e.Differences...), append(r.Losses, e.Losses...)
	if r.ApplyResult = e.Result; e.Result != nil {
		return errDone
	}
	return nil
}

// maxShown is how many objects and clients are printed without -o wide.
const maxShown = 100

// printReport prints the report, and returns the error that decides the command's exit code.
func (a *applyRun) printReport(err error) error {
	r := &a.report
	if err != nil && len(r.Errors) == 0 {
		return err
	}
	r.DryRun, r.Differences = a.dryRun, append([]api.ObjectChange{}, r.Differences...)
	printed := a.Show(r, nil, func() {
		a.printDifferences()
		a.printErrors(r.Errors)
		if err == nil {
			a.printResult()
		}
	})
	if err = cmp.Or(err, printed); err != nil {
		return err
	}
	if a.exitCode && r.Drift != nil && r.Drift.Found {
		return cli.ErrDrift
	}
	return cli.CheckApplied(r.Change)
}

func (a *applyRun) printErrors(errs []api.FileError) {
	for _, e := range errs {
		fmt.Fprintln(a.Err, cli.Printable(e.In(cmp.Or(map[string]string{"-": "standard input"}[a.file], a.file))))
	}
}

func (a *applyRun) printUnlisted(drift *api.Drift) {
	reasons := map[string]string{
		api.DriftRules:    "added by hand, and applies to a user of the file",
		api.DriftRole:     "added by hand, and has a role of the file",
		api.DriftPrunable: "--prune would remove it",
		api.DriftUnowned:  "added by hand",
	}
	fmt.Fprintf(a.Out, "\nObjects that are not in the file: %d\n", drift.UnlistedCount)
	for _, o := range drift.Unlisted {
		fmt.Fprintln(a.Out, cli.Printable(fmt.Sprintf("  %s %s: %s", o.Kind, o.Name, cmp.Or(reasons[o.Reason], o.Reason))))
	}
	if more := drift.UnlistedCount - len(drift.Unlisted); more > 0 {
		fmt.Fprintf(a.Out, "  and %d more: mqcluster export lists all objects\n", more)
	}
}

// printDifferences prints up to maxShown objects per action, so that many additions do not hide a removal.
func (a *applyRun) printDifferences() {
	counts := map[string]int{}
	signs := map[string]string{api.ActionAdd: "+", api.ActionChange: "~", api.ActionRemove: "-"}
	hidden := 0
	for _, d := range a.report.Differences {
		if counts[d.Action]++; counts[d.Action] > maxShown && !a.Wide() {
			hidden++
			continue
		}
		fmt.Fprintln(a.Out, signs[d.Action], d.Kind, cli.Printable(d.Name))
		for _, detail := range d.Details {
			fmt.Fprintln(a.Out, "   ", cli.Printable(detail))
		}
	}
	if hidden > 0 {
		fmt.Fprintf(a.Out, "and %d more: use -o wide to list all\n", hidden)
	}
}

func (a *applyRun) printResult() {
	r := &a.report
	unlisted := r.Drift != nil && r.Drift.UnlistedCount > 0
	switch {
	case len(r.Differences) == 0 && unlisted:
		fmt.Fprintf(a.Out, "no changes to the objects in the file (%d unchanged)\n", r.Unchanged)
	case len(r.Differences) == 0:
		fmt.Fprintf(a.Out, "no changes: the cluster already matches the file (%d unchanged)\n", r.Unchanged)
	case a.dryRun:
		a.printLosses()
		fmt.Fprintf(a.Out, "\nDry run: %s. Nothing was changed.\n", r.Summary())
	default:
		fmt.Fprintf(a.Out, "\nApplied: %s.\n", r.Summary())
	}
	if unlisted {
		a.printUnlisted(r.Drift)
	}
	a.Warn(r.Warnings...)
}

func (a *applyRun) printLosses() {
	r := &a.report
	if len(r.Unasked) > 0 {
		fmt.Fprintf(a.Out, "\nThe clients of %s could not be checked: see mqcluster status.\n", cli.Printable(strings.Join(r.Unasked, ", ")))
	}
	if r.Affected == 0 {
		fmt.Fprintf(a.Out, "\nNo device%s would lose access.\n", map[bool]string{true: " of the other nodes"}[len(r.Unasked) > 0])
		return
	}
	fmt.Fprintf(a.Out, "\nDevices that would lose access: %d\n", r.Affected)
	losses := r.Losses
	if !a.Wide() {
		losses = losses[:min(len(losses), maxShown)]
	}
	for _, l := range losses {
		var lost []string
		where, effect := "node "+l.Node, "disconnected"
		if l.Offline {
			where, effect = "offline", "refused"
		}
		if l.Disconnected != "" {
			lost = append(lost, effect+", because "+l.Disconnected)
		}
		if len(l.Publish) > 0 {
			lost = append(lost, "can no longer publish to "+strings.Join(l.Publish, ", "))
		}
		if len(l.Subscribe) > 0 {
			lost = append(lost, "can no longer subscribe to "+strings.Join(l.Subscribe, ", "))
		}
		fmt.Fprintln(a.Out, cli.Printable(fmt.Sprintf("  %s (user %s, %s): %s", l.Client, cmp.Or(l.User, "none"), where, strings.Join(lost, "; "))))
	}
	if more := r.Affected - len(losses); more > 0 {
		fmt.Fprintf(a.Out, "  and %d more: -o wide lists up to 1000 per node\n", more)
	}
}
