package importer

import (
	"bufio"
	"fmt"
	"strings"

	"github.com/mqcluster/mqcluster/cmd/mqcluster/cli"
	"github.com/mqcluster/mqcluster/migrate"
	"github.com/mqcluster/mqcluster/migrate/mosquitto"
)

// deniedError returns an error if some clients will not have the access that they had.
func deniedError(i *migrate.Report) error {
	const most = 10
	if len(i.Denied) == 0 {
		return nil
	}
	return fmt.Errorf("the rules of %d subjects cannot be imported, so the import grants them no access (%.500s): see the lines marked \"not supported\"",
		len(i.Denied), cli.Printable(strings.Join(i.Denied[:min(len(i.Denied), most)], ", ")))
}

func printReport(r *cli.Remote, i *migrate.Report) error {
	if r.JSON() {
		return r.PrintJSON(i)
	}
	w := bufio.NewWriterSize(r.Out, 64<<10)
	counts := map[mosquitto.Verdict]int{}
	for _, n := range i.Lines {
		counts[n.Verdict]++
	}
	for _, n := range summarizePasswords(i.Lines) {
		fmt.Fprintln(w, cli.Printable(n.String()))
	}
	fmt.Fprintln(w, "\nLimits that are stricter in mqcluster (for the full list, see docs/reference/limits.md):")
	for _, l := range i.Stricter {
		fmt.Fprintf(w, "  %s: %s (mosquitto: %s)\n", l.Limit, l.Here, l.Mosquitto)
	}
	if len(i.Written) > 0 {
		fmt.Fprintf(w, "\nWritten: %s\n", cli.Printable(strings.Join(i.Written, ", ")))
	} else {
		fmt.Fprintln(w, "\n# For servers that share a floating address, use --write-config instead of this fragment.")
		fmt.Fprintf(w, "# Suggested mqcluster.yaml fragment for each node:\n%s", i.Fragment)
	}
	for _, s := range i.Settings {
		fmt.Fprintf(w, "# Then: %s\n", s)
	}
	fmt.Fprintf(w, "\n%d lines taken, %d not needed, %d not supported.\n", counts[mosquitto.Taken], counts[mosquitto.NotNeeded], counts[mosquitto.NotSupported])
	if i.DryRun {
		fmt.Fprintln(w, map[bool]string{true: "Nothing was imported.", false: "Nothing was changed."}[len(i.Written) > 0])
		return w.Flush()
	}
	fmt.Fprintf(w, "Imported: %d users, %d subjects with rules, %d retained messages, %d sessions with %d messages.\n",
		i.Taken["users"], i.Taken["acls"], i.Taken["retained"], i.Taken["sessions"], i.Taken["queued"])
	if n := i.Taken["tenants"]; n > 0 {
		fmt.Fprintf(w, "%d mount points were imported as tenants: see mqcluster tenant list.\n", n)
	}
	if n := i.Taken["connectors"]; n > 0 {
		fmt.Fprintf(w, "%d bridges were imported as connectors: see mqcluster connector list.\n", n)
	}
	return w.Flush()
}

// summarizePasswords replaces the lines of the passwords that are simply imported with one line for each file.
func summarizePasswords(notes []mosquitto.Note) (out []mosquitto.Note) {
	index, count := map[string]int{}, map[string]int{} // by file
	for _, n := range notes {
		if n.Why != mosquitto.PasswordKept {
			out = append(out, n)
		} else if count[n.File]++; count[n.File] == 1 {
			index[n.File], out = len(out), append(out, n)
		} else {
			out[index[n.File]] = mosquitto.Note{File: n.File, Text: fmt.Sprint(count[n.File], " users"), Verdict: n.Verdict, Why: n.Why}
		}
	}
	return out
}
