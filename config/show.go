package config

import (
	"bytes"
	"cmp"
	"fmt"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"
)

// YAML returns the effective configuration as a file that Load accepts, with the sources as comments.
func (l *Loaded) YAML() ([]byte, error) {
	return encodeYAML(l.yamlTree(func(string) bool { return true }, true))
}

// YAML returns the configuration as a file that Load accepts.
func (c *Config) YAML() ([]byte, error) {
	return encodeYAML((&Loaded{Config: *c}).yamlTree(func(string) bool { return true }, false))
}

// Written returns the explicitly set keys as a file that Load accepts. It omits data_dir, because the file is
// stored in that directory. It always includes node.id, which must not change with the host name.
func (l *Loaded) Written() ([]byte, error) {
	return encodeYAML(l.yamlTree(func(key string) bool { return key == "node.id" || key != "data_dir" && !l.Derived(key) }, false))
}

// WriteFile creates FileName in the data directory with the result of Written and mode 0600, and syncs it.
// It fails if the file exists.
func (l *Loaded) WriteFile() (path string, err error) {
	text, err := l.Written()
	if err != nil {
		return "", err
	}
	path = filepath.Join(l.DataDir, FileName)
	file, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return "", fmt.Errorf("cannot write the configuration: %w", err)
	}
	header := "# Written by mqcluster; all keys: mqcluster config keys\n"
	_, err = file.WriteString(header + string(text))
	if err := cmp.Or(err, file.Sync(), file.Close()); err != nil {
		return "", fmt.Errorf("cannot write the configuration: %w", err)
	}
	return path, nil
}

func encodeYAML(root *yaml.Node) ([]byte, error) {
	if len(root.Content) == 0 {
		return nil, nil
	}
	var out bytes.Buffer
	encoder := yaml.NewEncoder(&out)
	encoder.SetIndent(2)
	if err := cmp.Or(encoder.Encode(root), encoder.Close()); err != nil {
		return nil, fmt.Errorf("cannot encode the configuration: %w", err)
	}
	return out.Bytes(), nil
}

// yamlTree builds a YAML document of the keys that keep accepts. If comments is set, it adds their sources.
func (l *Loaded) yamlTree(keep func(key string) bool, comments bool) *yaml.Node {
	root := &yaml.Node{Kind: yaml.MappingNode}
	sections := map[string]*yaml.Node{"": root}
	for _, key := range Keys() {
		if !keep(key.Name) {
			continue
		}
		section, name := splitKey(key.Name)
		at := sectionNode(sections, section)
		value := reflect.ValueOf(&l.Config).Elem().FieldByIndex(key.index)
		label, node := scalarNode(name), valueNode(value)
		if comments {
			if node.Kind == yaml.ScalarNode || len(node.Content) == 0 {
				node.LineComment = l.Source(key.Name)
			} else {
				label.HeadComment = l.Source(key.Name)
			}
		}
		at.Content = append(at.Content, label, node)
	}
	return root
}

// sectionNode returns the YAML mapping for a dotted section name, creating it and its parents if necessary.
func sectionNode(sections map[string]*yaml.Node, name string) *yaml.Node {
	if n := sections[name]; n != nil {
		return n
	}
	outer, last := splitKey(name)
	n := &yaml.Node{Kind: yaml.MappingNode}
	sections[name] = n
	around := sectionNode(sections, outer)
	around.Content = append(around.Content, scalarNode(last), n)
	return n
}

func scalarNode(text string) *yaml.Node {
	return &yaml.Node{Kind: yaml.ScalarNode, Value: text}
}

func valueNode(v reflect.Value) *yaml.Node {
	switch {
	case v.Kind() == reflect.Struct && v.NumMethod() == 0 || v.Type() == reflect.TypeFor[Listener]():
		return structNode(v)
	case v.Kind() == reflect.Slice:
		list := &yaml.Node{Kind: yaml.SequenceNode}
		for i := range v.Len() {
			list.Content = append(list.Content, valueNode(v.Index(i)))
		}
		if v.Len() == 0 {
			list.Style = yaml.FlowStyle
		}
		return list
	}
	node := &yaml.Node{}
	if v.Kind() == reflect.String {
		node.SetString(v.String()) // quotes it if it would be parsed as another type
		if v.String() == "" {
			node.Style = yaml.DoubleQuotedStyle
		}
		return node
	}
	return scalarNode(formatValue(v))
}

// structNode returns a YAML mapping of the non-zero fields of a listener or its tls section.
func structNode(v reflect.Value) *yaml.Node {
	mapping := &yaml.Node{Kind: yaml.MappingNode}
	for i := range v.NumField() {
		if field := v.Field(i); !field.IsZero() {
			mapping.Content = append(mapping.Content, scalarNode(yamlName(v.Type().Field(i))), valueNode(field))
		}
	}
	return mapping
}

// exampleWidth is the column at which comments in the example file are wrapped.
const exampleWidth = 88

// Example returns a configuration file in which every key is commented out, with its help text and default.
// Help lines begin with "# ". Keys have no space after the "#".
func Example() ([]byte, error) {
	var out bytes.Buffer
	writeComment(&out, "", "mqcluster configuration. Every key is commented out and shows its default value: remove the # from the keys that "+
		"you want to change. Flags and environment variables override this file. Validate it with mqcluster config check.")
	defaults := Defaults()
	var section []string
	for _, key := range Keys() {
		path := strings.Split(key.Name, ".")
		own, name := path[:len(path)-1], path[len(path)-1]
		indent := strings.Repeat("  ", len(own))
		out.WriteByte('\n')
		for i := range own {
			if i >= len(section) || !slices.Equal(own[:i+1], section[:i+1]) {
				fmt.Fprintf(&out, "%s%s:\n", strings.Repeat("  ", i), own[i])
			}
		}
		section = own
		if key.Name == ListenersKey { // its help text describes the flag
			writeComment(&out, indent, "client listeners; each accepts the following keys, with the TLS keys in a tls section:")
			for _, k := range ListenerKeys() {
				writeComment(&out, "", k.Name+": "+k.Help)
			}
		} else {
			writeComment(&out, indent, key.Help)
		}
		value := reflect.ValueOf(&defaults).Elem().FieldByIndex(key.index)
		text, err := encodeYAML(&yaml.Node{Kind: yaml.MappingNode, Content: []*yaml.Node{scalarNode(name), valueNode(value)}})
		if err != nil {
			return nil, err
		}
		for line := range strings.Lines(string(text)) {
			out.WriteString(indent + "#" + line)
		}
	}
	return out.Bytes(), nil
}

// writeComment writes text as an indented YAML comment, wrapped at exampleWidth.
func writeComment(out *bytes.Buffer, indent, text string) {
	line := indent + "#"
	for word := range strings.FieldsSeq(text) {
		if len(line)+1+len(word) > exampleWidth {
			out.WriteString(line + "\n")
			line = indent + "#"
		}
		line += " " + word
	}
	out.WriteString(line + "\n")
}

// splitKey splits a dotted key into its section, which is empty at the top level, and its last name.
func splitKey(key string) (section, name string) {
	if section, name, found := strings.CutLast(key, "."); found {
		return section, name
	}
	return "", key
}
