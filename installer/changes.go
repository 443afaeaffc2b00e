package installer

import (
	"fmt"
	"io"
	"maps"
	"os"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"
)

// fileChanges lists what writeFiles would change. It has no values, because they can be secret.
func (w *wanted) fileChanges() (all []string) {
	old, _ := os.ReadFile(w.config.path) // On a new host, all keys are added.
	all = changedKeys(string(old), w.config.text)
	const mostFiles = 20
	var outdated []string
	for _, s := range w.outdatedSecrets() {
		outdated = append(outdated, "the file "+s.source+" is written")
	}
	slices.Sort(outdated)
	outdated = slices.Compact(outdated) // Several listeners can name one file.
	all = append(all, outdated[:min(len(outdated), mostFiles)]...)
	if len(outdated) > mostFiles {
		all = append(all, fmt.Sprintf("%d more files are written", len(outdated)-mostFiles))
	}
	if !w.dropIn.isCurrent() {
		all = append(all, "the file "+w.dropIn.path+" is written")
	}
	return all
}

const isRemoved = " is removed"

// checkUnknownVariables returns an error if a misspelt variable may be the cause of a change. Terraform only warns about one.
func (s *site) checkUnknownVariables(changes []string) error {
	i := slices.IndexFunc(changes, func(change string) bool { return strings.HasSuffix(change, isRemoved) })
	if i < 0 || len(s.UnknownVariables) == 0 {
		return nil
	}
	return fmt.Errorf("%s, and the module has no variable %s: correct the name, or delete the variable", changes[i], strings.Join(s.UnknownVariables, " or "))
}

// changedKeys compares the texts of two configuration files.
func changedKeys(old, next string) (all []string) {
	was, is := flattenYAML(old), flattenYAML(next)
	keys := maps.Clone(was)
	maps.Copy(keys, is)
	for _, key := range slices.Sorted(maps.Keys(keys)) {
		switch {
		case was[key] == is[key]:
		case was[key] == "":
			all = append(all, key+" is added")
		case is[key] == "":
			all = append(all, key+isRemoved)
		default:
			all = append(all, key+" changes")
		}
	}
	return all
}

// flattenYAML returns the values of a configuration file by their dotted keys. A listener is named by its address.
func flattenYAML(text string) map[string]string {
	values := map[string]string{}
	var walk func(prefix string, section map[string]any)
	walk = func(prefix string, section map[string]any) {
		for key, value := range section {
			if inner, ok := value.(map[string]any); ok {
				walk(prefix+key+".", inner)
			} else if listeners, ok := value.([]any); ok && key == "listeners" {
				for _, item := range listeners {
					l, _ := item.(map[string]any)
					walk(fmt.Sprintf("listeners[%v].", l["address"]), l)
				}
			} else {
				values[prefix+key] = fmt.Sprint(value)
			}
		}
	}
	var root map[string]any
	_ = yaml.Unmarshal([]byte(text), &root) // A damaged file is replaced like a missing one.
	walk("", root)
	return values
}

// printChanges tells the operator what an apply does to each host.
func (s *survey) printChanges(out io.Writer) {
	for _, name := range s.reached() {
		r := s.reports[name]
		changes := slices.Clone(r.Changes)
		if r.Status != nil && !r.RunsPackage {
			changes = append(changes, "the package replaces the running program, of version "+r.Status.Version)
		}
		if r.NeedsRestart {
			changes = append(changes, "the node is drained and restarted")
		}
		if r.Status == nil {
			changes = append(changes, "the node is started")
		}
		if !r.EndpointIsCurrent {
			changes = append(changes, "HAProxy and keepalived are configured or repaired")
		}
		if len(changes) == 0 {
			changes = []string{"no key or file changes"}
		}
		if len(r.Problems) > 0 { // The inspection is incomplete.
			changes = nil
		}
		for _, warning := range r.Warnings {
			changes = append(changes, "warning: "+warning)
		}
		for _, change := range changes {
			fmt.Fprintf(out, "%s: %s\n", name, change)
		}
	}
	if s.AllowLockout {
		for _, lockout := range s.lockouts() {
			fmt.Fprintln(out, "warning: allow_lockout permits this:", lockout)
		}
	}
}
