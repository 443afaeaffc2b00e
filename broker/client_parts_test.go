package broker

import (
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/mqcluster/mqcluster/test/support/require"
)

const (
	maxClientMethods = 260
	// maxPartInterface limits the methods of an interface through which a part reaches the rest of its client.
	maxPartInterface = 10
)

// clientParts are the types that each hold one subject of a connection's state.
var clientParts = []reflect.Type{
	reflect.TypeFor[identity](), reflect.TypeFor[encoder](), reflect.TypeFor[socket](), reflect.TypeFor[socketProgress](),
	reflect.TypeFor[readBuffer](), reflect.TypeFor[connLimiter](), reflect.TypeFor[receiptRecorder](), reflect.TypeFor[subListState](),
	reflect.TypeFor[retainedSender](), reflect.TypeFor[clientReplays](), reflect.TypeFor[historyReplay](), reflect.TypeFor[replayChecker](),
	reflect.TypeFor[memberState](), reflect.TypeFor[tenantClient](),
}

// wideFields returns the paths by which a value of typ holds a whole client, its whole sending side or a large interface
// of this package. It does not look into the Broker, which all connections share.
func wideFields(typ reflect.Type, path string, seen map[reflect.Type]bool) (found []string) {
	if typ == reflect.TypeFor[client]() || typ == reflect.TypeFor[outgoing]() {
		return []string{path}
	}
	if seen[typ] || typ == reflect.TypeFor[Broker]() {
		return nil
	}
	seen[typ] = true
	switch typ.Kind() {
	case reflect.Interface:
		if typ.NumMethod() > maxPartInterface && reflect.TypeFor[*client]().Implements(typ) {
			return []string{path}
		}
	case reflect.Map:
		return append(wideFields(typ.Key(), path, seen), wideFields(typ.Elem(), path, seen)...)
	case reflect.Pointer, reflect.Slice, reflect.Array, reflect.Chan:
		return wideFields(typ.Elem(), path, seen)
	case reflect.Struct:
		for f := range typ.Fields() {
			found = append(found, wideFields(f.Type, path+"."+f.Name, seen)...)
		}
	}
	return found
}

func TestPartsDoNotHoldTheClient(t *testing.T) {
	for _, part := range clientParts {
		if found := wideFields(part, part.Name(), map[reflect.Type]bool{}); found != nil {
			t.Errorf("%v hold too much of the client: declare a small interface instead", found)
		}
	}
	if wideFields(reflect.TypeFor[progressQueue](), "", map[reflect.Type]bool{}) == nil {
		t.Error("the check misses the clients in progressQueue")
	}
}

// methodsByReceiver parses the package's source, without its tests.
func methodsByReceiver(t *testing.T) map[string][]*ast.FuncDecl {
	t.Helper()
	names, err := filepath.Glob("*.go")
	require.NoError(t, err)
	methods := map[string][]*ast.FuncDecl{}
	for _, name := range names {
		if strings.HasSuffix(name, "_test.go") {
			continue
		}
		file, err := parser.ParseFile(token.NewFileSet(), name, nil, parser.SkipObjectResolution)
		require.NoError(t, err)
		for _, decl := range file.Decls {
			if f, ok := decl.(*ast.FuncDecl); ok && f.Recv != nil {
				receiver := strings.TrimPrefix(types.ExprString(f.Recv.List[0].Type), "*")
				methods[receiver] = append(methods[receiver], f)
			}
		}
	}
	return methods
}

func TestClientStaysDivided(t *testing.T) {
	methods := methodsByReceiver(t)
	if n := len(methods["client"]); n == 0 || n > maxClientMethods {
		t.Errorf("client has %d methods, want 1 to %d: give the new subject its own type", n, maxClientMethods)
	}

	// A part must not take a client as a parameter either, or look one up in the Broker.
	forbidden := []string{"client", "outgoing", "clients", "conns", "findClient", "connectedClients", "openConnections"}
	for _, part := range clientParts {
		for _, method := range methods[part.Name()] {
			for node := range ast.Preorder(method) {
				if id, ok := node.(*ast.Ident); ok && slices.Contains(forbidden, id.Name) {
					t.Errorf("%s.%s uses %s: declare a small interface instead", part.Name(), method.Name, id.Name)
				}
			}
		}
	}
}

// Each idle connection has one client, and the allocator's next size class would add 384 bytes to it.
func TestClientFitsItsSizeClass(t *testing.T) {
	const sizeClass, allocationHeader = 2688, 8
	if size := reflect.TypeFor[client]().Size(); size+allocationHeader > sizeClass {
		t.Errorf("a client takes %d bytes: allocate the new state only while it is in use", size)
	}
}
