//go:build linux

package dashboard

import (
	"context"
	"encoding/json"
	"fmt"
	"mime"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/chromedp/cdproto/cdp"
	"github.com/chromedp/cdproto/emulation"
	"github.com/chromedp/cdproto/fetch"
	"github.com/chromedp/cdproto/network"
	"github.com/chromedp/cdproto/page"
	"github.com/chromedp/cdproto/runtime"
	"github.com/chromedp/cdproto/target"
	"github.com/chromedp/chromedp"

	"github.com/mqcluster/mqcluster/test/support/setup"
)

// browser is one window of Chromium with its own cookies and storage.
type browser struct {
	t       *testing.T
	ctx     context.Context
	profile cdp.BrowserContextID

	mu       sync.Mutex
	requests map[network.RequestID]string // their URLs
	apiBytes int
	errors   []string
}

// chromium starts the browser that all tests share. It accepts any certificate, because those of
// the tests come from a CA that it does not know. The headless shell comes first: it has no windows and toolbars of its
// own, which take half of the full browser's CPU time. Debian's script for it would leave it running when it is killed.
var chromium = sync.OnceValues(func() (context.Context, error) {
	for _, name := range []string{"/usr/lib/chromium/chromium-headless-shell", "chromium", "chromium-browser", "google-chrome"} {
		path, err := exec.LookPath(name)
		if err != nil {
			continue
		}
		alloc, stop := chromedp.NewExecAllocator(context.Background(), append(chromedp.DefaultExecAllocatorOptions[:],
			chromedp.ExecPath(path), chromedp.Flag("ignore-certificate-errors", true), chromedp.Flag("no-sandbox", os.Getuid() == 0),
			chromedp.DisableGPU, chromedp.Flag("disable-component-update", true))...)
		// The library logs every event of the protocol that it does not know.
		ctx, cancel := chromedp.NewContext(alloc, chromedp.WithErrorf(func(string, ...any) {}))
		afterAll = append(afterAll, func() error { cancel(); stop(); return nil })
		return ctx, chromedp.Do(ctx)
	}
	return nil, fmt.Errorf("cannot find Chromium: install Debian's package chromium-headless-shell: %w", exec.ErrNotFound)
})

// reportViolations turns a violation of the Content Security Policy into a script error.
const reportViolations = `addEventListener('securitypolicyviolation', e => reportError(new Error('blocked by ' + e.violatedDirective + ': ' + e.blockedURI)))`

// openBrowser opens an empty window: English, light, 1440 by 900 pixels, at UTC+8. The test fails
// if a script fails in it.
func openBrowser(t *testing.T) *browser {
	t.Helper()
	root, err := chromium()
	setup.Must(t, err)
	profile, err := chromedp.CallBrowser(root, target.CreateBrowserContext, target.CreateBrowserContextParams{})
	setup.Must(t, err)
	b := &browser{t: t, profile: profile.BrowserContextID, requests: map[network.RequestID]string{}}
	window, err := chromedp.CallBrowser(root, target.CreateTarget,
		target.CreateTargetParams{URL: "about:blank", BrowserContextID: b.profile, NewWindow: new(true)})
	setup.Must(t, err)
	ctx, cancel := chromedp.NewContext(root, chromedp.WithTargetID(window.TargetID), chromedp.WithListener(b.note))
	b.ctx = ctx
	t.Cleanup(func() {
		b.mu.Lock()
		for _, e := range b.errors {
			t.Errorf("the page failed: %s", e)
		}
		b.mu.Unlock()
		cancel()
		if _, err := chromedp.CallBrowser(root, target.DisposeBrowserContext, target.DisposeBrowserContextParams{BrowserContextID: b.profile}); err != nil {
			t.Error(err)
		}
	})
	// The first run has no deadline: the window would close with it.
	setup.Must(t, chromedp.Do(ctx,
		send(network.Enable, network.EnableParams{}), send(runtime.Enable, cdp.Empty{}),
		send(emulation.SetTimezoneOverride, emulation.SetTimezoneOverrideParams{TimezoneID: "Asia/Shanghai"}),
		send(emulation.SetFocusEmulationEnabled, emulation.SetFocusEmulationEnabledParams{Enabled: true}),
		preferLanguages("en-US"),
		send(page.AddScriptToEvaluateOnNewDocument, page.AddScriptToEvaluateOnNewDocumentParams{Source: reportViolations})))
	if os.Getenv("DASHBOARD_SOURCE") != "" {
		b.run("intercept", send(fetch.Enable, fetch.EnableParams{Patterns: []*fetch.RequestPattern{
			{ResourceType: network.ResourceTypeScript}, {ResourceType: network.ResourceTypeStylesheet},
		}}))
	}
	b.phone(false)
	b.dark(false)
	return b
}

// action is a step in a page that returns no value.
type action = chromedp.Action[chromedp.Void]

// send returns the action that sends a command of the DevTools protocol, and discards its result.
func send[P, R any](command cdp.Command[P, R], params P) action {
	return chromedp.Func(func(ctx context.Context, t *chromedp.Target) error {
		_, err := cdp.Call(ctx, t, command, params)
		return err
	})
}

func preferLanguages(list string) action {
	return send(emulation.SetUserAgentOverride, emulation.SetUserAgentOverrideParams{UserAgent: "Chromium", AcceptLanguage: list})
}

func (b *browser) note(event any) {
	b.mu.Lock()
	defer b.mu.Unlock()
	switch e := event.(type) {
	case *network.EventRequestWillBeSent:
		b.requests[e.RequestID] = e.Request.URL
	case *network.EventDataReceived:
		if strings.Contains(b.requests[e.RequestID], "/v1/") {
			b.apiBytes += int(e.DataLength)
		}
	case *fetch.EventRequestPaused:
		go b.serveSource(e)
	case *runtime.EventExceptionThrown:
		b.errors = append(b.errors, (&chromedp.ExceptionError{ExceptionDetails: e.ExceptionDetails}).Error())
	case *runtime.EventConsoleAPICalled:
		if e.Type == runtime.ConsoleAPICalledTypeError && len(e.Args) > 0 {
			b.errors = append(b.errors, fmt.Sprintf("console.error: %s %s", e.Args[0].Value, e.Args[0].Description))
		}
	}
}

// serveSource answers a request for a script or a style sheet from the working tree.
func (b *browser) serveSource(e *fetch.EventRequestPaused) {
	reply := send(fetch.ContinueRequest, fetch.ContinueRequestParams{RequestID: e.RequestID})
	if u, err := url.Parse(e.Request.URL); err == nil {
		if source, err := os.ReadFile(filepath.Join("../../admin/web", u.Path)); err == nil {
			reply = send(fetch.FulfillRequest, fetch.FulfillRequestParams{
				RequestID: e.RequestID, ResponseCode: 200, Body: source,
				ResponseHeaders: []*fetch.HeaderEntry{{Name: "Content-Type", Value: mime.TypeByExtension(filepath.Ext(u.Path))}},
			})
		}
	}
	_ = chromedp.Do(b.ctx, reply) // it fails only if the page has gone
}

// loaded returns how many bytes of API responses arrive while f runs, before any compression.
func (b *browser) loaded(f func()) int {
	total := func() int {
		b.mu.Lock()
		defer b.mu.Unlock()
		return b.apiBytes
	}
	before := total()
	f()
	return total() - before
}

// run performs actions in the page, within patience.
func (b *browser) run(what string, actions ...action) {
	b.t.Helper()
	ctx, cancel := context.WithTimeout(b.ctx, patience)
	defer cancel()
	if err := chromedp.Do(ctx, actions...); err != nil {
		b.fail(what, err)
	}
}

func (b *browser) fail(what string, err error) {
	b.t.Helper()
	b.shot("failed")
	b.t.Fatalf("%.300s: %v\nthe page shows:\n%s", what, err, b.words())
}

// words returns the start of the page's text, for an error message.
func (b *browser) words() string {
	ctx, cancel := context.WithTimeout(b.ctx, 5*time.Second)
	defer cancel()
	text, _ := chromedp.Run(ctx, chromedp.Evaluate[string](`document.body ? document.body.innerText.slice(0, 3000) : ''`))
	return text
}

// eval returns the value of a JavaScript expression, or of the promise that it gives.
func eval[T any](b *browser, expression string) (out T) {
	b.t.Helper()
	b.run(expression, chromedp.Func(func(ctx context.Context, t *chromedp.Target) (err error) {
		out, err = chromedp.Evaluate[T](expression, chromedp.EvalAwaitPromise)(ctx, t)
		return err
	}))
	return out
}

// js writes a value as JavaScript.
func js(v any) string {
	text, err := json.Marshal(v)
	if err != nil {
		panic(err)
	}
	return string(text)
}

// until waits until an expression is true, and returns how long that took. The page may reload meanwhile.
func (b *browser) until(what, expression string) time.Duration {
	b.t.Helper()
	start := time.Now()
	ctx, cancel := context.WithTimeout(b.ctx, patience)
	defer cancel()
	var last error
	for pause := 20 * time.Millisecond; ; pause = min(2*pause, 200*time.Millisecond) {
		ok, err := chromedp.Run(ctx, chromedp.Evaluate[bool](`Promise.resolve(`+expression+`).then(Boolean)`, chromedp.EvalAwaitPromise))
		switch {
		case err == nil && ok:
			return time.Since(start)
		case ctx.Err() != nil:
			b.fail("waiting for "+what, fmt.Errorf("%w (the last script error: %v)", ctx.Err(), last))
		case err != nil && strings.Contains(err.Error(), "SyntaxError"):
			b.fail("waiting for "+what, err)
		}
		last = err
		time.Sleep(pause)
	}
}

func (b *browser) size(width, height int64, phone bool) {
	b.t.Helper()
	b.run("set the size", send(emulation.SetDeviceMetricsOverride,
		emulation.SetDeviceMetricsOverrideParams{Width: width, Height: height, DeviceScaleFactor: 1, Mobile: phone}))
}

// phone switches between 390 and 1440 pixels.
func (b *browser) phone(on bool) {
	b.t.Helper()
	if on {
		b.size(390, 844, true)
	} else {
		b.size(1440, 900, false)
	}
}

// dark sets the theme that the operating system prefers.
func (b *browser) dark(on bool) {
	b.t.Helper()
	theme := "light"
	if on {
		theme = "dark"
	}
	b.run("set the theme", send(emulation.SetEmulatedMedia,
		emulation.SetEmulatedMediaParams{Features: []*emulation.MediaFeature{{Name: "prefers-color-scheme", Value: theme}}}))
	b.until("the theme", fmt.Sprintf(`(document.documentElement.dataset.theme ?? %[1]q) === %[1]q`, theme))
}

// shot saves a picture of the whole page, up to 2,400 pixels high, if SCREENSHOTS names a directory.
func (b *browser) shot(name string) {
	dir := os.Getenv("SCREENSHOTS")
	if dir == "" {
		return
	}
	ctx, cancel := context.WithTimeout(b.ctx, patience)
	defer cancel()
	area, err := chromedp.Run(ctx,
		chromedp.Evaluate[page.Viewport](`scrollTo(0, 0), { scale: 1, width: innerWidth, height: document.querySelector('dialog[open]') ? innerHeight : Math.min(2400, document.documentElement.scrollHeight) }`))
	var png page.CaptureScreenshotResult
	if err == nil {
		png, err = chromedp.Call(ctx, page.CaptureScreenshot,
			page.CaptureScreenshotParams{Clip: &area, CaptureBeyondViewport: new(area.Height > 900 || area.Width < 700)})
	}
	if err == nil {
		err = os.MkdirAll(dir, 0o755)
	}
	if err == nil {
		err = os.WriteFile(filepath.Join(dir, name+".png"), png.Data, 0o644)
	}
	if err != nil {
		b.t.Logf("cannot save the screenshot %s: %v", name, err)
	}
}
