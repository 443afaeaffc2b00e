//go:build linux

package operations

import (
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/test/harness"
	"github.com/mqcluster/mqcluster/test/support/inprocess"
	"github.com/mqcluster/mqcluster/test/support/setup"
)

// The API and a listener share a certificate that expires soon, and its renewal is unusable.
func TestCertificateAlarms(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		dir, own := t.TempDir(), harness.FreeAddress(t)
		cert, _ := harness.EndingCertificate(t, dir, time.Now().Add(time.Hour))
		c := harness.NewCluster(t, harness.Options{
			Nodes: 1, Flags: []string{"--api.listen", harness.FreeAddress(t), "--api.cert-file", cert, "--api.key-file", cert},
			Listeners: func(*harness.Node) []string {
				return []string{"tls,name=own,cert_file=" + cert + ",key_file=" + cert + ",address=" + own}
			},
		})
		n := c.Nodes[0]
		awaitMetric := func(prefix string) {
			t.Helper()
			harness.Await(t, harness.Patience, func() bool {
				text, _ := scrape(n)
				return slices.ContainsFunc(strings.Split(text, "\n"), func(line string) bool { return strings.HasPrefix(line, prefix) })
			}, func() string { return "there is no metric " + prefix })
		}
		awaitMetric(`mqcluster_tls_certificate_days_left{certificate="listener:api.listen"} 0.0`)
		harness.Says(t, n.CLI("status"), "certificate of listener api.listen of "+n.ID+" expires")
		harness.Says(t, fmt.Sprint(n.Doctor()), "certificate of listener api.listen of "+n.ID+" expires")

		setup.Must(t, os.Chmod(cert, 0o644))
		awaitMetric(`mqcluster_cluster_alarms{alarm="certificate_rejected"} 2`)
		for _, name := range []string{"own", "api.listen"} {
			harness.Says(t, n.CLI("status"), "Listener "+name+" of "+n.ID+" cannot use its changed certificate files")
			if all := n.Doctor(); !harness.HasFinding(all, "failure", "listener", name) {
				t.Errorf("doctor does not report the files of %s: %+v", name, all)
			}
		}

		harness.EndingCertificate(t, dir, time.Now().Add(time.Hour))
		awaitMetric(`mqcluster_cluster_alarms{alarm="certificate_rejected"} 0`)
	})
}
