//go:build linux

package e2e

import (
	"encoding/json"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"go.yaml.in/yaml/v3"

	"github.com/mqcluster/mqcluster/internal/localcluster"
	"github.com/mqcluster/mqcluster/internal/process"
	"github.com/mqcluster/mqcluster/test/harness"
	"github.com/mqcluster/mqcluster/test/support/setup"
)

// A composition runs the services of compose.yaml as processes, because CI has no container
// engine. A service's name becomes a loopback address, and a volume becomes a directory.
type composition struct {
	t        *testing.T
	dir      string
	services map[string]composeService
	running  map[string]*process.Process
}

type composeService struct {
	Command     []string
	Environment map[string]string
	Volumes     []struct{ Source, Target string }
}

var composeHosts = map[string]string{"a": "127.0.3.1", "b": "127.0.3.2", "c": "127.0.3.3"}

func newComposition(t *testing.T) *composition {
	t.Helper()
	c := &composition{t: t, dir: t.TempDir(), services: map[string]composeService{}, running: map[string]*process.Process{}}
	text, err := os.ReadFile("../../deploy/container/compose.yaml")
	var file struct{ Services map[string]yaml.Node }
	if err == nil {
		err = yaml.Unmarshal(text, &file)
	}
	setup.Must(t, err)
	delete(file.Services, "balancer")
	for name, node := range file.Services {
		var s composeService
		if err := node.Decode(&s); err != nil {
			t.Fatalf("service %s: %v", name, err)
		}
		c.services[name] = s
	}
	t.Cleanup(c.kill)
	return c
}

// inside translates the arguments and the environment of a service's container.
func (c *composition) inside(service string, args ...string) (env, translated []string) {
	s, host := c.services[service], composeHosts[service]
	pairs := []string{"0.0.0.0", host}
	for name, address := range composeHosts {
		pairs = append(pairs, name+":7883", address+":7883")
	}
	for _, volume := range s.Volumes {
		pairs = append(pairs, volume.Target, filepath.Join(c.dir, volume.Source))
	}
	r := strings.NewReplacer(pairs...)
	env = []string{r.Replace("MQCLUSTER_DATA_DIR=/var/lib/mqcluster"), "MQCLUSTER_MESH_LISTEN=" + host + ":7883"}
	for name, value := range s.Environment {
		env = append(env, name+"="+r.Replace(value))
	}
	for _, arg := range args {
		translated = append(translated, r.Replace(arg))
	}
	return env, translated
}

func (c *composition) exec(service string, args ...string) (string, error) {
	env, args := c.inside(service, args...)
	return process.Output(c.t.Context(), env, "", harness.Program, args...)
}

func (c *composition) must(service string, args ...string) string {
	c.t.Helper()
	out, err := c.exec(service, args...)
	if err != nil {
		c.t.Fatalf("%s: %v: %v", service, args, err)
	}
	return out
}

func (c *composition) start(service string, args ...string) {
	c.t.Helper()
	env, args := c.inside(service, args...)
	p, err := process.Start(filepath.Join(c.dir, service+".log"), env, harness.Program, args...)
	setup.Must(c.t, err)
	c.running[service] = p
}

func (c *composition) kill() {
	for _, p := range c.running {
		p.Kill()
	}
}

// up is docker compose up --wait. It returns the cluster's ID.
func (c *composition) up() string {
	c.t.Helper()
	c.must("init", c.services["init"].Command...)
	for node := range composeHosts {
		c.start(node, c.services[node].Command...)
	}
	return c.awaitOneCluster()
}

// awaitOneCluster waits until every node is ready and sees three voters, and returns the cluster's ID.
func (c *composition) awaitOneCluster() (id string) {
	c.t.Helper()
	for node := range composeHosts {
		var status localcluster.Status
		harness.Await(c.t, 2*harness.Patience, func() bool {
			out, err := c.exec(node, "status", "--check", "-o", "json")
			if err != nil || json.Unmarshal([]byte(out), &status) != nil {
				return false
			}
			voters := 0
			for _, m := range status.Members {
				if m.Up && m.Votes() {
					voters++
				}
			}
			return voters == 3
		}, func() string {
			log, _ := os.ReadFile(filepath.Join(c.dir, node+".log"))
			return node + " is not one of three voters:\n" + string(log)
		})
		if id != "" && id != status.ClusterID {
			c.t.Fatalf("there are two clusters, %s and %s", id, status.ClusterID)
		}
		id = status.ClusterID
	}
	return id
}

func TestComposeFirstStart(t *testing.T) {
	t.Parallel()
	if inOwnNetwork(t) {
		newComposition(t).up()
	}
}

// TestComposeUpgrade starts from the volumes of the released compose.yaml, which used init and
// join, and then loses the volume of the node that ran init.
func TestComposeUpgrade(t *testing.T) {
	t.Parallel()
	if !inOwnNetwork(t) {
		return
	}
	c := newComposition(t)
	token := filepath.Join(c.dir, "token")
	released := []string{"--bootstrap.peers=", "--bootstrap.secret-file="}
	c.must("a", append([]string{"init", "--token-out", token}, released...)...)
	c.start("a", append([]string{"run"}, released...)...)
	for _, node := range []string{"b", "c"} {
		c.start(node, append([]string{"join", "a:7883", "--token-file", token, "--run"}, released...)...)
	}
	before := c.awaitOneCluster()
	c.must("a", "retained", "set", "kept", "from before")

	secret := ""
	for _, lost := range []string{"nothing", "a"} {
		c.kill()
		setup.Must(t, os.RemoveAll(filepath.Join(c.dir, lost)))
		if id := c.up(); id != before {
			t.Fatalf("after losing %s the cluster is %s, not %s", lost, id, before)
		}
		text, err := os.ReadFile(filepath.Join(c.dir, "secret", "secret"))
		if err != nil || len(secret) > 0 && string(text) != secret {
			t.Errorf("the bootstrap secret was not kept: %v", err)
		}
		secret = string(text)
		if out := c.must("a", "retained", "get", "kept"); !strings.Contains(out, "from before") {
			t.Errorf("after losing %s the retained message is %q", lost, out)
		}
	}
}
