//go:build linux

package helm

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/internal/poll"
	"github.com/mqcluster/mqcluster/test/support/setup"
)

// patience limits every wait. It is far above the usual times, for the sake of busy machines.
const patience = 5 * time.Minute

const (
	nodePods = "--selector=app.kubernetes.io/component=broker"
	nodeSet  = "statefulset/mqcluster"
)

// A release is the chart under the name mqcluster, in a namespace that the test created.
type release struct {
	kubeconfig string
	namespace  string
}

// newRelease creates a namespace that enforces the restricted Pod Security profile.
func newRelease(t *testing.T) *release {
	t.Helper()
	r := &release{os.Getenv("HELM_TEST_KUBECONFIG"), "mqcluster-test-" + strings.ToLower(rand.Text()[:8])}
	if r.kubeconfig == "" {
		t.Skip("needs Kubernetes: run make check-helm")
	}
	r.kubectl(t, "create", "namespace", r.namespace)
	t.Cleanup(func() {
		ctx, cancel := context.WithTimeout(context.Background(), patience)
		defer cancel()
		if t.Failed() {
			r.report(ctx, t)
		}
		if _, err := r.run(ctx, "", "kubectl", "delete", "namespace", r.namespace); err != nil {
			t.Error(err)
		}
	})
	r.kubectl(t, "label", "namespace", r.namespace, "pod-security.kubernetes.io/enforce=restricted")
	return r
}

// report logs the state of the namespace after a failure.
func (r *release) report(ctx context.Context, t *testing.T) {
	for _, args := range [][]string{
		{"get", "pods,pvc", "--output=wide"},
		{"get", "events", "--field-selector=type=Warning"},
		{"logs", "--selector=app.kubernetes.io/name=mqcluster", "--all-containers", "--prefix", "--tail=60", "--ignore-errors"},
	} {
		out, err := r.run(ctx, "", "kubectl", args...)
		t.Logf("kubectl %s: %v\n%s", args[0], err, out)
	}
}

// run runs kubectl or helm in the release's namespace.
func (r *release) run(ctx context.Context, stdin, name string, args ...string) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	cmd := command(ctx, r.kubeconfig, name, append([]string{"--namespace", r.namespace}, args...)...)
	cmd.Stdin = strings.NewReader(stdin)
	return output(cmd)
}

func (r *release) must(t *testing.T, stdin, name string, args ...string) string {
	t.Helper()
	out, err := r.run(t.Context(), stdin, name, args...)
	setup.Must(t, err)
	return out
}

func (r *release) kubectl(t *testing.T, args ...string) string {
	t.Helper()
	return r.must(t, "", "kubectl", args...)
}

func (r *release) get(t *testing.T, object, jsonPath string) string {
	t.Helper()
	return r.kubectl(t, "get", object, "--output=jsonpath="+jsonPath)
}

// chartArgs are the arguments of helm install, upgrade and template. The test cluster has the chart's
// default image; for another cluster, HELM_TEST_VALUES names a file with the image and the like.
func chartArgs(verb string, more ...string) []string {
	args := []string{verb, "mqcluster", chart}
	if file := os.Getenv("HELM_TEST_VALUES"); file != "" {
		args = append(args, "--values", file)
	}
	return append(args, more...)
}

func (r *release) tryUpgrade(t *testing.T, values string) error {
	t.Helper()
	_, err := r.run(t.Context(), values, "helm", "upgrade", "mqcluster", chart, "--reuse-values", "--values=-")
	return err
}

func (r *release) upgrade(t *testing.T, values string) {
	t.Helper()
	setup.Must(t, r.tryUpgrade(t, values))
}

// uninstall waits with kubectl, because helm uninstall --wait can give up while the pods are stopping normally.
func (r *release) uninstall(t *testing.T) {
	t.Helper()
	r.must(t, "", "helm", "uninstall", "mqcluster")
	r.awaitNoPods(t)
}

func (r *release) awaitNoPods(t *testing.T) {
	t.Helper()
	eventually(t, "the pods to stop", func() error {
		if left := r.ofPods(t, ".metadata.name"); len(left) > 0 {
			return fmt.Errorf("%v are left", left)
		}
		return nil
	})
}

// putSecret creates or replaces a Secret.
func (r *release) putSecret(t *testing.T, name string, data map[string]string) {
	t.Helper()
	secret, err := json.Marshal(map[string]any{"apiVersion": "v1", "kind": "Secret", "metadata": map[string]string{"name": name}, "stringData": data})
	setup.Must(t, err)
	r.must(t, string(secret), "kubectl", "apply", "--filename=-")
}

func podName(i int) string { return fmt.Sprintf("mqcluster-%d", i) }

// tryExec runs mqcluster in a pod.
func (r *release) tryExec(t *testing.T, pod int, args ...string) (string, error) {
	t.Helper()
	return r.run(t.Context(), "", "kubectl", append([]string{"exec", podName(pod), "--", "mqcluster"}, args...)...)
}

func (r *release) exec(t *testing.T, pod int, args ...string) string {
	t.Helper()
	out, err := r.tryExec(t, pod, args...)
	setup.Must(t, err)
	return out
}

// eventually waits until condition returns nil. It asks rarely, because each attempt starts programs.
func eventually(t *testing.T, what string, condition func() error) {
	t.Helper()
	if err := poll.UntilNil(patience, 2*time.Second, condition); err != nil {
		t.Fatalf("timed out waiting for %s: %v", what, err)
	}
}

type status struct {
	ClusterID string `json:"cluster_id"`
	Quorum    bool
	Members   []struct {
		Node, Role string
		Up         bool
	}
}

func (r *release) status(t *testing.T, pod int) (s status, err error) {
	t.Helper()
	out, err := r.tryExec(t, pod, "status", "--output=json")
	if err != nil {
		return s, err
	}
	return s, json.Unmarshal([]byte(out), &s)
}

// settle waits until n current pods are ready and each of them reports one cluster whose members
// are exactly these pods, all up and voting. It returns the ID of the cluster.
func (r *release) settle(t *testing.T, n int) (id string) {
	t.Helper()
	var want []string
	for i := range n {
		want = append(want, podName(i))
	}
	r.kubectl(t, "rollout", "status", nodeSet)
	eventually(t, fmt.Sprintf("a cluster of %d voters", n), func() error {
		if ready := r.ofPods(t, `.status.conditions[?(@.type=="Ready")].status`); !slices.Equal(ready, slices.Repeat([]string{"True"}, n)) {
			return fmt.Errorf("the pods' readiness is %v", ready)
		}
		for i := range n {
			s, err := r.status(t, i)
			if err != nil {
				return err
			}
			var voters []string
			for _, m := range s.Members {
				if m.Up && (m.Role == "leader" || m.Role == "voter") {
					voters = append(voters, m.Node)
				}
			}
			slices.Sort(voters)
			if !s.Quorum || len(s.Members) != n || !slices.Equal(voters, want) {
				return fmt.Errorf("%s reports %+v", podName(i), s)
			}
			if i > 0 && s.ClusterID != id {
				t.Fatalf("there are two clusters: %s and %s", id, s.ClusterID)
			}
			id = s.ClusterID
		}
		return nil
	})
	if restarts := r.ofPods(t, ".status.containerStatuses[0].restartCount"); slices.Max(restarts) != "0" {
		t.Errorf("Kubernetes had to restart containers: %v", restarts)
	}
	return id
}

// ofPods returns a field of each node's pod, in the order of their names.
func (r *release) ofPods(t *testing.T, field string) []string {
	t.Helper()
	return strings.Fields(r.kubectl(t, "get", "pods", nodePods, "--output=jsonpath={.items[*]"+field+"}"))
}

// loseVolumes kills pods and deletes their volumes. The StatefulSet replaces both.
func (r *release) loseVolumes(t *testing.T, pods ...int) {
	t.Helper()
	var names []string
	volumes := map[string]string{}
	for _, i := range pods {
		claim := "pvc/data-" + podName(i)
		names, volumes[claim] = append(names, podName(i)), r.get(t, claim, "{.spec.volumeName}")
		r.kubectl(t, "delete", claim, "--wait=false")
	}
	r.kubectl(t, append([]string{"delete", "pod", "--grace-period=1"}, names...)...)
	for claim, old := range volumes {
		eventually(t, "a new volume for "+claim, func() error {
			volume, err := r.run(t.Context(), "", "kubectl", "get", claim, "--output=jsonpath={.spec.volumeName}")
			if err == nil && (volume == "" || volume == old) {
				err = fmt.Errorf("the volume is %q", volume)
			}
			return err
		})
	}
}

// step runs one part of a scenario, and ends the scenario if it fails.
func step(t *testing.T, name string, part func(t *testing.T)) {
	t.Helper()
	if !t.Run(name, part) {
		t.FailNow()
	}
}
