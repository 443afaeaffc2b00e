//go:build linux

package servers

import (
	"path/filepath"
	"regexp"
	"slices"
	"strings"
)

// task is a page of docs/tasks that a customer follows. It records which of the page's examples the test has used.
type task struct {
	*customer
	name     string
	examples []example
}

// example is a fenced block, or a command in the running text.
type example struct {
	label string // the text after the opening fence, or the command itself
	text  string
	used  bool
}

var examplePattern = regexp.MustCompile("(?s)```([^\n]*)\n(.*?)```|`(mqcluster [^`]+)`")

// doEverydayTasks follows all pages of docs/tasks. Later ones use the devices and files of earlier ones.
func (c *customer) doEverydayTasks() {
	pages := []struct {
		name  string
		steps func(*task)
	}{
		{"chat-alarms", (*task).sendAlarmsToChat},
		{"add-devices", func(p *task) { p.addDevices(5) }},
		{"offline-device", (*task).explainOfflineDevice},
		{"replace-device", (*task).replaceAndRetire},
		{"temporary-access", (*task).admitContractor},
		{"database", (*task).storeReadings},
		{"renew-certificates", (*task).renewCertificates},
		{"backup", (*task).backUpAndRestore},
	}
	if translated, _ := filepath.Glob("../../docs/tasks/*.zh-CN.md"); len(translated) != len(pages) {
		c.t.Errorf("the test follows %d pages, but the manual has %v", len(pages), translated)
	}
	for _, page := range pages {
		c.do(page.name, page.steps)
	}
}

// read returns a page of docs/tasks with its examples.
func (c *customer) read(name string) *task {
	p := &task{customer: c, name: name}
	for _, m := range examplePattern.FindAllStringSubmatch(c.quote("tasks/"+name+".md", "(?s)(.*)"), -1) {
		p.examples = append(p.examples, example{label: m[1] + m[3], text: m[2] + m[3]})
	}
	return p
}

// do follows a page. It fails if the steps leave out an example, or if they harm the site's other devices.
func (c *customer) do(name string, steps func(*task)) {
	p := c.read(name)
	steps(p)
	for _, e := range p.examples {
		if !e.used {
			c.t.Errorf("%s: the test does not use this example:\n%s", name, e.text)
		}
	}
	c.check(name)
}

// example returns the first unused example whose label has a prefix, or else the first used one. Pairs of strings are replaced in it.
func (p *task) example(prefix string, pairs ...string) string {
	p.t.Helper()
	i := slices.IndexFunc(p.examples, func(e example) bool { return !e.used && strings.HasPrefix(e.label, prefix) })
	if i < 0 {
		i = slices.IndexFunc(p.examples, func(e example) bool { return strings.HasPrefix(e.label, prefix) })
	}
	if i < 0 {
		p.t.Fatalf("%s has no example %q", p.name, prefix)
	}
	p.examples[i].used = true
	return strings.NewReplacer(pairs...).Replace(p.examples[i].text)
}

// run runs an example on the first server, and returns what it prints.
func (p *task) run(prefix string, pairs ...string) string {
	p.t.Helper()
	commands := p.example(prefix, pairs...)
	out := p.on("a", commands)
	p.t.Logf("%s:\n%s\n%s", p.name, strings.TrimSpace(commands), out)
	return out
}

// shows fails unless a command's output has a text, which the page must quote too.
func (p *task) shows(out, text string) {
	p.t.Helper()
	p.quote("tasks/"+p.name+".md", "(`"+regexp.QuoteMeta(text)+"`)")
	if !strings.Contains(out, text) {
		p.t.Errorf("%s: the output lacks %q:\n%s", p.name, text, out)
	}
}
