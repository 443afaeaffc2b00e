//go:build linux

package harness

import (
	"slices"
	"testing"

	"github.com/xdg-go/scram"

	"github.com/mqcluster/mqcluster/test/support/rawmqtt"
	"github.com/mqcluster/mqcluster/test/support/setup"
)

// AuthPacket is an AUTH packet of SCRAM-SHA-256.
func AuthPacket(reason byte, data string) []byte {
	body := rawmqtt.AppendProperties([]byte{reason}, []rawmqtt.Property{
		rawmqtt.Text(rawmqtt.AuthMethod, "SCRAM-SHA-256"), rawmqtt.Text(rawmqtt.AuthData, data),
	})
	return rawmqtt.Frame(rawmqtt.AUTH<<4, body)
}

// ScramLogin is scramExchange on a new connection.
func (n *Node) ScramLogin(t *testing.T, id, name, secret string) (raw *rawmqtt.Client, last *rawmqtt.Packet, first, final string, believes bool) {
	t.Helper()
	raw, o := n.DialForScram(t, id)
	last, first, final, believes = scramExchange(t, raw, o, name, secret)
	return raw, last, first, final, believes
}

func (n *Node) DialForScram(t *testing.T, id string) (*rawmqtt.Client, rawmqtt.Connect) {
	t.Helper()
	raw, err := n.Dial(5)
	setup.Must(t, err)
	t.Cleanup(func() { raw.Close() })
	o := Clean(id)
	o.KeepAlive = 0 // so that nothing but the test ends the connection
	return raw, o
}

func ScramConnect(t *testing.T, raw *rawmqtt.Client, o rawmqtt.Connect, first string) *rawmqtt.Packet {
	t.Helper()
	o.Properties = append(slices.Clip(o.Properties), rawmqtt.Text(rawmqtt.AuthMethod, "SCRAM-SHA-256"), rawmqtt.Text(rawmqtt.AuthData, first))
	setup.Must(t, raw.Send(o.Packet()))
	p, err := raw.Read(Patience)
	setup.Must(t, err)
	return p
}

// scramExchange runs a whole exchange and returns the last answer, the client's
// messages, and whether it believes the server.
func scramExchange(t *testing.T, raw *rawmqtt.Client, o rawmqtt.Connect, name, secret string) (last *rawmqtt.Packet, first, final string, believes bool) {
	t.Helper()
	client, err := scram.SHA256.NewClient(name, secret, "")
	setup.Must(t, err)
	conv := client.NewConversation()
	first, _ = conv.Step("")
	if last = ScramConnect(t, raw, o, first); last.Type != rawmqtt.AUTH {
		return last, first, "", false
	}
	challenge, _ := last.Text(rawmqtt.AuthData)
	final, err = conv.Step(challenge)
	setup.Must(t, err)
	setup.Must(t, raw.Send(AuthPacket(0x18, final)))
	last, err = raw.Read(Patience)
	setup.Must(t, err)
	proof, _ := last.Text(rawmqtt.AuthData)
	_, err = conv.Step(proof)
	return last, first, final, err == nil && conv.Valid()
}
