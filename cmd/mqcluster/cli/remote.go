package cli

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net/url"
	"path/filepath"
	"strings"
	"sync/atomic"
	"time"

	"github.com/spf13/cobra"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/internal/backoff"
	"github.com/mqcluster/mqcluster/internal/fault"
	"github.com/mqcluster/mqcluster/internal/redact"
	mtls "github.com/mqcluster/mqcluster/tls"
)

// Remote connects a command to a node, through the admin socket or the HTTPS API, and prints results.
type Remote struct {
	*Configuration
	Output
	Timeout time.Duration
	// These are the flags for using a node's HTTPS API instead of the admin socket.
	apiURL, tokenFile, caFile string
	// stale is set once a node has marked a response as possibly out of date.
	stale atomic.Bool
}

// RemoteFlags adds the connection and output flags to cmd and its subcommands, and returns their Remote.
func (a *Console) RemoteFlags(cmd *cobra.Command) *Remote {
	r := &Remote{Configuration: a.ConfigFlags(cmd, func(key string) bool { return key == "data_dir" || key == "admin.socket" })}
	DurationVar(cmd.PersistentFlags(), &r.Timeout, "timeout", 30*time.Second, "how long to wait for the node")
	cmd.PersistentFlags().StringVar(&r.apiURL, "api", "", "URL of a node's HTTPS API to use instead of the admin socket, such as https://n1.example.org:9443")
	cmd.PersistentFlags().StringVar(&r.tokenFile, "token-file", "", "file containing the API token for --api")
	cmd.PersistentFlags().StringVar(&r.caFile, "ca-file", "", "PEM file of CA certificates used to verify --api (default: system CAs)")
	r.AddFlag(a, cmd)
	a.addZoneFlag(cmd)
	return r
}

// RemoteGroup returns a command group whose subcommands share one Remote.
func (a *Console) RemoteGroup(use, short, long, example string, subs ...func(*Remote) *cobra.Command) *cobra.Command {
	cmd := Group(use, short, long, example)
	r := a.RemoteFlags(cmd)
	for _, newCommand := range subs {
		Add(cmd, newCommand(r))
	}
	return cmd
}

func (r *Remote) httpsClient() (*api.Client, error) {
	u, err := url.Parse(r.apiURL)
	if err != nil || u.Scheme != "https" || u.Host == "" || strings.Trim(u.Path, "/") != "" || u.User != nil || u.RawQuery != "" {
		return nil, Usagef("invalid --api %q: expected https://host:port", r.apiURL)
	}
	if r.tokenFile == "" {
		return nil, Usagef("--api requires --token-file: create an API token with mqcluster api-token create")
	}
	p := PasswordFlags{File: r.tokenFile}
	token, err := p.Read(r.Console)
	if err != nil {
		return nil, err
	}
	settings := &tls.Config{MinVersion: tls.VersionTLS12}
	if r.caFile != "" {
		if settings.RootCAs, err = mtls.ReadPool(r.caFile); err != nil {
			return nil, fmt.Errorf("cannot load the CA file: %w", err)
		}
	}
	return api.NewRemoteClient("https://"+u.Host, strings.TrimSpace(string(token)), settings), nil
}

// SetDefaultTimeout sets r.Timeout for a command that takes long, unless --timeout was given.
func (r *Remote) SetDefaultTimeout(cmd *cobra.Command, timeout time.Duration) {
	if !cmd.Flags().Changed("timeout") {
		r.Timeout = timeout
	}
}

// RunE adapts work to cobra's RunE. It runs work inside Call, and passes it the command's arguments.
func (r *Remote) RunE(work func(context.Context, *api.Client, []string) error) func(*cobra.Command, []string) error {
	return func(cmd *cobra.Command, args []string) error {
		return r.Call(cmd, func(ctx context.Context, c *api.Client) error { return work(ctx, c, args) })
	}
}

// Call runs work with an API client for the node, and a context that ends after r.Timeout.
func (r *Remote) Call(cmd *cobra.Command, work func(context.Context, *api.Client) error) error {
	c, dir, err := r.newClient()
	if err != nil {
		return err
	}
	if c.Tenant, err = tenantOf(cmd); err != nil {
		return err
	}
	c.OnStale = r.warnStale
	ctx, cancel := context.WithTimeout(cmd.Context(), r.Timeout)
	defer cancel()
	if err = work(ctx, c); errors.Is(err, api.ErrNoNode) && dir != "" {
		if r.hasOnlyDevNode() {
			return fmt.Errorf("no node is running with data directory %s: for the node of mqcluster dev, add --data-dir %s", dir, DevDataDir)
		}
		return fmt.Errorf("no node is running with data directory %s: start it with mqcluster run --data-dir %s", dir, dir)
	}
	return err
}

// Fetch is Remote.Call for work that has a result.
func Fetch[A any](cmd *cobra.Command, r *Remote, work func(context.Context, *api.Client) (A, error)) (result A, err error) {
	err = r.Call(cmd, func(ctx context.Context, c *api.Client) (err error) {
		result, err = work(ctx, c)
		return err
	})
	return result, err
}

// rateLimitDelay is the pause before a retry, after the API's rate limit has refused a request.
const rateLimitDelay = 250 * time.Millisecond

// CallPaced makes one of the many requests of a command. It waits for the API's rate limit, and allows r.Timeout for
// this request alone.
func CallPaced[Q, A any](ctx context.Context, r *Remote, do api.Do[Q, A], request Q) (A, error) {
	ctx, cancel := context.WithTimeout(ctx, r.Timeout)
	defer cancel()
	for {
		response, err := do(ctx, request)
		if err == nil || fault.KindOf(err) != fault.TooMany || !backoff.Sleep(ctx, rateLimitDelay) {
			return response, err
		}
	}
}

// FetchPages calls fetch for one page after another, until it has limit items or all of them. The first cursor is
// empty. The list is never nil, and more reports whether the node has a further page.
func FetchPages[T any](limit int, fetch func(cursor string, size int) (api.Page[T], error)) (all []T, more bool, err error) {
	all = []T{}
	for cursor := ""; ; {
		page, err := fetch(cursor, min(limit-len(all), api.MaxPageSize))
		if err != nil {
			return all, false, err
		}
		if all, cursor = append(all, page.Items...), page.Next; cursor == "" || len(all) >= limit {
			return all, cursor != "", nil
		}
	}
}

// Stale reports whether a node has marked a response as possibly out of date.
func (r *Remote) Stale() bool { return r.stale.Load() }

// warnStale warns that a response may be out of date, once however many requests the command makes.
func (r *Remote) warnStale(reason string) {
	if !r.stale.Swap(true) {
		fmt.Fprintln(r.Err, "warning: this answer may be out of date:", Printable(reason))
	}
}

// newClient returns an API client and the local node's data directory, which is empty with --api.
func (r *Remote) newClient() (c *api.Client, dir string, err error) {
	if r.apiURL != "" {
		c, err = r.httpsClient()
		return c, "", err
	}
	// If the socket is given explicitly, the configuration file need not be readable.
	socket, dir := r.lookup("admin.socket"), r.lookup("data_dir")
	if socket == "" {
		config, err := r.Load()
		if err != nil {
			return nil, "", err
		}
		socket, dir = config.Admin.Socket, config.DataDir
	}
	return api.NewClient(socket), cmp.Or(dir, filepath.Dir(socket)), nil
}

// ShowChange prints the outcome of an API call that changes something: done on success, or notFound, if that
// is given and the target does not exist. It returns any other err, or else the result of CheckApplied.
func (r *Remote) ShowChange(change api.Change, err error, done string, notFound ...string) error {
	if errors.Is(err, fault.ErrNotFound) && r.stale.Load() {
		return err // A stale read before the change does not prove that the target is missing.
	}
	// A removal that committed nothing has found no target.
	if len(notFound) > 0 && (errors.Is(err, fault.ErrNotFound) || err == nil && change.Index == 0) {
		done, err, change.NotFound = notFound[0], nil, true
	}
	if err != nil {
		return err
	}
	if change.NotApplied == nil {
		change.NotApplied = []string{}
	}
	return r.ShowChangeAs(change, change, nil, done)
}

// ShowChangeAs returns err if it is not nil. Otherwise it prints done, or v for -o json, and the change's
// warnings, and returns the result of CheckApplied.
func (r *Remote) ShowChangeAs(v any, change api.Change, err error, done string) error {
	if err := r.Show(v, err, func() { fmt.Fprintln(r.Out, Printable(redact.Text(done))) }); err != nil {
		return err
	}
	r.PrintWarnings(change.Warned)
	return CheckApplied(change)
}

// PrintWarnings prints the warnings of a response to standard error.
func (r *Remote) PrintWarnings(w api.Warned) {
	for _, warning := range w.Warnings {
		r.Warn(redact.Text(warning))
	}
}

// CheckApplied returns an error if some node has not yet applied a committed change. An operator who disables
// a user must learn that it is not yet disabled everywhere.
func CheckApplied(change api.Change) error {
	if len(change.NotApplied) == 0 {
		return nil
	}
	return fmt.Errorf("the change is committed (index %d) but not yet applied on %s: each node will either apply it before it continues serving or lose its lease; check mqcluster status",
		change.Index, strings.Join(change.NotApplied, ", "))
}
