//go:build linux

package dashboard

import (
	"cmp"
	"fmt"
	"os"
	"strconv"
	"testing"

	"github.com/mqcluster/mqcluster/test/support/setup"
)

// TestManyTopics checks that no view of the explorer loads more than 1 MB. TOPICS is the number of flat
// topics, of nested ones, and of one topic's recorded values. Even the default would exceed the limit in
// a view that loaded them all.
func TestManyTopics(t *testing.T) {
	const limit = 1_000_000
	total, err := strconv.Atoi(cmp.Or(os.Getenv("TOPICS"), "10000"))
	setup.Must(t, err)
	c := startNodes(t, 1)
	n := c.nodes[0]
	c.cli(n, "acl", "set", "*", "allow both #")
	c.cli(n, "history", "set", "curve", "curve")
	b, operator, d := c.open(t), c.api(c.token("operator")), c.topicsClient(n, "many")
	operator.want(200, n, "GET", "topics/tree", "") // from now on the node keeps live values
	for i := range total {
		payload := fmt.Sprintf(`{"id":%d,"note":"a payload of an ordinary length, as a sensor sends it"}`, i)
		setup.Must(t, d.publish(fmt.Sprint("flat/s", i), payload, true))
		setup.Must(t, d.publish("curve", fmt.Sprintf(`{"v":%d}`, i), false))
		if i%5000 == 0 {
			operator.want(200, n, "GET", "topics/tree", "")
		}
	}
	for i := range total {
		setup.Must(t, d.publish(fmt.Sprintf("nested/%d/%d/%d", i/1000, i/100%10, i%100), strconv.Itoa(i), false))
	}
	last := total - 1
	deepest := fmt.Sprintf("nested/%d/%d/%d", last/1000, last/100%10, last%100)
	await(t, "the last topic", func() bool { return js(operator.want(200, n, "GET", "topics/tree?q="+deepest, "")["items"]) != "[]" })

	thousands := eval[string](b, fmt.Sprintf(`(%d).toLocaleString('en')`, total))
	for _, v := range []struct {
		name string
		show func()
	}{
		{"a flat level", func() {
			b.goTo("topics")
			b.press(topicRow("flat") + " .topic-fold")
			b.see(topicRow("flat/s99"), `"id":99,`)
			b.press(topicRow("flat") + " + .topic-level > .topic-pager button:last-child")
			b.seeAll(topicRow("flat")+" + .topic-level li:nth-child(-n+2) .topic-name", "s100", "s101")
		}},
		{"the end of a flat level", func() {
			b.goTo(topicPath(fmt.Sprint("flat/s", last)))
			b.see(".topic-row.selected", fmt.Sprintf(`"id":%d,`, last))
		}},
		{"a nested topic", func() {
			b.goTo(topicPath(deepest))
			b.seeExactly(".topic-row.selected .topic-value", strconv.Itoa(last))
		}},
		{"a search that finds nearly all", func() {
			b.goTo("topics?q=%2F")
			b.seeAll(".topic-tree li:nth-child(-n+3) .topic-name", "flat/s0", "flat/s1", "flat/s2")
		}},
		{"a long period", func() {
			b.goTo(topicPath("curve"))
			b.fill("[name=period]", "30d")
			b.until("the history", settled)
			b.see(".curve-summary", thousands+" values, from 0 to")
		}},
		{"recorded messages", func() {
			b.goTo("topics/recorded?filter=curve&since=24h")
			b.click("Next")
			b.seeExactly("tbody .topic-value", `{"v":50}`)
		}},
		{"retained messages", func() {
			b.goTo("topics/retained")
			b.see(".total", thousands+" retained messages")
			b.click("Next")
			b.see(".pager", "Rows 51–100")
		}},
		{"the count before clearing", func() {
			b.goTo(topicPath("flat"))
			b.click("Clear retained")
			b.see("dialog", thousands+" retained messages")
		}},
	} {
		size := b.loaded(v.show)
		if t.Logf("%s: %d bytes", v.name, size); size > limit {
			t.Errorf("%s loads %d bytes", v.name, size)
		}
	}
}
