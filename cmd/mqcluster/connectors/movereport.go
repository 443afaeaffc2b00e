package connectors

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/api/connector"
	"github.com/mqcluster/mqcluster/cmd/mqcluster/cli"
	"github.com/mqcluster/mqcluster/internal/problems"
	"github.com/mqcluster/mqcluster/mqtt/topics"
)

// moveReport is the progress of a live migration from another broker.
type moveReport struct {
	api.Move
	// Differs lists client requests that this cluster refused, and that the old broker may have accepted.
	Differs []problems.Problem `json:"differs"`
}

func fetchMoveReport(ctx context.Context, r *cli.Remote, c *api.Client, usersFile string) (p moveReport, err error) {
	if p.Move, err = c.Move(ctx); err != nil {
		return p, err
	}
	refused, err := c.Problems(ctx, problems.Query{Limit: 1000})
	if p.Differs = refused.Items; err != nil || usersFile == "" {
		return p, err
	}
	names, err := r.ReadLines(usersFile)
	expected := map[string]bool{}
	for _, name := range names {
		expected[name] = true
	}
	for _, name := range slices.Concat(p.Here, p.Away) {
		delete(expected, name)
	}
	p.NotSeen = append([]string{}, slices.Sorted(maps.Keys(expected))...)
	return p, err
}

func (p *moveReport) topics(keep func(api.Flow) bool) (names []string) {
	for _, f := range p.Topics {
		if keep(f) {
			names = append(names, f.Topic)
		}
	}
	return names
}

// whyUnfinished returns why the migration cannot finish yet, or "". The old broker must be idle for quiet.
func (p *moveReport) whyUnfinished(quiet time.Duration) string {
	b, live := &p.Bridge, p.topics(func(f api.Flow) bool { return time.Since(f.LastOld) < quiet })
	switch {
	case b.State != connector.Running:
		return "the bridge is not running, and messages may be queued on the old broker"
	case b.Problem != "":
		return "the bridge has a problem: " + b.Problem
	case b.Backlog > 0 && time.Since(b.Oldest) > 5*time.Second:
		return fmt.Sprintf("%d messages have not reached the old broker yet", b.Backlog)
	case b.Refused > 0:
		return fmt.Sprintf("the bridge has %d messages that one side refused", b.Refused)
	case len(p.Draining) > 0:
		return fmt.Sprintf("the queues of %d clients have not been completely fetched from the old broker yet (%s)", len(p.Draining), joinNames(p.Draining))
	case len(live) > 0:
		return fmt.Sprintf("%d topics received messages on the old broker within the last %v, such as %q", len(live), quiet, live[0])
	case time.Since(b.Since) < quiet:
		return fmt.Sprintf("the bridge has been running for less than %v, which is too short to tell whether the old broker is idle", quiet)
	}
	return ""
}

// whyUnverified returns why the bridge's test does not show that it would see the old broker's traffic, or "".
func (p *moveReport) whyUnverified(proof api.Proof, err error) string {
	if err != nil {
		return "the bridge failed its test, so the old broker may still have traffic: " + err.Error()
	}
	for _, filter := range proof.Untested {
		if len(p.topics(func(f api.Flow) bool { return f.Old > 0 && topics.Match(filter, f.Topic) })) == 0 {
			return fmt.Sprintf("the filter %s cannot be tested, and no message for it has come from the old broker", filter)
		}
	}
	return ""
}

func joinNames(names []string) string {
	const most = 20
	if len(names) > most {
		names = append(slices.Clip(names[:most]), fmt.Sprintf("and %d more", len(names)-most))
	}
	return cli.Printable(strings.Join(names, ", "))
}

// printCount prints the number of names, a label and the first five names, or all of them with -o wide.
func printCount(r *cli.Remote, what string, names []string) {
	shown := names
	if len(names) > 5 && !r.Wide() {
		shown = append(slices.Clip(names[:5]), "…")
	}
	fmt.Fprintln(r.Out, cli.Printable(strings.TrimSuffix(fmt.Sprintf("%7d %s: %s", len(names), what, strings.Join(shown, ", ")), ": ")))
}

func (p *moveReport) print(r *cli.Remote) {
	printConnector(r, &p.Bridge)
	fmt.Fprintln(r.Out, "\nUsers")
	printCount(r, "are connected to this cluster", p.Here)
	printCount(r, "have connected before, but are offline or back on the old broker", p.Away)
	printCount(r, "have not been seen", p.NotSeen)
	fmt.Fprintln(r.Out, "\nClients")
	printCount(r, "have migrated, but their queue has not been completely fetched from the old broker", p.Draining)
	printRetained(r, p.Retained)
	fmt.Fprintf(r.Out, "\nTopics since %s\n", r.TimeText(p.Since))
	printCount(r, "were published only on this cluster", p.topics(func(f api.Flow) bool { return f.Old == 0 }))
	printCount(r, "on both brokers, most recently on this cluster", p.topics(func(f api.Flow) bool { return f.Old > 0 && f.Moved }))
	printCount(r, "on both brokers, most recently on the old broker", p.topics(func(f api.Flow) bool { return f.New > 0 && !f.Moved }))
	printCount(r, "only on the old broker", p.topics(func(f api.Flow) bool { return f.New == 0 }))
	if len(p.Differs) == 0 {
		fmt.Fprintln(r.Out, "\nThis cluster has not refused any client requests.")
		return
	}
	fmt.Fprintln(r.Out, "\nRefused by this cluster (run mqcluster problems for details)")
	who := map[string][]string{}
	for _, d := range p.Differs {
		who[d.What] = append(who[d.What], cmp.Or(d.User, d.Client, d.Source))
	}
	for _, what := range slices.Sorted(maps.Keys(who)) {
		printCount(r, "for "+what, slices.Compact(slices.Sorted(slices.Values(who[what]))))
	}
}

// printFinished prints what was not migrated. overridden is the failed check that --force skipped, if any.
func (p *moveReport) printFinished(r *cli.Remote, overridden string) {
	fmt.Fprintf(r.Out, "The migration has finished; %d users have migrated. Not migrated:\n", len(p.Here)+len(p.Away))
	printCount(r, "users never connected, and need a password in this cluster unless theirs was imported", p.NotSeen)
	printCount(r, "topics were last published on the old broker", p.topics(func(f api.Flow) bool { return !f.Moved }))
	fmt.Fprintf(r.Out, "%7d messages had not reached the old broker yet, and %d refused messages were discarded\n", p.Bridge.Backlog, p.Bridge.Refused)
	fmt.Fprintln(r.Out, "Sessions that were not imported remain on the old broker with their queued messages.")
	printRetained(r, p.Retained)
	fmt.Fprintln(r.Out)
	if overridden != "" {
		fmt.Fprintln(r.Out, cli.Printable("Check this before you shut down the old broker: "+overridden+"."))
		return
	}
	fmt.Fprintln(r.Out, "You can shut down the old broker once every client ID has connected to this cluster. MQTT provides no way to list the remaining sessions.")
}
