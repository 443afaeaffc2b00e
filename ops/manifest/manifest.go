// Package manifest parses, validates and writes the YAML file of mqcluster apply and export, and derives
// its JSON Schema. It depends on no cluster and no kind of object: ops/kinds lists the sections.
package manifest

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"reflect"
	"regexp"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/internal/fault"
)

// MaxFile is the maximum size of a manifest in bytes, enough for about 100,000 users with password hashes.
const MaxFile = 16 << 20

// File is a parsed manifest: its top-level options and the objects that it declares.
type File struct {
	Owner          string
	AllowMassPrune bool
	// AdoptUnowned makes Owner the owner of the listed objects that were created by hand.
	AdoptUnowned bool

	sections map[string]any // a []Entry[T] for each kind
	// listed has the sections that were read, by kind and by the entry that they are nested in, or "".
	listed map[[2]string]bool
}

// Entry is one object of a section.
type Entry[T any] struct {
	Name  string
	Line  int
	Value T
}

// Entries returns the objects of a kind, whose Section is a Section[T]. It returns nil only if the
// file does not have that section.
func Entries[T any](f *File, kind string) []Entry[T] {
	if f.sections[kind] == nil {
		return nil
	}
	return f.sections[kind].([]Entry[T])
}

// SetEntries replaces the objects of a kind.
func SetEntries[T any](f *File, kind string, all []Entry[T]) {
	if f.sections == nil {
		f.sections = map[string]any{}
	}
	f.sections[kind] = all
}

// AddNested adds the entries of a section that is nested in the entry parent, or is at the top level for "". nil means
// that the file omits the section.
func AddNested[T any](f *File, kind, parent string, entries []Entry[T]) {
	if entries == nil {
		return
	}
	if earlier := Entries[T](f, kind); earlier != nil {
		entries = append(earlier, entries...)
	}
	SetEntries(f, kind, entries)
	f.listed[[2]string{kind, parent}] = true
}

// HasSection reports whether the file that was read has a kind's section in the entry parent, or at the top level for "".
func (f *File) HasSection(kind, parent string) bool { return f.listed[[2]string{kind, parent}] }

// Lookup returns the object with a name, or fallback if the file does not list it.
func Lookup[T any](f *File, kind, name string, fallback T) T {
	for _, e := range Entries[T](f, kind) {
		if e.Name == name {
			return e.Value
		}
	}
	return fallback
}

const ownerPattern = `^[A-Za-z0-9][A-Za-z0-9._/-]{0,99}$`

// Parse reads a file, and the secrets that it refers to. It returns the file, or all its errors in the
// order of their lines. maxValues, unless 0, bounds the values of the file once its aliases are expanded.
func Parse[S AnySection](sections []S, data []byte, resolve Resolver, maxValues int) (*File, []api.FileError) {
	r, f := &Reader{resolve: resolve, limit: maxVisited}, &File{listed: map[[2]string]bool{}}
	if maxValues > 0 {
		r.limit = min(maxValues, maxVisited)
	}
	if root := r.parseDocument(data); root != nil {
		readFile(r, sections, f, root)
	}
	if r.errs.total > 0 {
		return nil, r.errs.sorted()
	}
	return f, nil
}

func readFile[S AnySection](r *Reader, known []S, f *File, root *yaml.Node) {
	keys := []string{"owner", "allow_mass_prune", "adopt_unowned"}
	for _, s := range known {
		keys = append(keys, s.key())
	}
	for _, p := range r.Pairs(root, "the file") {
		switch i := slices.IndexFunc(known, func(s S) bool { return s.key() == p.Key }); {
		case i >= 0:
			known[i].readSection(r, f, p.Value)
		case p.Key == "owner":
			var ok bool
			if f.Owner, ok = r.Text(p.Value, "owner"); ok && !regexp.MustCompile(ownerPattern).MatchString(f.Owner) {
				r.Fail(p.Line, fault.OwnerInvalid.New(f.Owner))
			}
		case p.Key == "allow_mass_prune":
			f.AllowMassPrune = r.readBool(p.Value, p.Key)
		case p.Key == "adopt_unowned":
			f.AdoptUnowned = r.readBool(p.Value, p.Key)
		default:
			r.failUnknownKey(p, "the file", keys)
		}
	}
	for _, s := range known {
		s.afterRead(r, f)
	}
	if len(f.sections) == 0 && r.errs.total == 0 {
		r.Fail(0, fault.FileWithoutSection.New())
	}
}

// Marshal returns the sections as YAML, without secrets. The same objects give the same bytes.
func Marshal[S AnySection](sections []S, f *File) []byte {
	b := bytes.NewBufferString("# Written by mqcluster export. It contains no secrets. Apply it with mqcluster apply -f FILE.\n")
	for _, s := range sections {
		s.beforeWrite(f)
	}
	for _, s := range sections {
		s.writeSection(b, f)
	}
	return b.Bytes()
}

// Section describes a top-level key that maps names to objects of type T. Reading, writing and the schema
// follow from T and its tags, which fields.go lists. Only Kind and Key are required.
type Section[T any] struct {
	Kind string // such as "history"
	Key  string // such as "histories"
	Help string // for the schema
	// Default has the values of omitted fields. An export omits fields that have these values.
	Default T
	// OmitEmpty leaves an empty section out of an export. It is for kinds that most clusters do not use.
	OmitEmpty bool

	CheckName func(name string) error
	// Validate checks an object whose fields were read without an error, and may normalise it.
	Validate func(name string, object *T) error

	// Read replaces the derived reader. what names the object in errors.
	Read func(r *Reader, entry Pair, what string) T
	// AfterRead runs when all sections have been read, and BeforeWrite before any is written.
	AfterRead   func(r *Reader, f *File)
	BeforeWrite func(f *File)
	// ExportValue and ExportKey replace each value and each key of a struct before it is written.
	ExportValue func(value any) any
	ExportKey   func(key string) string
	// AdjustSchema can change the derived schema of each type, and last that of the whole map[string]T.
	AdjustSchema func(t reflect.Type, derived Object) Object
}

// AnySection is a Section of any type.
type AnySection interface {
	key() string
	readSection(r *Reader, f *File, n *yaml.Node)
	writeSection(b *bytes.Buffer, f *File)
	afterRead(r *Reader, f *File)
	beforeWrite(f *File)
	schema() Object
}

func (s *Section[T]) key() string { return s.Key }

func (s *Section[T]) readSection(r *Reader, f *File, n *yaml.Node) {
	AddNested(f, s.Kind, "", s.ReadNested(r, Pair{Value: n}))
}

func (s *Section[T]) afterRead(r *Reader, f *File) {
	if s.AfterRead != nil {
		s.AfterRead(r, f)
	}
}

func (s *Section[T]) beforeWrite(f *File) {
	if s.BeforeWrite != nil {
		s.BeforeWrite(f)
	}
}

// ReadNested reads the section from the value of a key, which may be inside the entry of another section.
func (s *Section[T]) ReadNested(r *Reader, section Pair) []Entry[T] {
	defer func(outer int) { r.priorErrs = outer }(r.priorErrs)
	pairs := r.Pairs(section.Value, s.Key)
	all := make([]Entry[T], len(pairs))
	for i, p := range pairs {
		all[i].Name, all[i].Line = p.Key, p.Line
		s.readEntry(r, p, &all[i].Value)
	}
	return all
}

func (s *Section[T]) readEntry(r *Reader, p Pair, object *T) {
	if s.CheckName != nil {
		if err := s.CheckName(p.Key); err != nil {
			r.Fail(p.Line, err)
		}
	}
	what := fmt.Sprintf("%s %.70q", s.Kind, p.Key)
	if r.priorErrs = r.errs.total; s.Read != nil {
		*object = s.Read(r, p, what)
	} else {
		*object = s.Default
		r.readValue(p, what, reflect.ValueOf(object).Elem(), field{})
	}
	if s.Validate != nil && !r.entryFailed() {
		if err := s.Validate(p.Key, object); err != nil {
			r.Fail(p.Line, err)
		}
	}
}

// ParseEntry reads one object from a document of its own.
func (s *Section[T]) ParseEntry(name, text string, resolve Resolver) (object T, _ error) {
	r := &Reader{resolve: resolve, limit: maxVisited}
	if root := r.parseDocument([]byte(text)); root != nil {
		s.readEntry(r, Pair{Key: name, Value: root, Line: 1}, &object)
	}
	var errs []error
	for _, e := range r.errs.sorted() {
		errs = append(errs, fault.AtLine.New(max(e.Line, 1), &fault.Error{Code: e.Code, Args: e.Args, Msg: e.Message}))
	}
	return object, errors.Join(errs...)
}

func (s *Section[T]) writeSection(b *bytes.Buffer, f *File) {
	all := Entries[T](f, s.Kind)
	if len(all) == 0 && s.OmitEmpty {
		return
	}
	slices.SortFunc(all, func(a, b Entry[T]) int { return cmp.Compare(a.Name, b.Name) })
	if b.WriteString(s.Key + ":"); len(all) == 0 {
		b.WriteString(" {}")
	}
	b.WriteString("\n")
	for i := range all {
		b.WriteString("  " + quoteIfNeeded(all[i].Name) + ":")
		s.writeEntry(b, &all[i].Value, "    ")
	}
}

func (s *Section[T]) writeEntry(b *bytes.Buffer, object *T, indent string) {
	w := writer{b, s.ExportValue, s.ExportKey}
	w.writeValue(Member{Value: reflect.ValueOf(object), defaults: reflect.ValueOf(&s.Default).Elem()}, indent)
}

// EntryText returns one object as a document that ParseEntry reads.
func (s *Section[T]) EntryText(object *T) string {
	var b bytes.Buffer
	s.writeEntry(&b, object, "")
	return strings.TrimPrefix(b.String(), "\n")
}

func (s *Section[T]) schema() Object {
	all := SchemaOf(reflect.TypeFor[map[string]T](), s.AdjustSchema)
	if s.Help != "" {
		all["description"] = s.Help
	}
	return all
}
