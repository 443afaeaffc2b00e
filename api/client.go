package api

import (
	"bufio"
	"bytes"
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net"
	"net/http"
	"net/url"
	"reflect"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/mqcluster/mqcluster/internal/fault"
	"github.com/mqcluster/mqcluster/internal/sockets"
)

// ErrNoNode means that nothing listens on the socket.
var ErrNoNode = errors.New("no node is listening on the admin socket")

// Client calls a node's operations over its Unix socket or HTTPS. They return the node's *fault.Error, or wrap
// ErrNoNode if nothing listens. It is safe for concurrent use, and keeps no connection open.
type Client struct {
	Operations
	// OnStale, if set before the first request, gets the reason why a response may be out of date.
	OnStale func(reason string)
	// Tenant, if it is not empty, confines all requests to the tenant with this valid name.
	Tenant string

	socket string // or the address of the API on the network, for errors
	base   string // the URL up to /v1/
	token  string
	http   *http.Client
	lists  map[string]*Endpoint // the endpoints with pages, by path
}

// NewRemoteClient returns a Client for an HTTPS address such as https://node1.example.org:9443. Without a token,
// settings must have a client certificate.
func NewRemoteClient(base, token string, settings *tls.Config) *Client {
	return bindOperations(&Client{socket: base, base: base, token: token, http: &http.Client{Transport: &http.Transport{
		DisableKeepAlives: true, TLSClientConfig: settings, TLSHandshakeTimeout: 10 * time.Second, Proxy: http.ProxyFromEnvironment,
		DialContext: sockets.Dial,
	}, CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }}})
}

// NewClient returns a Client for a Unix socket. It does not connect yet.
func NewClient(socket string) *Client {
	return bindOperations(&Client{socket: socket, base: "http://node", http: &http.Client{Transport: &http.Transport{
		DisableKeepAlives: true,
		DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
			return sockets.Dial(ctx, "unix", socket)
		},
	}}})
}

// bindOperations sets each of c's operations to a function that calls the node, and returns c.
func bindOperations(c *Client) *Client {
	c.lists = map[string]*Endpoint{}
	for operation, routes := range c.All() {
		if r := routes[0]; r.Pages {
			c.lists[r.Path] = r
		}
		operation.bindClient(c, routes[0])
	}
	return c
}

// bindClient sets the operation to a function that calls the endpoint r through c.
func (f Operation) bindClient(c *Client, r *Endpoint) {
	_, answer, endless := f.Types()
	if answer == nil {
		f.Func.Addr().Interface().(*Download).bindClient(c, r)
		return
	}
	f.Func.Set(reflect.MakeFunc(f.Func.Type(), func(args []reflect.Value) []reflect.Value {
		ctx, q := args[0].Interface().(context.Context), any(None{})
		if len(args) > 1 {
			q = args[1].Interface()
		}
		if endless {
			return []reflect.Value{errorValue(c.readEvents(ctx, r, q, args[2]))}
		}
		result := reflect.New(answer)
		var err error
		if r.Pages {
			err = c.readList(ctx, r, q, "", result.Elem())
		} else {
			err = c.call(ctx, r, q, result.Interface())
		}
		return []reflect.Value{result.Elem(), errorValue(err)}
	}))
}

// maxEventSize is the largest error or event of a stream that is read, in bytes.
const maxEventSize = 16 << 20

// maxResponseSize, in bytes, allows for the longest list after JSON escaping, plus a message of the maximum size.
const maxResponseSize = 128 << 20

// call sends a request and decodes the response.
func (c *Client) call(ctx context.Context, r *Endpoint, q, result any) error {
	response, err := c.sendRequest(ctx, r, q)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	text, err := io.ReadAll(io.LimitReader(response.Body, maxResponseSize+1))
	if err != nil {
		return c.explainError(ctx, err)
	}
	if len(text) > maxResponseSize {
		return fmt.Errorf("the node's response is larger than %d MiB: request fewer items at a time", maxResponseSize>>20)
	}
	if err := json.Unmarshal(text, result); err != nil {
		return errBadResponse(err)
	}
	return nil
}

func errBadResponse(err error) error {
	return fmt.Errorf("cannot parse the node's response (%w): use the same version of mqcluster as the node", err)
}

// sendRequest sends a request, and returns the response if its status is 200.
func (c *Client) sendRequest(ctx context.Context, r *Endpoint, q any) (*http.Response, error) {
	path, body, err := r.Encode(q)
	if err != nil {
		return nil, fmt.Errorf("cannot encode the request for %s: %w", r.Path, err)
	}
	defer clear(body) // it may hold a password
	request, err := http.NewRequestWithContext(ctx, r.Method, c.base+TenantPath(c.Tenant, path), bytes.NewReader(body))
	if err != nil {
		return nil, fmt.Errorf("cannot create the request for %s: %w", r.Path, err)
	}
	if c.token != "" {
		request.Header.Set("Authorization", "Bearer "+c.token)
	}
	if r.HasWholeList() {
		request.Header.Set(HeaderWholeList, "true")
	}
	if body != nil {
		request.Header.Set("Content-Type", "application/json")
	}
	response, err := c.http.Do(request)
	if err != nil {
		return nil, c.explainError(ctx, err)
	}
	c.reportStale(r, response)
	if response.StatusCode == http.StatusOK {
		return response, nil
	}
	defer response.Body.Close()
	text, err := io.ReadAll(io.LimitReader(response.Body, maxEventSize))
	if err != nil {
		return nil, c.explainError(ctx, err)
	}
	if refused := decodeError(text); refused.Msg != "" {
		return nil, refused
	}
	return nil, fmt.Errorf("the process listening on %s is not an mqcluster node (%s): check --data-dir", c.socket, response.Status)
}

// decodeError decodes a node's error response. Its Msg is empty if the text is not one.
func decodeError(text []byte) *fault.Error {
	e := &fault.Error{}
	if json.Unmarshal(text, e) != nil {
		return &fault.Error{}
	}
	return e
}

// Encode returns the path, with its query, and the body that carry the request q.
func (r *Endpoint) Encode(q any) (_ string, body []byte, err error) {
	path, query := strings.Replace(r.Path, "...}", "}", 1), url.Values{}
	if paged, is := q.(pageRequest); is {
		q = paged.request
		addQuery(query, paged.page)
	}
	fill := func(part, text string) {
		if slices.Contains(namesInQuery, text) {
			query.Set(part, text)
			text = InQuery
		}
		path = strings.Replace(path, "{"+part+"}", url.PathEscape(text), 1)
	}
	if name, is := q.(string); is {
		if !r.Plain {
			fill(r.PathParam(), name)
			return withQuery(path, query), nil, nil
		}
		q = Named{name}
	}
	for f, v := range reflect.ValueOf(q).Fields() {
		if part := f.Tag.Get("path"); r.HasPathParam(part) {
			fill(part, v.String())
		}
	}
	if !r.Plain {
		addQuery(query, q)
	}
	if r.Method == http.MethodPost || r.Method == http.MethodPut {
		body, err = json.Marshal(q)
	}
	return withQuery(path, query), body, err
}

// addQuery adds the fields of the struct q that have a query tag and a value.
func addQuery(query url.Values, q any) {
	for f, v := range reflect.ValueOf(q).Fields() {
		if name := f.Tag.Get("query"); name != "" && !v.IsZero() {
			query.Set(name, fmt.Sprint(v))
		}
	}
}

func withQuery(path string, query url.Values) string {
	if len(query) == 0 {
		return path
	}
	return path + "?" + query.Encode()
}

// explainError turns a transport error into one that names the cause and the remedy.
func (c *Client) explainError(ctx context.Context, err error) error {
	switch {
	case errors.Is(err, context.Canceled):
		return fmt.Errorf("interrupted: %w", err)
	case ctx.Err() != nil || errors.Is(err, context.DeadlineExceeded):
		return fault.Errorf(fault.Unavailable, "the node did not respond in time: raise --timeout, or check its server log")
	case c.base == c.socket:
		return fmt.Errorf("cannot use the API at %s: check --api and --ca-file, and that the node is running: %w", c.base, err)
	case errors.Is(err, fs.ErrNotExist), errors.Is(err, syscall.ECONNREFUSED):
		return fmt.Errorf("%w %s", ErrNoNode, c.socket)
	case errors.Is(err, fs.ErrPermission):
		return fmt.Errorf("the admin socket %s belongs to another user: run this command as that user or as root", c.socket)
	}
	return fmt.Errorf("the node on %s closed the connection: check its server log: %w", c.socket, err)
}

// errorValue returns err as a reflect.Value of type error, even if it is nil.
func errorValue(err error) reflect.Value { return reflect.ValueOf(&err).Elem() }

// reportStale passes HeaderStale to OnStale, unless the response already explains the node's state.
func (c *Client) reportStale(r *Endpoint, response *http.Response) {
	explained := response.StatusCode == fault.Unavailable.Status() || r.Path == "/v1/status" || r.Path == "/v1/export"
	if reason := response.Header.Get(HeaderStale); reason != "" && !explained && c.OnStale != nil {
		c.OnStale(reason)
	}
}

// readEvents passes the events of a Watch to the function yield. It returns nil when ctx ends.
func (c *Client) readEvents(ctx context.Context, r *Endpoint, q any, yield reflect.Value) error {
	response, err := c.sendRequest(ctx, r, q)
	if err != nil {
		if ctx.Err() != nil {
			return nil
		}
		return err
	}
	defer response.Body.Close()
	lines, problem := bufio.NewScanner(response.Body), false
	for lines.Buffer(nil, maxEventSize); lines.Scan(); {
		text := lines.Bytes()
		if r.Event != "" {
			if event, is := bytes.CutPrefix(text, []byte("event: ")); is {
				problem = string(event) == "problem"
			}
			data, is := bytes.CutPrefix(text, []byte("data: "))
			if !is {
				continue
			}
			text = data
		}
		if problem {
			return decodeError(text)
		}
		e := reflect.New(yield.Type().In(0))
		if err := json.Unmarshal(text, e.Interface()); err != nil {
			return errBadResponse(err)
		}
		if err, failed := yield.Call([]reflect.Value{e.Elem()})[0].Interface().(error); failed {
			return err
		}
	}
	switch {
	case ctx.Err() != nil:
		return nil
	case lines.Err() != nil:
		return c.explainError(ctx, lines.Err())
	}
	return errors.New("the node closed the stream: check its server log")
}

// bindClient sets download to a function that calls r through c. It returns nil only for a complete stream.
func (download *Download) bindClient(c *Client, r *Endpoint) {
	*download = func(ctx context.Context, q BackupRequest, w io.Writer) error {
		response, err := c.sendRequest(ctx, r, q)
		if err != nil {
			return err
		}
		defer response.Body.Close()
		from := &errorTrackingReader{r: response.Body}
		if _, err := io.Copy(w, from); err != nil {
			if from.err != nil {
				return c.explainError(ctx, err)
			}
			return err // a write error, which the caller can explain
		}
		if text := response.Trailer.Get(TrailerError); text != "" {
			return decodeError([]byte(text))
		}
		return nil
	}
}

// errorTrackingReader records read errors, to distinguish them from the write errors of io.Copy.
type errorTrackingReader struct {
	r   io.Reader
	err error
}

func (s *errorTrackingReader) Read(p []byte) (int, error) {
	n, err := s.r.Read(p)
	if err != nil && !errors.Is(err, io.EOF) {
		s.err = err
	}
	return n, err
}
