package admin

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/url"
	"reflect"
	"slices"
	"strconv"
	"unicode"
	"unicode/utf8"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/internal/fault"
)

// readRequest decodes and validates a request into q, and its paging parameters into page. The caller
// releases the memory when it has finished with q.
func (r *route) readRequest(w http.ResponseWriter, req *http.Request, memory *reservation, q any, page *api.PageQuery) error {
	var err error
	if r.Plain {
		err = r.readPlain(w, req, memory, q)
	} else {
		err = r.readREST(w, req, memory, q, page)
	}
	if err == nil {
		err = copyPasswordText(q)
	}
	if c, is := q.(api.Validator); is && err == nil && req.Method != http.MethodDelete {
		err = c.Validate()
	}
	if err == nil {
		err = r.refuseCredential(reflect.ValueOf(q).Elem().Interface())
	}
	return err
}

// readPlain fills q from the JSON body alone.
func (r *route) readPlain(w http.ResponseWriter, req *http.Request, memory *reservation, q any) error {
	name, is := q.(*string)
	var whole api.Named
	if is {
		q = &whole
	}
	err := r.decodeBody(w, req, memory, q)
	if is {
		*name = whole.Name
	}
	switch {
	case err == nil, fault.KindOf(err) != "":
		return err
	case errors.As(err, new(bodyError)):
		return fault.Errorf(fault.Invalid, "the request for %s was rejected: %v", r.Path[len("/v1/"):], err)
	}
	return fault.Errorf(fault.Invalid, "cannot parse the request for %s (%v): correct it, or use the same version of mqcluster as the node", r.Path[len("/v1/"):], err)
}

// readLimitedBody reads a body within the limits of the route and of the node's memory.
func (r *route) readLimitedBody(w http.ResponseWriter, req *http.Request, memory *requestMemory) ([]byte, error) {
	limit := min(r.BodyLimit, memory.maxBytes())
	body, err := readBody(w, req, limit)
	if errors.As(err, new(bodyError)) {
		err = errBodyTooLarge(limit, r.BodyLimit)
	}
	return body, err
}

// decodeBody fills q from the body, and reserves the memory that the request will need.
func (r *route) decodeBody(w http.ResponseWriter, req *http.Request, memory *reservation, q any) error {
	if err := r.decodeJSON(w, req, memory, q); err != nil {
		return err
	}
	// This can wait for other requests. By now the body is garbage, so only q takes memory meanwhile.
	return memory.reserve(req.Context(), 0, fileElements(q))
}

// decodeJSON fills q from the body, and reserves the memory for the body and for its JSON elements.
func (r *route) decodeJSON(w http.ResponseWriter, req *http.Request, memory *reservation, q any) error {
	body, err := r.readLimitedBody(w, req, memory.requestMemory)
	defer clear(body) // it may hold a secret
	if err != nil {
		return err
	}
	if text := bytes.TrimSpace(body); len(text) == 0 || string(text) == "null" {
		// Often the command that should have produced the body has failed.
		if r.TakesBody() && !r.Defaults {
			return bodyError("the body is empty: send a JSON object, as /v1/openapi.json describes it")
		}
		return nil
	}
	if err := memory.reserve(req.Context(), len(body), countElements(body)); err != nil {
		return err
	}
	return unmarshalBody(body, q)
}

// readREST fills q from the path, the query and the body of a request, and refuses unknown parameters.
func (r *route) readREST(w http.ResponseWriter, req *http.Request, memory *reservation, q any, page *api.PageQuery) error {
	query, err := url.ParseQuery(req.URL.RawQuery)
	if err != nil {
		return fault.Errorf(fault.Invalid, "cannot parse the query string: percent-encode its values")
	}
	for _, part := range r.pathParams() {
		if req.PathValue(part) == api.InQuery && query.Has(part) {
			req.SetPathValue(part, query.Get(part))
			query.Del(part)
		}
	}
	v := reflect.ValueOf(q).Elem()
	if v.Kind() == reflect.String {
		if err := setField(v, req.PathValue(r.PathParam())); err != nil {
			return fault.Errorf(fault.Invalid, "invalid %s: %v", r.PathParam(), err)
		}
	} else {
		if req.Method == http.MethodPut || req.Method == http.MethodPost {
			if err := r.decodeBody(w, req, memory, q); fault.KindOf(err) != "" {
				return err
			} else if err != nil {
				return fault.Errorf(fault.Invalid, "invalid request body: %v", err)
			}
		}
		err = r.setFields(v, req, query)
	}
	if err == nil && r.Pages {
		err = r.setFields(reflect.ValueOf(page).Elem(), req, query)
	}
	if err != nil {
		return err
	}
	if len(query) > 0 {
		names := slices.Sorted(maps.Keys(query))
		return fault.Errorf(fault.Invalid, "unknown parameter %s: see /v1/openapi.json", names[0])
	}
	return nil
}

// setFields sets the fields of the struct v that have a path or query tag, and deletes them from query.
func (r *route) setFields(v reflect.Value, req *http.Request, query url.Values) error {
	for f, field := range v.Fields() {
		var err error
		name := f.Tag.Get("path")
		if parameter := f.Tag.Get("query"); r.HasPathParam(name) {
			if in := field.String(); in != "" && in != req.PathValue(name) {
				err = fmt.Errorf("the request body has a different value, %q", in)
			} else {
				err = setField(field, req.PathValue(name))
			}
		} else if name = parameter; name != "" && query.Has(name) {
			err = setField(field, query.Get(name))
			query.Del(name)
		}
		if err == nil && name == "limit" {
			err = checkPageLimit(field)
		}
		if err != nil {
			return fault.Errorf(fault.Invalid, "invalid %s: %v", name, err)
		}
	}
	return nil
}

func setField(v reflect.Value, text string) error {
	switch v.Kind() {
	case reflect.String:
		if !utf8.ValidString(text) {
			return errNotUTF8
		}
		v.SetString(text)
	case reflect.Int:
		n, err := strconv.Atoi(text)
		if err != nil {
			return errors.New("not a number")
		}
		v.SetInt(int64(n))
	case reflect.Bool:
		b, err := strconv.ParseBool(text)
		if err != nil {
			return errors.New("must be true or false")
		}
		v.SetBool(b)
	default:
		return fmt.Errorf("cannot parse a value of type %s", v.Type())
	}
	return nil
}

// bodyError is why a body is refused regardless of its JSON syntax: it is too large, empty or not UTF-8.
type bodyError string

func (u bodyError) Error() string { return string(u) }

const errNotUTF8 = bodyError("the text is not valid UTF-8: send names, topics and all other text as UTF-8")

func readBody(w http.ResponseWriter, r *http.Request, maxBytes int64) ([]byte, error) {
	if r.ContentLength > maxBytes {
		// Many clients miss a response that comes while they are still sending.
		_, _ = io.CopyN(io.Discard, r.Body, api.MaxBodyLimit)
		return nil, errBodyTooLarge(maxBytes, maxBytes)
	}
	body, err := io.ReadAll(http.MaxBytesReader(w, r.Body, maxBytes))
	if errors.As(err, new(*http.MaxBytesError)) {
		err = errBodyTooLarge(maxBytes, maxBytes)
	} else if err != nil {
		err = errors.New("the request body is truncated")
	}
	return body, err
}

// readJSON decodes a body of at most maxBytes with unmarshalBody. An empty body leaves into unchanged.
func readJSON(w http.ResponseWriter, r *http.Request, maxBytes int64, into any) error {
	body, err := readBody(w, r, maxBytes)
	defer clear(body) // it may hold a secret
	if err != nil || len(bytes.TrimSpace(body)) == 0 {
		return err
	}
	return unmarshalBody(body, into)
}

// passwordFields points to the two fields of a request in which one password can be given.
type passwordFields struct {
	raw  *[]byte // password, which is base64 in JSON
	text *string // password_text
}

// passwordsOf returns the passwords of a request, given a pointer to it.
func passwordsOf(q any) (all []passwordFields) {
	switch q := q.(type) {
	case *api.UserAdd:
		all = append(all, passwordFields{&q.Password, q.PasswordText})
	case *api.UserSet:
		all = append(all, passwordFields{&q.Password, q.PasswordText})
	case *api.SourceTest:
		all = append(all, passwordFields{&q.Password, q.PasswordText})
	case *api.UserImport:
		for i := range q.Users {
			all = append(all, passwordFields{&q.Users[i].Password, q.Users[i].PasswordText})
		}
	}
	return all
}

// copyPasswordText copies each password_text of a request to its Password, the field that operations read.
func copyPasswordText(q any) error {
	for _, p := range passwordsOf(q) {
		switch {
		case p.text == nil:
		case len(*p.raw) > 0:
			return fault.Errorf(fault.Invalid, "password and password_text are both set: specify only one")
		case *p.text == "":
			return fault.Errorf(fault.Invalid, "password_text is empty: specify a password, or omit the field")
		default:
			*p.raw = []byte(*p.text)
		}
	}
	return nil
}

// passwordWarnings reports a password field that probably does not do what its sender meant. Plain
// text such as "Welcome12345" can be valid base64. It is not refused, because MQTT passwords may be binary.
func passwordWarnings(q any) []error {
	for _, p := range passwordsOf(q) {
		switch password := *p.raw; {
		case p.text != nil, password == nil:
		case len(password) == 0:
			return []error{fault.PasswordFieldEmpty.New()}
		case !utf8.Valid(password) || bytes.ContainsFunc(password, unicode.IsControl):
			return []error{fault.PasswordNotText.New()}
		}
	}
	return nil
}
