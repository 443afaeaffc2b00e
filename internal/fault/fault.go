// Package fault defines the errors that users see. An error has a kind, which maps to an HTTP status, and a
// sentence with the cause and the remedy. Many also have a stable code and named arguments, for programs and
// translations. All of these cross the RPCs between nodes and the API.
package fault

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"strings"

	"github.com/mqcluster/mqcluster/internal/redact"
)

// Kind is the category of an Error, which determines its HTTP status.
type Kind string

// These are the kinds of Error.
const (
	NotFound    Kind = "not_found"
	Conflict    Kind = "conflict"    // the object exists already, or its state forbids the request
	Invalid     Kind = "invalid"     // the request is malformed
	Unavailable Kind = "unavailable" // there is no quorum or no lease; a retry may succeed
	Denied      Kind = "denied"
	// Unauthenticated means that the caller is unknown, and TooMany that it has exceeded a rate limit.
	Unauthenticated Kind = "unauthenticated"
	TooMany         Kind = "too_many"
	// Misdirected means that the request must go to another node. It is used only in RPCs between nodes.
	Misdirected Kind = "misdirected"
	Internal    Kind = "internal"

	// noKind is for warnings, explanations, and errors whose kind the caller decides.
	noKind Kind = ""
)

var httpStatuses = map[Kind]int{
	NotFound: http.StatusNotFound, Conflict: http.StatusConflict, Invalid: http.StatusBadRequest,
	Unavailable: http.StatusServiceUnavailable, Denied: http.StatusForbidden, Unauthenticated: http.StatusUnauthorized,
	TooMany: http.StatusTooManyRequests, Misdirected: http.StatusMisdirectedRequest,
}

// Status returns the HTTP status for the kind, or 500 for an unknown kind.
func (k Kind) Status() int {
	if status, ok := httpStatuses[k]; ok {
		return status
	}
	return http.StatusInternalServerError
}

// Error is an error for the operator. Code.New creates one with a code, and Errorf one without.
type Error struct {
	Kind Kind   `json:"kind"`
	Code Code   `json:"code,omitempty"`
	Args Args   `json:"args,omitempty"`
	Msg  string `json:"error"`

	cause error // the last argument that the format of the code has as %w
}

// Unwrap returns the error that the sentence contains, or nil.
func (e *Error) Unwrap() error { return e.cause }

// Error returns the sentence.
func (e *Error) Error() string { return e.Msg }

// Errorf returns an *Error with the formatted sentence. It has a code only if it wraps one with %w.
func Errorf(kind Kind, format string, args ...any) error {
	return As(kind, fmt.Errorf(format, args...))
}

// As returns an *Error of the given kind, with the sentence, code and arguments of err. It returns nil for nil.
func As(kind Kind, err error) error {
	if err == nil {
		return nil
	}
	e := From(err)
	e.Kind = kind
	return e
}

// From flattens err, which must not be nil, into a new *Error. Kind and code are those of the *Error that err wraps,
// or empty. Text that the wrapping has added goes into the arguments Before and After, so that it is not lost.
func From(err error) *Error {
	e := &Error{Msg: err.Error(), Args: Args{}}
	inner, ok := errors.AsType[*Error](err)
	if !ok {
		return e
	}
	e.Kind = inner.Kind
	if before, after, found := strings.Cut(e.Msg, inner.Msg); found && inner.Code != "" && inner.Code != Code(e.Kind) {
		e.Code = inner.Code
		maps.Copy(e.Args, inner.Args)
		for name, text := range (Args{Before: before + e.Args[Before], After: e.Args[After] + after}) {
			if text != "" {
				e.Args[name] = text
			}
		}
	}
	return e
}

// Public is like From, but hides secrets, and defaults the kind to Internal and the code to the kind.
func Public(err error) *Error {
	e := From(err)
	kind := cmp.Or(e.Kind, Internal)
	return &Error{Kind: kind, Code: cmp.Or(e.Code, Code(kind)), Args: e.Args.Redacted(), Msg: redact.Text(e.Msg)}
}

// KindOfStatus returns the kind of an HTTP response that was not 200 OK.
func KindOfStatus(status int) Kind {
	for kind, s := range httpStatuses {
		if s == status {
			return kind
		}
	}
	return Internal
}

// KindOf returns the kind of the *Error that err wraps, or "" if there is none.
func KindOf(err error) Kind {
	if e, ok := errors.AsType[*Error](err); ok {
		return e.Kind
	}
	return ""
}

// With errors.Is, each of these sentinels matches every *Error of the corresponding kind.
var (
	ErrNotFound    = errors.New("not found")
	ErrConflict    = errors.New("conflict")
	ErrUnavailable = errors.New("unavailable")
)

// Is reports whether target is the sentinel error for e's kind.
func (e *Error) Is(target error) bool {
	switch target {
	case ErrNotFound:
		return e.Kind == NotFound
	case ErrConflict:
		return e.Kind == Conflict
	case ErrUnavailable:
		return e.Kind == Unavailable
	}
	return false
}
