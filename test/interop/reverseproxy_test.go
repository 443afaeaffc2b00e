//go:build linux

package interop

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"encoding/pem"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/coder/websocket"

	"github.com/mqcluster/mqcluster/internal/localcluster"
	"github.com/mqcluster/mqcluster/internal/process"
	"github.com/mqcluster/mqcluster/test/support/rawmqtt"
	"github.com/mqcluster/mqcluster/test/support/setup"
)

// webPage is a client that sends the headers of a browser.
type webPage struct {
	from, origin, forged string // its own address, and the values of Origin and X-Forwarded-For
}

// open connects to address, whichever host the URL names. It returns the HTTP status, or 0 if there was none.
func (p webPage) open(t *testing.T, address, url string) (*rawmqtt.Client, int) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	dialer := net.Dialer{LocalAddr: &net.TCPAddr{IP: net.ParseIP(cmp.Or(p.from, "127.0.0.1"))}}
	transport := &http.Transport{
		DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
			return dialer.DialContext(ctx, "tcp", address)
		},
		TLSClientConfig: &tls.Config{InsecureSkipVerify: true}, // the proxy's certificate is not under test
	}
	defer transport.CloseIdleConnections()
	header := http.Header{"Origin": {p.origin}}
	if p.forged != "" {
		header.Set("X-Forwarded-For", p.forged)
	}
	ws, response, err := websocket.Dial(ctx, url, &websocket.DialOptions{
		Subprotocols: []string{"mqtt"}, HTTPHeader: header, HTTPClient: &http.Client{Transport: transport},
	})
	switch {
	case response == nil:
		return nil, 0
	case err != nil:
		return nil, response.StatusCode
	}
	t.Cleanup(func() { _ = ws.CloseNow() })
	return rawmqtt.New(webConn{websocket.NetConn(context.Background(), ws, websocket.MessageBinary), ws}, 5), response.StatusCode
}

// logInAsPage reports whether the user "page" is admitted with the password.
func logInAsPage(c *rawmqtt.Client, id, password string) bool {
	if c == nil {
		return false
	}
	ack, err := c.Connect(rawmqtt.Connect{Version: 5, ClientID: id, CleanStart: true, Username: new("page"), Password: &password})
	return err == nil && ack.Reason == 0
}

// startWithConfig starts one node whose listeners are those of a part of mqcluster.yaml.
func startWithConfig(t *testing.T, fragment string) *localcluster.Node {
	t.Helper()
	c := setup.Cluster(t, program)
	n, err := c.Add("n1")
	setup.Must(t, err)
	file := writeTemp(t, "mqcluster.yaml", fragment)
	flags := append(n.Flags(), "--config", file, "--drain.delay", "0s")
	mustRun(t, n, "", append([]string{"init"}, flags...)...)
	setup.Must(t, n.StartWith(append([]string{"run", "--data-dir", n.Dir}, flags...)...))
	setup.Must(t, n.AwaitReady(t.Context()))
	return n
}

func writeTemp(t *testing.T, name, text string) string {
	t.Helper()
	file := filepath.Join(t.TempDir(), name)
	setup.Must(t, os.WriteFile(file, []byte(text), 0o600))
	return file
}

func mustRun(t *testing.T, n *localcluster.Node, stdin string, args ...string) string {
	t.Helper()
	out, err := n.RunCommand(t.Context(), stdin, args...)
	setup.Must(t, err)
	return out
}

// awaitLine waits until a line of the command's output matches the pattern.
func awaitLine(t *testing.T, n *localcluster.Node, pattern string, args ...string) {
	t.Helper()
	var out string
	await(t, func() bool {
		out = mustRun(t, n, "", args...)
		return regexp.MustCompile(pattern).MatchString(out)
	}, func() string { return fmt.Sprintf("%s does not show %s:\n%s", args, pattern, out) })
}

// proxyRecipe returns the first code block below a heading of the manual, with pairs of strings replaced.
func proxyRecipe(t *testing.T, heading string, pairs ...string) string {
	t.Helper()
	page, err := os.ReadFile("../../docs/guides/reverse-proxy.md")
	setup.Must(t, err)
	block := regexp.MustCompile("(?s)\n## " + heading + "\n.*?```\\w+\n(.*?)```").FindSubmatch(page)
	if block == nil {
		t.Fatalf("the manual has no recipe below %q", heading)
	}
	text := strings.NewReplacer(pairs...).Replace(string(block[1]))
	if other := regexp.MustCompile(`\b(10|0)\.0\.0\.\d+`).FindString(text); other != "" {
		t.Fatalf("the recipe has the address %s, which this test must replace with a local one", other)
	}
	return text
}

// localProxyValues returns the replacements that adapt a recipe to this machine. Two of its nodes are down.
func localProxyValues(t *testing.T, proxy, node string) []string {
	t.Helper()
	server := httptest.NewTLSServer(nil) // only for its certificate
	server.Close()
	cert := server.TLS.Certificates[0]
	key, err := x509.MarshalPKCS8PrivateKey(cert.PrivateKey)
	setup.Must(t, err)
	port := strings.TrimPrefix(node, "127.0.0.1")
	return []string{
		"0.0.0.0:443", proxy, "10.0.0.1:8080", "127.0.0.11" + port, "10.0.0.2:8080", node, "10.0.0.3:8080", "127.0.0.13" + port,
		"/etc/ssl/app.crt", writeTemp(t, "app.crt", string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: cert.Certificate[0]}))),
		"/etc/ssl/app.key", writeTemp(t, "app.key", string(pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: key}))),
	}
}

// startServer runs a program until the test ends, and returns when ready reports true.
func startServer(t *testing.T, ready func() bool, name string, args ...string) {
	t.Helper()
	path, err := process.Find(name)
	setup.Must(t, err)
	log := filepath.Join(t.TempDir(), "log")
	p, err := process.Start(log, nil, path, args...)
	setup.Must(t, err)
	t.Cleanup(p.Kill)
	await(t, ready, func() string {
		text, _ := os.ReadFile(log) // only for the message
		return name + " is not ready:\n" + string(text)
	})
}

func isListening(address string) func() bool {
	return func() bool {
		c, err := net.Dial("tcp", address)
		return err == nil && c.Close() == nil
	}
}

// startNginx runs the manual's recipe with further replacements, and returns the address of nginx.
func startNginx(t *testing.T, node string, pairs ...string) string {
	t.Helper()
	address, dir := setup.FreeAddress(t), t.TempDir()
	conf := "daemon off; master_process off; pid nginx.pid; error_log stderr; events {}\nhttp {\naccess_log off;\n"
	for _, module := range []string{"client_body", "proxy", "fastcgi", "uwsgi", "scgi"} {
		conf += module + "_temp_path " + dir + ";\n"
	}
	conf += proxyRecipe(t, "nginx", append(localProxyValues(t, address, node), pairs...)...) + "}\n"
	startServer(t, isListening(address), "nginx", "-e", "stderr", "-p", dir, "-c", writeTemp(t, "nginx.conf", conf))
	return address
}

func startTraefik(t *testing.T, node string, pairs ...string) string {
	t.Helper()
	address := setup.FreeAddress(t)
	file := writeTemp(t, "routes.yaml", proxyRecipe(t, "Traefik", append(localProxyValues(t, address, node), pairs...)...))
	// Traefik listens before it has read its routes, and tries all three nodes in turn until it has checked them.
	hasRoute := func() bool {
		for range 3 {
			if c, _ := (webPage{from: "127.0.0.99", origin: proxiedOrigin}).open(t, address, proxiedURL); c == nil {
				return false
			}
		}
		return true
	}
	startServer(t, hasRoute, cmp.Or(os.Getenv("TRAEFIK_BIN"), "traefik"), "--entrypoints.websecure.address="+address,
		"--providers.file.filename="+file, "--log.level=INFO", "--global.checknewversion=false", "--global.sendanonymoususage=false")
	return address
}

// startBehindProxy starts a node with the manual's listener, and returns it with that listener's address.
func startBehindProxy(t *testing.T, more string) (*localcluster.Node, string) {
	t.Helper()
	address := setup.FreeAddress(t)
	n := startWithConfig(t, proxyRecipe(t, "The listener", "10.0.0.1:8080", address, "10.0.0.20/32, 10.0.0.0/30", "127.0.0.1/32")+more)
	mustRun(t, n, "secret\n", "user", "add", "page", "--stdin")
	return n, address
}

// The page and MQTT share a name and a port that is not the default.
const (
	proxiedOrigin = "https://app.example.org:8443"
	proxiedURL    = "wss://app.example.org:8443/mqtt"
)

// TestReverseProxy runs the manual's recipes. The proxy connects from 127.0.0.1, and each page from another address.
func TestReverseProxy(t *testing.T) {
	t.Parallel()
	for name, start := range map[string]func(*testing.T, string, ...string) string{"nginx": startNginx, "Traefik": startTraefik} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			n, direct := startBehindProxy(t, "abuse: {scan_limit: 3, window: 1h}\n")
			proxy := start(t, direct, "9883", strings.TrimPrefix(n.Health, "127.0.0.1:"), "timeout: 1s", "timeout: "+patience.String())
			open := func(from, origin string) (*rawmqtt.Client, int) {
				return webPage{from: from, origin: origin, forged: "127.0.0.77"}.open(t, proxy, proxiedURL)
			}

			first, status := open("127.0.0.2", proxiedOrigin)
			if !logInAsPage(first, "first", "secret") {
				t.Fatalf("the page cannot log in; status %d", status)
			}
			// The recipe serves no files, so the proxy must answer with its own 404 page.
			if body := fetchThrough(t, proxy, "/mqtt.min.js"); !strings.Contains(body, "nginx") && body != "404 page not found\n" {
				t.Errorf("a script of the page reaches the node: %q", body)
			}
			second, _ := open("127.0.0.3", proxiedOrigin)
			forger, _ := webPage{from: "127.0.0.4", origin: proxiedOrigin, forged: "127.0.0.77"}.open(t, direct, "ws://app.example.org:8443/mqtt")
			if !logInAsPage(second, "second", "secret") || !logInAsPage(forger, "forger", "secret") {
				t.Fatal("the other clients cannot log in")
			}
			for id, address := range map[string]string{"first": `127\.0\.0\.2:`, "second": `127\.0\.0\.3:`, "forger": `127\.0\.0\.4:`} {
				awaitLine(t, n, id+".*"+address, "session", "list")
				awaitLine(t, n, address, "device", "show", id)
			}

			if c, _ := open("127.0.0.5", proxiedOrigin); logInAsPage(c, "guess", "wrong") {
				t.Error("a wrong password is accepted")
			}
			awaitLine(t, n, `guess .*127\.0\.0\.5 `, "problems", "--kind", "login")

			for range 5 {
				if _, status := open("127.0.0.6", "https://other.example"); status != http.StatusForbidden {
					t.Errorf("a page of another site gets status %d", status)
				}
			}
			awaitLine(t, n, `127\.0\.0\.6 .*"https://other.example".*allowed_origins`, "problems", "--kind", "websocket")
			awaitLine(t, n, `127\.0\.0\.6`, "ban", "list")

			mustRun(t, n, "", "ban", "add", "address", "127.0.0.2")
			_, err := first.AwaitClose(patience)
			setup.Must(t, err)
			if _, status := open("127.0.0.2", proxiedOrigin); status != http.StatusForbidden {
				t.Errorf("a banned address gets status %d", status)
			}
			setup.Must(t, second.Ping())
			if c, status := open("127.0.0.7", proxiedOrigin); !logInAsPage(c, "last", "secret") {
				t.Errorf("the bans of others keep a page out; status %d", status)
			}
		})
	}
}

// fetchThrough returns the body of the proxy's response to a plain GET.
func fetchThrough(t *testing.T, proxy, path string) string {
	t.Helper()
	transport := &http.Transport{TLSClientConfig: &tls.Config{InsecureSkipVerify: true}} // the proxy's certificate is not under test
	defer transport.CloseIdleConnections()
	request, err := http.NewRequestWithContext(t.Context(), http.MethodGet, "https://"+proxy+path, nil)
	setup.Must(t, err)
	request.Host = strings.TrimPrefix(proxiedOrigin, "https://")
	response, err := transport.RoundTrip(request)
	setup.Must(t, err)
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	setup.Must(t, err)
	return string(body)
}

// TestNginxMistakes checks that each usual deviation from the recipe is reported with the line that fixes it.
func TestNginxMistakes(t *testing.T) {
	t.Parallel()
	const host, forwardedFor = "proxy_set_header Host $http_host", "proxy_set_header X-Forwarded-For $proxy_add_x_forwarded_for"
	n, direct := startBehindProxy(t, "")
	for _, tt := range []struct {
		line, instead, from string
		status              int
		problem             string
	}{
		{host, "", "127.0.0.2", http.StatusForbidden, `127\.0\.0\.2 .*"` + proxiedOrigin + `", Host "mqcluster"`},
		{host, "proxy_set_header Host $host;", "127.0.0.3", http.StatusForbidden, `127\.0\.0\.3 .*"` + proxiedOrigin + `", Host "app.example.org"`},
		{forwardedFor, "", "127.0.0.4", http.StatusBadRequest, `127\.0\.0\.1 .*no X-Forwarded-For`},
	} {
		proxy := startNginx(t, direct, tt.line+";", tt.instead)
		if _, status := (webPage{from: tt.from, origin: proxiedOrigin}).open(t, proxy, proxiedURL); status != tt.status {
			t.Errorf("with %q in place of %q: status %d, want %d", tt.instead, tt.line, status, tt.status)
		}
		awaitLine(t, n, tt.problem+".*"+regexp.QuoteMeta(tt.line), "problems")
	}
}

// TestImportedWebSocketListener connects the same pages to Mosquitto and to the listener that the import suggests.
func TestImportedWebSocketListener(t *testing.T) {
	t.Parallel()
	for _, anonymous := range []bool{false, true} {
		t.Run(fmt.Sprint("anonymous=", anonymous), func(t *testing.T) {
			t.Parallel()
			passwords := writeTemp(t, "passwords", "")
			_, err := process.Output(t.Context(), nil, "", "mosquitto_passwd", "-b", passwords, "page", "secret")
			setup.Must(t, err)
			listener := func(address string) string {
				return "listener " + strings.TrimPrefix(address, "127.0.0.1:") + " 127.0.0.1\n"
			}
			theirs, ours := setup.FreeAddress(t), setup.FreeAddress(t)
			conf := writeTemp(t, "mosquitto.conf", fmt.Sprintf("user root\nallow_anonymous %t\npassword_file %s\n%s%sprotocol websockets\nsocket_domain ipv4\n",
				anonymous, passwords, listener(setup.FreeAddress(t)), listener(theirs)))

			out, err := process.Output(t.Context(), nil, "", program, "import", "mosquitto", "--config", conf, "--dry-run", "-o", "json")
			setup.Must(t, err)
			var report struct {
				Fragment string `json:"mqcluster_yaml"`
			}
			setup.Must(t, json.Unmarshal([]byte(out), &report))
			if !strings.Contains(out, "allowed_origins") {
				t.Errorf("the report does not mention origins:\n%s", out)
			}
			// Both brokers run at once, so the node gets other ports.
			n := startWithConfig(t, regexp.MustCompile(`127\.0\.0\.1:\d+`).ReplaceAllStringFunc(report.Fragment, func(address string) string {
				if address == theirs {
					return ours
				}
				return setup.FreeAddress(t)
			}))
			mustRun(t, n, "", "import", "mosquitto", "--config", conf)
			startServer(t, isListening(theirs), "mosquitto", "-c", conf)

			for _, origin := range []string{"http://127.0.0.1:3000", "https://app.example.org", "file://", "null"} {
				// An anonymous listener stays closed to other sites until the operator lists them.
				for address, want := range map[string]bool{theirs: true, ours: !anonymous} {
					c, status := webPage{origin: origin}.open(t, address, "ws://"+address+"/mqtt")
					if got := logInAsPage(c, "page", "secret"); got != want {
						t.Errorf("origin %s, Mosquitto %t: logged in %t, status %d", origin, address == theirs, got, status)
					}
				}
			}
		})
	}
}
