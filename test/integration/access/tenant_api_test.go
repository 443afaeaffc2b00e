//go:build linux

package access

import (
	"bufio"
	"bytes"
	"encoding/base64"
	"io"
	"maps"
	"net/http"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/test/harness"
	"github.com/mqcluster/mqcluster/test/support/inprocess"
	"github.com/mqcluster/mqcluster/test/support/rawmqtt"
)

// foreignMarker is in the contents of all objects of the tenant borealis and of the park. No request contains it.
const foreignMarker = "confidential"

// tenantAdmin is the administrator of a tenant, with one kind of credential.
type tenantAdmin struct {
	*ownedObjects
	http   *http.Client
	bearer string
}

// namedEndpoint is an endpoint with the name of its field in api.Operations.
type namedEndpoint struct {
	*api.Endpoint
	operation string
}

// allEndpoints returns the queries, and then the changes.
func allEndpoints() []namedEndpoint {
	operations, names := new(api.Operations), map[uintptr]string{}
	for _, section := range reflect.ValueOf(operations).Elem().Fields() {
		for field, v := range section.Fields() {
			names[v.Addr().Pointer()] = field.Name
		}
	}
	var queries, changes []namedEndpoint
	for operation, endpoints := range operations.All() {
		for _, e := range endpoints {
			if named := (namedEndpoint{e, names[operation.Func.Addr().Pointer()]}); e.Audit == "" {
				queries = append(queries, named)
			} else {
				changes = append(changes, named)
			}
		}
	}
	return append(queries, changes...)
}

type tenantAPISite struct {
	*harness.PeopleSite
	node           *harness.Node
	borealis, park *ownedObjects
	service        *harness.Client // of the park; it subscribes and publishes to the topics of all tenants
	admins         []tenantAdmin
	statuses       map[int]int
}

// newTenantAPISite gives each kind of credential a tenant of its own, because a tenant's requests share a rate limit.
func newTenantAPISite(t *testing.T) *tenantAPISite {
	site, n := harness.NewAPISite(t)
	s := &tenantAPISite{PeopleSite: site, node: n, statuses: map[int]int{}}
	n.AddTenants("borealis", "by-token", "by-certificate", "by-password")
	n.CLI("history", "set", foreignMarker, "#", "--receipts")
	n.CLI("retained", "set", "$park/fire", "clear")
	n.SetRules("", "*", "allow both "+foreignMarker)
	s.borealis, s.park = newOwnedObjects(n, "borealis", foreignMarker), newOwnedObjects(n, "", foreignMarker)
	s.service = n.As(s.park.markedUser()).Must(t, rawmqtt.Connect{ClientID: foreignMarker, CleanStart: true})
	s.service.Sub(rawmqtt.Sub("#", 1), rawmqtt.Sub("$share/"+foreignMarker+"/tenants/#", 1))
	for _, tenant := range []string{"by-token", "by-certificate", "by-password"} {
		a, name := tenantAdmin{ownedObjects: newOwnedObjects(n, tenant, "mine"), http: harness.HTTPClient(t, s.ClientTLS)}, tenant+".admin"
		n.PutUser(tenant, name, "api-admin")
		switch tenant {
		case "by-token":
			a.bearer = n.TenantToken(tenant, "admin").Token
		case "by-certificate":
			settings, _ := n.TenantCertificate(tenant, name)
			a.http = harness.HTTPClient(t, settings)
		case "by-password":
			a.http.Jar = s.LogIn(name, "pw-"+name, "admin").HTTP.Jar
		}
		s.publishInto(tenant, "data/notice")
		s.admins = append(s.admins, a)
	}
	return s
}

// publishInto retains a message that the tenant may read, but whose publisher and response topic it must not see.
func (s *tenantAPISite) publishInto(tenant, topic string) {
	p := rawmqtt.Publish{Topic: "tenants/" + tenant + "/" + topic, Payload: []byte("x"), Retain: true, Properties: harness.WithResponseTopic(foreignMarker)}
	if reason := s.service.PublishReason(p); reason >= 0x80 {
		s.T.Fatalf("the park cannot publish to %s: %#x", p.Topic, reason)
	}
}

var base64String = regexp.MustCompile(`"[\w+/-]{4,}=*"`)

// withDecodedStrings appends the decoded payloads and cursors to a response.
func withDecodedStrings(text string) string {
	parts := []string{text}
	for _, quoted := range base64String.FindAllString(text, -1) {
		for _, encoding := range []*base64.Encoding{base64.RawStdEncoding, base64.RawURLEncoding} {
			if decoded, err := encoding.DecodeString(strings.Trim(quoted, `"=`)); err == nil {
				parts = append(parts, string(decoded))
			}
		}
	}
	return strings.Join(parts, "\n")
}

// send makes a request, and fails the test if the response has the marker.
func (s *tenantAPISite) send(a tenantAdmin, method, path string, body []byte) (status int, text string) {
	harness.Await(s.T, harness.Patience, func() bool {
		r, err := http.NewRequestWithContext(inprocess.Context(s.T), method, "https://"+s.Web[s.node]+path, bytes.NewReader(body))
		s.Must(err)
		if r.Header.Set("Sec-Fetch-Site", "same-origin"); a.bearer != "" {
			r.Header.Set("Authorization", "Bearer "+a.bearer)
		}
		response, err := a.http.Do(r)
		s.Must(err)
		defer response.Body.Close()
		status, text = response.StatusCode, s.read(a, response)
		return status != http.StatusTooManyRequests
	}, func() string { return text })
	if s.statuses[status]++; status >= 500 || strings.Contains(withDecodedStrings(text), foreignMarker) {
		s.T.Errorf("%s: %s %s %s failed, or shows what belongs to others: %d %s", a.tenant, method, path, body, status, text)
	}
	return status, text
}

// read returns the body, or the first event that a stream has after everybody has published.
func (s *tenantAPISite) read(a tenantAdmin, response *http.Response) string {
	if response.Header.Get("Content-Type") != "text/event-stream" {
		text, err := io.ReadAll(response.Body)
		s.Must(err)
		return string(text)
	}
	event := make(chan string, 1)
	go func() {
		lines := bufio.NewScanner(response.Body)
		for lines.Scan() {
			if strings.HasPrefix(lines.Text(), "data:") {
				break
			}
		}
		event <- lines.Text()
	}()
	harness.Await(s.T, harness.Patience, func() bool {
		s.borealis.publish("live", false)
		s.park.publish("live", false)
		s.publishInto(a.tenant, "live")
		return len(event) > 0
	}, func() string { return response.Request.URL.Path + " has no event" })
	return <-event
}

// call sends the request for an owner's objects to the administrator's own table.
func (s *tenantAPISite) call(a tenantAdmin, e namedEndpoint, owner *ownedObjects) (status int, text string) {
	encoder := *e.Endpoint
	if e.Plain {
		encoder.Method = http.MethodPost // Its GET takes the same body.
	}
	path, body, err := encoder.Encode(owner.calls()[e.operation].request)
	s.Must(err)
	return s.send(a, e.Method, api.TenantPath(a.tenant, path), body)
}

func (s *tenantAPISite) checkOwn(a tenantAdmin, e namedEndpoint) {
	c := a.calls()[e.operation]
	if c.prepare != nil {
		c.prepare()
	}
	status, text := s.call(a, e, a.ownedObjects)
	decoded := withDecodedStrings(text)
	if status != http.StatusOK || !strings.Contains(decoded, c.shows) || strings.Contains(text, `"not_found":true`) {
		s.T.Errorf("%s: %s for its own objects: %d %s; want 200 with %q", a.tenant, e.Pattern(), status, text, c.shows)
	}
	for _, word := range []string{"borealis", s.park.user, "$tenant/" + a.tenant, "tenants/" + a.tenant + "/data", a.tenant + "/role:"} {
		if strings.Contains(decoded, word) {
			s.T.Errorf("%s: %s shows %q: %s", a.tenant, e.Pattern(), word, text)
		}
	}
}

func (s *tenantAPISite) checkForeign(a tenantAdmin, e namedEndpoint) {
	notFound := []string{"ShowUser", "SetUser", "ShowDevice", "ShowSession", "RetainedAt", "IssueCert", "RevokeCert"}
	status, text := s.call(a, e, s.borealis.storedNames())
	if slices.Contains(notFound, e.operation) && status != http.StatusNotFound {
		s.T.Errorf("%s: %s for another tenant's object: %d %s; want 404", a.tenant, e.Pattern(), status, text)
	}
	// A query or a refusal must not even show that the user, client or topic exists.
	if isQuery := e.Audit == "" && e.Event == ""; isQuery || status != http.StatusOK {
		absent := *s.borealis
		absent.tenant, absent.user = "nonesuch", "nonesuch.m1"
		_, want := s.call(a, e, absent.storedNames())
		if want = strings.ReplaceAll(want, "nonesuch", "borealis"); withoutVolatileValues(text) != withoutVolatileValues(want) {
			s.T.Errorf("%s: %s responds with %s, but for names that nobody has with %s", a.tenant, e.Pattern(), text, want)
		}
	}
	park := *s.park
	park.tenant, park.topic = "park", "$park/fire"
	s.call(a, e, &park)
}

var endpointParameter = regexp.MustCompile(`\{[^}]+\}`)

// checkDenied requires 403 from the park's table, from another tenant's, and from the own one unless the endpoint is open.
func (s *tenantAPISite) checkDenied(a tenantAdmin, e namedEndpoint, isOpen bool) {
	inPark := endpointParameter.ReplaceAllString(e.Path, a.tenant)
	own := api.TenantPath(a.tenant, inPark)
	for _, path := range slices.Compact([]string{inPark, own, strings.ReplaceAll(own, a.tenant, "borealis")}) {
		if isOpen && path == own {
			continue
		}
		if status, text := s.send(a, e.Method, path, []byte(`{"users":[{"name":"x","no_password":true}]}`)); status != http.StatusForbidden {
			s.T.Errorf("%s: %s %s: %d %s; want 403", a.tenant, e.Method, path, status, text)
		}
	}
}

// foreignState returns the objects of borealis and of the park, as the park's administrator sees them.
func (s *tenantAPISite) foreignState() (lines []string) {
	ctx, park := inprocess.Context(s.T), s.node.AdminOf("")
	add := func(list any, err error) {
		s.Must(err)
		items, before := reflect.ValueOf(list), len(lines)
		if items.Kind() == reflect.Struct {
			items = items.FieldByName("Items")
		}
		for _, item := range items.Seq2() {
			if line := harness.AsJSON(item.Interface()); !strings.Contains(line, "by-") {
				lines = append(lines, timestamps.ReplaceAllString(line, ""))
			}
		}
		if len(lines) == before {
			s.T.Errorf("%T has nothing of borealis or the park", list)
		}
	}
	add(park.FindUsers(ctx, api.UserQuery{}))
	add(park.ListAcls(ctx))
	add(s.node.AdminOf("borealis").ListAcls(ctx))
	add(park.ListCerts(ctx))
	add(park.ListCodes(ctx))
	add(park.ListAPITokens(ctx))
	add(park.ListDelayed(ctx, api.DelayedQuery{}))
	add(park.ListDevices(ctx, api.DeviceQuery{Search: "d1"}))
	add(park.Retained(ctx, api.RetainedQuery{Filter: "#"}))
	add(park.Retained(ctx, api.RetainedQuery{Filter: "$park/#"}))
	for _, o := range []*ownedObjects{s.park, s.borealis.storedNames()} {
		add(park.QueuedMessages(ctx, api.QueueQuery{Client: o.offline}))
		s.Must(o.connection.Ping())
	}
	return lines
}

// timestamps matches wall times, which a node computes from the cluster's clock for each response.
var timestamps = regexp.MustCompile(`\d{4}-\d\d-\d\dT[\d:.]+`)

// TestTenantAdministratorsSeeOnlyTheirOwn calls every endpoint with each kind of credential. A new operation must
// answer 403 until it is added to ownedObjects.calls.
func TestTenantAdministratorsSeeOnlyTheirOwn(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		s := newTenantAPISite(t)
		before, all, calls := s.foreignState(), allEndpoints(), s.park.calls()
		harness.Says(t, withDecodedStrings(strings.Join(before, "\n")), foreignMarker)
		var open []namedEndpoint
		for _, e := range append(all, namedEndpoint{&api.Endpoint{Method: "POST", Path: "/v1/future"}, "Future"}) {
			_, isOpen := calls[e.operation]
			for _, a := range s.admins {
				if s.checkDenied(a, e, isOpen); isOpen {
					s.checkOwn(a, e)
				}
			}
			if isOpen {
				open = append(open, e)
			}
		}
		// These requests come last, because they leave the names of others in the administrator's own objects.
		for _, e := range open {
			for _, a := range s.admins {
				s.checkForeign(a, e)
			}
			delete(calls, e.operation)
		}
		if len(calls) > 0 {
			t.Errorf("these operations do not exist: %v", slices.Sorted(maps.Keys(calls)))
		}
		if after := s.foreignState(); !slices.Equal(before, after) {
			t.Errorf("the objects of others changed from\n%s\nto\n%s", strings.Join(before, "\n"), strings.Join(after, "\n"))
		}
		time.Sleep(time.Second) // The token has used up its requests of this second.
		token, table := s.admins[0].bearer, "tenants/by-token/"
		harness.Says(t, s.AskAs(token, "PUT", table+"users/by-token.device", harness.Fields{"limits": harness.Fields{"message_rate": 5}}), "status 403")
		harness.Says(t, s.AskAs(token, "PUT", table+"users/unprefixed", harness.Fields{}), "tenant_user_name")
		harness.Says(t, s.AskAs(token, "POST", table+"cert/issue", harness.Fields{"name": "by-token.device", "server_names": []string{"127.0.0.1"}}), "status 403")
		t.Logf("%d endpoints, of which %d are open to tenants; responses by status: %v", len(all), len(open), s.statuses)
	})
}
