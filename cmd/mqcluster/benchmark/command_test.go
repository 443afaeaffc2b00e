package benchmark

import (
	"bytes"
	"encoding/json"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"go.uber.org/goleak"

	"github.com/mqcluster/mqcluster/loadgen"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

func execute(t *testing.T, args ...string) (string, error) {
	var out bytes.Buffer
	cmd := Command()
	cmd.SetArgs(args)
	cmd.SetOut(&out)
	cmd.SetErr(&out)
	cmd.SilenceErrors = true
	err := cmd.ExecuteContext(t.Context())
	return out.String(), err
}

func TestCommand(t *testing.T) {
	out, err := execute(t, "--addr", "null", "--scenario", "pairs", "--qos", "1", "--clients", "3", "--count", "50", "-o", "json")
	if err != nil {
		t.Fatal(err)
	}
	var r loadgen.Report
	if err := json.Unmarshal([]byte(out), &r); err != nil || r.Delivered != 150 || r.Schema != loadgen.SchemaVersion {
		t.Errorf("%v: %s", err, out)
	}
	out, err = execute(t, "null", "--scenario", "fanin", "--clients", "3", "--count", "50")
	if err != nil || !strings.Contains(out, "150 of 150") {
		t.Errorf("%v: %s", err, out)
	}
}

// The names of the JSON form are what scripts rely on.
func TestReportSchema(t *testing.T) {
	out, err := execute(t, "--addr", "null", "--scenario", "rate", "--qos", "1", "--clients", "3", "--count", "5", "--rate", "9999", "-o", "json")
	if err != nil {
		t.Fatal(err)
	}
	var r map[string]any
	if err := json.Unmarshal([]byte(out), &r); err != nil {
		t.Fatal(err)
	}
	for key := range strings.FieldsSeq(`schema scenario started setup seconds sent acknowledged refused expected delivered lost duplicates disorder
		misrouted unexpected_acks stalls delivery_rate latency ack_latency send_lag generator_cpu_seconds error_count`) {
		if _, ok := r[key]; !ok {
			t.Errorf("%s is missing", key)
		}
	}
	var quantiles []string
	for key := range strings.FieldsSeq("count mean_ms p50_ms p90_ms p99_ms p999_ms max_ms") {
		if _, ok := r["latency"].(map[string]any)[key]; !ok {
			quantiles = append(quantiles, key)
		}
	}
	if len(quantiles) > 0 {
		t.Errorf("latency lacks %v", quantiles)
	}
}

func TestCommandErrors(t *testing.T) {
	empty := filepath.Join(t.TempDir(), "empty.pem")
	if err := os.WriteFile(empty, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	for _, tt := range []struct{ args, want string }{
		{"", "no broker address"},
		{"--addr x:1 --scenario fanfare", `unknown scenario "fanfare"`},
		{"--addr x:1 --qos 3", "invalid QoS 3"},
		{"--addr x:1 --version 6", "version 6"},
		{"--addr x:1 --size 8", "too small"},
		{"--addr x:1 --qos 1 --window -1", "window of -1"},
		{"--addr x:1 --scenario offline", "do not queue QoS 0"},
		{"--addr x:1 --scenario offline --qos 1 --duration 1s", "needs a --count"},
		{"--addr x:1 --resume", "only TLS sessions"},
		{"--addr x:1 -o xml", "use table or json"},
		{"--addr x:1 --cert c --key k", "needs TLS"},
		{"--addr x:1 --tls --cert c", "both --cert and --key"},
		{"--addr x:1 --cafile " + empty, "has no certificate: specify a file"},
		{"--addr x:1 --password-file " + empty, "requires a user name"},
		{"--addr x:1 -u ada --password-file " + empty + ".no", "read the password"},
		{"--addr null --pid 999999999", "usage of process 999999999"},
		{"compare", "at least one --target"},
		{"compare --target a", "does not have the form name=host:port"},
		{"compare --target a=x:1,pid=z", "not a number"},
		{"compare --target a=x:1,color=red", `unknown part "color"`},
		{"compare --target a=x:1 --suite S99", `unknown case "S99"`},
	} {
		if out, err := execute(t, strings.Fields(tt.args)...); err == nil || !strings.Contains(err.Error(), tt.want) {
			t.Errorf("%q: %v\n%s", tt.args, err, out)
		}
	}
}

// A null broker with TLS is a server that handshakes are compared with: it wants
// the client's certificate.
func TestNullCommandErrors(t *testing.T) {
	if _, err := execute(t, "null", "--tls-listen", "127.0.0.1:0"); err == nil || !strings.Contains(err.Error(), "requires a certificate") {
		t.Error(err)
	}
}
