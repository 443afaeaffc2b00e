package backend

import (
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/auth"
	"github.com/mqcluster/mqcluster/config"
)

// serve returns a source in a mode of go_auth, or "emqx". Its service refuses probes.
func serve(t *testing.T, mode string, c config.HTTPSource, answer func(w http.ResponseWriter, request string)) *Backend {
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		if request := fmt.Sprintf("%s %s %s", r.Method, r.URL, body); strings.Contains(request, "mqcluster-probe") {
			w.WriteHeader(http.StatusForbidden)
		} else {
			answer(w, request)
		}
	}))
	t.Cleanup(server.Close)
	if c.URL, c.EMQX = server.URL+"/?k=v", mode == "emqx"; !c.EMQX {
		c.GoAuth = mode
	}
	return new(BindTracker).NewBackend(auth.FromHTTP, &config.Sources{HTTP: c, Requests: 1, Timeout: time.Minute})
}

func answering(t *testing.T, mode string, status int, body string) *Backend {
	return serve(t, mode, config.HTTPSource{}, func(w http.ResponseWriter, _ string) {
		w.WriteHeader(status)
		_, _ = io.WriteString(w, body)
	})
}

// A no takes a password away, and a yes gives one: whatever else a service says must be neither.
func TestAnswersOfServices(t *testing.T) {
	for _, c := range []struct {
		mode       string
		status     int
		body, want string
	}{
		{"", 200, `{"user":"anna","roles":["staff"],"rules":["allow publish a/#"]}`, "yes"},
		{"", 200, `{"user":"Anna"}`, "no"},
		{"", 403, "", "no"},
		{"", 404, "", "unknown"},
		{"", 302, "", "unknown"},
		{"", 200, "<html>Please log in", "unknown"},
		{"", 200, `{"ok":false}`, "unknown"},
		{"", 200, `{"user":"anna","rules":["deny everything"]}`, "unknown"},
		{"", 200, `{"user":"anna"}` + strings.Repeat(" ", maxResponseBytes), "unknown"},
		{"status", 200, "", "yes"},
		{"status", 201, "created", "yes"},
		{"status", 204, "", "yes"},
		{"status", 200, `{"Ok":false}`, "no"},
		{"status", 400, "", "no"},
		{"status", 302, "", "unknown"},
		{"status", 429, "", "unknown"},
		{"status", 503, "", "unknown"},
		{"text", 200, "ok\n", "yes"},
		{"text", 202, "ok", "yes"},
		{"text", 200, "not ok", "no"},
		{"text", 204, "", "no"},
		{"json", 200, `{"ok":true,"error":""}`, "yes"},
		{"json", 201, `{"Ok":true}`, "yes"},
		{"json", 200, `{"Error":"no"}`, "no"},
		{"json", 200, `{"result":"allow"}`, "no"},
		{"json", 200, "ok", "unknown"},
		{"emqx", 200, `{"result":"allow","client_attrs":{"a":"b"}}`, "yes"},
		{"emqx", 204, "", "yes"},
		{"emqx", 200, `{"is_superuser":true}`, "no"},
		{"emqx", 200, `{"result":"maybe"}`, "no"},
		{"emqx", 404, `{"result":"allow"}`, "no"},
		{"emqx", 200, `{"result":"allow","expire_at":1}`, "no"},
		{"emqx", 200, `{"result":"allow","expire_at":4102444800000}`, "unknown"},
		{"emqx", 200, `{"result":"allow","expire_at":"soon"}`, "unknown"},
		{"emqx", 201, `{"result":"allow"}`, "unknown"},
		{"emqx", 500, `{"result":"allow"}`, "unknown"},
		{"emqx", 200, "", "unknown"},
	} {
		if _, err := ask(t, answering(t, c.mode, c.status, c.body), "anna", "secret"); verdict(err) != c.want {
			t.Errorf("mode %q, %d %.60q: %v, want %s", c.mode, c.status, c.body, err, c.want)
		}
	}
}

func TestDenyIsNeverAYes(t *testing.T) {
	for _, mode := range []string{"", "status", "text", "json", "emqx"} {
		for _, body := range []string{
			"deny", "ignore\n", `"DENY"`, "false", "result=deny&is_superuser=false", "\ufeff" + `{"result":"deny"}`,
			`{"user":"anna","ok":true,"result":"deny"}`, `{"user":"anna","ok":true,"Result":"Ignore"}`, `{"user":"anna","ok":false,"result":"allow"}`,
		} {
			if _, err := ask(t, answering(t, mode, 200, body), "anna", "secret"); err == nil {
				t.Errorf("mode %q takes %q for a yes", mode, body)
			}
		}
	}
}

func TestRightsFromEMQX(t *testing.T) {
	rule := func(fields string) string { return `"acl":[{"permission":"deny","action":"all",` + fields + `}]` }
	for fields, want := range map[string]string{
		`"is_superuser":false,"acl":null`: "",
		`"is_superuser":true`:             "allow both #; allow subscribe $SYS/#",
		`"acl":[{"permission":"allow","action":"publish","topic":"t/${clientid}"}]`: "allow publish t/%c",
		`"acl":{"pub":["a/${username}"],"sub":["eq b"],"all":["c/#"]}`:              "allow publish a/%u; allow subscribe b; allow both c/#; deny both #",
		rule(`"topic":"t/${username}","qos":[0,1,2]`):                               "deny both t/%{user}",
		rule(`"topic":"t","qos":[1]`):                                               "unknown",
		rule(`"topic":"t","retain":true`):                                           "unknown",
		rule(`"topic":"eq t/#"`):                                                    "unknown",
		rule(`"topic":"t/${peerhost}"`):                                             "unknown",
		rule(`"topic":"t/%u"`):                                                      "unknown",
		rule(`"topic":"t/#/u"`):                                                     "unknown",
		`"acl":[{"action":"all","topic":"t"}]`:                                      "unknown",
		`"acl":"all"`:                                                               "unknown",
	} {
		a, err := ask(t, answering(t, "emqx", 200, `{"result":"allow",`+fields+`}`), "anna", "secret")
		got := strings.Join(a.RuleTexts(), "; ")
		if err != nil {
			got = verdict(err)
		}
		if got != want {
			t.Errorf("%s: %q (%v), want %q", fields, got, err, want)
		}
	}
	if a := expect(t, answering(t, "emqx", 200, `{"result":"allow","expire_at":4102444800}`), "anna", "secret", "yes"); a.Expires.Unix() != 4102444800 {
		t.Errorf("expires %v", a.Expires)
	}
}

func TestRequestsToServices(t *testing.T) {
	const asJSON, asForm = `{"clientid":"id","password":"a b","username":"anna"}`, "clientid=id&password=a+b&username=anna"
	for _, c := range []struct {
		mode, method string
		form         bool
		want         string
	}{
		{"status", "", false, "POST /?k=v " + asJSON},
		{"status", "PUT", false, "PUT /?k=v " + asJSON},
		{"status", "GET", false, "GET /?k=v " + asJSON},
		{"status", "PUT", true, "POST /?k=v " + asForm},
		{"emqx", "PUT", true, "PUT /?k=v " + asForm},
		{"emqx", "get", false, "GET /?k=v&" + asForm + " "},
	} {
		g := serve(t, c.mode, config.HTTPSource{Method: c.method, Form: c.form}, func(w http.ResponseWriter, request string) {
			if w.WriteHeader(http.StatusNoContent); request != c.want {
				t.Errorf("%+v: got %s", c, request)
			}
		})
		expect(t, g, "anna", "a b", "yes")
	}
}

func FuzzAnswers(f *testing.F) {
	f.Add([]byte(`{"user":"anna","result":"allow","rules":["allow both #"],"acl":[{"permission":"deny","action":"all","topic":"t/${username}"}]}`))
	f.Add([]byte(`{"result":"deny","acl":{"pub":["eq a"]},"expire_at":1}`))
	f.Fuzz(func(t *testing.T, body []byte) {
		a, emqxErr := parseEMQXResponse(http.StatusOK, body, time.Now())
		_, ownErr := parseNativeResponse(http.StatusOK, body, "anna")
		if checkBodyForDenial(body) != nil && (emqxErr == nil || ownErr == nil) {
			t.Error("a refusal is a yes")
		}
		for _, rule := range a.Rules {
			if err := rule.Validate(); err != nil {
				t.Error(err)
			}
		}
	})
}

func TestRequestWithOwnFields(t *testing.T) {
	// A placeholder or a separator in a value must stay text.
	l := Login{User: "a&ip=1", Password: []byte(`"${peerhost}`), ClientID: "c 1", Address: "2001:db8::1"}
	fields := []string{"u=${username}", "p=${password}", "from=site:${peerhost}"}
	const query = "from=site%3A2001%3Adb8%3A%3A1&p=%22%24%7Bpeerhost%7D&u=a%26ip%3D1"
	for want, c := range map[string]config.HTTPSource{
		`POST /?c=c+1 {"from":"site:2001:db8::1","p":"\"${peerhost}","u":"a\u0026ip=1"}`: {EMQX: true},
		"POST /?c=c+1 " + query:      {GoAuth: "status", Form: true},
		"GET /?c=c+1&" + query + " ": {GoAuth: "status", Method: "GET"},
	} {
		c.URL, c.Fields = "http://192.0.2.1/?c=${clientid}", fields
		s := &httpBackend{HTTPSource: c}
		endpoint, values := s.loginRequest(l)
		r, err := s.newRequest(t.Context(), endpoint, values)
		if err != nil {
			t.Fatal(err)
		}
		body, err := io.ReadAll(r.Body)
		if got := fmt.Sprintf("%s %s %s", r.Method, r.URL.RequestURI(), body); got != want || err != nil {
			t.Errorf("got %s, want %s: %v", got, want, err)
		}
	}
}

func TestRefusalsThatTheOldBrokerMustNotOverrule(t *testing.T) {
	for _, c := range []struct {
		status                    int
		body                      string
		isFinal, isFinalByAddress bool
	}{
		{200, `{"result":"deny"}`, true, true},
		{200, `{"result":"ignore"}`, false, false},
		{403, "", false, true},
	} {
		for field, want := range map[string]bool{"a=b": c.isFinal, "ip=${peerhost}": c.isFinalByAddress} {
			s := serve(t, "emqx", config.HTTPSource{Fields: []string{"user=${username}", field}}, func(w http.ResponseWriter, _ string) {
				w.WriteHeader(c.status)
				_, _ = io.WriteString(w, c.body)
			})
			_, err := s.check(t.Context(), Login{User: "anna"})
			if !errors.Is(err, ErrDenied) || errors.Is(err, ErrDeniedFinally) != want {
				t.Errorf("%d %s with %s: %v; want final: %t", c.status, c.body, field, err, want)
			}
		}
	}
}
