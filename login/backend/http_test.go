package backend

import (
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/auth"
	"github.com/mqcluster/mqcluster/config"
)

// serve returns a source in a mode of go_auth, or "emqx" or "emqx4". Its service refuses probes.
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
	if c.URL, c.EMQX, c.EMQX4 = server.URL+"/?k=v", mode == "emqx", mode == "emqx4"; !c.EMQX && !c.EMQX4 {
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
		{"", 200, "<html>Please log in", "unusable"},
		{"", 200, `{"ok":false}`, "unusable"},
		{"", 200, `{"user":"anna","rules":["deny everything"]}`, "unusable"},
		{"", 200, `{"user":"anna"}` + strings.Repeat(" ", maxResponseBytes), "unusable"},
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
		{"json", 200, "ok", "unusable"},
		{"emqx", 200, `{"result":"allow","client_attrs":{"a":"b"}}`, "yes"},
		{"emqx", 204, "", "yes"},
		{"emqx", 200, `{"is_superuser":true}`, "no"},
		{"emqx", 200, `{"result":"maybe"}`, "no"},
		{"emqx", 404, `{"result":"allow"}`, "no"},
		{"emqx", 200, `{"result":"allow","expire_at":1}`, "no"},
		{"emqx", 200, `{"result":"allow","expire_at":4102444800000}`, "unusable"},
		{"emqx", 200, `{"result":"allow","expire_at":"soon"}`, "unusable"},
		{"emqx", 201, `{"result":"allow"}`, "unknown"},
		{"emqx", 500, `{"result":"allow"}`, "unknown"},
		{"emqx", 200, "", "unusable"},
		{"emqx", 200, `{"result":"allow","mountpoint":"acme/"}`, "unusable"},
		{"emqx", 200, `{"result":"allow","clientid_override":"acme-1"}`, "unusable"},
		{"emqx", 200, `{"result":"allow","mountpoint":"","clientid_override":null}`, "yes"},
		{"emqx", 403, strings.Repeat(" ", 2*maxResponseBytes), "no"},
		{"emqx", 503, strings.Repeat(" ", 2*maxResponseBytes), "unknown"},
		{"", 200, `{"user":"anna","mountpoint":"acme/"}`, "unusable"},
		{"", 200, `{"user":"anna","roles":[""]}`, "unusable"},
		{"status", 200, `{"mountpoint":"acme/"}`, "unusable"},
		{"emqx", 200, "result=allow", "yes"},
		{"emqx", 200, "is_superuser=false&result=allow", "yes"},
		{"emqx", 200, "result=allow&acl=x", "unusable"},
		{"emqx4", 200, "", "yes"},
		{"emqx4", 200, `{"code":0}`, "yes"},
		{"emqx4", 200, `{"mountpoint":"acme/"}`, "unusable"},
		{"emqx4", 200, "ignore", "no"},
		{"emqx4", 201, "", "no"},
		{"emqx4", 204, "", "no"},
		{"emqx4", 404, "", "no"},
		{"emqx4", 429, "", "no"},
		{"emqx4", 500, "", "unknown"},
		{"emqx4", 503, "", "unknown"},
	} {
		if _, err := ask(t, answering(t, c.mode, c.status, c.body), "anna", "secret"); verdict(err) != c.want {
			t.Errorf("mode %q, %d %.60q: %v, want %s", c.mode, c.status, c.body, err, c.want)
		}
	}
}

func TestDenyIsNeverAYes(t *testing.T) {
	for _, mode := range []string{"", "status", "text", "json", "emqx", "emqx4"} {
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
	const superuser = "allow both #; allow both $+/#; allow subscribe $SYS/#"
	for fields, want := range map[string]string{
		`"is_superuser":false,"acl":null`: "",
		`"is_superuser":"0"`:              "",
		`"is_superuser":true`:             superuser,
		`"is_superuser":1`:                superuser,
		`"acl":[{"permission":"allow","action":"publish","topic":"t/${clientid}"}]`: "allow publish t/%c",
		`"acl":[{"permission":"allow","action":"pub","topics":["a","eq b"]}]`:       "allow publish a; allow publish b",
		`"acl":[{"permission":"allow","action":"sub","topic":"a","retain":false}]`:  "allow subscribe a",
		`"acl":{"pub":["a/${username}"],"sub":["eq b"],"all":["c/#"]}`: "allow publish a/%u; allow subscribe b; allow both c/#; " +
			"deny both #; deny both $+/#; deny subscribe $SYS/#",
		rule(`"topic":"t/${username}","qos":[0,1,2]`):                  "deny both t/%{user}",
		rule(`"topic":"t","qos":"0,1,2","retain":"all","ipaddr":null`): "deny both t",
		rule(`"topics":["#","+/cmd"]`):                                 "deny both #; deny both $+/#; deny both +/cmd; deny both $+/cmd",
		`"acl":[{"permission":"allow","action":"all","topic":"#"}]`:    "allow both #",
		rule(`"topic":"t","qos":[1]`):                                  "unusable",
		rule(`"topic":"t","qos":1`):                                    "unusable",
		rule(`"topic":"t","retain":true`):                              "unusable",
		rule(`"topic":"t","ipaddr":"10.0.0.0/8"`):                      "unusable",
		rule(`"topic":"t","clientid_re":"^a"`):                         "unusable",
		rule(`"topic":"t","username_re":"^a"`):                         "unusable",
		rule(`"topic":"t","listener":"tcp:default"`):                   "unusable",
		rule(`"topic":"t","zone":"default"`):                           "unusable",
		rule(`"topic":"eq t/#"`):                                       "unusable",
		rule(`"topic":"t/${peerhost}"`):                                "unusable",
		rule(`"topic":"t/%u"`):                                         "unusable",
		rule(`"topic":"t/#/u"`):                                        "unusable",
		rule(`"topics":"t"`):                                           "unusable",
		rule(`"topics":[7]`):                                           "unusable",
		`"acl":[{"action":"all","topic":"t"}]`:                         "unusable",
		`"acl":["allow both #"]`:                                       "unusable",
		`"acl":{"publish":["t"]}`:                                      "unusable",
		`"acl":"all"`:                                                  "unusable",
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
		"POST /?c=c+1 " + query:      {EMQX4: true, Form: true},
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

func TestSuperuserRequest(t *testing.T) {
	for want, c := range map[string]config.HTTPSource{
		`{"username":"anna"}`:                 {GoAuth: "status"},
		`{"clientid":"id","username":"anna"}`: {EMQX4: true},
		`{"clientid":"id","password":"secret","username":"anna"}`: {
			EMQX4: true, Fields: []string{"username=${username}", "password=${password}", "clientid=${clientid}"},
		},
	} {
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if body, _ := io.ReadAll(r.Body); r.URL.Path == "/super" && string(body) != want {
				w.WriteHeader(http.StatusForbidden)
			}
		}))
		c.URL, c.SuperuserURL = server.URL, server.URL+"/super"
		s := &httpBackend{HTTPSource: c}
		for user, is := range map[string]bool{"anna": true, "ben": false} {
			if a, err := s.check(t.Context(), Login{User: user, Password: []byte("secret"), ClientID: "id"}); err != nil || (len(a.Rules) > 0) != is {
				t.Errorf("%s gets %v, %v; the service expects %s", user, a.Rules, err, want)
			}
		}
		server.Close()
	}
}

// switchable returns a backend for EMQX whose service gives the made-up user and anna the responses that are set.
func switchable(t *testing.T) (g *Backend, set func(forProbe, forAnna func(http.ResponseWriter))) {
	var responses atomic.Pointer[[2]func(http.ResponseWriter)]
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if body, _ := io.ReadAll(r.Body); strings.Contains(string(body), "mqcluster-probe") {
			responses.Load()[0](w)
		} else {
			responses.Load()[1](w)
		}
	}))
	t.Cleanup(server.Close)
	g = new(BindTracker).NewBackend(auth.FromHTTP, &config.Sources{HTTP: config.HTTPSource{URL: server.URL, EMQX: true}, Requests: 1, Timeout: time.Minute})
	return g, func(forProbe, forAnna func(http.ResponseWriter)) {
		responses.Store(&[2]func(http.ResponseWriter){forProbe, forAnna})
	}
}

func respond(status int, body string) func(http.ResponseWriter) {
	return func(w http.ResponseWriter) {
		w.WriteHeader(status)
		_, _ = io.WriteString(w, body)
	}
}

func TestMaintenancePageIsAnOutage(t *testing.T) {
	g, set := switchable(t)
	page := respond(200, "<html>Back soon")
	set(respond(403, ""), respond(204, ""))
	expect(t, g, "anna", "secret", "yes")
	set(respond(403, ""), page)
	if expect(t, g, "anna", "secret", "unusable", "JSON format"); g.DownReason() != nil {
		t.Errorf("one user's answer has taken the backend down: %v", g.DownReason())
	}
	set(page, page)
	if expect(t, g, "anna", "secret", "unknown", "JSON format"); g.DownReason() == nil {
		t.Error("the backend is not down")
	}
}

func TestServiceThatFailsForUnknownUsers(t *testing.T) {
	g, set := switchable(t)
	fails, accepts := respond(500, ""), respond(204, "")
	wantDown := func(want bool) {
		t.Helper()
		if err := g.Probe(t.Context()); (err != nil) != want || (g.DownReason() != nil) != want {
			t.Errorf("the probe ends with %v, and the backend is down because of %v; want down: %t", err, g.DownReason(), want)
		}
	}
	set(fails, accepts)
	wantDown(true)
	expect(t, g, "anna", "secret", "yes")
	wantDown(false)

	// A service that normally refuses unknown users is down if it fails for all.
	set(respond(403, ""), accepts)
	wantDown(false)
	set(fails, fails)
	expect(t, g, "anna", "secret", "unknown")
	wantDown(true)
	set(accepts, accepts)
	expect(t, g, "anna", "secret", "unknown", "accepts a made-up user")
}

func TestErrorsDoNotRepeatTheURL(t *testing.T) {
	for _, response := range []string{
		"%s\r\n\r\n", "HTTP/1.1 %s\r\n\r\n", "HTTP/1.1 200 OK\r\n%s\r\n\r\n", "HTTP/1.1 302 Found\r\nLocation: http://[%s\r\n\r\n",
		"HTTP/1.1 200 OK\r\nContent-Length: %s\r\n\r\n", "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n0\r\n%s\r\n\r\n",
	} {
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			conn, _, _ := http.NewResponseController(w).Hijack() // The server is HTTP/1.1.
			defer conn.Close()
			_, _ = fmt.Fprintf(conn, response, r.RequestURI)
		}))
		s := &httpBackend{HTTPSource: config.HTTPSource{URL: server.URL + "/?key=sesame", EMQX: true, Method: "GET"}}
		if _, err := s.check(t.Context(), Login{User: "anna", Password: []byte("sesame")}); err == nil || strings.Contains(err.Error(), "sesame") {
			t.Errorf("%q: %v", response, err)
		}
		server.Close()
	}
}
