//go:build linux

package operations

import (
	"fmt"
	"maps"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/mqcluster/mqcluster/test/harness"
	"github.com/mqcluster/mqcluster/test/support/inprocess"
	"github.com/mqcluster/mqcluster/test/support/rawmqtt"
	"github.com/mqcluster/mqcluster/test/support/setup"
)

const metricsPage = "../../../docs/reference/metrics.md"

// TestMetricsReference compares the reference page with the metrics and $SYS topics of a
// running cluster. With UPDATE=1 it writes the table of metrics.
func TestMetricsReference(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		c := harness.NewCluster(t, harness.Options{Flags: []string{"--backup.directory", t.TempDir(), "--backup.recipient", harness.NewVault(t).Recipient}})
		c.Nodes[0].CLI("connector", "set", c.File("hook.yaml", "name: hook\nfrom: [x]\nwebhook: {url: 'http://"+harness.FreeAddress(t)+"'}"))
		c.Nodes[0].CLI("share", "set", "workers", "--strategy", "topic")
		c.Nodes[0].CLI("tenant", "set", "acme")
		text := harness.FileContent(t, metricsPage)
		page := string(text)

		c.Nodes[0].CLI("acl", "set", "*", "allow subscribe $SYS/#")
		s := c.Nodes[0].Connect(harness.Clean("sys")) // before the scrape, so that a TLS handshake is counted
		var scrapes string
		for _, n := range c.Nodes {
			scrape, _ := scrape(n)
			scrapes += scrape
		}
		const marker = "<!-- The rest of this page is generated: UPDATE=1 make integration RUN=TestMetricsReference -->\n"
		prose, table, found := strings.Cut(page, marker)
		if !found {
			t.Fatalf("%s lacks the line %q", metricsPage, marker)
		}
		want := metricsTable(scrapes, prose)
		if os.Getenv("UPDATE") != "" {
			setup.Must(t, os.WriteFile(metricsPage, []byte(prose+marker+want), 0o600))
		} else if diff := cmp.Diff(want, table); diff != "" {
			t.Errorf("metrics of the cluster (-) and of %s (+); write them with UPDATE=1:\n%s", metricsPage, diff)
		}

		var documented []string
		for _, row := range regexp.MustCompile("(?m)^\\| (`\\$SYS/.*?) \\|").FindAllStringSubmatch(prose, -1) {
			for topic := range strings.SplitSeq(strings.ReplaceAll(row[1], "`", ""), ", ") {
				switch {
				case strings.Contains(topic, "NODE"):
					for _, n := range c.Nodes {
						documented = append(documented, strings.Replace(topic, "NODE", n.ID, 1))
					}
				case strings.Contains(topic, "PERIOD"):
					for _, period := range []string{"1min", "5min", "15min"} {
						documented = append(documented, strings.Replace(topic, "PERIOD", period, 1))
					}
				default:
					documented = append(documented, topic)
				}
			}
		}
		slices.Sort(documented)
		s.Sub(rawmqtt.Sub("$SYS/#", 0))
		// A node publishes every topic in each round, so this many messages span a whole round
		// even if the page lacks some.
		published := map[string]bool{}
		for _, m := range s.Messages(3*len(documented), harness.Patience) {
			published[m.Topic] = true
		}
		if diff := cmp.Diff(slices.Sorted(maps.Keys(published)), documented); diff != "" {
			t.Errorf("$SYS topics of a node (-) and of %s (+):\n%s", metricsPage, diff)
		}
	})
}

// metricsTable returns a Markdown table of the mqcluster_ metrics in the given scrapes.
// It omits those with a row in prose, which exist only after a failure.
func metricsTable(scrapes, prose string) string {
	labels := map[string][]string{}
	for _, m := range regexp.MustCompile(`(?m)^(mqcluster_\w+)\{(.*)\} `).FindAllStringSubmatch(scrapes, -1) {
		for _, label := range regexp.MustCompile(`(\w+)="[^"]*"`).FindAllStringSubmatch(m[2], -1) {
			if label[1] != "le" {
				labels[m[1]] = append(labels[m[1]], "`"+label[1]+"`")
			}
		}
	}
	var rows []string
	for _, m := range regexp.MustCompile(`(?m)^# HELP (mqcluster_\w+) (.*)\n# TYPE \w+ (\w+)$`).FindAllStringSubmatch(scrapes, -1) {
		if strings.Contains(prose, "\n| `"+m[1]+"` |") {
			continue
		}
		names := slices.Concat(labels[m[1]], labels[m[1]+"_count"])
		slices.Sort(names)
		rows = append(rows, fmt.Sprintf("| `%s` | %s | %s | %s |\n", m[1], m[3], strings.Join(slices.Compact(names), ", "), m[2]))
	}
	slices.Sort(rows)
	return "\n| metric | type | labels | description |\n|---|---|---|---|\n" + strings.Join(slices.Compact(rows), "")
}
