package web

import (
	"regexp"
	"slices"
	"strings"
	"testing"
	"unicode"

	"github.com/mqcluster/mqcluster/internal/fault"
)

var errorEntry = regexp.MustCompile(`^  (\w+): ` + literal + `,$`)

// errorTexts returns the texts of the table that a script declares, by code.
func errorTexts(t *testing.T, script, table string) map[fault.Code]string {
	t.Helper()
	_, source, _ := strings.Cut(string(loadAssets()[script].plain), "const "+table+" = {\n")
	source, _, _ = strings.Cut(source, "\n};")
	texts := map[fault.Code]string{}
	for line := range strings.SplitSeq(source, "\n") {
		m := errorEntry.FindStringSubmatch(line)
		if m == nil {
			t.Fatalf("%s: not one single-quoted entry: %q", script, line)
		}
		texts[fault.Code(m[1])] = m[2]
	}
	return texts
}

func TestErrorTextsMatchTheCodes(t *testing.T) {
	for script, table := range map[string]string{"lib/errors.js": "english", "lib/errors-zh.js": "chinese"} {
		for code, text := range errorTexts(t, script, table) {
			d, declared := fault.Definitions[code]
			if !declared {
				t.Errorf("%s: there is no code %s", script, code)
			}
			for _, name := range placeholders(text) {
				if !slices.Contains(d.Params, strings.Trim(name, "{}")) {
					t.Errorf("%s: %s has no argument %s", script, code, name)
				}
			}
		}
	}
}

// connectorCodes returns the codes for which the pages of connectors have their own words, which TestTranslations covers.
func connectorCodes() (codes []fault.Code) {
	source := string(loadAssets()["connectors/mistakes.js"].plain) + string(loadAssets()["connectors/words.js"].plain)
	for _, m := range regexp.MustCompile(`(?m)^  (?:\[\[(.*?)\], |(\w+_\w+): )`).FindAllStringSubmatch(source, -1) {
		for code := range strings.SplitSeq(m[1]+m[2], ", ") {
			codes = append(codes, fault.Code(strings.Trim(code, "'")))
		}
	}
	return codes
}

func TestConnectorPagesUseDeclaredCodes(t *testing.T) {
	for _, code := range connectorCodes() {
		if _, declared := fault.Definitions[code]; !declared {
			t.Errorf("there is no code %s", code)
		}
	}
}

func TestEveryCodeHasChinese(t *testing.T) {
	texts, ofConnectors := errorTexts(t, "lib/errors-zh.js", "chinese"), connectorCodes()
	isChinese := func(r rune) bool { return unicode.Is(unicode.Han, r) || r == '：' }
	for code := range fault.Definitions {
		_, cause := fault.NetworkCause("", fault.Coded{Code: code})
		if !strings.ContainsFunc(texts[code]+cause, isChinese) && !slices.Contains(ofConnectors, code) {
			t.Errorf("add a Chinese text for %s to lib/errors-zh.js", code)
		}
	}
}
