package kinds

import (
	"bytes"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"unicode/utf16"

	"github.com/google/go-cmp/cmp"
	"github.com/santhosh-tekuri/jsonschema/v6"
	"go.yaml.in/yaml/v3"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/ops/connectors"
	"github.com/mqcluster/mqcluster/ops/manifest"
)

var sections = All(nil, nil, nil)

// anySecret resolves every reference but those to "missing".
func anySecret(reference string) (string, error) {
	if strings.HasSuffix(reference, "missing") {
		return "", os.ErrNotExist
	}
	return "https://hooks.example.org/secret\r\n", nil
}

func mustParse(t *testing.T, text string) *manifest.File {
	t.Helper()
	f, errs := Parse([]byte(text), anySecret)
	if errs != nil {
		t.Fatalf("%v in:\n%s", errs, text)
	}
	return f
}

func TestAllErrorsByLine(t *testing.T) {
	// Each line with a comment has the error that the comment names.
	const text = `owner: a b # invalid owner
user: {} # unknown key "user"
settings:
  queue.max_age: soon # not a valid age
  queue.max_agee: 1h # no setting
acls:
  sensors: [] # invalid subject
  role:a: # has no value
  role:b:
    - allow subscribe # in quotes
    - permit publish a # allow or deny
users:
  a: {password: hunter2} # not allowed
  a: {} # first on line 13
  b: hunter2 # must be a map
  c: # write {}
  d:
    password_file: missing # does not exist
    password_env: X # more than one
    roles: sensors # must be a list
    disabled: maybe # true or false
    expires: 01/02/2027 # not a valid date
    limits:
      connections: -1 # out of range
      byte_rate: 1,000 # whole number
      rate: 1 # unknown key
  e: {password_hash: hunter2} # damaged
  f: {password_env: !vault x} # YAML tag
connectors:
  one:
    from: [a]
    webhook:
      url: http://127.0.0.1/
      timeout: long # expected a duration
  two: # from is missing
    webhook: {url: "http://127.0.0.1/"}
  three:
    from: [a]
    webhook:
      token_file: a
      token_env: b # alternatives
  four:
    from: [a]
    postgres:
      table: t
      password: hunter2 # secrets are not allowed
`
	_, errs := Parse([]byte(text), anySecret)
	got := map[int]string{}
	for _, e := range errs {
		got[e.Line] += e.Message
	}
	for i, line := range strings.Split(text, "\n") {
		_, want, wrong := strings.Cut(line, " # ")
		if message := got[i+1]; !strings.Contains(message, want) || wrong != (message != "") || strings.Contains(message, "hunter2") {
			t.Errorf("line %d, %s: got %q", i+1, line, message)
		}
	}
}

func TestUnreadableFiles(t *testing.T) {
	bomb := "acls:\n  role:0: &r [" + strings.Repeat("x,", 3000) + "]\n"
	for i := range 3000 {
		bomb += fmt.Sprintf("  role:a%d: *r\n", i)
	}
	for text, want := range map[string]string{
		"":                                             "f: the file is empty",
		"# only a comment\n---\n":                      "f: the file is empty",
		"owner: a\n":                                   "f: the file has no section",
		"users:\n":                                     "f:1: users has no value",
		"- users\n":                                    "f:1: the file must be a map",
		"users:\n\ta: {}\n\tb: {}\n":                   "f:3: the line is indented with a tab",
		"acls:\n  *: []\n":                             "f:2: the subject * must be quoted",
		"users: {}\n---\nacls: {}\n":                   "f:3: a second YAML document",
		"users:\n  caf\xe9: {}\n":                      "is not UTF-8: see line 2",
		"users:\n  a\x1b: {}\n":                        "f:2: the line contains a control character",
		"users:\n\u00a0\u00a0a: {}\n":                  `f:2: unknown key "\u00a0\u00a0a"`,
		"```yaml\nusers: {}\n```\n":                    "f:3: the line is part of a Markdown code fence",
		"owner:\u00a0a\nusers: {}\n":                   "f:1: the line contains a no-break space",
		"users: &a\n  <<: *a\n":                        "nested too deeply",
		"connectors:\n  a:\n    from: &a [*a]\n":       "nested too deeply",
		"users:\n  a: {roles: [x":                      "invalid YAML",
		strings.ReplaceAll(bomb, "x,", "deny both x,"): "once its aliases are expanded",
	} {
		f, errs := Parse([]byte(text), anySecret)
		if f != nil || !slices.ContainsFunc(errs, func(e api.FileError) bool { return strings.Contains(e.In("f"), want) }) {
			t.Errorf("%.60q: got %.500v, want %s", text, errs, want)
		}
	}
}

func TestSpellings(t *testing.T) {
	const text = "settings:\n  queue.max_messages: 1000000\n  queue.qos0: \"on\"\nusers:\n" +
		"  \"007\":\n    roles: [\"no\", \"1e3\"]\n    limits: {byte_rate: 2000000}\n  \"no\": {roles: [\"no\", \"1e3\"], disabled: true}\n  \"null\": {}\n"
	var wide []byte
	for _, unit := range utf16.Encode([]rune("\ufeff" + text)) {
		wide = append(wide, byte(unit), byte(unit>>8))
	}
	want := string(manifest.Marshal(sections, mustParse(t, text)))
	for name, other := range map[string]string{
		"Windows":   "\ufeff" + strings.ReplaceAll(text, "\n", "\r\n"),
		"UTF-16":    string(wide),
		"no quotes": strings.ReplaceAll(text, `"`, ""),
		"markers":   "---\n" + text + "---\n",
		"Helm":      strings.NewReplacer("1000000", "1e+06", "2000000", "2e+06", `"on"`, "true").Replace(text),
		"anchors": "settings: {queue.qos0: yes, queue.max_messages: '1000000'}\nusers:\n  null: {}\n  no: &no {roles: [no, 1e3], disabled: Yes}\n" +
			"  007: {<<: {roles: [no, 1e3], limits: {connections: 1}}, limits: {byte_rate: 2000000}}\n",
		"JSON": "{\n\t\"settings\": {\"queue.max_messages\": 1000000, \"queue.qos0\": true},\n\t\"users\": {\"007\": {\"roles\": [\"no\", \"1e3\"], \"limits\": {\"byte_rate\": 2000000}},\n" +
			"\t\t\"no\": {\"roles\": [\"no\", \"1e3\"], \"disabled\": true}, \"null\": {}}\n}",
	} {
		if diff := cmp.Diff(want, string(manifest.Marshal(sections, mustParse(t, other)))); diff != "" {
			t.Errorf("%s:\n%s", name, diff)
		}
	}
}

const schemaFile = "../../docs/reference/apply.schema.json"

func TestSchemaIsCurrent(t *testing.T) {
	want, err := Schema()
	if err != nil {
		t.Fatal(err)
	}
	if got, err := os.ReadFile(schemaFile); err != nil || !bytes.Equal(got, want) {
		t.Errorf("%s is out of date (%v): run make gen", schemaFile, err)
	}
}

// validate holds YAML against the schema, as an editor does.
func validate(t *testing.T, schema *jsonschema.Schema, text string) error {
	t.Helper()
	var tree any
	if err := yaml.Unmarshal([]byte(text), &tree); err != nil {
		t.Fatalf("%v in:\n%s", err, text)
	}
	data, err := json.Marshal(tree)
	if err != nil {
		t.Fatal(err)
	}
	value, err := jsonschema.UnmarshalJSON(bytes.NewReader(data))
	if err != nil {
		t.Fatal(err)
	}
	return schema.Validate(value)
}

// TestDocumentedExamples: the parser and the schema accept every file in the guides, and every
// connector in them as an entry of a file.
func TestDocumentedExamples(t *testing.T) {
	schema, err := jsonschema.NewCompiler().Compile(schemaFile)
	if err != nil {
		t.Fatal(err)
	}
	pages, _ := filepath.Glob("../../docs/guides/*.md")
	files, connectors := 0, 0
	for _, page := range pages {
		content, err := os.ReadFile(page)
		if err != nil {
			t.Fatal(err)
		}
		for _, block := range regexp.MustCompile("(?ms)^```yaml\n(.*?)^```").FindAllStringSubmatch(string(content), -1) {
			text := block[1]
			if name := regexp.MustCompile(`(?m)^name: (\S+)`).FindStringSubmatch(text); name != nil {
				text, connectors = "connectors:\n  "+name[1]+":\n    "+strings.ReplaceAll(text, "\n", "\n    "), connectors+1
			} else if regexp.MustCompile(`(?m)^(settings|acls|users|connectors):`).MatchString(text) {
				files++
			} else {
				continue
			}
			if _, errs := Parse([]byte(text), anySecret); errs != nil {
				t.Errorf("%s: %v in:\n%s", page, errs, text)
			}
			if err := validate(t, schema, text); err != nil {
				t.Errorf("%s: %v in:\n%s", page, err, text)
			}
		}
	}
	if files < 3 || connectors < 4 {
		t.Errorf("found only %d files and %d connectors", files, connectors)
	}
	for _, wrong := range []string{
		"user: {}", "users: {a: {password: x}}", "users: {a: {limits: {rate: 1}}}", "acls: {a: []}", "acls: {role:a: [permit both a]}",
		"settings: {nothing: 1}", "connectors: {a: {webhook: {password: x}}}", "connectors: {a: {map: {fields: {x: {form: y}}}}}",
	} {
		if validate(t, schema, wrong) == nil {
			t.Errorf("the schema accepts %s", wrong)
		}
	}
}

func FuzzParse(f *testing.F) {
	f.Add("settings: {presence: on}\nacls:\n  '*': ['allow both #']\nusers:\n  a: &a {roles: [b], expires: 2030-01-01, limits: {inflight: 1}}\n  c: {<<: *a}\n")
	f.Add("connectors:\n  a:\n    from: [a]\n    webhook: {url_env: U, header_files: {K: (stored)}, oauth: {ca_pem: x}}\n")
	f.Fuzz(func(t *testing.T, text string) {
		file, errs := Parse([]byte(text), anySecret)
		if (file == nil) == (errs == nil) {
			t.Fatalf("got %v and %v", file, errs)
		}
		if file == nil || len(manifest.Entries[connectors.Definition](file, fsm.KindConnector)) > 0 {
			return // an export has these in another form
		}
		if first := string(manifest.Marshal(sections, file)); first != string(manifest.Marshal(sections, mustParse(t, first))) {
			t.Errorf("this changes when it is read and written again:\n%s", first)
		}
	})
}

func TestRuleOnOneLine(t *testing.T) {
	const head = "# \u2028\nacls:\n  role:a:\n    - "
	for _, rule := range []string{
		"deny both a\n      - deny both b", "deny both a\n\n      deny both b", "\"deny both a\n    - deny both b\"", "'deny both a''\n    - deny both b'",
		">\n      deny both a\n      deny both b", "|\n      deny both a\n      deny both b", "&r deny both a\n     - deny both b",
	} {
		if _, errs := Parse([]byte(head+rule), anySecret); len(errs) != 1 || errs[0].Line != 5 || !strings.Contains(errs[0].Message, "continues on the next line") {
			t.Errorf("%q: got %v", rule, errs)
		}
	}
	for _, rule := range []string{
		"deny both a - b # comment", `"deny both a\"b"`, "'deny both a''b'", ">-\n      deny both a\n", "\n      deny both a", "&r deny both a\n    - *r",
		"deny both a\n  role:中中中: [\"deny both 中中\", 'deny both 中', deny both ü, \"deny both b\"]",
	} {
		mustParse(t, head+rule)
	}
}
