package app

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/mqcluster/mqcluster/cmd/mqcluster/cli"
	"github.com/mqcluster/mqcluster/internal/sockets"
)

func (a *App) healthCommand() *cobra.Command {
	var (
		live, strict bool
		timeout      time.Duration
	)
	cmd := &cobra.Command{
		Use:   "health",
		Short: "Check whether the local node is ready",
		Long: `Queries /readyz on the local node's health.listen address. The exit code is 0 if the node
is ready for clients, and 1 otherwise, in which case the reason is printed. With --live,
it queries /livez, which succeeds while the process responds.

With --strict, a ready node also fails the check if /readyz reports a problem in its
notes, such as a closed listener or an apply.file that the leader cannot apply.

Use it for health checks in containers that have no shell or HTTP client.`,
		Example: "  mqcluster health\n  mqcluster health --live --timeout 2s",
	}
	s := a.ConfigFlags(cmd, func(key string) bool { return key == "data_dir" || key == "health.listen" })
	cmd.Flags().BoolVar(&live, "live", false, "check liveness instead of readiness")
	cmd.Flags().BoolVar(&strict, "strict", false, "also fail if a ready node reports a problem")
	cli.DurationVar(cmd.Flags(), &timeout, "timeout", 5*time.Second, "how long to wait for the node")
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		config, err := s.Load()
		if err != nil {
			return err
		}
		path, state := "/readyz", "ready"
		if live {
			path, state = "/livez", "live"
		}
		ctx, cancel := context.WithTimeout(cmd.Context(), timeout)
		defer cancel()
		notes, err := getHealth(ctx, config.Health.Listen, path)
		if err != nil {
			return fmt.Errorf("not %s: %w", state, err)
		}
		if strict && len(notes) > 0 {
			return fmt.Errorf("%s, but %s", state, strings.Join(notes, "; "))
		}
		fmt.Fprintln(a.Out, state)
		return nil
	}
	return cmd
}

// getHealth requests path from the health listener. It returns the response's notes for status 200, and
// otherwise an error with the reasons.
func getHealth(ctx context.Context, listen, path string) (notes []string, err error) {
	host, port, err := net.SplitHostPort(listen)
	if err != nil {
		return nil, errors.New("the health listener is disabled: set health.listen")
	}
	if host == "" || net.ParseIP(host).IsUnspecified() {
		host = "127.0.0.1"
	}
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+net.JoinHostPort(host, port)+path, nil)
	if err != nil {
		return nil, err
	}
	resp, err := (&http.Transport{DisableKeepAlives: true, DialContext: sockets.Dial}).RoundTrip(req) // This avoids proxies and redirects.
	if err != nil {
		return nil, fmt.Errorf("the node is not responding at %s: %w", req.URL.Host, err)
	}
	defer resp.Body.Close()
	var body struct {
		Reasons []string `json:"reasons"`
		Notes   []string `json:"notes"`
		Error   string   `json:"error"`
	}
	_ = json.NewDecoder(io.LimitReader(resp.Body, cli.MaxText)).Decode(&body) // On failure, the status is the reason.
	if resp.StatusCode == http.StatusOK {
		return body.Notes, nil
	}
	return nil, errors.New(cmp.Or(strings.Join(body.Reasons, "; "), body.Error, resp.Status))
}
