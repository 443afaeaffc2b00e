package lockout

import (
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/config"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/test/support/require"
)

// changeOf takes the listeners of node a in their one-line form, separated by spaces.
func changeOf(t *testing.T, current, next string) *Change {
	parse := func(text string) *config.Config {
		c := &config.Config{}
		c.Node.ID = "a"
		for line := range strings.FieldsSeq(text) {
			l, err := config.ParseListener(line + ",name=" + strings.ReplaceAll(line, ",", "-"))
			require.NoError(t, err)
			c.Listeners = append(c.Listeners, l)
		}
		return c
	}
	return ReadChange(parse(current), parse(next), &x509.Certificate{}, []*x509.Certificate{{}})
}

func ip(text string) []byte { return netip.MustParseAddr(text).AsSlice() }

func TestCheck(t *testing.T) {
	const (
		own    = "tls,address=10.0.0.1:8883"
		second = " tls,address=10.9.0.1:8883"
		loop   = "tls,address=127.0.0.1:8883"
		plain  = " tcp,address=10.0.0.1:1883,allow_anonymous"
	)
	group := func(node, local string, p *logpb.Profile) api.DeviceGroup {
		p.Kind, p.Port, p.Local = "tls", 8883, ip(local)
		encoded, err := proto.Marshal(p)
		require.NoError(t, err)
		return api.DeviceGroup{Node: node, Profile: encoded}
	}
	onB := group("b", "10.0.0.2", &logpb.Profile{ServerName: "10.0.0.2", Cipher: uint32(tls.TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256)})
	proxied := func(to string) api.DeviceGroup {
		return group("a", "10.0.0.1", &logpb.Profile{Proxy: ip("10.0.0.3"), Destination: ip(to)})
	}
	for name, c := range map[string]struct {
		group               api.DeviceGroup
		current, next, want string
	}{
		"reordered and renamed":                       {onB, own + plain, plain + " " + own + ",connect_rate=5", ""},
		"another node's device loses its port":        {onB, own + plain, plain, "listener"},
		"moved to the loopback":                       {onB, own, loop, "listener"},
		"moved back":                                  {onB, loop, own, ""},
		"the other network changes":                   {onB, second + " " + own, second + ",require_client_cert " + own, ""},
		"its own network changes":                     {onB, second + " " + own, second + " " + own + ",require_client_cert", "client_certificate"},
		"a cipher is removed":                         {onB, own, own + ",ciphers=TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384", "tls"},
		"the user name becomes the ID":                {onB, own, own + ",username_as_client_id", "login"},
		"a former holder of the address is removed":   {proxied("10.0.0.10"), own + ",proxy_from=10.0.0.0/30", own + ",proxy_from=10.0.0.0/31", ""},
		"another balancer is removed":                 {proxied("10.0.0.20"), own + ",proxy_from=10.0.0.0/30", own + ",proxy_from=10.0.0.0/31", "proxy"},
		"unrecorded, and may use what goes":           {api.DeviceGroup{}, own + plain, own, "listener"},
		"unrecorded, and cannot use what goes":        {api.DeviceGroup{HasCertificate: true}, own + ",identity=cn" + plain, own + ",identity=cn", ""},
		"imported without its user name":              {api.DeviceGroup{Anonymous: true}, own + ",identity=cn", own, "login"},
		"imported, and the floating address is added": {api.DeviceGroup{}, own, own + ",proxy_from=10.0.0.0/30", ""},
		"unrecorded and anonymous":                    {api.DeviceGroup{Anonymous: true}, own + plain, own, "listener"},
		"unrecorded, from the wildcard":               {api.DeviceGroup{}, "tls,address=:8883", own, ""},
		"unrecorded, without proxy_from":              {api.DeviceGroup{}, own + ",proxy_from=10.0.0.3/32", own, "proxy"},
		"unrecorded, without identity":                {api.DeviceGroup{HasCertificate: true}, own + ",identity=cn", own, "login"},
	} {
		c.group.DeviceCount = CountOne("meter", false)
		for next, want := range map[string]string{c.next: c.want, c.current: ""} {
			change := changeOf(t, c.current, next)
			change.FloatingAddress = netip.MustParseAddr("10.0.0.10")
			report, got := change.Check([]api.DeviceGroup{c.group}), ""
			for _, l := range slices.Concat(report.Lockouts, report.Existing) {
				got += l.Kind
			}
			if got != want {
				t.Errorf("%s, to %s: %+v, want %q", name, next, report, want)
			}
		}
	}
}

func TestEndpointKeyAndLimit(t *testing.T) {
	profile, err := proto.Marshal(&logpb.Profile{
		Kind: "tls", Port: 8883, Proxy: ip("10.0.0.1"), Destination: ip("10.0.0.10"), Cipher: uint32(tls.TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256),
	})
	require.NoError(t, err)
	for name, tt := range map[string]struct {
		edit func(*Change)
		want string
	}{
		"a standby is left out":   {func(c *Change) { c.next[0].ProxyFrom = []netip.Prefix{netip.MustParsePrefix("10.0.0.1/32")} }, "30 proxy"},
		"the health port goes":    {func(c *Change) { c.current[0].healthPort = publicPort(":9883") }, "30 proxy"},
		"the health port returns": {func(c *Change) { c.next[0].healthPort = publicPort(":9883") }, ""},
		"only an RSA key":         {func(c *Change) { c.next[0].keyTypes = []string{"_RSA_"} }, "30 tls"},
		"both types of key":       {func(c *Change) { c.next[0].keyTypes = []string{"_RSA_", "_ECDSA_"} }, ""},
		"too few connections":     {func(c *Change) { c.limit = 9 }, "3 limit"},
		"enough connections":      {func(c *Change) { c.limit = 10 }, ""},
	} {
		const listener = "tls,address=10.0.0.1:8883,proxy_from=10.0.0.0/30"
		c, got := changeOf(t, listener, listener), ""
		c.Nodes, c.FloatingAddress, c.Holders = 3, addressOf(ip("10.0.0.10")), []netip.Addr{addressOf(ip("10.0.0.1")), addressOf(ip("10.0.0.2"))}
		tt.edit(c)
		for _, l := range c.Check([]api.DeviceGroup{{DeviceCount: api.DeviceCount{Devices: 30, Connected: 30}, Profile: profile}}).Lockouts {
			got += fmt.Sprint(l.Devices, " ", l.Kind)
		}
		if got != tt.want {
			t.Errorf("%s: got %q, want %q", name, got, tt.want)
		}
		imported := c.Check([]api.DeviceGroup{{DeviceCount: CountOne("meter", false)}}).Lockouts
		if (len(imported) > 0) != strings.HasSuffix(tt.want, "proxy") {
			t.Errorf("%s, for an imported device: %v", name, imported)
		}
	}
}

func TestFleetGivesFewGroups(t *testing.T) {
	groups, err := NewGroups(api.ProfileRequest{Networks: []string{"10.0.1.0/24", "10.0.0.0/8"}})
	require.NoError(t, err)
	for i := 9999; i >= 0; i-- {
		groups.Add(api.DeviceGroup{DeviceCount: CountOne(fmt.Sprint(i), i%2 == 0), Address: fmt.Sprintf("10.0.%d.%d:1", i/100, i%100)})
	}
	if len(groups.All) != 2 || fmt.Sprint(groups.All[1].DeviceCount) != "{100 50 [100 101 102]}" {
		t.Errorf("%+v", groups.All)
	}
}

func TestMonthlyMeterIsRecent(t *testing.T) {
	if now := time.Now(); !IsRecent(now.AddDate(0, 0, -34)) || IsRecent(now.AddDate(0, 0, -36)) {
		t.Error("the limit is not 35 days")
	}
}

func TestGoingBackLocksOutNoUnrecordedDevice(t *testing.T) {
	const good, bad = "tls,address=:8883,identity=cn", "tls,address=:8883,identity=san"
	profile, err := proto.Marshal(&logpb.Profile{Kind: "tls", Port: 8883, ClientCas: []uint64{clientCAID(&x509.Certificate{})}, UserInCn: true})
	require.NoError(t, err)
	groups := []api.DeviceGroup{{DeviceCount: CountOne("old", false), HasCertificate: true}, {DeviceCount: CountOne("new", false), Profile: profile}}
	if forth, back := changeOf(t, good, bad).Check(groups), changeOf(t, bad, good).Check(groups); len(forth.Lockouts) != 2 || len(back.Lockouts) != 0 {
		t.Errorf("the mistake: %v; going back: %v", forth.Lockouts, back.Lockouts)
	}
}
