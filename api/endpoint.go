package api

import (
	"cmp"
	"context"
	"io"
	"iter"
	"net/http"
	"reflect"
	"strings"
)

// The signatures of an operation. The generic ones have no methods on purpose: the compiler would
// instantiate them for every operation in every package that imports this one, which doubles the
// time of a build.
type (
	// Ask is an operation without a request.
	Ask[A any] func(ctx context.Context) (A, error)
	// Do takes a request: a struct, or a string that names the object.
	Do[Q, A any] func(ctx context.Context, q Q) (A, error)
	// Watch calls yield for each event, until ctx ends or yield fails. If its method is GET, it must soon either
	// yield or call Listening.
	Watch[Q, E any] func(ctx context.Context, q Q, yield func(E) error) error
	// Download writes a backup.
	Download func(ctx context.Context, q BackupRequest, w io.Writer) error
)

type listeningKey struct{}

// OnListening returns a context for a Watch, with which Listening calls f.
func OnListening(ctx context.Context, f func()) context.Context {
	return context.WithValue(ctx, listeningKey{}, f)
}

// Listening tells the caller of a Watch that it will get every event from now on.
func Listening(ctx context.Context) {
	if f, ok := ctx.Value(listeningKey{}).(func()); ok {
		f()
	}
}

// None is a request or a response without content.
type None struct{}

// Operation is a field of Operations, as the server and the client use it whatever its types.
type Operation struct {
	Func reflect.Value // an Ask, Do, Watch or Download
}

// Endpoint is a method and a path of an operation. Its other fields come from the tags of Operations.
type Endpoint struct {
	Operation
	Method, Path     string // Path is as in a pattern of http.ServeMux
	section, summary string
	name             string // the section and the field, such as Cluster.Status
	Role             Role   // the role that it needs over the network
	Audit            string // its name in the audit log, if it is audited
	Event            string
	Idempotent       bool
	BodyLimit        int64 // in bytes
	Defaults         bool  // an empty body asks for the defaults
	// Plain is set if the body is the whole request, with nothing in the path or the query.
	Plain bool
	Pages bool // the response is one page of the operation's list
}

// Pattern returns the pattern for http.ServeMux.
func (r *Endpoint) Pattern() string { return r.Method + " " + r.Path }

// TakesBody reports whether the endpoint has parameters that come in the body.
func (r *Endpoint) TakesBody() bool {
	request, _, _ := r.Types()
	if r.Method != http.MethodPost && r.Method != http.MethodPut || request == reflect.TypeFor[None]() {
		return false
	}
	return r.Plain || request.Kind() != reflect.String
}

// MediaType returns the media type of a successful response.
func (r *Endpoint) MediaType() string {
	switch _, answer, endless := r.Types(); {
	case r.Event != "":
		return mediaTypeEvents
	case endless, answer == nil:
		return mediaTypeBytes
	}
	return MediaTypeJSON
}

// HasWholeList reports whether the endpoint accepts HeaderWholeList. A LimitedQuery can be too long for that.
func (r *Endpoint) HasWholeList() bool {
	request, _, _ := r.Types()
	return r.Pages && !reflect.PointerTo(request).Implements(reflect.TypeFor[LimitedQuery]())
}

// HasPathParam reports whether the path has a parameter with this name.
func (r *Endpoint) HasPathParam(part string) bool {
	return part != "" && (strings.Contains(r.Path, "{"+part+"}") || strings.Contains(r.Path, "{"+part+"...}"))
}

// PathParam returns the name of the first path parameter, or "".
func (r *Endpoint) PathParam() string {
	_, rest, _ := strings.Cut(r.Path, "{")
	name, _, _ := strings.Cut(rest, "}")
	return strings.TrimSuffix(name, "...")
}

// All yields the operations with the endpoints of each, starting with the one that Client uses.
func (o *Operations) All() iter.Seq2[Operation, []*Endpoint] {
	return func(yield func(Operation, []*Endpoint) bool) {
		for section, operations := range reflect.ValueOf(o).Elem().Fields() {
			for field, v := range operations.Fields() {
				f := Operation{v}
				if !yield(f, endpointsOf(f, section.Name, field)) {
					return
				}
			}
		}
	}
}

// endpointsOf returns the endpoints of an operation, as its struct tags declare them.
func endpointsOf(f Operation, section string, field reflect.StructField) []*Endpoint {
	tag := field.Tag
	get, post := tag.Get("get"), tag.Get("post")
	rest, pages := tag.Get("rest"), tag.Get("pages")
	if pages != "" {
		rest = "GET " + pages
	}
	method, path, resource := strings.Cut(rest, " ")
	_, again := tag.Lookup("again")
	_, defaults := tag.Lookup("defaults")
	r := Endpoint{
		Operation: f, section: strings.ToLower(section), name: section + "." + field.Name, summary: tag.Get("does"),
		Role: RoleAdmin, Audit: cmp.Or(post, tag.Get("audit")), Event: tag.Get("event"), Idempotent: again,
		BodyLimit: parseBodyLimit(tag.Get("limit")), Defaults: defaults,
	}
	if get != "" || method == http.MethodGet {
		r.Role = RoleViewer
	}
	r.Role = cmp.Or(Role(tag.Get("role")), r.Role)
	var all []*Endpoint
	add := func(r Endpoint, method, path string) {
		r.Method, r.Path = method, path
		all = append(all, &r)
	}
	if resource {
		r.Pages = pages != ""
		add(r, method, path)
		return all
	}
	r.Plain = true
	add(r, http.MethodPost, "/v1/"+get+post)
	// Many clients cannot send a body with GET.
	if request, _, _ := f.Types(); get != "" && (defaults || request == reflect.TypeFor[None]()) {
		add(r, http.MethodGet, "/v1/"+get)
	}
	return all
}

// Types returns the types of the request and of the response. The latter is nil if it is not JSON.
// For a Watch, it is the type of the events, and endless is true.
func (f Operation) Types() (request, answer reflect.Type, endless bool) {
	switch t := f.Func.Type(); {
	case t.NumIn() == 1:
		return reflect.TypeFor[None](), t.Out(0), false
	case t.NumIn() == 2:
		return t.In(1), t.Out(0), false
	case t == reflect.TypeFor[Download]():
		return t.In(1), nil, false
	default:
		return t.In(1), t.In(2).In(0), true
	}
}
