// Package docs embeds the runbook, so that a site without internet access can read it.
package docs

import (
	_ "embed" // for the directives below
	"regexp"
	"strings"
)

var (
	//go:embed runbook.md
	english string
	//go:embed runbook.zh-CN.md
	chinese string

	anchor = regexp.MustCompile(`<a id="[^"]*"></a>\n+`)
	// heading matches the start of a section: its anchors, and its title with the names of its alarms.
	heading = regexp.MustCompile("(?m)^((?:<a id=\"[^\"]*\"></a>\n+)*)#{2,3} ([^`\n]*).*\n")
)

// Runbook returns the title and the Markdown text of the section with an anchor, such as the kind of an alarm. Without
// a name, it returns the whole runbook.
func Runbook(name string, inChinese bool) (title, text string, found bool) {
	page := english
	if inChinese {
		page = chinese
	}
	if name == "" {
		return "", anchor.ReplaceAllString(page, ""), true
	}
	sections := heading.FindAllStringSubmatchIndex(page, -1)
	for i, at := range sections {
		if !strings.Contains(page[at[2]:at[3]], `"`+strings.ToLower(name)+`"`) {
			continue
		}
		end := len(page)
		if i+1 < len(sections) {
			end = sections[i+1][0]
		}
		return strings.TrimRight(page[at[4]:at[5]], ":： "), strings.TrimSpace(page[at[1]:end]), true
	}
	return "", "", false
}
