package admin

import (
	"encoding/json"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/api/connector"
	"github.com/mqcluster/mqcluster/test/support/require"
)

// sampleBody has a field of each kind that requests have.
type sampleBody struct {
	Name      string            `json:"name"`
	IfVersion string            `json:"if_version"`
	Roles     []string          `json:"roles"`
	Password  []byte            `json:"password"`
	Lifetime  time.Duration     `json:"lifetime_ns"`
	Since     time.Time         `json:"since"`
	Disabled  *bool             `json:"disabled"`
	Limit     int32             `json:"limit"`
	QoS       byte              `json:"qos"`
	Secrets   map[string]string `json:"secrets"`
	Pair      [2]string         `json:"pair"`
	Users     []sampleBody      `json:"users"`
}

var acceptedBodies = []string{
	`{}`,
	` {"name":"一号\ud83d\ude00\\ud83d", "roles":[]} ` + "\n",
	`{"NAME":"a","If_Version":"1"}`,
	`{"name":null,"roles":null,"password":null,"lifetime_ns":null,"since":null,"disabled":null,"limit":null,"users":[null]}`,
	`{"password":"YWJj\nZGVm\n"}`,
	`{"password":""}`,
	`{"pair":["a"]}`,
	`{"password":[97,98]}`,
	`{"lifetime_ns":3600000000000,"limit":-1,"qos":255,"disabled":false}`,
	`{"since":"2030-01-02T3:04:05,5+08:00"}`,
	`{"secrets":{"key":"a","KEY":"b"}}`,
}

// checkSameAsV1 compares the result of unmarshalBody with that of encoding/json, with which clients write requests.
func checkSameAsV1(t *testing.T, text []byte, typ reflect.Type) {
	t.Helper()
	got, want := reflect.New(typ).Interface(), reflect.New(typ).Interface()
	require.NoError(t, json.Unmarshal(text, want))
	if err := unmarshalBody(text, got); err != nil || !reflect.DeepEqual(got, want) {
		t.Errorf("%s as %s is %+v, want %+v: %v", text, typ, got, want, err)
	}
}

func TestAcceptedBodies(t *testing.T) {
	for _, text := range acceptedBodies {
		checkSameAsV1(t, []byte(text), reflect.TypeFor[sampleBody]())
	}
}

func TestRefusedBodies(t *testing.T) {
	for _, tt := range []struct{ text, want string }{
		{`{"roles":["viewer"],"Roles":["hunter2"]}`, `the field "Roles" is given twice`},
		{`{"users":[{"name":"a","name":"hunter2"}]}`, `the field "users/0/name" is given twice`},
		{`{"secrets":{"k":"hunter2","k":"b"}}`, `the field "secrets/k" is given twice`},
		{`{"colour":"hunter2"}`, `unknown field "colour"`},
		{`{"https://app:a~b@127.0.0.1":1}`, `unknown field "https://app:a~b@127.0.0.1"`}, // Redaction needs the form of a URL.
		{`{"ifversion":"1"}`, `unknown field "ifversion"`},
		{`{"if-version":"1"}`, `unknown field "if-version"`},
		{"{\"name\":\"hunter2\xff\"}", string(errNotUTF8)},
		{"{\"secrets\":{\"\xff\":\"a\"}}", string(errNotUTF8)},
		{`{"name":"hunter2\ud83d"}`, string(errNotUTF8)},
		{`{"name":"\udc00\ud83d"}`, string(errNotUTF8)},
		{`{"name":"a"} {}`, `the body is not one valid JSON value: see byte 14`},
		{`{"name":"a"}}`, `the body is not one valid JSON value: see byte 13`},
		{`{"name":hunter2}`, `the field "name" is not one valid JSON value: see byte 9`},
		{`{"name":"\hunter2"}`, `the field "name" is not one valid JSON value: see byte 10`},
		{`{"name":"hunter2`, `the JSON value is incomplete`},
		{`["hunter2"]`, `the body must be an object`},
		{`{"name":12345678}`, `the field "name" must be a string`},
		{`{"roles":"hunter2"}`, `the field "roles" must be a list`},
		{`{"password":"hunter2!"}`, `the field "password" must be a string in base64`},
		{`{"lifetime_ns":"1h"}`, `the field "lifetime_ns" must be a whole number of nanoseconds`},
		{`{"since":"hunter2"}`, `the field "since" must be an RFC 3339 time`},
		{`{"disabled":"hunter2"}`, `the field "disabled" must be true or false`},
		{`{"limit":1.5}`, `the field "limit" must be a whole number that fits in 32 bits`},
		{`{"qos":256}`, `the field "qos" must be a whole number from 0 to 255`},
	} {
		if err := unmarshalBody([]byte(tt.text), new(sampleBody)); err == nil || err.Error() != tt.want {
			t.Errorf("%q: %v, want %s", tt.text, err, tt.want)
		}
	}
}

// setAll gives v, and everything in it, a value that is not zero.
func setAll(t *testing.T, v reflect.Value) {
	t.Helper()
	switch {
	case !v.CanSet():
	case v.Type() == reflect.TypeFor[time.Time]():
		v.Set(reflect.ValueOf(time.Date(2030, 1, 2, 3, 4, 5, 6, time.UTC)))
	case v.Type() == reflect.TypeFor[json.RawMessage]():
		v.SetBytes([]byte(`{"a":[1]}`))
	case v.CanInt(), v.CanUint(), v.CanFloat():
		v.Set(reflect.ValueOf(7).Convert(v.Type()))
	case v.Kind() == reflect.String:
		v.SetString("<温>")
	case v.Kind() == reflect.Bool:
		v.SetBool(true)
	case v.Kind() == reflect.Pointer:
		v.Set(reflect.New(v.Type().Elem()))
		setAll(t, v.Elem())
	case v.Kind() == reflect.Slice:
		v.Set(reflect.MakeSlice(v.Type(), 1, 1))
		setAll(t, v.Index(0))
	case v.Kind() == reflect.Array:
		setAll(t, v.Index(0))
	case v.Kind() == reflect.Map:
		key, value := reflect.New(v.Type().Key()).Elem(), reflect.New(v.Type().Elem()).Elem()
		setAll(t, key)
		setAll(t, value)
		v.Set(reflect.MakeMap(v.Type()))
		v.SetMapIndex(key, value)
	case v.Kind() == reflect.Struct:
		for _, field := range v.Fields() {
			setAll(t, field)
		}
	default:
		t.Errorf("a request has the type %s: check that bodyOptions suit it", v.Type())
	}
}

func TestEveryRequestIsDecodedWhole(t *testing.T) {
	types := []reflect.Type{reflect.TypeFor[api.Named](), reflect.TypeFor[api.LoginRequest](), reflect.TypeFor[api.PasswordChange]()}
	for operation := range new(api.Operations).All() {
		request, _, _ := operation.Types()
		types = append(types, request)
	}
	for _, typ := range types {
		full := reflect.New(typ).Elem()
		setAll(t, full)
		for _, v := range []reflect.Value{reflect.Zero(typ), full} {
			text, err := json.Marshal(v.Interface())
			require.NoError(t, err)
			checkSameAsV1(t, text, typ)
		}
	}
}

func TestCountingElementsAllocatesLittle(t *testing.T) {
	text := []byte(`{"users":[` + strings.Repeat(`{"name":"a","roles":["b"]},`, 10_000) + `{}]}`)
	if n := testing.AllocsPerRun(1, func() { countElements(text) }); n > 50 {
		t.Errorf("%v allocations", n)
	}
}

// What is accepted means the same to encoding/json, and nothing is replaced with U+FFFD.
func FuzzUnmarshalBody(f *testing.F) {
	for _, text := range append(acceptedBodies, `{"name":"\ud83d"}`, `{"name":"\ud83d\ud83d\ude00"}`, `{"users":[[`) {
		f.Add(text)
	}
	f.Fuzz(func(t *testing.T, text string) {
		var got sampleBody
		if countElements([]byte(text)) > len(text) {
			t.Errorf("%q has more elements than bytes", text)
		}
		if unmarshalBody([]byte(text), &got) != nil {
			return
		}
		checkSameAsV1(t, []byte(text), reflect.TypeFor[sampleBody]())
		if strings.ContainsRune(got.Name, 0xFFFD) && !strings.ContainsRune(text, 0xFFFD) && !strings.Contains(strings.ToLower(text), `\ufffd`) {
			t.Errorf("%q has the name %q", text, got.Name)
		}
	})
}

// An unset variable in a script must not widen what is deleted.
func TestEmptySelectorsAreRefused(t *testing.T) {
	share, sessions, skip := reflect.TypeFor[api.ShareSelection](), reflect.TypeFor[api.SessionSelection](), reflect.TypeFor[connector.Skip]()
	retained := reflect.TypeFor[api.OldRetained]()
	for _, tt := range []struct {
		request       reflect.Type
		text, refused string
	}{
		{share, `{"position":0}`, "position"},
		{share, `{"Position":null}`, "position"},
		{share, `{"position":0,"backlog":true}`, "position"},
		{share, `{}`, ""},
		{share, `{"up_to":0}`, ""}, // The dashboard sends this for all messages.
		{share, `{"position":7,"up_to":0}`, ""},
		{sessions, `{"user":"","away_for":"1s"}`, "user"},
		{sessions, `{"user":null,"away_for":"1s"}`, "user"},
		{sessions, `{"user":"app","away_for":""}`, "away_for"},
		{sessions, `{"user":"app","dry_run":false}`, ""},
		{sessions, `{"away_for":"1s"}`, ""},
		{sessions, `{"away_for":"0"}`, "away_for"},
		{sessions, `{"user":"app","away_for":"0s"}`, "away_for"},
		{sessions, `{"away_for":"999us"}`, "away_for"},
		{sessions, `{"away_for":"1ms"}`, ""},
		{retained, `{"filter":"#","older_than":"0h"}`, "older_than"},
		{retained, `{"filter":"#","older_than":"30d"}`, ""},
		{skip, `{"count":0}`, "count"},
		{skip, `{"name":"","up_to":0}`, ""},
	} {
		err := unmarshalBody([]byte(tt.text), reflect.New(tt.request).Interface())
		if (err == nil) != (tt.refused == "") || err != nil && !strings.Contains(err.Error(), tt.refused+`" must not be empty`) {
			t.Errorf("%s as %s: %v", tt.text, tt.request, err)
		}
	}
}
