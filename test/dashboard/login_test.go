//go:build linux

package dashboard

import (
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/chromedp/chromedp"

	"github.com/mqcluster/mqcluster/internal/process"
	"github.com/mqcluster/mqcluster/test/support/setup"
)

// configureLogin sets api.login on all nodes until the test ends.
func (c *cluster) configureLogin(login map[string]any) {
	c.t.Helper()
	for _, n := range c.nodes {
		path := filepath.Join(n.Dir, "mqcluster.yaml")
		before, err := os.ReadFile(path)
		setup.Must(c.t, err)
		section := regexp.MustCompile(`(?m)^api:\n( +)`).FindStringSubmatch(string(before))
		after := strings.Replace(string(before), section[0], section[0]+"login: "+js(login)+"\n"+section[1], 1)
		setup.Must(c.t, os.WriteFile(path, []byte(after), 0o600))
		c.cli(n, "config", "apply")
		c.t.Cleanup(func() { // the test's context has ended by now
			setup.Must(c.t, os.WriteFile(path, before, 0o600))
			if out, err := exec.Command(c.Program, "config", "apply", "--data-dir", n.Dir).CombinedOutput(); err != nil {
				c.t.Errorf("%v: %s", err, out)
			}
		})
	}
}

func (b *browser) visit(n *node, path string) {
	b.t.Helper()
	b.run("open "+path, chromedp.Navigate("about:blank"), chromedp.Navigate("https://"+n.web+path))
}

func (b *browser) logInWith(values map[string]string) {
	b.t.Helper()
	for id, value := range values {
		b.fill("#"+id, value)
	}
	b.press("form:not([aria-busy]) [type=submit]")
}

func (b *browser) wantLoggedOut() {
	b.t.Helper()
	b.until("the login page", `document.querySelector('.door h1')`)
	if got := eval[int](b, `fetch('/v1/overview').then(r => r.status)`); got != 401 {
		b.t.Errorf("the API responds with %d to a browser that is not logged in", got)
	}
}

// checkLoginPage does what TestPages does for the pages behind the login.
func (b *browser) checkLoginPage(name, chinese string) {
	b.t.Helper()
	checkLooks := func(theme string) {
		b.shot(name + "-" + theme)
		b.checkAccessible(name + ", " + theme)
		b.checkFits(name + ", " + theme)
	}
	b.checkTextStaysText(view{name: name})
	checkLooks("light")
	b.dark(true)
	checkLooks("dark")
	b.dark(false)
	b.language("zh")
	b.see(".door", chinese)
	b.phone(true)
	checkLooks("zh-phone")
	b.phone(false)
	b.language("en")
}

func TestLoginWithToken(t *testing.T) {
	c, b := shared(t), openBrowser(t)
	b.visit(c.nodes[0], "/#/topics")
	b.see("label", "API token")
	if eval[bool](b, `document.querySelector('#password, #sso') !== null`) {
		t.Error("the page offers a method that is not configured")
	}
	b.shot("login-token")
	b.logInWith(map[string]string{"token": "MQA1.abc.def"})
	b.see("form .fail", "unknown or no longer valid")
	b.logInWith(map[string]string{"token": " " + c.token("operator") + " "})
	b.see(".who", "operator")
	b.see(".main-tabs [aria-current]", "Topics")

	b.visit(c.nodes[1], "/")
	b.see(".who", "operator")
	b.press("#logout")
	b.wantLoggedOut()
	b.visit(c.nodes[0], "/")
	b.wantLoggedOut()

	// A link also works in a tab that shows the login page, and does not stay in the address bar.
	eval[string](b, `location.hash = `+js("#token="+c.token("admin")))
	b.see(".who", "duty")
	if address := eval[string](b, `location.href`); strings.Contains(address, "MQA1") {
		t.Errorf("the address is %s", address)
	}
}

func TestLoginWithPassword(t *testing.T) {
	c, b := shared(t), openBrowser(t)
	c.configureLogin(map[string]any{"local": true})
	name := "login-" + markup
	c.run("correct horse\n", "user", "add", name, "--stdin", "--role", "api-operator", "--data-dir", c.nodes[0].Dir)
	b.visit(c.nodes[2], "/")
	b.logInWith(map[string]string{"user": name, "password": "wrong"})
	b.see("form .fail", "user name or password is wrong")
	b.logInWith(map[string]string{"password": "correct horse"})
	b.see(".who", name)
	b.press(".who")
	for _, words := range []string{name, "operator", "Password", "All nodes"} {
		b.see("dialog", words)
	}
	b.checkTextStaysText(view{name: "the account"})

	b.visit(c.nodes[1], "/")
	b.see(".who", name)
	c.cli(c.nodes[0], "user", "rm", name)
	b.see(".door", "Your session has ended")
	b.wantLoggedOut()
	b.click("Use an API token")
	b.logInWith(map[string]string{"token": c.token("viewer")})
	b.see(".who", "viewer")
}

var _ = register(view{name: "account", path: "overview", open: func(b *browser) {
	b.press(".who")
	b.see("dialog", "duty")
}})

// startProvider runs npm's oidc-provider. Its address makes it another site than the dashboard,
// so that the browser applies SameSite.
func startProvider(t *testing.T, redirect string) (issuer string) {
	t.Helper()
	_, port, _ := net.SplitHostPort(setup.FreeAddress(t))
	address, log := "127.0.0.2:"+port, filepath.Join(t.TempDir(), "provider.log")
	node, err := process.Find("node")
	setup.Must(t, err)
	p, err := process.Start(log, nil, node, "provider/provider.mjs", "http://"+address, redirect)
	setup.Must(t, err)
	t.Cleanup(p.Kill)
	await(t, "the provider", func() bool {
		if err := p.ExitError(); err != nil {
			t.Fatalf("the provider does not run (make dashboard installs it): %v", err)
		}
		conn, err := net.Dial("tcp", address)
		return err == nil && conn.Close() == nil
	})
	return "http://" + address
}

func TestLoginWithOIDC(t *testing.T) {
	c := shared(t)
	home := c.nodes[1]
	redirect, secret := "https://"+home.web+"/v1/session/oidc/callback", filepath.Join(t.TempDir(), "secret")
	issuer := startProvider(t, redirect)
	setup.Must(t, os.WriteFile(secret, []byte("wrong\n"), 0o600))
	c.configureLogin(map[string]any{"local": true, "oidc": map[string]any{
		"issuer": issuer, "name": "Example ID", "client_id": "mqcluster", "client_secret_file": secret, "redirect_url": redirect,
		"viewer_groups": []string{"staff"}, "operator_groups": []string{"mqtt-operators"}, "admin_groups": []string{"mqtt-admins"},
	}})
	if out, err := exec.Command(c.Program, "login", "test", "--data-dir", home.Dir).Output(); err == nil || !strings.Contains(string(out), "rejects the client") {
		t.Errorf("login test with a wrong client secret: %s %v", out, err)
	}
	setup.Must(t, os.WriteFile(secret, []byte("s3cret+/=\n"), 0o600))
	c.cli(home, "login", "test")

	b := openBrowser(t)
	b.visit(home, "/#/topics")
	b.see("#sso", "Log in with Example ID")
	b.checkLoginPage("login", "使用 Example ID 登录")
	b.press("#sso")
	b.press("[value=anna]")
	b.see(".who", "anna@example.org")
	b.see(".who", "operator")
	b.see(".main-tabs [aria-current]", "Topics")
	b.press("#logout")
	b.wantLoggedOut()

	// One node starts the login, the second gets the callback, and the third serves the session.
	b.visit(c.nodes[0], "/v1/session/oidc")
	b.see(".who", "anna@example.org")
	b.visit(c.nodes[2], "/")
	b.see(".who", "anna@example.org")
	c.cli(c.nodes[0], "login", "end", "anna@example.org")
	b.see(".door", "Your session has ended")

	for _, refused := range []struct{ account, page, log string }{
		{"wrong-state", "was not started in this browser", "the state of the callback does not match"},
		{"wrong-audience", "could not be verified", "expected audience"},
		{"guest", "none of your groups", "visitors"},
	} {
		b := openBrowser(t)
		b.visit(home, "/v1/session/oidc")
		b.press("[value=" + refused.account + "]")
		b.see(".door [role=alert]", refused.page)
		b.wantLoggedOut()
		b.shot("login-" + refused.account)
		await(t, "the cause in the server log", func() bool { return strings.Contains(home.Tail(200), refused.log) })
	}
	audit := c.cli(home, "audit", "list", "--operation", "login")
	for _, words := range []string{"oidc anna@example.org", "mqtt-operators", "oidc guest@example.org", "visitors"} {
		if !strings.Contains(audit, words) {
			t.Errorf("the audit log lacks %q:\n%s", words, audit)
		}
	}
}
