//go:build linux

package e2e

import (
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"time"

	"github.com/mqcluster/mqcluster/test/harness"
	"github.com/mqcluster/mqcluster/test/support/rawmqtt"
)

// Ways to take too much of the API and of the health port.

// asks sends one request after the other on n connections and reads the answers.
func (p *greedyPeer) asks(ctx context.Context, n int, url string, paths ...string) {
	client := &http.Client{Transport: &http.Transport{
		MaxIdleConnsPerHost: n,
		DialContext:         func(ctx context.Context, _, address string) (net.Conn, error) { return p.dial(ctx, address) },
		DialTLSContext:      func(ctx context.Context, _, address string) (net.Conn, error) { return p.dialTLS(ctx, address) },
	}}
	p.again(ctx, n, func(i, round int) error {
		r, err := http.NewRequestWithContext(ctx, http.MethodGet, url+paths[(i+round)%len(paths)], nil)
		if err != nil {
			return err
		}
		r.Header.Set("Authorization", "Bearer "+p.Token)
		answer, err := client.Do(r)
		if err != nil {
			return err
		}
		defer answer.Body.Close()
		_, err = io.Copy(io.Discard, answer.Body)
		p.did(fmt.Sprint("answers ", answer.StatusCode))
		return err
	})
}

func listsFast(ctx context.Context, p *greedyPeer) error {
	p.asks(ctx, 32, "https://"+p.API, "/v1/audit?limit=1000", "/v1/bans", "/v1/cert/list", "/v1/clients", "/v1/users", "/v1/topics", "/v1/checkup")
	return nil
}

// listingsNotRead asks for the longest listing of retained messages on many connections.
func listingsNotRead(ctx context.Context, p *greedyPeer) error {
	raw, err := p.connect(ctx, harness.Clean("greedy-retains"))
	if err != nil {
		return err
	}
	p.publishAll(ctx, raw, 100, func(i int) rawmqtt.Publish {
		return rawmqtt.Publish{Topic: fmt.Sprint("greedy/listed/", i), QoS: 1, Retain: true, Payload: harness.MegabytePayload[:100_000]}
	})
	p.each(ctx, 32, func(int) {
		if conn, err := p.dialTLS(ctx, p.API); err == nil {
			_, _ = conn.Write(p.request("GET", "/v1/retained?limit=1000&filter=greedy/listed/%23", ""))
		}
	})
	return nil
}

// wrongTokens asks with a token that nobody has.
func wrongTokens(ctx context.Context, p *greedyPeer) error {
	p.Token = p.Token[:len(p.Token)/2] + "wrong"
	p.asks(ctx, 32, "https://"+p.API, "/v1/status")
	return nil
}

func metricsFast(ctx context.Context, p *greedyPeer) error {
	p.asks(ctx, 32, "http://"+p.Health, "/metrics", "/readyz")
	return nil
}

// streamsNotRead opens streams, has much happen that they show, and reads nothing.
func streamsNotRead(ctx context.Context, p *greedyPeer) error {
	paths := []string{"/v1/watch/messages?filter=greedy/%23", "/v1/watch/clients", "/v1/watch/overview"}
	p.each(ctx, 200, func(i int) {
		if conn, err := p.dialTLS(ctx, p.API); err == nil {
			_, _ = conn.Write(p.request("GET", paths[i%len(paths)], ""))
			_ = conn.SetReadDeadline(time.Now().Add(time.Second))
			status := make([]byte, 12)
			if n, _ := io.ReadFull(conn, status); n > 0 {
				p.did("answers " + string(status[:n]))
			}
		}
	})
	p.again(ctx, 10, func(i, round int) error {
		raw, err := p.connect(ctx, harness.Clean(fmt.Sprintf("greedy-%d-%d", i, round)))
		if err != nil {
			return err
		}
		for range 100 {
			_ = raw.Publish(rawmqtt.Publish{Topic: "greedy/watched", Payload: harness.MegabytePayload[:5000]})
		}
		return raw.Disconnect(0)
	})
	return nil
}
