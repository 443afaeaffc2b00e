package api

import (
	"reflect"
	"slices"
	"strings"
	"testing"
)

// The server finds these interfaces by assertion, so a request that loses one still compiles.
func TestRequestsImplementTheirInterfaces(t *testing.T) {
	for iface, want := range map[reflect.Type]string{
		reflect.TypeFor[Validator]():      "APITokenRequest Acl AclEdit AclRollback DrainHow TailQuery",
		reflect.TypeFor[SecretHolder]():   "UserAdd UserImport UserSet",
		reflect.TypeFor[AuditSubjecter](): "DeviceRequest OldRetained SessionSelection SheetRequest SilenceRequest UserImport",
	} {
		var got []string
		for operation := range new(Operations).All() {
			if request, _, _ := operation.Types(); request.Implements(iface) {
				got = append(got, request.Name())
			}
		}
		slices.Sort(got)
		if got := strings.Join(slices.Compact(got), " "); got != want {
			t.Errorf("%s is implemented by %s, want %s", iface, got, want)
		}
	}
}

func TestPagedItemsAreListed(t *testing.T) {
	for operation, endpoints := range new(Operations).All() {
		_, list, _ := operation.Types()
		for _, e := range endpoints {
			if e.Pages && !list.Elem().Implements(reflect.TypeFor[Listed]()) {
				t.Errorf("the items of %s do not implement Listed", e.Pattern())
			}
		}
	}
}
