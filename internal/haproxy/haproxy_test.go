package haproxy

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/mqcluster/mqcluster/test/support/require"
)

const generated = "\n\nmake gen writes this file from internal/haproxy/haproxy.cfg.tmpl."

func mqtt(bind string, servers ...Server) []Section {
	return []Section{{Name: "mqtt", Bind: bind, Servers: servers}}
}

var example = Config{
	Comment: `HAProxy on a machine of its own, in front of three nodes. Replace mqtt.example.org and
10.0.0.1 to 10.0.0.3. README.md explains what any other load balancer must do.

The nodes have this listener, with the load balancer's own addresses in proxy_from:

  listeners:
    - kind: tls
      address: 0.0.0.0:8883
      proxy_from: [10.0.0.10/32]
  health:
    listen: 0.0.0.0:9883
  server_names: [mqtt.example.org]` + generated,
	Service: true, MaxConn: 100_000,
	Sections: mqtt("mqtt.example.org:8883", Server{"a", "10.0.0.1:8883", "9883"}, Server{"b", "10.0.0.2:8883", "9883"}, Server{"c", "10.0.0.3:8883", "9883"}),
}

// TestFilesInDeploy compares the files with the template. With UPDATE=1 it writes them, as make gen does.
func TestFilesInDeploy(t *testing.T) {
	var slots []Server
	for i := 1; i <= 5; i++ {
		slots = append(slots, Server{fmt.Sprint("n", i), fmt.Sprintf("127.0.0.1:${nodes.n%d.client}", i), fmt.Sprintf("${nodes.n%d.health}", i)})
	}
	for path, config := range map[string]Config{
		"haproxy/haproxy.cfg": example,
		"container/haproxy.cfg": {
			Comment: "The load balancer of compose.yaml." + generated, Resolver: "127.0.0.11:53",
			Sections: mqtt(":8883", Server{"a", "a:8883", "9883"}, Server{"b", "b:8883", "9883"}, Server{"c", "c:8883", "9883"}),
		},
		"terraform/modules/local/haproxy.cfg.tftpl": {
			Comment: "The load balancer of the local Terraform module." + generated, Sections: mqtt("127.0.0.1:${port}", slots...),
		},
	} {
		want, err := config.Render()
		require.NoError(t, err)
		path = filepath.Join("../../deploy", path)
		if os.Getenv("UPDATE") != "" {
			require.NoError(t, os.WriteFile(path, []byte(want), 0o644))
		}
		got, err := os.ReadFile(path)
		require.NoError(t, err)
		if diff := cmp.Diff(want, string(got)); diff != "" {
			t.Errorf("%s is out of date; run make gen:\n%s", path, diff)
		}
	}
}

func TestHAProxyAcceptsEveryForm(t *testing.T) {
	program, err := exec.LookPath("haproxy")
	if err != nil {
		t.Skip(err)
	}
	sections := mqtt("127.0.0.1:8883", example.Sections[0].Servers...)
	for name, config := range map[string]Config{
		"service":   {Service: true, MaxConn: 100_000, Sections: sections},
		"container": {Resolver: "127.0.0.11:53", Threads: 1, Rate: 5, Sections: sections},
		"floating":  {Floating: "a", MeshAddress: "127.0.0.1:7883", Source: "127.0.0.1", Peers: []Server{{Name: "b", Address: "127.0.0.2:9883"}}, Sections: sections},
		"legacy":    {Service: true, Legacy: true, Sections: sections},
	} {
		text, err := config.Render()
		require.NoError(t, err)
		path := filepath.Join(t.TempDir(), "haproxy.cfg")
		require.NoError(t, os.WriteFile(path, []byte(text), 0o600))
		if out, err := exec.CommandContext(t.Context(), program, "-c", "-f", path).CombinedOutput(); err != nil || strings.Contains(string(out), "WARNING") {
			t.Errorf("%s: %v: %s", name, err, out)
		}
		if config.Legacy && (strings.Contains(text, "srvtcpka-") || strings.Contains(text, "stdout")) {
			t.Errorf("HAProxy 1.8 would refuse this:\n%s", text)
		}
	}
}
