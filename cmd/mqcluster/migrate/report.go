package migrate

import (
	"bufio"
	"fmt"
	"slices"
	"strings"

	"github.com/mqcluster/mqcluster/cmd/mqcluster/cli"
	"github.com/mqcluster/mqcluster/cmd/mqcluster/migrate/mosquitto"
	"github.com/mqcluster/mqcluster/config"
	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/mqtt/topics"
)

type importReport struct {
	Lines    []mosquitto.Note `json:"lines"`
	Fragment string           `json:"mqcluster_yaml"`
	Settings []string         `json:"commands,omitempty"` // commands that change cluster settings
	Stricter []stricterLimit  `json:"stricter_limits"`
	DryRun   bool             `json:"dry_run"`
	Taken    map[string]int   `json:"taken,omitempty"` // numbers of new objects, by kind
	// Denied are the subjects whose rules cannot be imported.
	Denied []string `json:"denied,omitempty"`
	// Written are the files of --write-config.
	Written []string `json:"written,omitempty"`
}

// deniedError returns an error if some clients will not have the access that they had.
func (i *importReport) deniedError() error {
	const most = 10
	if len(i.Denied) == 0 {
		return nil
	}
	return fmt.Errorf("the rules of %d subjects cannot be imported, so the import grants them no access (%.500s): see the lines marked \"not supported\"",
		len(i.Denied), cli.Printable(strings.Join(i.Denied[:min(len(i.Denied), most)], ", ")))
}

func (i *importReport) print(r *cli.Remote) error {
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

// stricterLimit is a limit that is stricter with the suggested configuration than in the imported Mosquitto.
type stricterLimit struct {
	Limit     string `json:"limit"`
	Here      string `json:"here"`
	Mosquitto string `json:"mosquitto"`
}

const noLimit = "no limit"

// stricterLimits lists the main limits that are stricter than Mosquitto's. docs/reference/limits.md has all.
func (p *importPlan) stricterLimits() (all []stricterLimit) {
	add := func(is bool, limit, here, there string) {
		if is {
			all = append(all, stricterLimit{limit, here, there})
		}
	}
	theirs, ours := p.cfg.Limits, config.Defaults().Limits
	add(theirs.MaxPacketSize < 0, "limits.max_packet_size", config.DefaultPacketSize.String()+", lower on nodes with little memory", "no limit; 2 MB since version 2.1")
	add(theirs.PacketSizeCapped, "limits.max_packet_size", config.Size(theirs.MaxPacketSize).String()+", the maximum allowed value", "more")
	add(true, "limits.max_subscriptions", fmt.Sprint(ours.MaxSubscriptions, " per session"), noLimit)
	add(true, "limits.topic_levels", fmt.Sprint(topics.MaxLevels), "200")
	add(true, "limits.retained_rate", fmt.Sprint(ours.RetainedRate, " retained messages per second per client"), noLimit)
	add(theirs.MaxInflight == 0 || theirs.MaxInflight > ours.ReceiveMaximum, "limits.receive_maximum", fmt.Sprint(ours.ReceiveMaximum), "set by max_inflight_messages")
	all = append(all, limitsWithoutEquivalent("limits.connect_timeout", "abuse.user_failures", "abuse.address_failures", "abuse.scan_limit")...)
	for _, k := range fsm.SettingKeys() {
		switch k.Key {
		case "queue.max_messages":
			add(theirs.MaxQueuedMessages == 0, k.Key, k.Default, noLimit)
		case "queue.max_bytes":
			add(theirs.MaxQueuedBytes <= 0, k.Key, k.Default, noLimit)
		case "queue.total_messages", "queue.total_bytes", "retained.max_bytes":
			add(true, k.Key, k.Default, noLimit)
		}
	}
	add(true, "a full queue", "drops its oldest messages", "drops the newest messages")
	add(true, "shared subscriptions", "1000 groups per filter", noLimit)
	add(true, "reserved topics", "clients cannot publish under $presence, $refused, $connect, $history, $alarms and $CONTROL, regardless of ACL rules", "ordinary topics, except $CONTROL")
	add(len(p.users)+len(p.tenants) > 0 || p.usesCertIdentity(), "a client ID that is in use by another user's connection or session",
		"refused until that session is removed with mqcluster session end", "the client takes over the session")
	add(true, "a last will on a topic that the client may not publish to", "the connection is refused", "the client connects, but its last will is not published")
	return all
}

// limitsWithoutEquivalent returns the defaults of configuration keys that Mosquitto has no setting for.
func limitsWithoutEquivalent(names ...string) (all []stricterLimit) {
	for _, k := range config.Keys() {
		if slices.Contains(names, k.Name) {
			all = append(all, stricterLimit{k.Name, k.Default, "no such setting"})
		}
	}
	return all
}
