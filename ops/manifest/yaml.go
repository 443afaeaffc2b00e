package manifest

import (
	"bytes"
	"errors"
	"io"
	"math"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"unicode"

	"go.yaml.in/yaml/v3"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/internal/fault"
	"github.com/mqcluster/mqcluster/internal/textfile"
)

// Reader decodes a manifest's YAML tree and collects errors by line. The library's decoder stops at some
// errors, takes quadratic time for a long map, and reads the names no and 007 as a boolean and a number.
type Reader struct {
	resolve   Resolver
	errs      errorList
	priorErrs int // how many of errs came before the current entry
	visited   int
	limit     int      // of visited
	lines     []string // of the file
}

// These limits on the YAML tree are needed because aliases can expand a short file into a huge one.
const (
	maxVisited = 4_000_000
	maxDepth   = 16
)

// Fail records an error. Reading goes on, so that all errors of a file are reported together.
func (r *Reader) Fail(line int, err error) { r.errs.add(api.FileErrorOf(line, err)) }

func (r *Reader) entryFailed() bool { return r.errs.total > r.priorErrs }

// countNode charges n to the size limit. It returns false, with an error, if a size or depth limit is exceeded.
func (r *Reader) countNode(n *yaml.Node, depth int) bool {
	if depth > maxDepth {
		r.Fail(n.Line, fault.YAMLTooDeep.New())
		return false
	}
	before := r.visited
	if r.visited += 1 + len(n.Content) + len(n.Value)/64; before <= r.limit && r.visited > r.limit {
		r.Fail(n.Line, fault.YAMLTooLarge.New(r.limit))
	}
	return r.visited <= r.limit
}

// parseDocument returns the root of the file's only YAML document, or records an error and returns nil.
func (r *Reader) parseDocument(data []byte) *yaml.Node {
	text, err := textfile.ReadFrom(bytes.NewReader(data), MaxFile)
	if err != nil {
		r.Fail(0, fault.FileNotText.New(err))
		return nil
	}
	// YAML has three more line ends.
	r.lines = strings.Split(strings.NewReplacer("\u0085", "\n", "\u2028", "\n", "\u2029", "\n").Replace(string(text)), "\n")
	var root *yaml.Node
	for in := yaml.NewDecoder(bytes.NewReader(text)); ; {
		var doc yaml.Node
		switch err := in.Decode(&doc); {
		case errors.Is(err, io.EOF):
			if root == nil {
				r.Fail(0, fault.FileEmpty.New())
			}
			return root
		case err != nil:
			r.reportSyntaxError(text, err)
			return nil
		case len(doc.Content) == 0 || isNull(doc.Content[0]):
		case root != nil:
			r.Fail(doc.Content[0].Line, fault.YAMLSecondDocument.New())
		default:
			root = doc.Content[0]
		}
	}
}

var errorLine = regexp.MustCompile(`(?s)^(?:yaml: )?line (\d+): (.*)`)

// splitErrorLine takes the line number off an error of the YAML library. It is 0 if there is none.
func splitErrorLine(err error) (line int, message string) {
	if found := errorLine.FindStringSubmatch(err.Error()); found != nil {
		line, _ = strconv.Atoi(found[1])
		return line, found[2]
	}
	return 0, strings.TrimPrefix(err.Error(), "yaml: ")
}

// reportSyntaxError reports a file that is not YAML. The parser stops at the first mistake and often names
// another line, so the common causes are looked for in every line.
func (r *Reader) reportSyntaxError(text []byte, err error) {
	line, message := splitErrorLine(err)
	r.Fail(line, fault.YAMLInvalid.New(message))
	line = 0
	for content := range strings.Lines(string(text)) {
		line++
		rest := strings.TrimLeft(content, " ")
		switch {
		case strings.HasPrefix(rest, "\t") && !bytes.HasPrefix(text, []byte("{")):
			r.Fail(line, fault.YAMLTab.New())
		case strings.HasPrefix(rest, "*:"):
			r.Fail(line, fault.YAMLStarUnquoted.New())
		case strings.HasPrefix(rest, "```"):
			r.Fail(line, fault.YAMLCodeFence.New())
		case strings.Contains(rest, ":\u00a0") || strings.HasPrefix(rest, "\u00a0"):
			r.Fail(line, fault.YAMLNoBreakSpace.New())
		case strings.HasPrefix(rest, "<<<<<<<"):
			r.Fail(line, fault.YAMLMergeConflict.New())
		case strings.ContainsFunc(rest, func(c rune) bool { return unicode.IsControl(c) && !unicode.IsSpace(c) }):
			r.Fail(line, fault.YAMLControlCharacter.New())
		}
	}
}

func resolveAlias(n *yaml.Node) *yaml.Node {
	if n.Kind == yaml.AliasNode {
		return n.Alias
	}
	return n
}

func isNull(n *yaml.Node) bool { return n.Kind == yaml.ScalarNode && n.Tag == "!!null" }

// Pair is a key of a map, as it is written, with its value.
type Pair struct {
	Key   string
	Line  int
	Value *yaml.Node
}

// Pairs returns the entries of a map, including those merged with <<. what names the map in errors. A null
// value is an error and not an empty map, because a truncated file or a failed template produces it.
func (r *Reader) Pairs(n *yaml.Node, what string) []Pair { return r.pairsAt(n, what, 0) }

func (r *Reader) pairsAt(n *yaml.Node, what string, depth int) (all []Pair) {
	switch n = resolveAlias(n); {
	case isNull(n):
		r.Fail(n.Line, fault.YAMLMapMissing.New(what))
		return nil
	case n.Kind != yaml.MappingNode:
		r.Fail(n.Line, fault.YAMLNotMap.New(what))
		return nil
	case !r.countNode(n, depth):
		return nil
	}
	first := make(map[string]int, len(n.Content)/2)
	var merged []Pair
	for kv := range slices.Chunk(n.Content, 2) {
		switch key, line := resolveAlias(kv[0]), kv[0].Line; {
		case key.Tag == "!!merge":
			sources := []*yaml.Node{kv[1]}
			if kv[1].Kind == yaml.SequenceNode {
				sources = kv[1].Content
			}
			for _, source := range sources {
				merged = append(merged, r.pairsAt(source, "the value of <<", depth+1)...)
			}
		case key.Kind != yaml.ScalarNode:
			r.Fail(line, fault.YAMLKeyNotText.New(what))
		case first[key.Value] > 0:
			r.Fail(line, fault.YAMLKeyTwice.New(key.Value, what, first[key.Value]))
		default:
			first[key.Value], all = line, append(all, Pair{key.Value, line, resolveAlias(kv[1])})
		}
	}
	for _, p := range merged {
		if first[p.Key] == 0 {
			first[p.Key], all = p.Line, append(all, p)
		}
	}
	return all
}

// List returns the items of a YAML list, or records an error about what and returns nil.
func (r *Reader) List(n *yaml.Node, what string) []*yaml.Node {
	switch {
	case isNull(n):
		r.Fail(n.Line, fault.YAMLListMissing.New(what))
	case n.Kind != yaml.SequenceNode:
		r.Fail(n.Line, fault.YAMLNotList.New(what))
	case r.countNode(n, 0):
		return n.Content
	}
	return nil
}

// Text returns a non-empty scalar as written, whatever its YAML type, or records an error and returns false.
func (r *Reader) Text(n *yaml.Node, what string) (string, bool) {
	switch n = resolveAlias(n); {
	case n.Kind != yaml.ScalarNode:
		r.Fail(n.Line, fault.YAMLNotScalar.New(what))
	case n.Value == "":
		r.Fail(n.Line, fault.YAMLValueMissing.New(what))
	case !strings.HasPrefix(n.Tag, "!!") || n.Tag == "!!binary":
		r.Fail(n.Line, fault.YAMLTag.New(what))
	default:
		return n.Value, r.countNode(n, 0)
	}
	return "", false
}

var (
	doubleQuoted = regexp.MustCompile(`^[^"]*"(?:[^"\\]|\\.)*"`)
	singleQuoted = regexp.MustCompile(`^[^']*'(?:[^']|'')*'(?:[^']|$)`)
)

// Line is Text for a list item that must be on one line. YAML joins an item whose dash is indented
// too far to the one before it.
func (r *Reader) Line(n *yaml.Node, what string) (string, bool) {
	text, ok := r.Text(n, what)
	if ok && r.spansLines(n) {
		r.Fail(n.Line, fault.YAMLContinued.New(what))
		return text, false
	}
	return text, ok
}

// spansLines reports whether YAML has joined several lines into a value. The tree does not say
// where a value ends, so this looks at the line on which it begins.
func (r *Reader) spansLines(n *yaml.Node) bool {
	n = resolveAlias(n)
	if n.Style&(yaml.LiteralStyle|yaml.FoldedStyle) != 0 {
		return n.Line < len(r.lines) && !strings.Contains(r.lines[n.Line], strings.TrimSpace(n.Value))
	}
	line := r.lines[min(n.Line, len(r.lines))-1]
	// Columns count characters, so this may begin a little early.
	switch rest := line[min(n.Column-1, len(line)):]; {
	case n.Style&yaml.DoubleQuotedStyle != 0:
		return !doubleQuoted.MatchString(rest)
	case n.Style&yaml.SingleQuotedStyle != 0:
		return !singleQuoted.MatchString(rest)
	default:
		return !strings.Contains(rest, n.Value)
	}
}

// ParseBool accepts the spellings of YAML 1.1 too, such as on and no.
func ParseBool(text string) (value, ok bool) {
	i := slices.Index([]string{"false", "no", "off", "true", "yes", "on"}, strings.ToLower(text))
	return i >= 3, i >= 0
}

func (r *Reader) readBool(n *yaml.Node, what string) bool {
	text, ok := r.Text(n, what)
	value, valid := ParseBool(text)
	if ok && !valid {
		r.Fail(n.Line, fault.YAMLNotBoolean.New(what))
	}
	return value
}

var exponent = regexp.MustCompile(`^\d(\.\d+)?e\+?\d+$`)

// PlainNumber spells out a whole number such as 1e+06, which is how Helm writes a million.
func PlainNumber(text string) string {
	if f, err := strconv.ParseFloat(text, 64); err == nil && exponent.MatchString(text) && f == math.Trunc(f) && f < 1<<53 {
		return strconv.FormatFloat(f, 'f', 0, 64)
	}
	return text
}

func parseCount(text string) (int, error) {
	n, err := strconv.Atoi(text)
	if err != nil {
		return 0, errors.New("must be a whole number, without separators or a unit")
	}
	return n, nil
}

func (r *Reader) failUnknownKey(p Pair, what string, keys []string) {
	r.Fail(p.Line, fault.YAMLKeyUnknown.New(p.Key, what, strings.Join(keys, ", ")))
}

var (
	plainScalar = regexp.MustCompile(`^[A-Za-z_]([A-Za-z0-9_./+#%$@:-]| [A-Za-z0-9_/+%$])*$`)
	// reservedWord are the words that some YAML parser reads as a boolean or as null.
	reservedWord = regexp.MustCompile(`^(?i:y|n|yes|no|on|off|true|false|null)$`)
)

// quoteIfNeeded writes text so that every YAML parser reads it as that text. Go's escapes are a subset of
// YAML's. The library's encoder is not used, because its choice of quotes may change with its version.
func quoteIfNeeded(text string) string {
	if plainScalar.MatchString(text) && !reservedWord.MatchString(text) && !strings.HasSuffix(text, ":") && !strings.Contains(text, ": ") {
		return text
	}
	return strconv.Quote(text)
}

// TextNode returns a quoted YAML string node, whose errors are reported at the given line of the file.
func TextNode(text string, line int) *yaml.Node {
	return &yaml.Node{Kind: yaml.ScalarNode, Tag: "!!str", Value: text, Line: line, Style: yaml.DoubleQuotedStyle}
}

// Copy returns a deep copy of a YAML node with its aliases and merge keys expanded.
func (r *Reader) Copy(n *yaml.Node) *yaml.Node { return r.copyAtDepth(n, 0) }

func (r *Reader) copyAtDepth(n *yaml.Node, depth int) *yaml.Node {
	n = resolveAlias(n)
	out := &yaml.Node{Kind: n.Kind, Tag: n.Tag, Value: n.Value, Line: n.Line}
	switch {
	case !r.countNode(n, depth):
	case n.Kind == yaml.MappingNode:
		for _, p := range r.pairsAt(n, "the definition", depth) {
			out.Content = append(out.Content, TextNode(p.Key, p.Line), r.copyAtDepth(p.Value, depth+1))
		}
	case n.Kind == yaml.SequenceNode:
		for _, item := range n.Content {
			out.Content = append(out.Content, r.copyAtDepth(item, depth+1))
		}
	case n.Style != 0:
		out.Style = yaml.DoubleQuotedStyle
	case n.Tag == "!!float":
		out.Tag, out.Value = "", PlainNumber(n.Value)
	}
	return out
}

// Delegate passes a tree of copied nodes, as a document, to a parser that knows nothing of the file. It
// reports that parser's error with the line in the file, and does nothing if the entry has errors already.
func (r *Reader) Delegate(root *yaml.Node, what string, parse func(document []byte) error) {
	if r.entryFailed() {
		return
	}
	text, err := yaml.Marshal(root)
	if err == nil {
		err = parse(text)
	}
	if err != nil {
		line, message := splitErrorLine(err)
		inner := fault.From(err)
		if before, has := inner.Args[fault.Before]; has {
			inner.Args[fault.Before] = strings.TrimPrefix(before, strings.TrimSuffix(inner.Msg, message))
		}
		inner.Msg = message
		r.Fail(originalLine(root, text, line), fault.AtKey.New(what, inner))
	}
}

// originalLine maps a line number in text, which is root marshalled as YAML, to the line in the file.
func originalLine(root *yaml.Node, text []byte, line int) int {
	var doc yaml.Node
	if yaml.Unmarshal(text, &doc) != nil || len(doc.Content) == 0 {
		return root.Line
	}
	var find func(made, original *yaml.Node) int
	find = func(made, original *yaml.Node) int {
		for i := range min(len(made.Content), len(original.Content)) {
			if found := find(made.Content[i], original.Content[i]); found > 0 {
				return found
			}
		}
		if made.Line == line {
			return original.Line
		}
		return 0
	}
	return max(find(doc.Content[0], root), root.Line)
}
