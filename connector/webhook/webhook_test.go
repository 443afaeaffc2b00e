package webhook

import (
	"errors"
	"fmt"
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/mqcluster/mqcluster/connector/sink"
	"github.com/mqcluster/mqcluster/connector/sink/sinktest"
	"github.com/mqcluster/mqcluster/connector/spec"
	"github.com/mqcluster/mqcluster/mqtt/codec"
)

const source = 7

type request struct {
	Method, URI, Body string
	Header            http.Header
}

// server records each request before answer, which may be nil, gets it.
type server struct {
	*httptest.Server
	mu  sync.Mutex
	got []request
}

func newServer(t testing.TB, answer func(http.ResponseWriter, request)) *server {
	s := new(server)
	s.Server = httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		content, _ := io.ReadAll(r.Body)
		q := request{r.Method, r.RequestURI, string(content), r.Header}
		s.mu.Lock()
		s.got = append(s.got, q)
		s.mu.Unlock()
		if answer != nil {
			answer(w, q)
		}
	}))
	s.Config.ErrorLog = log.New(io.Discard, "", 0)
	t.Cleanup(s.Close)
	return s
}

func serve(t testing.TB, answer func(http.ResponseWriter, request)) *server {
	s := newServer(t, answer)
	s.Start()
	return s
}

func serveTLS(t testing.TB, answer func(http.ResponseWriter, request)) *server {
	s := newServer(t, answer)
	s.StartTLS()
	return s
}

func (s *server) requests() []request {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.got
}

func (s *server) bodies() (all []string) {
	for _, r := range s.requests() {
		all = append(all, r.Body)
	}
	return all
}

func open(t testing.TB, s *spec.Spec) *Hook {
	t.Helper()
	h, err := Open(t.Context(), s, source)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(h.Close)
	h.sendPeriod = time.Hour // however slow the machine is
	return h
}

// write sends topics and payloads by a new Hook, and fails unless they fare as sinktest.OutcomeLetters spells it.
func write(t *testing.T, s *spec.Spec, fates string, pairs ...string) error {
	t.Helper()
	err := open(t, s).Write(t.Context(), sinktest.Messages(t, s, pairs...))
	if got := sinktest.OutcomeLetters(err, len(pairs)/2); got != fates {
		t.Errorf("the messages fared %s, want %s: %v", got, fates, err)
	}
	return err
}

// TestPlainRequest pins the request of a file with none of the optional keys: receivers rely on it.
func TestPlainRequest(t *testing.T) {
	srv := serve(t, nil)
	s := sinktest.Spec(t, sinktest.Files{"pw": "secret\r\n"}, "webhook: {url: '%s/in?k=v', user: u, password_file: pw}", srv.URL)
	h, batch := open(t, s), sinktest.Messages(t, s, "plant/b ä\n", "21.5")
	batch[0].Properties = codec.AppendUserProperty(nil, "unit", "C")
	if err := h.Write(t.Context(), batch); err != nil || h.MaxBatch() != 1 {
		t.Fatal(err, h.MaxBatch())
	}
	want := []request{{"POST", "/in?k=v", "21.5", http.Header{
		"Accept-Encoding": {"gzip"}, "Authorization": {"Basic dTpzZWNyZXQ="}, "Content-Length": {"4"}, "Content-Type": {"application/json"},
		"Idempotency-Key": {`"7-1"`}, "Mqcluster-At": {"1"}, "Mqcluster-Time": {"2026-04-03T10:00:00Z"}, "Mqtt-Client": {"dev"},
		"Mqtt-Qos": {"1"}, "Mqtt-Retain": {"false"}, "Mqtt-Topic": {"plant/b%20%C3%A4%0A"}, "User-Agent": {"mqcluster"},
	}}}
	if diff := cmp.Diff(want, srv.requests()); diff != "" {
		t.Error(diff)
	}
}

func TestHeadersOverTLS(t *testing.T) {
	srv := serveTLS(t, nil)
	const file = "webhook: {url: '%s', %s method: PUT, user_properties: true, header_files: {x-api-key: key}, headers: {X-Site: 'hall: 1', content-type: text/csv}}"
	files := sinktest.Files{"ca": sinktest.CA(srv.Server), "key": "hush\r\n"}
	if _, err := Open(t.Context(), sinktest.Spec(t, files, file, srv.URL, ""), source); err == nil {
		t.Error("a server of an unknown CA is accepted")
	}
	s := sinktest.Spec(t, files, file, srv.URL, "ca_file: ca,")
	batch := sinktest.Messages(t, s, "a", "1")
	batch[0].Properties = codec.AppendUserProperty(codec.AppendUserProperty(nil, "X-Api-Key", "a b+"), "k=", "\r\nHost: x")
	if err := open(t, s).Write(t.Context(), batch); err != nil {
		t.Fatal(err)
	}
	r := srv.requests()[0]
	got := [][]string{{r.Method}, r.Header["X-Api-Key"], r.Header["X-Site"], r.Header["Content-Type"], r.Header["Mqtt-User-Property"]}
	if diff := cmp.Diff([][]string{{"PUT"}, {"hush"}, {"hall: 1"}, {"text/csv"}, {"X-Api-Key=a%20b%2B", "k%3D=%0D%0AHost%3A%20x"}}, got); diff != "" {
		t.Error(diff)
	}
}

func TestStatuses(t *testing.T) {
	srv := serve(t, func(w http.ResponseWriter, r request) {
		code, _ := strconv.Atoi(r.Body)
		w.Header().Set("Location", "/elsewhere")
		w.Header().Set("Retry-After", "7")
		w.WriteHeader(code)
	})
	s := sinktest.Spec(t, nil, "webhook: {url: '%s', reject: [418, 501]}", srv.URL)
	n := 0
	for fate, codes := range map[string]string{
		"d": "200 201 204",
		"r": "400 413 422 431 418 501",
		"f": "301 302 303 307 401 402 403 404 405 406 407 408 409 410 411 412 414 415 421 423 425 426 428 429 451 499 500 502 503",
	} {
		for code := range strings.FieldsSeq(codes) {
			n++
			if err := write(t, s, fate, "a", code); fate == "f" {
				each, _ := errors.AsType[sink.Outcomes](err)
				if busy, is := errors.AsType[*sink.BusyError](each[0]); !is || busy.RetryAfter != 7*time.Second || !strings.Contains(busy.Error(), code) {
					t.Errorf("%s: %+v", code, each[0])
				}
			}
		}
	}
	if got := len(srv.requests()); got != n {
		t.Errorf("%d requests for %d messages", got, n)
	}
}

func TestOddMediaTypeIsRejected(t *testing.T) {
	srv := serve(t, func(w http.ResponseWriter, r request) {
		if r.Header.Get("Content-Type") != "application/json" {
			w.WriteHeader(http.StatusUnsupportedMediaType)
		}
	})
	s := sinktest.Spec(t, nil, "webhook: {url: '%s'}", srv.URL)
	_ = write(t, s, "drd", "a", "1", "a", "ON", "a", "2")
	_ = write(t, s, "f-", "a", "ON", "a", "2")
}

func TestErrorsHaveNoSecrets(t *testing.T) {
	srv := serve(t, func(w http.ResponseWriter, r request) {
		if r.Body == "abort" {
			panic(http.ErrAbortHandler)
		}
		if r.Body == "echo" { // as a server of another protocol does
			conn, _, _ := http.NewResponseController(w).Hijack()
			fmt.Fprintf(conn, "%s %s HTTP/1.1\r\n\r\n", r.Method, r.URI)
			conn.Close()
			return
		}
		key := r.Header.Get("X-Key")
		http.Error(w, fmt.Sprint("bad: ", r.URI, " ", r.URI[4:14], " ", r.Header["Authorization"], key, " ", key[4:]), http.StatusBadRequest)
	})
	s := sinktest.Spec(t, sinktest.Files{"t": "hushtoken", "k": "Key hushheader"}, "webhook: {url: '%s/in/hushpath01?k=hush', token_file: t, header_files: {X-Key: k}}", srv.URL)
	for payload, fate := range map[string]string{"1": "r", "abort": "f", "echo": "f"} {
		if err := write(t, s, fate, "a", payload); strings.Contains(err.Error(), "hush") || fate == "r" && !strings.Contains(err.Error(), "bad: [hidden]") {
			t.Error(err)
		}
	}
}

func TestOAuth(t *testing.T) {
	issuer := serveTLS(t, func(w http.ResponseWriter, _ request) {
		w.Header().Set("Content-Type", "application/json")
		fmt.Fprint(w, `{"access_token": "granted", "expires_in": 3600}`)
	})
	srv := serve(t, nil)
	s := sinktest.Spec(t, sinktest.Files{"ca": sinktest.CA(issuer.Server), "secret": "hush"},
		"webhook: {url: '%s', parallel: 4, oauth: {token_url: '%s', ca_file: ca, client_id: me, client_secret_file: secret}}", srv.URL, issuer.URL)
	_ = write(t, s, "ddd", "a", "1", "b", "2", "c", "3")
	if got := srv.requests()[2].Header.Get("Authorization"); got != "Bearer granted" || len(issuer.requests()) != 1 {
		t.Errorf("%q after %d requests for a token", got, len(issuer.requests()))
	}
}

func TestBodies(t *testing.T) {
	const (
		row      = "map: {fields: {dev: topic.2, t: payload.t float}}\n"
		rows     = "map: {each: payload, fields: {t: item.t}}\n"
		envelope = `{"id":"7-%d","time":"2026-04-03T10:00:00Z","topic":"p/a","client":"dev","qos":1,"retain":false,%s}`
	)
	for _, c := range []struct {
		mapping, keys string
		payloads      []string
		want          []string
	}{
		{"", "format: json", []string{"{\"t\":\n1}", "ON", "", "\"\xff\""}, []string{
			fmt.Sprintf(envelope, 1, `"payload":{"t":1}`), fmt.Sprintf(envelope, 2, `"payload_text":"ON"`),
			fmt.Sprintf(envelope, 3, `"payload_text":""`), fmt.Sprintf(envelope, 4, `"payload_base64":"Iv8i"`),
		}},
		{"", "batch: 5", []string{"1"}, []string{"[" + fmt.Sprintf(envelope, 1, `"payload":1`) + "]"}},
		{row, "timeout: 1m", []string{`{"t":"21,5"}`}, []string{`{"dev":"a","t":21.5}`}},
		{row, "batch: 2", []string{`{"t":1}`, `{"t":NaN}`, `{}`}, []string{`[{"dev":"a","t":1},{"dev":"a","t":null}]`, `[{"dev":"a","t":null}]`}},
		{rows, "format: json", []string{`[{"t":1}]`, `[{"t":2},{"t":3}]`}, []string{`[{"t":1}]`, `[{"t":2},{"t":3}]`}},
		{rows, "format: ndjson, batch: 9", []string{"[{\"t\":[1,\n2]}]", `[{"t":2},{"t":3}]`}, []string{"{\"t\":[1,2]}\n{\"t\":2}\n{\"t\":3}\n"}},
		{"", `body: '{"text": "{{.Client}} on {{.Topic}}: {{.Payload}}", "u": {{.Properties.unit}}}'`, []string{`", "x": "`}, []string{`{"text": "dev on p/a: \", \"x\": \"", "u": null}`}},
		{"", `body: '[{{.ID}},{{.Time}},{{.QoS}},{{.Retain}},{{.JSON}},{{.Base64}}]'`, []string{`[1]`}, []string{`["7-1","2026-04-03T10:00:00Z",1,false,[1],"WzFd"]`}},
		{"", `headers: {Content-Type: application/x-www-form-urlencoded}, body: 'v={{.Payload}}'`, []string{"1&admin=1"}, []string{"v=1%26admin%3D1"}},
		{row, `body: '[{{.Row.t}}, {{.Row}}]'`, []string{`{"t":2.5}`, `{"t":NaN}`}, []string{`[2.5, {"dev":"a","t":2.5}]`, `[null, {"dev":"a","t":null}]`}},
		{rows, `batch: 9, body: '{"data": {{.Rows}}}'`, []string{`[{"t":1}]`, `[{"t":2},{"t":3}]`}, []string{`{"data": [{"t":1},{"t":2},{"t":3}]}`}},
		{"", `batch: 9, body: '[{{range $i, $m := .Messages}}{{if $i}},{{end}}{{$m.Payload}}{{end}}]'`, []string{"x", "y"}, []string{`["x","y"]`}},
	} {
		srv := serve(t, nil)
		var pairs []string
		for _, payload := range c.payloads {
			pairs = append(pairs, "p/a", payload)
		}
		_ = write(t, sinktest.Spec(t, nil, "%swebhook: {url: '%s', %s}", c.mapping, srv.URL, c.keys), strings.Repeat("d", len(c.payloads)), pairs...)
		if diff := cmp.Diff(c.want, srv.bodies()); diff != "" {
			t.Errorf("%s: %s", c.keys, diff)
		}
	}
}

func TestMessageThatMakesNoBody(t *testing.T) {
	srv := serve(t, nil)
	s := sinktest.Spec(t, nil, `webhook: {url: '%s', batch: 9, body: '[0{{range .Messages}},{{.JSON}}{{end}}]'}`, srv.URL)
	err := write(t, s, "drd", "a", "1", "a", "2],[3", "a", "4")
	if diff := cmp.Diff([]string{"[0,1]", "[0,4]"}, srv.bodies()); diff != "" || err.Error() != "webhook.body: the payload is not JSON" {
		t.Error(diff, err)
	}
}

func TestTry(t *testing.T) {
	srv := serve(t, func(w http.ResponseWriter, r request) {
		code, _ := strconv.Atoi(strings.Trim(r.Body, "[]"))
		w.WriteHeader(code)
	})
	s := sinktest.Spec(t, sinktest.Files{"k": "hush"},
		"webhook: {url: '%s/hush', token_file: k, headers: {X-A: hush}, header_files: {X-B: k}, batch: 2, body: '[{{range .Messages}}{{.JSON}}{{end}}]'}", srv.URL)
	trial, err := DryRun(t.Context(), s, source, sinktest.Messages(t, s, "a", "200"), false)
	want := []string{"POST " + srv.URL + `/[hidden]
Authorization: [hidden]
Content-Type: application/json
Idempotency-Key: "7-1"
User-Agent: mqcluster
X-A: [hidden]
X-B: [hidden]

[200]`}
	if diff := cmp.Diff(want, trial.Written); diff != "" || trial.Found() != "connected to the server without sending a request" || err != nil || len(srv.requests()) > 0 {
		t.Error(diff, err, srv.requests())
	}
	if _, err := DryRun(t.Context(), s, source, sinktest.Messages(t, s, "a", "no JSON"), false); sinktest.OutcomeLetters(err, 1) != "r" {
		t.Error(err)
	}
	for code, fate := range map[string]string{"200": "d", "422": "r", "401": "f"} {
		trial, err := DryRun(t.Context(), s, source, sinktest.Messages(t, s, "a", code), true)
		if sinktest.OutcomeLetters(err, 1) != fate || !strings.HasSuffix(trial.Found(), "returned "+code) {
			t.Errorf("%s: %+v, %v", code, trial, err)
		}
	}
	srv.Close()
	if _, err := DryRun(t.Context(), s, source, nil, false); err == nil {
		t.Error("a server that is down passes")
	}
}
