package tokens

import (
	"testing"

	"github.com/mqcluster/mqcluster/config"
)

func TestDashboardURL(t *testing.T) {
	for listen, want := range map[string]string{
		"": "", "192.0.2.1:9443": "https://192.0.2.1:9443/", ":9443": "https://[2001:db8::1]:9443/", "0.0.0.0:1": "https://[2001:db8::1]:1/",
	} {
		var c config.Config
		c.API.Listen, c.Mesh.Advertise = listen, "[2001:db8::1]:7883"
		if got := dashboardURL(&c); got != want {
			t.Errorf("%q: %q, want %q", listen, got, want)
		}
	}
}
