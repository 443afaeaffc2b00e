package apply

import (
	"strings"
	"testing"
)

func TestApplyShares(t *testing.T) {
	s := newSite(t)
	const file = "shares:\n  billing: {strategy: topic}\n  'a: b': {strategy: first}\n  plain: {strategy: spread}\n"
	s.writes(0, file, "dry", "add share billing [strategy: topic]")
	s.writes(1, file, "", "2 added")
	s.writes(0, file, "", "3 unchanged")
	s.says(s.text(), []string{"  billing:\n    strategy: topic\n"})
	s.writes(0, s.text(), "")
	s.writes(1, "shares:\n  billing: {strategy: client}\n", "prune", "remove share a: b", "strategy: topic -> client")
	s.writes(1, "shares:\n  billing: {strategy: spread}\n", "", "remove share billing")
	if now := s.Store.Objects(); len(now.Shares)+len(now.Owners) > 0 {
		t.Errorf("the strategies %v and the owners %v remain", now.Shares, now.Owners)
	}
	if text := s.text(); strings.Contains(text, "shares") {
		t.Errorf("the export has an empty section:\n%s", text)
	}

	for entry, want := range map[string]string{
		"g: {}":                         "is not a strategy",
		"g: {strategy: sticky}":         `"sticky" is not a strategy`,
		"g: {strategie: topic}":         `unknown key "strategie"`,
		"$share/g/x: {strategy: topic}": "use only the name of its group",
	} {
		s.rejects("shares:\n  "+entry+"\n", "", want)
	}
}
