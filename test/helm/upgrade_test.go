//go:build linux

package helm

import (
	"encoding/json"
	"fmt"
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/mqcluster/mqcluster/test/support/setup"
)

// TestChartUpgradePath renders a copy of the chart that looks objects up in a table instead of a cluster.
func TestChartUpgradePath(t *testing.T) {
	t.Parallel()
	type object = map[string]any
	pod := func(tag string) object {
		return object{"containers": []object{{"name": "sidecar", "image": "proxy:0.1.0"}, {"name": "mqcluster", "image": "localhost:5000/mqcluster:" + tag}}}
	}
	const all = "mqcluster-0, mqcluster-1, mqcluster-2; upgrade to 0.6.0 first, or stop all nodes and start them with the new version"
	for name, tt := range map[string]struct {
		chart, from, to string
		pods            string // their tags; a pod is not ready if its tag ends with !
		refusal         string
	}{
		"a first installation":       {to: "0.7.0"},
		"from 0.6.0":                 {chart: "0.6.0", from: "0.6.0", to: "0.7.0", pods: "0.6.0 0.6.0 0.6.0!"},
		"from 0.6.0 with own tags":   {chart: "0.6.0", from: "a", to: "b", pods: "a a a"},
		"from 0.6.0 in an old chart": {chart: "0.5.0", from: "v0.6.0-1", to: "0.7.0", pods: "v0.6.0-1 v0.6.0-1 v0.6.0-1"},
		"to 0.6.0":                   {chart: "0.5.0", from: "0.5.0", to: "0.6.0", pods: "0.5.0 0.5.0 0.5.0"},
		"a repeated run":             {chart: "0.7.0", from: "0.7.0", to: "0.7.0", pods: "0.6.0 0.6.0 0.7.0"},
		"a rollback":                 {chart: "0.7.0", from: "b", to: "a", pods: "a a b"},
		"the cluster is down":        {chart: "0.5.0", from: "0.5.0", to: "0.7.0", pods: "0.5.0! 0.5.0! 0.5.0!"},
		"all nodes have stopped":     {chart: "0.5.0", to: "0.7.0"},
		"from 0.5.0":                 {chart: "0.5.0", from: "0.5.0", to: "0.7.0", pods: "0.5.0 0.5.0 0.5.0", refusal: all},
		"from 0.5.0 with own tags":   {chart: "0.5.0", from: "1.2.3", to: "1.3.0", pods: "1.2.3 1.2.3 1.2.3", refusal: all},
		"from 0.5.0 with one tag":    {chart: "0.5.0", from: "latest", to: "latest", pods: "latest latest latest", refusal: all},
		"from 0.5.0 in a new chart":  {chart: "0.7.0", from: "0.5.0", to: "0.7.0", pods: "0.5.0 0.5.0 0.5.0", refusal: all},
		"without the StatefulSet":    {chart: "0.5.0", to: "0.7.0", pods: "a a a", refusal: all},
		"an old member is down":      {chart: "0.6.0", from: "0.6.0", to: "0.7.0", pods: "0.5.0! 0.6.0 0.6.0", refusal: ": mqcluster-0; upgrade"},
		"the same with own tags":     {chart: "0.6.0", from: "b", to: "c", pods: "a! b b", refusal: ": mqcluster-0; upgrade"},
	} {
		live := object{}
		if tt.chart != "" {
			live["ConfigMap/mqcluster"] = object{"metadata": object{"labels": object{"helm.sh/chart": "mqcluster-" + tt.chart}}}
		}
		if tt.from != "" {
			live["StatefulSet/mqcluster"] = object{"spec": object{"replicas": 3, "template": object{"spec": pod(tt.from)}}}
		}
		for i, tag := range strings.Fields(tt.pods) {
			id := fmt.Sprint("mqcluster-", i)
			tag, unready := strings.CutSuffix(tag, "!")
			condition := object{"type": "Ready", "status": map[bool]string{false: "True", true: "False"}[unready]}
			live["Pod/"+id] = object{"metadata": object{"name": id}, "spec": pod(tag), "status": object{"conditions": []object{condition}}}
		}
		t.Run(name, func(t *testing.T) {
			values := fmt.Sprintf("image: {repository: 'localhost:5000/mqcluster', tag: %q}", tt.to)
			wantVerdicts(t, chartThatSees(t, live), map[string]string{values: tt.refusal})
		})
	}
}

// chartThatSees returns a copy of the chart whose check of the upgrade path finds the objects, by "Kind/name".
func chartThatSees(t *testing.T, objects map[string]any) string {
	t.Helper()
	dir := t.TempDir()
	setup.Must(t, os.CopyFS(dir, os.DirFS(chart)))
	table, err := json.Marshal(objects)
	setup.Must(t, err)
	file := dir + "/templates/_upgrade.tpl"
	lookup := regexp.MustCompile(`lookup "\S+" ("\w+") \S+ (\$name|\(.*\))`)
	text := lookup.ReplaceAllString(readFile(t, file), "dig (print $1 \"/\" $2) dict (fromJson `"+string(table)+"`)")
	setup.Must(t, os.WriteFile(file, []byte(text), 0o600))
	return dir
}
