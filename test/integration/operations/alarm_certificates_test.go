//go:build linux

package operations

import (
	"crypto/tls"
	"path/filepath"
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/test/harness"
	"github.com/mqcluster/mqcluster/test/support/inprocess"
	"github.com/mqcluster/mqcluster/test/support/require"
)

func TestOneAlarmNamesAllDevicesWithRefusedCertificates(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		c := harness.NewUntouched(t, 1, harness.CertificatesOnly)
		c.Trust()
		n, dir := c.Nodes[0], t.TempDir()
		lifetimes := map[string]string{"old-1": "1m", "old-2": "1m", "stolen": "1d"}
		for name, lifetime := range lifetimes {
			n.CLI("user", "add", name, "--no-password", "--description", "hall of "+name)
			n.CLI("cert", "issue", name, "--dir", dir, "--ttl", lifetime)
		}
		n.CLI("cert", "revoke", "--user", "stolen")
		time.Sleep(2 * time.Minute) // The certificates of one minute expire.

		for name := range lifetimes {
			pair, err := tls.LoadX509KeyPair(filepath.Join(dir, name+".pem"), filepath.Join(dir, name+".key"))
			require.NoError(t, err)
			device := harness.Login{Address: n.TLS, TLS: c.ClientTLS.Clone()}
			device.TLS.Certificates = []tls.Certificate{pair}
			for range 3 {
				if _, _, err := device.Connect(t, harness.Clean(name)); err == nil {
					t.Fatalf("the handshake of %s succeeded", name)
				}
			}
		}
		time.Sleep(time.Minute) // The leader records the alarm, which is what a chat gets.
		harness.Says(t, n.CLI("alarm", "history", "clients_refused", "-o", "json"),
			"2 devices are being refused, the client certificate has expired", "old-1 (hall of old-1)", "old-2 (hall of old-2)",
			"Other causes keep out 1 more: stolen (hall of stolen).", "2 台设备正被拒绝（客户端证书已过期）")
	})
}
