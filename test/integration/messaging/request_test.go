//go:build linux

package messaging

import (
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/test/harness"
	"github.com/mqcluster/mqcluster/test/support/inprocess"
	"github.com/mqcluster/mqcluster/test/support/rawmqtt"
)

func TestRequests(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		c, web := harness.EmptyCluster(t, harness.Options{}), map[*harness.Node]string{}
		c.Launch(3, func(n *harness.Node) []string {
			web[n] = harness.FreeAddress(t)
			return n.Settings([]string{"--api.listen", web[n]})
		})
		c.Prepare()
		n := c.Nodes[0]
		client := api.NewRemoteClient("https://"+web[n], n.NewAPIToken("erp", "operator"), c.ClientTLS)
		device := c.Nodes[1].Connect(harness.Persistent("gate", 3600))
		device.Sub(rawmqtt.Sub("gate/cmd", 1))

		// The payloads are equal, so only the content type shows the device which request it has. Every tenth gets no reply.
		var wg sync.WaitGroup
		defer wg.Wait()
		for i := range 100 {
			wg.Go(func() {
				name := fmt.Sprintf("%02d", i)
				m := api.Message{Topic: "gate/cmd", Text: "open", QoS: 1, Properties: &api.MessageProperties{ContentType: name}}
				got, err := client.Request(inprocess.Context(t), api.DeviceRequest{Message: m, ReplyTopic: "gate/reply", Wait: 6000})
				switch {
				case err != nil, got.Report.Connected != 1, len(got.Report.Unreachable) > 0,
					i%10 == 0 && (got.Outcome != api.RequestTimeout || got.Reply != nil),
					i%10 != 0 && (got.Outcome != api.RequestReplied || got.Reply.Text != name):
					t.Errorf("request %d: %+v with the reply %+v: %v", i, got, got.Reply, err)
				}
			})
		}
		for _, p := range slices.Backward(device.Messages(100, harness.Patience)) {
			name, _ := rawmqtt.Find(p.Properties, rawmqtt.ContentType)
			topic, _ := rawmqtt.Find(p.Properties, rawmqtt.ResponseTopic)
			correlation, _ := rawmqtt.Find(p.Properties, rawmqtt.CorrelationData)
			if name.Text[1] != '0' {
				c.Must(device.Publish(rawmqtt.Publish{Topic: topic.Text, Payload: []byte(name.Text), Properties: []rawmqtt.Property{correlation}}))
			}
		}
		wg.Wait()
		harness.Says(t, n.AuditOf("token erp"), "request|gate/cmd|QoS 1, 4 bytes, reply on gate/reply")

		wg.Go(func() {
			out, err := n.TryCLI("", "request", "gate/cmd", `{"id":7}`, "--reply-topic", "gate/reply", "--match", "json:id")
			if err != nil || out != `{"id":7,"ok":true}`+"\n" {
				t.Errorf("the command printed %q: %v", out, err)
			}
		})
		device.Messages(1, harness.Patience)
		device.Pub("gate/reply", 1, false, `{"id":6}`)
		device.Pub("gate/reply", 1, false, `{"id":7,"ok":true}`)
		wg.Wait()

		unanswered := func(topic string) string {
			_, err := n.TryCLI("", "request", topic, "open", "--reply-topic", "gate/reply", "--wait", "1100ms")
			return fmt.Sprint(err)
		}
		harness.Says(t, unanswered("door/cmd"), "nobody subscribes")
		harness.Says(t, unanswered("gate/cmd"), "it was passed to gate") // It stays in flight, because the device does not read.
		c.Must(device.Close())
		harness.Await(t, harness.Patience, func() bool {
			s, err := client.ShowSession(inprocess.Context(t), "gate")
			return err == nil && s.Node == ""
		}, func() string { return "the device is still connected" })
		harness.Says(t, unanswered("gate/cmd"), "it was queued for gate")
		if device = c.Nodes[2].Connect(harness.Persistent("gate", 3600)); !device.Present {
			t.Fatal("the session is gone")
		}
		device.Quiet(time.Second)
	})
}
