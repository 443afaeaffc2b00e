package app

import (
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/mqcluster/mqcluster/internal/problems"
)

// synonyms are names that mean the same in every command group: a command that has one of
// them accepts the others.
var synonyms = [][]string{
	{"list", "ls"},
	{"create", "add"},
	{"delete", "remove", "rm"},
}

// aliases are additional names of individual commands, by command path. The synonyms of an alias apply too.
var aliases = map[string][]string{
	"move":   {"migrate"},
	"source": {"auth-backend"},

	"acl get":          {"list", "show"},
	"api-token rm":     {"revoke"},
	"cert issue":       {"create"},
	"cert revoke":      {"delete"},
	"config keys":      {"list"},
	"connector set":    {"create"},
	"enrolment revoke": {"delete"},
	"history set":      {"create"},
	"retained clear":   {"delete"},
	"retained get":     {"list"},
	"retained set":     {"create"},
	"session end":      {"delete"},
	"setting unset":    {"reset", "delete"},
	"token revoke":     {"delete"},
}

// kindAliases are conventional names for values of problems --kind.
var kindAliases = map[string]string{
	"duplicate-id": problems.KindDuplicateID,
	"permission":   problems.KindPermission,
	"capacity":     problems.KindLimit,
}

// addAliases adds the aliases and synonyms to every command below parent, recursively.
func addAliases(parent *cobra.Command) {
	for _, c := range parent.Commands() {
		_, path, _ := strings.Cut(c.CommandPath(), " ")
		names := slices.Concat([]string{c.Name()}, c.Aliases, aliases[path])
		for _, group := range synonyms {
			if slices.ContainsFunc(group, func(name string) bool { return slices.Contains(names, name) }) {
				names = append(names, group...)
			}
		}
		for _, name := range names {
			if name != c.Name() && !c.HasAlias(name) {
				c.Aliases = append(c.Aliases, name)
			}
		}
		addAliases(c)
	}
}
