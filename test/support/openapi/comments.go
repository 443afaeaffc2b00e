package main

import (
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"maps"
	"path/filepath"
	"reflect"
	"regexp"
	"slices"
	"strings"
)

const commentsFile = "api/openapi_comments.json"

// wirePackages are the directories that declare the types of requests and responses.
var wirePackages = []string{"api", "api/connector", "internal/fault", "internal/problems"}

// comment is an entry of commentsFile. The documentation of package api explains the conventions.
type comment struct {
	Text     string   `json:"text"`
	Required bool     `json:"required,omitempty"`
	Enum     []string `json:"enum,omitempty"`
}

// extractComments returns the content of commentsFile for the repository at root. Each entry has its
// own line, so that changes to different fields merge.
func extractComments(root string) ([]byte, error) {
	all := map[string]comment{}
	for name, text := range pathDescriptions {
		all["{"+name+"}"] = comment{Text: sentence(text)}
	}
	for _, dir := range wirePackages {
		paths, err := filepath.Glob(filepath.Join(root, dir, "*.go"))
		if err != nil || len(paths) == 0 {
			return nil, fmt.Errorf("%s has no Go files: run this in the root of the repository", dir)
		}
		for _, path := range paths {
			if strings.HasSuffix(path, "_test.go") {
				continue
			}
			file, err := parser.ParseFile(token.NewFileSet(), path, nil, parser.ParseComments)
			if err != nil {
				return nil, err
			}
			addFile(all, file)
		}
	}
	var lines [][]byte
	for _, name := range slices.Sorted(maps.Keys(all)) {
		text, err := json.Marshal(all[name])
		if err != nil {
			return nil, err
		}
		lines = append(lines, fmt.Appendf(nil, "%q: %s", name, text))
	}
	return fmt.Appendf(nil, "{\n%s\n}\n", bytes.Join(lines, []byte(",\n"))), nil
}

// addFile adds the comments of a file's exported structs, and the orders of its SortKey methods.
func addFile(all map[string]comment, file *ast.File) {
	prefix := file.Name.Name + "."
	for _, decl := range file.Decls {
		switch decl := decl.(type) {
		case *ast.FuncDecl:
			if decl.Name.Name == "SortKey" && decl.Recv != nil {
				all[prefix+types.ExprString(decl.Recv.List[0].Type)+".SortKey"] = comment{Enum: enumOf(textOf(decl.Doc))}
			}
		case *ast.GenDecl:
			for _, spec := range decl.Specs {
				if t, is := spec.(*ast.TypeSpec); is && t.Name.IsExported() {
					addStruct(all, prefix+t.Name.Name, t, textOf(cmp.Or(t.Doc, decl.Doc)))
				}
			}
		}
	}
}

// addStruct adds a wire type with its fields, or the operations of a section. It ignores other types.
func addStruct(all map[string]comment, key string, t *ast.TypeSpec, doc string) {
	fields, is := t.Type.(*ast.StructType)
	if !is {
		return
	}
	for _, f := range fields.Fields.List {
		var tag reflect.StructTag
		if f.Tag != nil {
			tag = reflect.StructTag(strings.Trim(f.Tag.Value, "`"))
		}
		name, _, _ := strings.Cut(tag.Get("json"), ",")
		name = cmp.Or(strings.TrimPrefix(name, "-"), tag.Get("query"), tag.Get("path"))
		goType, text := types.ExprString(f.Type), textOf(cmp.Or(f.Doc, f.Comment))
		goName := goType // of an embedded field
		if len(f.Names) > 0 {
			goName = f.Names[0].Name
		}
		if c := describeField(name, goType, text); c.Text != "" && (name != "" || tag.Get("does") != "") {
			all[key+"."+goName] = c
		}
		if name != "" || len(f.Names) == 0 {
			all[key] = comment{Text: describeType(t.Name.Name, doc)}
		}
	}
}

// describeType removes the Go name from a doc comment: "Acl is the rules" becomes "The rules".
func describeType(name, doc string) string {
	for _, start := range []string{" is ", " are ", " "} {
		if rest, found := strings.CutPrefix(doc, name+start); found {
			return sentence(rest)
		}
	}
	return doc
}

var requiredMark = regexp.MustCompile(`^[Rr]equired([.;] ?|$)`)

// describeField interprets the comment of a field. Its Text is empty if the field has no description.
func describeField(name, goType, text string) comment {
	c := comment{Required: requiredMark.MatchString(text)}
	if text = cmp.Or(requiredMark.ReplaceAllString(text, ""), sharedDescriptions[name]); text == "" {
		return c
	}
	if goType == "bool" && name != "" && !strings.Contains(text, ": ") && !strings.Contains(text, "true") {
		text = "if true, " + strings.ToLower(text[:1]) + text[1:]
	}
	c.Text, c.Enum = sentence(text), enumOf(text)
	if i := strings.LastIndexByte(name, '_'); i >= 0 && goType != "string" && !strings.HasSuffix(name, "_per_s") {
		c.Text = strings.TrimSpace(c.Text + " " + unitSuffixes[name[i:]])
	} else if name == "bytes" {
		c.Text += " " + unitSuffixes["_bytes"]
	}
	if goType == "[]byte" {
		c.Text += " Encoded as base64."
	}
	return c
}

var (
	remark    = regexp.MustCompile(` \([^)]*\)`)
	valueList = regexp.MustCompile(`[Oo]ne of: (.*?)(?:;|\. |\.?$)`)
)

// enumOf returns the values that a text lists after "one of:".
func enumOf(text string) []string {
	list := valueList.FindStringSubmatch(remark.ReplaceAllString(text, ""))
	if list == nil {
		return nil
	}
	return strings.Split(strings.ReplaceAll(list[1], " or ", ", "), ", ")
}

// textOf returns a comment as one line, without directives.
func textOf(g *ast.CommentGroup) string { return strings.Join(strings.Fields(g.Text()), " ") }

// sentence adds a full stop, and capitalises the first word unless it is a JSON name or a URN.
func sentence(text string) string {
	if first, _, _ := strings.Cut(text, " "); !strings.Contains(first, "_") && !strings.HasPrefix(first, "urn:") {
		text = strings.ToUpper(text[:1]) + text[1:]
	}
	return strings.TrimSuffix(text, ".") + "."
}
