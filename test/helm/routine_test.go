//go:build linux

package helm

import (
	"errors"
	"fmt"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/mqcluster/mqcluster/test/support/setup"
)

// A routine is a release with default values, under load.
type routine struct {
	*release
	cluster string // its ID
	ca      string
	first   account // the user that the notes create
	load    *load
	online  *subscriber
}

// TestKubernetesRoutine goes through the events that must need no operator. One subscriber stays
// connected throughout. Another is offline until the end, so its messages survive them on disk.
func TestKubernetesRoutine(t *testing.T) {
	r := &routine{release: newRelease(t)}
	step(t, "install", r.install)
	secret := r.get(t, "secret/mqcluster-bootstrap", "{.data.secret}")

	r.load = newLoad(t, r.first)
	offline := r.load.subscribe(t, "offline")
	r.online = r.load.subscribe(t, "online")
	r.load.receive(r.online)
	r.load.start()
	r.load.awaitTraffic(t)

	step(t, "rolling update", r.rollingUpdate)
	step(t, "users from values", r.usersFromValues)
	step(t, "delete all pods", func(t *testing.T) { r.deleteAllPods(t) })
	step(t, "kill all pods", func(t *testing.T) { r.deleteAllPods(t, "--grace-period=1") })
	step(t, "lose the volume of pod 0", func(t *testing.T) {
		r.loseVolumes(t, 0)
		r.survived(t, 3)
	})
	step(t, "scale to 5", func(t *testing.T) { r.scale(t, 5) })
	step(t, "refuse unsafe scale-downs", r.refuseUnsafeScaleDowns)
	step(t, "scale to 3", func(t *testing.T) { r.scale(t, 3) })
	step(t, "scale to 5 with the old volumes", func(t *testing.T) { r.scale(t, 5) })
	step(t, "reinstall", r.reinstall)
	step(t, "offline subscriber", func(t *testing.T) {
		r.load.stop()
		r.load.verify(t, r.online)
		r.load.receive(offline)
		r.load.verify(t, offline)
	})
	step(t, "bootstrap secret", func(t *testing.T) {
		if r.get(t, "secret/mqcluster-bootstrap", "{.data.secret}") != secret {
			t.Error("the bootstrap secret has changed")
		}
		r.kubectl(t, "delete", "secret/mqcluster-bootstrap")
		wantRefusal(t, r.tryUpgrade(t, "{}"), "does not generate a new secret for a running cluster")
	})
}

// install also runs the commands in the notes, as a user would paste them.
func (r *routine) install(t *testing.T) {
	_, notes, _ := strings.Cut(r.must(t, "", "helm", chartArgs("install")...), "NOTES:")
	script := strings.Join(regexp.MustCompile(`(?m)^    .*$`).FindAllString(notes, -1), "\n")
	shell := command(t.Context(), r.kubeconfig, "timeout", fmt.Sprint(patience.Seconds()), "sh", "-exc", script)
	shell.Dir = t.TempDir()
	out, err := output(shell)
	setup.Must(t, err)
	if !strings.HasSuffix(out, "\nhello\n") {
		t.Fatalf("the commands in the notes did not print the first message:\n%s", out)
	}
	r.ca = readFile(t, filepath.Join(shell.Dir, "ca.pem"))
	r.first = r.account(t, r.ca, "first", strings.TrimSpace(readFile(t, filepath.Join(shell.Dir, "first.password"))))

	r.cluster = r.settle(t, 3)
	r.kubectl(t, "wait", "poddisruptionbudget/mqcluster", "--for=jsonpath={.status.disruptionsAllowed}=1", "--timeout="+patience.String())
	if out := r.must(t, "", "helm", "test", "mqcluster"); strings.Count(out, "Succeeded") != 3 {
		t.Errorf("helm test did not check three nodes:\n%s", out)
	}
}

// survived checks that the same cluster has n nodes, serves its clients and has lost nothing.
func (r *routine) survived(t *testing.T, n int) {
	t.Helper()
	if id := r.settle(t, n); id != r.cluster {
		t.Fatalf("the cluster %s was replaced by %s", r.cluster, id)
	}
	r.load.awaitTraffic(t)
	r.load.verify(t, r.online)
}

// updatedValues switch to Kubernetes' default fsGroup policy, with which the kubelet makes every
// file group-writable at each start of a pod.
const updatedValues = `
podSecurityContext: {fsGroupChangePolicy: Always}
config: {limits: {max_inflight: 512}}
extraSecrets: [passwords]`

func (r *routine) rollingUpdate(t *testing.T) {
	before := r.ofPods(t, ".metadata.uid")
	r.putSecret(t, "passwords", map[string]string{"sensor1": "the first password"})
	r.upgrade(t, updatedValues)
	r.survived(t, 3)
	wantAllChanged(t, before, r.ofPods(t, ".metadata.uid"))
}

func (r *routine) usersFromValues(t *testing.T) {
	pods := r.ofPods(t, ".metadata.uid")
	publish := func(password, topic string) error {
		return r.account(t, r.ca, "sensor1", password).tryPublish(t.Context(), topic)
	}
	r.upgrade(t, `
users: {sensor1: {passwordSecret: {name: passwords, key: sensor1}, roles: [sensors]}}
acls: {"role:sensors": ["allow publish sensors/%u/#"]}`)
	eventually(t, "the new user", func() error { return publish("the first password", "sensors/sensor1/t") })
	wantRefusal(t, publish("the first password", "sensors/other/t"), "not authorized")

	r.putSecret(t, "passwords", map[string]string{"sensor1": "the second password"})
	eventually(t, "the new password", func() error { return publish("the second password", "sensors/sensor1/t") })

	r.upgrade(t, "users: {sensor2: {passwordSecret: {name: passwords, key: missing}}}")
	eventually(t, "helm test to fail for a missing password", func() error {
		if _, err := r.run(t.Context(), "", "helm", "test", "mqcluster"); err == nil {
			return errors.New("it passes")
		}
		return nil
	})
	wantRefusal(t, errors.New(r.kubectl(t, "logs", "--selector=app.kubernetes.io/component=test")), "apply_failed")
	r.kubectl(t, "delete", "pods", "--selector=app.kubernetes.io/component=test")

	_, err := r.run(t.Context(), updatedValues, "helm", chartArgs("upgrade", "--values=-")...)
	wantRefusal(t, err, "would remove all users")
	r.must(t, updatedValues, "helm", chartArgs("upgrade", "--values=-", "--set=allowMassPrune=true")...)
	eventually(t, "the removal of the user", func() error {
		if err := publish("the second password", "sensors/sensor1/t"); !errors.Is(err, badCredentials) {
			return errors.Join(errors.New("the login was not refused"), err)
		}
		return nil
	})
	setup.Must(t, r.first.tryPublish(t.Context(), "first/not-pruned"))
	if !slices.Equal(pods, r.ofPods(t, ".metadata.uid")) {
		t.Error("changing users restarted pods")
	}
}

func (r *routine) deleteAllPods(t *testing.T, flags ...string) {
	before := r.ofPods(t, ".status.podIP")
	r.kubectl(t, append([]string{"delete", "pods", nodePods}, flags...)...)
	r.survived(t, 3)
	wantAllChanged(t, before, r.ofPods(t, ".status.podIP"))
	r.exec(t, 0, "doctor")
}

func (r *routine) scale(t *testing.T, n int) {
	before := r.ofPods(t, ".metadata.uid")[:3]
	r.upgrade(t, fmt.Sprint("replicas: ", n))
	r.survived(t, n)
	if !slices.Equal(before, r.ofPods(t, ".metadata.uid")[:3]) {
		t.Error("scaling restarted the first three pods")
	}
}

func (r *routine) refuseUnsafeScaleDowns(t *testing.T) {
	wantRefusal(t, r.tryUpgrade(t, "replicas: 2"), "/replicas")
	wantRefusal(t, r.tryUpgrade(t, "{replicas: 3, settings: {cluster.voters: 3}}"), "scale to 4 first")
	wantRefusal(t, r.tryUpgrade(t, "{replicas: 3, podLabels: {a: b}}"), "also restarts the pods")

	r.exec(t, 1, "drain")
	r.kubectl(t, "wait", "pod/"+podName(1), "--for=condition=Ready=false", "--timeout="+patience.String())
	wantRefusal(t, r.tryUpgrade(t, "replicas: 3"), "1 of the remaining pods are not ready")
	if _, err := r.run(t.Context(), "", "helm", "test", "mqcluster", "--filter=name=mqcluster-test-1"); err == nil {
		t.Error("helm test passes for a node that is not ready")
	}
	wantRefusal(t, errors.New(r.kubectl(t, "logs", "mqcluster-test-1")), "not ready")
	r.exec(t, 1, "drain", "--off")
	r.survived(t, 5)
}

// reinstall shows that the volumes and the secret outlive the release.
func (r *routine) reinstall(t *testing.T) {
	values := r.must(t, "", "helm", "get", "values", "mqcluster", "--output=yaml")
	r.uninstall(t)
	r.must(t, values, "helm", chartArgs("install", "--values=-")...)
	r.survived(t, 5)
}

func wantAllChanged(t *testing.T, before, after []string) {
	t.Helper()
	for i := range before {
		if before[i] == after[i] {
			t.Errorf("%s still has %s", podName(i), before[i])
		}
	}
}
