package repo

import (
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
)

const chineseSuffix = ".zh-CN.md"

// manualPages returns the READMEs, the changelog and the pages for users, relative to the repository.
func manualPages(t *testing.T) (pages []string) {
	t.Helper()
	forUsers := regexp.MustCompile(`^(README|CHANGELOG|docs/|deploy/)`)
	forContributors := regexp.MustCompile(`^docs/(adr|internals)/`)
	for _, file := range documents(t) {
		page, err := filepath.Rel(root, file)
		if err != nil {
			t.Fatal(err)
		}
		if page = filepath.ToSlash(page); forUsers.MatchString(page) && !forContributors.MatchString(page) {
			pages = append(pages, page)
		}
	}
	return pages
}

// codeBlock matches a fenced block, or a paragraph that is indented as code and is not a nested list.
var codeBlock = regexp.MustCompile("(?s)```.*?```|(?-s:\n\n {4,}[a-z./]+[ /][ -~]*(\n {4,}[ -~]+)*\n)")

// TestChinesePagesMatchTheEnglishOnes checks that a translation says that a model made it, and has the commands and the
// headings of its original. Other tests run the commands of the English pages.
func TestChinesePagesMatchTheEnglishOnes(t *testing.T) {
	heading := regexp.MustCompile(`(?m)^#+ `)
	translated := 0
	for _, page := range manualPages(t) {
		name, ok := strings.CutSuffix(page, chineseSuffix)
		if !ok {
			continue
		}
		english, chinese := read(t, name+".md"), read(t, page)
		if !strings.Contains(chinese, "\n> 本页由模型翻译，未经人工审校。如有出入，以[英文版]("+filepath.Base(name)+".md)为准。\n") {
			t.Errorf("%s is not marked as model-translated", page)
		}
		if name == "docs/README" { // The Chinese index lists only the translated pages.
			continue
		}
		translated++
		if diff := cmp.Diff(codeBlock.FindAllString(english, -1), codeBlock.FindAllString(chinese, -1)); diff != "" {
			t.Errorf("the code blocks of %s.md (-) and %s (+) differ:\n%s", name, page, diff)
		}
		if diff := cmp.Diff(heading.FindAllString(english, -1), heading.FindAllString(chinese, -1)); diff != "" {
			t.Errorf("the heading levels of %s.md (-) and %s (+) differ:\n%s", name, page, diff)
		}
		for _, command := range inlineCommands(english) {
			if !strings.Contains(strings.Join(strings.Fields(chinese), " "), command) {
				t.Errorf("%s lacks %s", page, command)
			}
		}
	}
	if translated < 12 {
		t.Errorf("only %d pages are translated", translated)
	}
}

func TestEnglishPagesLinkToTheirTranslations(t *testing.T) {
	for _, page := range manualPages(t) {
		name, ok := strings.CutSuffix(page, chineseSuffix)
		if !ok || name == "docs/runbook" { // The program prints the runbook, and has a flag for its language.
			continue
		}
		if !strings.Contains(read(t, name+".md"), "[简体中文]("+path.Base(page)+")") {
			t.Errorf("%s.md does not link to %s", name, page)
		}
	}
}

// inlineCommands returns the mqcluster commands in the running text of a page, with their backquotes.
func inlineCommands(page string) []string {
	text := strings.Join(strings.Fields(codeBlock.ReplaceAllString(page, " ")), " ")
	return regexp.MustCompile("`mqcluster [^`]+`").FindAllString(text, -1)
}

// TestFirstPartsAreTranslated covers the pages that the index lists under Start and Everyday tasks.
func TestFirstPartsAreTranslated(t *testing.T) {
	_, parts, _ := strings.Cut(read(t, "docs/README.md"), "\n## Start\n")
	parts, _, _ = strings.Cut(parts, "\n## Features\n")
	pages := captures(regexp.MustCompile(`\]\((\S+)\.md\)`), parts)
	if len(pages) != 14 {
		t.Errorf("the two parts have the pages %v", pages)
	}
	for _, page := range pages {
		if !strings.Contains(read(t, "docs/README"+chineseSuffix), "]("+page+chineseSuffix+")") {
			t.Errorf("the Chinese index lacks a translation of %s", page)
		}
	}
}

// TestLinksToEnglishSaySo checks that a Chinese page links to a translation if there is one, and marks the link otherwise.
func TestLinksToEnglishSaySo(t *testing.T) {
	const mark = "（英文）"
	link := regexp.MustCompile(`\[([^\]]+)\]\(([^)#\s:]+\.md)[^)]*\)(` + mark + `)?`)
	pages := manualPages(t)
	for _, page := range pages {
		if !strings.HasSuffix(page, chineseSuffix) {
			continue
		}
		for _, m := range link.FindAllStringSubmatch(read(t, page), -1) {
			target, marked := path.Join(path.Dir(page), m[2]), m[3] != ""
			translation := strings.TrimSuffix(target, ".md") + chineseSuffix
			switch {
			case m[1] == "英文版": // the page's own original
			case strings.HasSuffix(target, chineseSuffix) == marked:
				t.Errorf("%s: %s: only a link to an English page is followed by %s, and each one is", page, m[0], mark)
			case translation != page && slices.Contains(pages, translation):
				t.Errorf("%s: %s has a translation", page, m[0])
			}
		}
	}
}

// TestReleasedLinksLead keeps the pages that released programs, alert rules and deployment files name.
// TestReleasedAlerts and the tests of package alarm keep the anchors in the runbook.
func TestReleasedLinksLead(t *testing.T) {
	for _, link := range []string{
		"deploy/grafana/README.md",
		"docs/get-started/kubernetes.md#grow-the-volumes",
		"docs/operations/disaster-recovery.md",
		"docs/operations/own-servers.md",
		"docs/reference/errors.md",
		"docs/reference/limits.md",
		"docs/runbook.md",
		"docs/runbook.zh-CN.md",
	} {
		if fault := follow(filepath.Join(root, "README.md"), link); fault != "" {
			t.Errorf("%s %s", link, fault)
		}
	}
}

// TestIndexListsEveryPage matters also for the site, whose navigation is derived from the two index pages.
func TestIndexListsEveryPage(t *testing.T) {
	for _, page := range manualPages(t) {
		link, ok := strings.CutPrefix(page, "docs/")
		if !ok || strings.HasPrefix(link, "README") {
			continue
		}
		index := "docs/README.md"
		if strings.HasSuffix(page, chineseSuffix) {
			index = "docs/README" + chineseSuffix
		}
		if !strings.Contains(read(t, index), "]("+link+")") {
			t.Errorf("%s does not link to %s", index, link)
		}
	}
}

func TestManualSpeaksOfVersions(t *testing.T) {
	internal := regexp.MustCompile(`(?i)feature\s+levels?|功能级别|\b(c8092ea|799edd5|b515b8a|4c379b4|66ec7b7)`)
	// These generated pages quote what the program prints, which includes its feature level.
	quoting := []string{"docs/reference/cli.md", "docs/reference/errors.md"}
	for _, page := range manualPages(t) {
		if found := internal.FindString(read(t, page)); found != "" && !slices.Contains(quoting, page) {
			t.Errorf("%s: instead of %q, name a version", page, found)
		}
	}
}
