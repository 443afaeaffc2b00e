//go:build linux

package harness

import (
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/json"
	"fmt"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/test/support/inprocess"
	"github.com/mqcluster/mqcluster/test/support/setup"
	"github.com/mqcluster/mqcluster/test/support/testcert"
)

// Alarms are those of the overview, a line each.
func (n *Node) Alarms(t *testing.T) string {
	t.Helper()
	resp, err := n.SocketClient().Get("http://node/v1/overview")
	if err != nil {
		return err.Error()
	}
	defer resp.Body.Close()
	var o struct{ Alarms []struct{ Text string } }
	if err := json.NewDecoder(resp.Body).Decode(&o); err != nil {
		return err.Error()
	}
	var text strings.Builder
	for _, a := range o.Alarms {
		text.WriteString(a.Text + "\n")
	}
	return text.String()
}

// EndingCertificate writes one for 127.0.0.1 that ends at a moment.
func EndingCertificate(t *testing.T, dir string, end time.Time) (cert, key string) {
	t.Helper()
	certPEM, keyPEM := testcert.PEM(t, testcert.Issue(t, &x509.Certificate{
		Subject: pkix.Name{CommonName: "ending"}, IPAddresses: []net.IP{net.IPv4(127, 0, 0, 1)},
		NotBefore: end.Add(-time.Hour), NotAfter: end, ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth},
	}, nil))
	path := filepath.Join(dir, "ending.pem")
	ReplaceFile(t, path, append(certPEM, keyPEM...))
	return path, path
}

const AlarmSecret = "secret-of-the-alarm-url"

type AlarmEvent struct {
	Event, Key, ID, Text, Ended string
	TitleZH                     string `json:"title_zh"`
	Runbook                     string `json:"runbook_url"`
	Direct                      bool
	Acknowledged                struct{ By, Note string }
}

// AlarmHook is the server of an alarm webhook.
type AlarmHook struct {
	t      *testing.T
	mu     sync.Mutex
	events []AlarmEvent
}

func (h *AlarmHook) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	var call struct{ Alarms []AlarmEvent }
	if err := json.NewDecoder(r.Body).Decode(&call); err != nil || r.URL.Path != "/"+AlarmSecret {
		http.Error(w, "no such hook: "+r.URL.Path, http.StatusNotFound)
		return
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	h.events = append(h.events, call.Alarms...)
}

func (h *AlarmHook) All() []AlarmEvent {
	h.mu.Lock()
	defer h.mu.Unlock()
	return slices.Clone(h.events)
}

func (h *AlarmHook) Await(event, key string) (found AlarmEvent) {
	h.t.Helper()
	Await(h.t, 4*Patience, func() bool {
		all := h.All()
		i := slices.IndexFunc(all, func(e AlarmEvent) bool { return e.Event == event && e.Key == key })
		if i >= 0 {
			found = all[i]
		}
		return i >= 0
	}, func() string { return fmt.Sprintf("the webhook has not got %s %s, but %+v", event, key, h.All()) })
	return found
}

// AlarmLines leaves out what a busy test machine causes by itself.
func AlarmLines(events []AlarmEvent) (lines []string) {
	for _, e := range events {
		if !strings.HasPrefix(e.Key, "disk_slow/") && !strings.HasPrefix(e.Key, "test/") {
			lines = append(lines, e.Event+" "+e.Key)
		}
	}
	return lines
}

// NewAlarmCluster has a webhook on every node, and a history of $alarms/.
func NewAlarmCluster(t *testing.T, o Options) (c *Cluster, hook *AlarmHook, setURL func(path string)) {
	hook = &AlarmHook{t: t}
	server := StartHTTPServer(t, hook)
	file := filepath.Join(t.TempDir(), "url")
	setURL = func(path string) {
		setup.Must(t, os.WriteFile(file, []byte(server.URL+path+"\n"), 0o600))
	}
	setURL("/" + AlarmSecret)
	o.Flags = []string{"--alarms.webhook.url-file", file}
	c = NewCluster(t, o)
	c.Nodes[0].CLI("history", "set", "alarms", "$alarms/#")
	return c, hook, setURL
}

// SetAlarmWebhook starts a server, and makes it the webhook of the whole cluster.
func (n *Node) SetAlarmWebhook() *AlarmHook {
	n.T.Helper()
	hook := &AlarmHook{t: n.T}
	server := StartHTTPServer(n.T, hook)
	n.T.Cleanup(server.Close)
	if out, err := n.TryCLI(server.URL+"/"+AlarmSecret+"\n", "alarm", "webhook", "set", "--url-file", "-"); err != nil {
		n.T.Fatalf("%s: %v", out, err)
	}
	return hook
}

func (n *Node) AwaitAlarmList(words string, present bool) {
	n.T.Helper()
	var list string
	Await(n.T, 2*Patience, func() bool {
		list = n.CLI("alarm", "list")
		return strings.Contains(list, words) == present
	}, func() string { return fmt.Sprintf("%q is to be listed: %t, in:\n%s", words, present, list) })
}

func HasAlarm(kind, node string) func(api.Status) bool {
	return func(s api.Status) bool {
		return slices.ContainsFunc(s.Alarms, func(a api.Alarm) bool { return a.Kind == kind && a.Node == node })
	}
}

// Finding is one of doctor -o json.
type Finding struct {
	Check  string `json:"check"`
	State  string `json:"state"`
	Found  string `json:"found"`
	Remedy string `json:"remedy"`
}

// Doctor runs it, and fails where its exit code is not that of what it found.
func (n *Node) Doctor(args ...string) (all []Finding) {
	n.T.Helper()
	out, err := n.TryCLI("", append([]string{"doctor", "-o", "json"}, args...)...)
	if jsonErr := json.Unmarshal([]byte(out), &all); jsonErr != nil {
		n.T.Fatalf("doctor: %v: %q %v", jsonErr, out, err)
	}
	failures := 0
	for _, f := range all {
		if f.State == "failure" {
			failures++
		}
		if f.State != "ok" && f.Remedy == "" {
			n.T.Errorf("no remedy: %+v", f)
		}
	}
	if (err != nil) != (failures > 0) {
		n.T.Errorf("%d failures, and %v", failures, err)
	}
	return all
}

// HasFinding tells whether a finding of a state says something.
func HasFinding(all []Finding, state, check, says string) bool {
	for _, f := range all {
		if f.State == state && f.Check == check && strings.Contains(f.Found, says) {
			return true
		}
	}
	return false
}

// AwaitAlarm waits until the status at n has the text.
func AwaitAlarm(t *testing.T, n *Node, text string) {
	t.Helper()
	var status string
	Await(t, 3*Patience, func() bool {
		status, _ = n.TryCLI("", "status", "-o", "json")
		return strings.Contains(status, text)
	}, func() string { return fmt.Sprintf("no alarm %q in %s", text, status) })
}

func (n *Node) AwaitStatus(what string, is func(api.Status) bool) {
	n.T.Helper()
	var s api.Status
	Await(n.T, 2*Patience, func() bool {
		var err error
		s, err = n.AdminOf("").Status(inprocess.Context(n.T))
		return err == nil && s.Quorum && is(s)
	}, func() string { return fmt.Sprintf("want %s, got %+v", what, s) })
}

func (n *Node) AwaitCriticalZones(want ...string) {
	n.T.Helper()
	slices.Sort(want)
	n.AwaitStatus(fmt.Sprint("the critical zones ", want), func(s api.Status) bool {
		return slices.Equal(s.CriticalZones, want) && !slices.ContainsFunc(s.Members, func(m api.Member) bool { return m.Zone == "" })
	})
}
