package migrate

import (
	"strings"
	"testing"

	"github.com/mqcluster/mqcluster/connector/spec"
	"github.com/mqcluster/mqcluster/migrate/mosquitto"
)

func TestBridgeOptions(t *testing.T) {
	for want, b := range map[string]mosquitto.Bridge{
		"address: tls://h:443 version: 3.1.1 try_private: false alpn: x-amzn-mqtt-ca retain: false topics:": {TLS: true, Version311: true, NoTryPrivate: true, ALPN: "x-amzn-mqtt-ca", NoRetain: true},
		"address: tcp://h:443 topics:": {ALPN: "unused"},
	} {
		b.Name, b.Addresses, b.Topics = "cloud", []string{"h:443"}, []string{"a/# out 1"}
		s, err := bridgeSpec(&b)
		if err != nil {
			t.Fatal(err)
		}
		text, _ := s.EncodeYAML()
		if _, err := spec.Parse(text); err != nil || !strings.Contains(strings.Join(strings.Fields(string(text)), " "), want) {
			t.Errorf("%s: %v, want %s", text, err, want)
		}
	}
}
