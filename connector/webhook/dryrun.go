package webhook

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"slices"
	"strings"
	"sync"
	"unicode/utf8"

	"github.com/mqcluster/mqcluster/connector/sink"
	"github.com/mqcluster/mqcluster/connector/spec"
	"github.com/mqcluster/mqcluster/internal/dial"
	"github.com/mqcluster/mqcluster/internal/fault"
	"github.com/mqcluster/mqcluster/internal/httpreply"
)

// DryRun connects to the server and shows the requests that Write would make for the samples. It sends them
// only if send is set, because a request cannot be undone.
func DryRun(ctx context.Context, s *spec.Spec, source int64, samples []sink.Message, send bool) (sink.DryRunResult, error) {
	h, err := Open(ctx, s, source)
	if err != nil {
		return sink.DryRunResult{}, err
	}
	client := *h.client
	defer client.CloseIdleConnections()
	r := &recorder{hook: h}
	if send {
		r.next = client.Transport
	} else {
		h.expect = httpreply.Expect{} // The recorder's own response must pass.
	}
	h.client.Transport, h.sendPeriod = r, 1<<62 // Only ctx limits a dry run.
	err = h.Write(ctx, samples)

	t := sink.DryRunResult{Findings: []error{fault.FoundServer.New()}, Written: r.requests}
	if h.onlyProxy {
		t.Findings[0] = fault.FoundProxy.New()
	}
	if send && len(r.requests) > 0 {
		t.Findings[0] = fault.FoundResponse.New(len(r.requests), strings.Join(r.statuses, ", "))
	}
	if each, is := errors.AsType[sink.Outcomes](err); is {
		err = cmp.Or(each.TargetError(), err)
	}
	return t, err
}

// recorder is the HTTP transport of a dry run. It records the requests and the response statuses.
type recorder struct {
	hook *Hook
	next http.RoundTripper

	mu       sync.Mutex
	requests []string
	statuses []string // without duplicates
}

// RoundTrip records req and passes it to r.next. If that is nil, it responds with 204 itself.
func (r *recorder) RoundTrip(req *http.Request) (*http.Response, error) {
	text := r.hook.formatRequest(req)
	r.mu.Lock()
	r.requests = append(r.requests, text)
	r.mu.Unlock()
	if r.next == nil {
		return &http.Response{StatusCode: http.StatusNoContent, Body: http.NoBody}, req.Body.Close()
	}
	resp, err := r.next.RoundTrip(req)
	if err != nil {
		return nil, err
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if status := fmt.Sprint(resp.StatusCode); !slices.Contains(r.statuses, status) {
		r.statuses = append(r.statuses, status)
	}
	return resp, nil
}

// formatRequest returns a request as text for the user, with its secrets hidden.
func (h *Hook) formatRequest(req *http.Request) string {
	var b strings.Builder
	path := "/"
	if h.spec.Secrets.Path != path {
		path += dial.Hidden
	}
	fmt.Fprintf(&b, "%s %s%s\n", req.Method, h.spec.URL, path)
	for _, name := range slices.Sorted(maps.Keys(req.Header)) {
		for _, value := range req.Header[name] {
			if name == "Authorization" || h.headers[name] != nil {
				value = dial.Hidden
			}
			fmt.Fprintf(&b, "%s: %s\n", name, value)
		}
	}
	again, _ := req.GetBody() // This cannot fail for a bytes.Reader.
	content, _ := io.ReadAll(again)
	if utf8.Valid(content) {
		fmt.Fprintf(&b, "\n%s", content)
	} else {
		fmt.Fprintf(&b, "\n%q", content)
	}
	return b.String()
}
