package reference

import (
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

// flagHelp is what the reference says about a flag. Two commands share a flag if all of it is equal.
type flagHelp struct {
	name, shorthand, defaultValue, usage string
}

// flagGroup is a set of flags that several commands share, and that the reference lists once.
type flagGroup struct {
	title    string
	commands []*cobra.Command
	flags    []flagHelp
}

// groupMarkers gives each group a title, and names one flag that identifies its commands.
// The other flags of the group follow from the command tree.
var groupMarkers = []struct{ title, flag string }{
	{"Administration", "api"},
	{"Tenant", "tenant"},
	{"Node", "mesh.listen"},
	{"Client", "keepalive"},
	{"Benchmark", "scenario"},
}

func (g flagGroup) contains(flag flagHelp) bool { return slices.Contains(g.flags, flag) }

// link returns a Markdown link to the group's section.
func (g flagGroup) link() string {
	name := strings.ToLower(g.title)
	return fmt.Sprintf("[%s](#%s-flags)", name, name)
}

// findFlagGroups returns, for each marker, the commands that define it and the flags that all of them define.
func findFlagGroups(commands []*cobra.Command) []flagGroup {
	var groups []flagGroup
	for _, marker := range groupMarkers {
		group := flagGroup{title: marker.title, commands: commandsSharing(commands, marker.flag)}
		if len(group.commands) == 0 {
			continue
		}
		for _, flag := range definedFlags(group.commands[0]) {
			if allDefine(group.commands, flag) && !allGetFromGroups(group.commands, flag, groups) {
				group.flags = append(group.flags, flag)
			}
		}
		groups = append(groups, group)
	}
	return groups
}

// commandsSharing returns the commands that have the most frequent definition of the named flag.
func commandsSharing(commands []*cobra.Command, name string) []*cobra.Command {
	var most []*cobra.Command
	byDefinition := map[flagHelp][]*cobra.Command{}
	for _, c := range commands {
		for _, flag := range definedFlags(c) {
			if flag.name != name {
				continue
			}
			byDefinition[flag] = append(byDefinition[flag], c)
			if len(byDefinition[flag]) > len(most) {
				most = byDefinition[flag]
			}
		}
	}
	return most
}

func allDefine(commands []*cobra.Command, flag flagHelp) bool {
	return !slices.ContainsFunc(commands, func(c *cobra.Command) bool { return !slices.Contains(definedFlags(c), flag) })
}

// allGetFromGroups reports whether each of the commands already belongs to a group that has the flag.
func allGetFromGroups(commands []*cobra.Command, flag flagHelp, groups []flagGroup) bool {
	for _, c := range commands {
		provides := func(g flagGroup) bool { return g.contains(flag) && slices.Contains(g.commands, c) }
		if !slices.ContainsFunc(groups, provides) {
			return false
		}
	}
	return true
}

// definedFlags returns the visible flags of a command, without those that it inherits.
func definedFlags(c *cobra.Command) []flagHelp {
	var flags []flagHelp
	c.NonInheritedFlags().VisitAll(func(f *pflag.Flag) {
		if !f.Hidden && f.Name != "help" {
			flags = append(flags, flagHelp{f.Name, f.Shorthand, f.DefValue, f.Usage})
		}
	})
	return flags
}

func writeFlags(b *strings.Builder, flags []flagHelp) {
	if len(flags) > 0 {
		b.WriteString("\n")
	}
	for _, flag := range flags {
		name := "`--" + flag.name + "`"
		if flag.shorthand != "" {
			name = "`-" + flag.shorthand + "`, " + name
		}
		if !isEmptyDefault(flag.defaultValue) && flag.defaultValue != "0" {
			name += " (default `" + flag.defaultValue + "`)"
		}
		fmt.Fprintf(b, "- %s: %s\n", name, escapeMarkdown(flag.usage))
	}
}
