package floating

import (
	"context"
	"net/netip"
	"testing"
	"testing/fstest"
	"time"

	"github.com/mqcluster/mqcluster/internal/haproxy"
	"github.com/mqcluster/mqcluster/test/support/require"
)

func TestRead(t *testing.T) {
	const mesh, address = "10.0.0.1:7946", "10.0.0.10:8883"
	config, err := haproxy.Config{
		Floating: "a", MeshAddress: mesh, Peers: []haproxy.Server{{Name: "b"}}, Sections: []haproxy.Section{{Bind: address}},
	}.Render()
	require.NoError(t, err)
	for name, c := range map[string]struct {
		keepalived, haproxy, install string
		old, proxyDown               bool
		want                         Report
	}{
		"holder":              {keepalived: "MASTER 900.00 7", haproxy: "START 5.00 3", want: Report{State: Master, Holds: true, ServingFor: 100 * time.Second}},
		"HAProxy restarted":   {keepalived: "MASTER 900.00 7", haproxy: "START 999.50 9", want: Report{State: Master, Holds: true, ServingFor: time.Second / 2}},
		"HAProxy down":        {keepalived: "MASTER 900.00 7", proxyDown: true, want: Report{State: Master, Holds: true}},
		"address left behind": {keepalived: "STOP 900.00 7", want: Report{State: Stopped, Holds: true}},
		"address just lost":   {keepalived: "MASTER 900.00 7", want: Report{State: Master}},
		"holder of 0.5.0":     {old: true, want: Report{Holds: true, ServingFor: 1000 * time.Second}},
		"installing":          {install: "START 990.00 7", want: Report{State: Stopped, Installing: true}},
		"installed":           {install: "END 990.00 7", keepalived: "BACKUP 989.00 6", want: Report{State: Backup}},
		"installation killed": {install: "START 10.00 7", want: Report{State: Stopped}},
	} {
		files := fstest.MapFS{}
		for path, text := range map[string]string{
			HAProxyFile: config, RecordScript: "#!", "/proc/uptime": "1000.00 1.00\n",
			RunDir + "/keepalived": c.keepalived, RunDir + "/haproxy": c.haproxy, RunDir + "/install": c.install,
		} {
			if text != "" && (path != RecordScript || !c.old) {
				files[path[1:]] = &fstest.MapFile{Data: []byte(text)}
			}
		}
		h := Host{
			Files:        files,
			Holds:        func(context.Context, netip.AddrPort) bool { return c.want.Holds },
			ProxyAnswers: func(context.Context) bool { return !c.proxyDown },
		}
		c.want.Address = netip.MustParseAddrPort(address)
		if got := h.Read(t.Context(), mesh); got != c.want {
			t.Errorf("%s: want %+v, got %+v", name, c.want, got)
		}
		if got := h.Read(t.Context(), "10.0.0.1:794"); got != (Report{}) {
			t.Errorf("%s: another node on the host reports %+v", name, got)
		}
	}
}
