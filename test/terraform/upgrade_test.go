//go:build linux

// Package terraform tests the scripts of deploy/terraform with stand-ins for Terraform, SSH and the nodes.
package terraform

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/mqcluster/mqcluster/test/support/require"
)

const (
	scripts = "../../deploy/terraform/"
	advice  = "upgrade to 0.6.0 first, or stop all nodes and start them with the new version"

	// These are the answers of a node to status -o json.
	current = "{\n  \"quorum\": true,\n  \"feature_level\": 22,\n  \"reached_feature_level\": 22\n}"
	held    = `{"quorum": true, "feature_level": 22, "reached_feature_level": 21}`
	oldest  = `{"quorum": true, "feature_level": 17}`
	empty   = `{"quorum": false, "feature_level": 23}`
	down    = ""
)

// standIns are the programs that the scripts call. The variables n1 and n2 hold the status of each node.
var standIns = map[string]string{
	"mqcluster": `last=${*: -1}; node=${NODE:-${last##*/}}
case $* in
version*) echo "{\"feature_level\": $LEVEL}" ;;
*json*) [ -n "${!node}" ] && echo "${!node}" ;;
*) [ -n "${!node}" ] && printf 'NODE\nn1 leader up\nn2 voter up\n' ;;
esac`,
	"remote": `NODE=$1 "${@:3}"`,
	"terraform": `case ${*:2} in
*gate_command) echo "$GATE" ;;
output*replace) echo n1 resource ;;
apply*) echo "a node was replaced" ;;
esac`,
}

// gates are the gate_command of each module.
var gates = map[string]string{
	"aws":   "NODES='n1=n1 n2=n2' VOTERS=2 REMOTE=remote " + scripts + "modules/aws/operate.sh gate",
	"local": "NODES='n1 n2' " + scripts + "modules/local/local.sh gate",
}

// site is a directory of the local module with two nodes, and the environment that leads to the stand-ins.
type site struct {
	dir string
	env []string
}

func newSite(t *testing.T, n1, n2 string) site {
	t.Helper()
	dir := t.TempDir()
	files := map[string]string{"program": "mqcluster", "n1/node.json": "", "n2/node.json": ""}
	for name, text := range standIns {
		files["bin/"+name] = "#!/usr/bin/env bash\n" + text
	}
	for name, text := range files {
		require.NoError(t, os.MkdirAll(filepath.Dir(filepath.Join(dir, name)), 0o700))
		require.NoError(t, os.WriteFile(filepath.Join(dir, name), []byte(text), 0o700))
	}
	return site{dir, []string{"PATH=" + dir + "/bin:" + os.Getenv("PATH"), "DIRECTORY=" + dir, "n1=" + n1, "n2=" + n2, "LEVEL=23"}}
}

func (s site) run(t *testing.T, command string, env ...string) (string, error) {
	cmd := exec.CommandContext(t.Context(), "bash", "-c", command)
	cmd.Env = append(s.env, env...)
	out, err := cmd.CombinedOutput()
	return string(out), err
}

func TestGatesRefuseAnOldCluster(t *testing.T) {
	for name, tt := range map[string]struct {
		n1, n2        string
		open, refused bool
	}{
		"the previous release":        {n1: current, n2: current, open: true},
		"a node has just joined":      {n1: empty, n2: current, open: true},
		"a node is behind":            {n1: held, n2: current, open: true},
		"no reached level":            {n1: oldest, n2: oldest, refused: true},
		"an old member is down":       {n1: down, n2: held, refused: true},
		"the cluster is down":         {n1: down, n2: down},
		"the cluster is being formed": {n1: empty, n2: down},
	} {
		for module, gate := range gates {
			out, err := newSite(t, tt.n1, tt.n2).run(t, gate)
			if (err == nil) != tt.open || strings.Contains(out, advice) != tt.refused {
				t.Errorf("%s, %s: %v: %s", module, name, err, out)
			}
		}
	}
}

func TestRollingReplaceRefusesAnOldCluster(t *testing.T) {
	for module, gate := range gates {
		out, err := newSite(t, held, held).run(t, scripts+"rolling-replace.sh root", "GATE="+gate, "GATE_LIMIT=0")
		if err == nil || !strings.Contains(out, "because the cluster is too old") || strings.Contains(out, "was replaced") {
			t.Errorf("%s: %v: %s", module, err, out)
		}
	}
}

func TestLocalModuleRefusesANewProgramForAnOldCluster(t *testing.T) {
	for name, tt := range map[string]struct {
		status, level string
		refused       bool
	}{
		"an old cluster":         {status: held, level: "23", refused: true},
		"the upgrade to 0.6.0":   {status: held, level: "22"},
		"the upgrade from 0.6.0": {status: current, level: "23"},
		"the rollback to 0.6.0":  {status: current, level: "22"},
		"all nodes have stopped": {status: down, level: "23"},
	} {
		s := newSite(t, tt.status, tt.status)
		out, err := s.run(t, scripts+"modules/local/local.sh program", "LEVEL="+tt.level, "PROGRAM="+s.dir+"/bin/mqcluster")
		program, readErr := os.ReadFile(s.dir + "/program")
		require.NoError(t, readErr)
		if (err != nil) != tt.refused || strings.Contains(out, advice) != tt.refused || (string(program) == "mqcluster") != tt.refused {
			t.Errorf("%s: %v: %s; the program is %s", name, err, out, program)
		}
	}
}
