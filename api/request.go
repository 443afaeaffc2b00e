package api

import (
	"context"
	"strconv"
	"strings"
)

// A request is JSON. On the route of a resource, a field with the tag path:"name" comes from the path, and
// one with query:"name" from the query string. The field with the tag path is also the subject of the
// audit record. A field with the tag nonzero may be absent from the body, but not empty, 0 or null: it narrows
// what an operation deletes, and an unset variable in a script must not select more. With nonzero:"duration", a text
// such as "0s" counts as 0, as does any duration below the millisecond in which cluster time is measured.

// InQuery in a path stands for the query parameter of the same name, if there is one.
const InQuery = "-"

// namesInQuery do not survive in a path, not even percent-encoded. GET /v1/retained/list is not a topic's route.
var namesInQuery = []string{"", ".", "..", "/", "list"}

// Named is the body of a request that consists of one name.
type Named struct {
	Name string `json:"name"` // required; the name or ID of the object, as the operation describes it
}

// NameFilter is the body of a request for a list that can be restricted to one name.
type NameFilter struct {
	Name string `json:"name"` // return only the object with this name; default: all
}

// The server looks for these interfaces in a request, and for ChangeResult in a response. A type
// also gets them from the structs that it embeds.
type (
	// Validator refuses a request before the operation runs. A DELETE is not validated.
	Validator interface{ Validate() error }
	// SecretHolder overwrites its passwords when the operation has returned.
	SecretHolder interface{ WipeSecrets() }
	// LimitedQuery is for a list that is too long to build whole, so its operation must know the page.
	LimitedQuery interface{ SetPage(PageQuery) }
	// AuditSubjecter names the subject of its audit record, in place of its fields with the tag path.
	AuditSubjecter interface{ AuditSubject() string }
	// AuditDetailer describes the change for its audit record, without passwords, hashes and keys.
	AuditDetailer interface{ AuditDetail() string }
	// ChangeResult is a pointer to a Change, or to a response that embeds one.
	ChangeResult interface {
		Warn(warnings ...error)
		Uncommitted() bool
	}
)

// MaxBodyLimit is the largest request over the network, in bytes: a message of the largest size, as base64.
const MaxBodyLimit = 24 << 20

// DefaultBodyLimit is the limit of a route without the tag limit, in bytes. It has room for three
// topics or names of the greatest length.
const DefaultBodyLimit = 256 << 10

// parseBodyLimit reads the tag limit. TestTags rejects a tag that is not a number of MiB.
func parseBodyLimit(tag string) int64 {
	if mib, err := strconv.ParseInt(strings.TrimSuffix(tag, "MiB"), 10, 64); err == nil {
		return mib << 20
	}
	return DefaultBodyLimit
}

type maxElementsKey struct{}

// WithMaxElements sets the value that MaxElements returns.
func WithMaxElements(ctx context.Context, n int) context.Context {
	return context.WithValue(ctx, maxElementsKey{}, n)
}

// MaxElements returns how many elements the request of ctx may have, or 0 outside a request. An
// operation needs it only if its input can grow while it is parsed, as YAML does with aliases.
func MaxElements(ctx context.Context) int {
	n, _ := ctx.Value(maxElementsKey{}).(int)
	return n
}
