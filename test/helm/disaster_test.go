//go:build linux

package helm

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/mqcluster/mqcluster/test/support/s3test"
	"github.com/mqcluster/mqcluster/test/support/setup"
)

const disasterPassword = "a password for disasters"

// A disaster is a release with its own Secrets and with scheduled backups.
type disaster struct {
	*release
	values  string
	cluster string // its ID
	ca      string
}

// TestKubernetesDisasters recovers from the loss of the quorum, and restores a backup after the
// loss of everything. Each time, an offline subscriber must get the messages queued beforehand.
func TestKubernetesDisasters(t *testing.T) {
	d := &disaster{release: newRelease(t)}
	step(t, "install with existing Secrets", d.install)
	step(t, "log in to the dashboard", d.logIn)
	step(t, "renew the certificate", func(t *testing.T) {
		d.issueCertificate(t)
		eventually(t, "the new certificate", func() error {
			return d.account(t, d.ca, "first", disasterPassword).tryPublish(t.Context(), "first/renewed")
		})
	})

	load := newLoad(t, d.account(t, d.ca, "first", disasterPassword))
	recovered, restored := load.subscribe(t, "after-recovery"), load.subscribe(t, "after-restore")
	fromS3 := load.subscribe(t, "after-restore-from-s3")
	load.start()
	load.awaitTraffic(t)
	load.stop()

	step(t, "recover", func(t *testing.T) {
		d.recover(t)
		load.receive(recovered)
		load.verify(t, recovered)
	})
	// The cluster that is restored from the claim makes its own backups to object storage.
	toS3 := d.startObjectStore(t)
	step(t, "restore through helm template", func(t *testing.T) {
		file := d.awaitBackup(t)
		d.uninstall(t)
		d.restore(t, file, toS3...)
		load.receive(restored)
		load.verify(t, restored)
	})
	step(t, "restore from object storage", func(t *testing.T) {
		if toS3 == nil {
			t.Skip("the pods of another cluster cannot reach the test's S3 server")
		}
		file := d.awaitBackup(t)
		d.kubectl(t, "delete", nodeSet)
		d.awaitNoPods(t)
		d.kubectl(t, "delete", "pvc/backups")
		d.restore(t, "s3://backups/mqtt/"+file, toS3...)
		load.receive(fromS3)
		load.verify(t, fromS3)
	})
}

// startObjectStore starts an S3 server on the host of the temporary cluster, and returns Helm's flags for backups to it.
func (d *disaster) startObjectStore(t *testing.T) []string {
	host := os.Getenv("HELM_TEST_ON_NODE")
	if host == "" {
		return nil
	}
	d.putSecret(t, "s3", map[string]string{"credentials": s3test.Credentials})
	return []string{"--set=backup.url=s3://backups/mqtt,backup.s3.secretName=s3,backup.s3.endpoint=" + s3test.Start(t, host).URL}
}
func local(t *testing.T, name string, args ...string) string {
	t.Helper()
	out, err := output(command(t.Context(), os.DevNull, name, args...))
	setup.Must(t, err)
	return out
}

// issueCertificate stores a new self-signed certificate with the keys that cert-manager uses.
func (d *disaster) issueCertificate(t *testing.T) {
	key := filepath.Join(t.TempDir(), "tls.key")
	d.ca = local(t, "openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-noenc", "-keyout", key,
		"-subj", "/CN=mqcluster", "-addext", "subjectAltName=DNS:"+d.serviceName())
	d.putSecret(t, "certificate", map[string]string{"tls.crt": d.ca, "tls.key": readFile(t, key), "ca.crt": d.ca})
}

func (d *disaster) install(t *testing.T) {
	key := filepath.Join(t.TempDir(), "backup.key")
	recipient := regexp.MustCompile(`age1\w+`).FindString(local(t, program, "backup", "keygen", key))
	d.putSecret(t, "backup-key", map[string]string{"backup.key": readFile(t, key)})
	d.putSecret(t, "bootstrap", map[string]string{"secret": local(t, program, "secret")})
	d.putSecret(t, "passwords", map[string]string{"first": disasterPassword})
	d.issueCertificate(t)
	claim := `
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: backups}
spec:
  accessModes: [ReadWriteMany]
  resources: {requests: {storage: 1Gi}}
`
	if class := os.Getenv("HELM_TEST_SHARED_CLASS"); class != "" {
		claim += "  storageClassName: " + class
	}
	d.must(t, claim, "kubectl", "create", "--filename=-")

	d.values = fmt.Sprintf(`
bootstrap: {existingSecret: bootstrap}
tls: {secretName: certificate}
users: {first: {passwordSecret: {name: passwords, key: first}}}
acls: {"user:first": ["allow both first/#"]}
backup: {recipient: %s, claimName: backups, interval: 1m}
test: {user: first, topic: first/test, serverName: %s}
monitoring: {dashboard: {enabled: true}}
api: {enabled: true}
networkPolicy: {enabled: true}
`, recipient, d.serviceName())
	d.must(t, d.values, "helm", chartArgs("install", "--values=-", "--wait")...)
	d.cluster = d.settle(t, 3)
	if out := d.must(t, "", "helm", "test", "mqcluster"); !strings.Contains(out, "mqcluster-test-publish") {
		t.Errorf("helm test did not publish:\n%s", out)
	}
}

// recover follows docs/get-started/kubernetes.md. The survivor is not the pod that created the cluster.
func (d *disaster) recover(t *testing.T) {
	d.loseVolumes(t, 0, 2)
	eventually(t, "the loss of the quorum", func() error {
		s, err := d.status(t, 1)
		if err == nil && s.Quorum {
			err = fmt.Errorf("%+v", s)
		}
		return err
	})
	var survivor struct{ Ticket string }
	setup.Must(t, json.Unmarshal([]byte(d.exec(t, 1, "recover", "--inspect", "--output=json")), &survivor))
	d.upgrade(t, fmt.Sprintf("recovery: {ticket: %q}", survivor.Ticket))
	d.kubectl(t, "delete", "pods", nodePods)
	if id := d.settle(t, 3); id != d.cluster {
		t.Fatalf("the cluster %s was replaced by %s", d.cluster, id)
	}

	// The ticket is still in the values, and must not be used again.
	d.kubectl(t, "delete", "pod", podName(1))
	d.settle(t, 3)
	if log := d.kubectl(t, "logs", podName(1), "--container=recover"); !strings.Contains(log, "Nothing was changed") {
		t.Errorf("the init container used the ticket again:\n%s", log)
	}
}

// awaitBackup returns the name of a backup that pod 0 has made.
func (d *disaster) awaitBackup(t *testing.T) string {
	// This pod started after the last message was acknowledged, so any backup in its log has them all.
	var file string
	eventually(t, "a scheduled backup", func() error {
		if file = regexp.MustCompile(`file=[\w-]+\.mqb`).FindString(d.kubectl(t, "logs", podName(0))); file == "" {
			return fmt.Errorf("%s has logged none", podName(0))
		}
		return nil
	})
	return strings.TrimPrefix(file, "file=")
}

func (d *disaster) restore(t *testing.T, file string, flags ...string) {
	d.kubectl(t, "delete", "pvc", "--selector=app.kubernetes.io/component=broker")

	values := d.values + fmt.Sprintf("restore: {file: %s, keySecret: {name: backup-key}}", file)
	manifests := d.must(t, values, "helm", append(chartArgs("template", "--values=-", "--skip-tests"), flags...)...)
	d.must(t, manifests, "kubectl", "apply", "--filename=-")
	if id := d.settle(t, 3); id != d.cluster {
		t.Errorf("the restored cluster is %s, want %s", id, d.cluster)
	}
}
