package localcluster

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"strconv"
	"strings"
	"time"

	"github.com/mqcluster/mqcluster/internal/sockets"
)

// probeClient keeps no idle connections open.
var probeClient = &http.Client{Timeout: time.Second, Transport: &http.Transport{DisableKeepAlives: true, DialContext: sockets.Dial}}

// get returns the body of the node's response to a GET request. It fails unless that is a 200.
func (n *Node) get(ctx context.Context, client *http.Client, url string) (string, error) {
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		return "", err
	}
	response, err := client.Do(request)
	if err != nil {
		return "", err
	}
	defer response.Body.Close()
	text, err := io.ReadAll(response.Body)
	if err == nil && response.StatusCode != http.StatusOK {
		err = fmt.Errorf("%s of node %s answers %s", request.URL.Path, n.Name, response.Status)
	}
	return string(text), err
}

// Ready reports whether the node's /readyz succeeds, that is, whether it accepts clients.
func (n *Node) Ready(ctx context.Context) bool {
	_, err := n.get(ctx, probeClient, "http://"+n.Health+"/readyz")
	return err == nil
}

// Metrics scrapes the node's /metrics and returns the values as ParseMetrics does.
func (n *Node) Metrics(ctx context.Context) (map[string]float64, error) {
	text, err := n.get(ctx, probeClient, "http://"+n.Health+"/metrics")
	if err != nil {
		return nil, err
	}
	return ParseMetrics(text), nil
}

// ParseMetrics parses the Prometheus text format. The result has each series under name{labels}, and the sum
// of all series of a metric under its bare name.
func ParseMetrics(text string) map[string]float64 {
	out := map[string]float64{}
	for line := range strings.Lines(text) {
		line = strings.TrimSpace(line)
		at := strings.LastIndexByte(line, ' ')
		if at < 0 || line[0] == '#' {
			continue
		}
		v, err := strconv.ParseFloat(line[at+1:], 64)
		if err != nil {
			continue
		}
		name, _, labels := strings.Cut(line[:at], "{")
		out[name] += v
		if labels {
			out[line[:at]] = v
		}
	}
	return out
}
