//go:build linux

package interop

import (
	"fmt"
	"os/exec"
	"strings"
	"testing"

	"github.com/mqcluster/mqcluster/test/support/rawmqtt"
)

// request has mosquitto_rr ask, as its manual shows it, and be answered at another node.
func request(t *testing.T, b *broker) error {
	server, err := rawmqtt.Dial(t.Context(), b.nodes[len(b.nodes)-1].tcp, nil, 5)
	if err != nil {
		return err
	}
	defer server.Close()
	server.AutoAck = true
	if _, err := server.Connect(rawmqtt.Connect{ClientID: "server", CleanStart: true}); err != nil {
		return err
	}
	if _, err := server.Subscribe(1, rawmqtt.Sub("request/topic", 1)); err != nil {
		return err
	}
	answered := make(chan error, 1)
	go func() {
		asked, err := server.Await(rawmqtt.PUBLISH, 0)
		if err == nil {
			to, _ := rawmqtt.Find(asked.Properties, rawmqtt.ResponseTopic)
			err = server.Publish(rawmqtt.Publish{Topic: to.Text, QoS: 1, ID: 1, Payload: append([]byte("answer to "), asked.Payload...)})
		}
		answered <- err
	}()
	host, port, _ := strings.Cut(b.nodes[0].tcp, ":")
	out, err := exec.CommandContext(t.Context(), "mosquitto_rr", "-V", "5", "-h", host, "-p", port, "-q", "1", "-W", "20",
		"-t", "request/topic", "-e", "response/topic", "-m", "question").CombinedOutput()
	if text := strings.TrimSpace(string(out)); err != nil || text != "answer to question" {
		return fmt.Errorf("mosquitto_rr: %w: %q; its server: %w", err, text, <-answered)
	}
	return nil
}
