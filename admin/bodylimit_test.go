package admin

import (
	"context"
	"encoding/json"
	"errors"
	"slices"
	"strings"
	"testing"
	"testing/synctest"

	"pgregory.net/rapid"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/internal/fault"
	"github.com/mqcluster/mqcluster/test/support/require"
	"github.com/mqcluster/mqcluster/test/support/seed"
)

// jsonValues generates what encoding/json decodes into an interface, with the characters of JSON's
// syntax in its strings.
func jsonValues(depth int) *rapid.Generator[any] {
	text := rapid.StringOf(rapid.RuneFrom([]rune(`[]{},:"\ aé`)))
	kinds := []*rapid.Generator[any]{text.AsAny(), rapid.Int().AsAny(), rapid.Just[any](true)}
	if depth > 0 {
		kinds = append(kinds, rapid.SliceOfN(jsonValues(depth-1), 0, 4).AsAny(), rapid.MapOfN(text, jsonValues(depth-1), 0, 4).AsAny())
	}
	return rapid.OneOf(kinds...)
}

func elementsOf(value any, inArray bool) (n int) {
	switch v := value.(type) {
	case []any:
		for _, element := range v {
			n += 1 + elementsOf(element, true)
		}
	case map[string]any:
		for _, member := range v {
			if n += elementsOf(member, inArray); !inArray {
				n++
			}
		}
	}
	return n
}

func TestCountElements(t *testing.T) {
	values := jsonValues(4)
	seed.Check(t, func(t *rapid.T) {
		value := values.Draw(t, "value")
		compact, err := json.Marshal(value)
		indented, err2 := json.MarshalIndent(value, "", "\t")
		if err != nil || err2 != nil {
			t.Fatal(err, err2)
		}
		for _, text := range [][]byte{compact, indented} {
			if got, want := countElements(text), elementsOf(value, false); got != want {
				t.Fatalf("%s has %d elements, want %d", text, got, want)
			}
			if cut := text[:rapid.IntRange(0, len(text)).Draw(t, "cut")]; countElements(cut) > countElements(text) {
				t.Fatalf("%s has more elements than %s", cut, text)
			}
		}
	})
}

func TestLargeRequestsShareTheMemory(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := newRequestMemory(256 << 20)
		if m.maxBytes() != 8<<20 || m.maxElements() != 65_536 {
			t.Fatalf("256 MiB allow %d bytes and %d elements", m.maxBytes(), m.maxElements())
		}
		first, second := &reservation{requestMemory: m}, &reservation{requestMemory: m}
		reserve := func(r *reservation, bytes, elements int, want fault.Kind) {
			t.Helper()
			if err := r.reserve(t.Context(), bytes, elements); fault.KindOf(err) != want {
				t.Fatalf("%d bytes and %d elements: %v, want %q", bytes, elements, err, want)
			}
		}
		reserve(first, 100, m.maxElements()+1, fault.Invalid)
		reserve(first, 5<<20, 1, "")
		reserve(first, 5<<20, m.maxElements(), "") // it does not wait for itself
		reserve(second, 1000, 10, "")
		reserve(second, 1<<20, 1, fault.Unavailable)
		go first.release()
		reserve(second, 8<<20, 1, "")
		second.release()
		m.fits = func(bytes int64) bool { return bytes < 1<<20 }
		reserve(second, 8<<20, 1, fault.Unavailable)
		second.release()
		reserve(second, 1<<20, 1, "") // a full node can still be repaired
	})
}

// A decoded request that waited again would take memory that nothing counts.
func TestSufficientReservationIsKept(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := newRequestMemory(256 << 20)
		decoded, next := &reservation{requestMemory: m}, &reservation{requestMemory: m}
		require.NoError(t, decoded.reserve(t.Context(), 8<<20, 1))
		admitted := make(chan error, 1)
		go func() { admitted <- next.reserve(t.Context(), 8<<20, 1) }()
		synctest.Wait()
		require.NoError(t, decoded.reserve(t.Context(), 0, m.maxElements()))
		if synctest.Wait(); len(admitted) > 0 {
			t.Error("the next request was admitted before the first had finished")
		}
		decoded.release()
		require.NoError(t, <-admitted)
	})
}

// A command that fails before a pipe leaves the body empty, or makes it null.
func TestMissingBodyChangesNothing(t *testing.T) {
	var called []string
	s := openBounded(t, Config{}, nil, func(d *Deps) {
		d.Operations = filled(api.Operations{})
		d.Operations.SetAcl = func(_ context.Context, a api.Acl) (api.Change, error) {
			called = append(called, a.Subject)
			return api.Change{}, nil
		}
	})
	token, _ := s.tokens.add("a", api.RoleAdmin)
	for _, tt := range []struct {
		method, path, body string
		status             int
	}{
		{"PUT", "/v1/acls/empty", "", 400}, {"PUT", "/v1/acls/null", "null\n", 400}, {"PUT", "/v1/acls/object", "{}", 400},
		{"PUT", "/v1/acls/nullrules", `{"rules":null}`, 400}, {"POST", "/v1/acl/add", `{"subject":"plain"}`, 400},
		{"PUT", "/v1/acls/cleared", `{"rules":[]}`, 200}, {"DELETE", "/v1/acls/deleted", "", 200},
		{"POST", "/v1/acls/a/edit", `{"before":["deny both #"]}`, 400}, {"POST", "/v1/acls/a/edit", `{"after":[]}`, 200},
		{"POST", "/v1/acl/rollback", "{}", 400}, {"POST", "/v1/acl/rollback", `{"version":0}`, 200},
		{"POST", "/v1/leave", "", 400}, {"PUT", "/v1/users/a", " ", 400}, {"PUT", "/v1/backup-jobs/a", "", 400},
		{"POST", "/v1/drain", "", 200}, {"POST", "/v1/setting/list", "", 200}, {"PUT", "/v1/connectors/a/pause", "", 200},
	} {
		if got := s.status(ask{method: tt.method, path: tt.path, body: tt.body, token: token}); got != tt.status {
			t.Errorf("%s %s with %q: status %d, want %d", tt.method, tt.path, tt.body, got, tt.status)
		}
	}
	if !slices.Equal(called, []string{"cleared", "deleted"}) {
		t.Errorf("the rules of %q were replaced", called)
	}
}

func TestPasswordAsText(t *testing.T) {
	var got string
	s := openBounded(t, Config{}, nil, func(d *Deps) {
		d.Operations.AddUser = func(_ context.Context, r api.UserAdd) (api.Change, error) {
			got = string(r.Password)
			return api.Change{}, nil
		}
		d.Operations.SetUser = func(context.Context, api.UserSet) (api.Change, error) { return api.Change{}, fault.ErrNotFound }
		d.Operations.ImportUsers = func(_ context.Context, r api.UserImport) (api.UserImportResult, error) {
			if len(r.Users) == 0 {
				return api.UserImportResult{}, errors.New("no users")
			}
			got = string(r.Users[0].Password)
			return api.UserImportResult{}, nil
		}
	})
	token, _ := s.tokens.add("a", api.RoleAdmin)
	for _, tt := range []struct{ fields, password, says string }{
		{`"password_text":"Welcome12345"`, "Welcome12345", ""},
		{`"password":"V2VsY29tZTEyMzQ1"`, "Welcome12345", ""},
		{`"password":"Welcome12345"`, "Y\xe9\\\xa2g\xb5\xdb~9", "password_text takes plain text"},
		{`"password":""`, "", "no password was set"},
		{`"password_text":""`, "", "password_text is empty"},
		{`"password":"YQ==","password_text":"a"`, "", "both set"},
	} {
		user := `{"name":"a",` + tt.fields + `}`
		for _, a := range []ask{
			{method: "PUT", path: "/v1/users/a", body: user}, {method: "POST", path: "/v1/user/add", body: user},
			{method: "POST", path: "/v1/user/import", body: `{"users":[` + user + `]}`},
		} {
			got, a.token = "", token
			var answer struct {
				Detail   string
				Warnings []string
			}
			require.NoError(t, json.NewDecoder(s.do(a).Body).Decode(&answer))
			says := answer.Detail + strings.Join(answer.Warnings, "")
			if got != tt.password || !strings.Contains(says, tt.says) || tt.says == "" && says != "" {
				t.Errorf("%s %s: password %q and %q, want %q and %q", a.path, tt.fields, got, says, tt.password, tt.says)
			}
		}
	}
}
