package importer

import (
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/spf13/cobra"

	"github.com/mqcluster/mqcluster/cmd/mqcluster/cli"
	"github.com/mqcluster/mqcluster/config"
	"github.com/mqcluster/mqcluster/test/support/require"
	"github.com/mqcluster/mqcluster/test/support/testcert"
	mtls "github.com/mqcluster/mqcluster/tls"
)

const (
	writeConfig = "--write-config imported --address 10.0.0.10 --hosts a=10.0.0.1,b=10.0.0.2,c=10.0.0.3"
	securePort  = "listener 8883\ncertfile one/server.pem\nkeyfile one/server.key\ncafile one/ca.pem\nrequire_certificate true\n"
)

// enterMosquitto changes to a new directory with m.conf and two sets of certificates, whose keys everyone may read.
func enterMosquitto(t *testing.T, conf string) {
	t.Helper()
	t.Chdir(t.TempDir())
	require.NoError(t, os.WriteFile("m.conf", []byte(conf), 0o600))
	for _, dir := range []string{"one", "two"} {
		ca := testcert.Issue(t, &x509.Certificate{IsCA: true, BasicConstraintsValid: true}, nil)
		caPEM, _ := testcert.PEM(t, ca)
		cert, key := testcert.PEM(t, testcert.Issue(t, &x509.Certificate{DNSNames: []string{dir}}, &ca))
		require.NoError(t, os.Mkdir(dir, 0o700))
		for name, content := range map[string][]byte{"ca.pem": caPEM, "server.pem": cert, "server.key": key} {
			require.NoError(t, os.WriteFile(filepath.Join(dir, name), content, 0o644))
		}
	}
}

func runImport(t *testing.T, wantCode int, flags string) string {
	t.Helper()
	var out strings.Builder
	app := &cli.Console{Out: &out, Err: &out}
	if code := app.Run(t.Context(), func() *cobra.Command { return Command(app) }, strings.Fields("mosquitto --config m.conf "+flags)); code != wantCode {
		t.Fatalf("%s: exit code %d, want %d:\n%s", flags, code, wantCode, &out)
	}
	return out.String()
}

func contentOf(t *testing.T, path string) string {
	t.Helper()
	content, err := os.ReadFile(path)
	require.NoError(t, err)
	return string(content)
}

// loadServer reads the file of server b as a node does whose configuration is in dir.
func loadServer(t *testing.T, dir string) *config.Loaded {
	t.Helper()
	cfg, err := config.Load(config.Input{File: filepath.Join(dir, config.FileName), Text: []byte(contentOf(t, dir+"/imported/b.yaml")), Flags: map[string][]string{"data_dir": {t.TempDir()}}})
	require.NoError(t, err)
	_, err = cfg.CheckFiles()
	require.NoError(t, err)
	return cfg
}

func TestWrittenConfigWorksOnAnotherMachine(t *testing.T) {
	enterMosquitto(t, securePort+strings.NewReplacer("8883", "8884", "one/", "two/").Replace(securePort)+"mount_point acme/\n")
	runImport(t, 0, writeConfig)
	etc := t.TempDir()
	require.NoError(t, os.Rename("imported", etc+"/imported"))
	cfg := loadServer(t, etc)
	if got := fmt.Sprintln(cfg.Node.ID, cfg.ServerNames, cfg.Mesh.Advertise, cfg.Health.Listen, cfg.Listeners[1].Tenant); got != "b [10.0.0.10] 10.0.0.2:7883 10.0.0.2:9883 acme\n" {
		t.Error(got)
	}
	for i, dir := range []string{"one", "two"} {
		files := cfg.Listeners[i].TLS
		for original, path := range map[string]string{"/ca.pem": files.ClientCAFile, "/server.pem": files.CertFile, "/server.key": files.KeyFile} {
			if !strings.HasPrefix(path, etc) || contentOf(t, path) != contentOf(t, dir+original) {
				t.Errorf("%s is not a copy of %s", path, dir+original)
			}
		}
		if !files.RequireClientCert || !files.TrustClusterCA {
			t.Errorf("%+v", files)
		}
	}
}

func TestCertificateGetsItsChainFromTheCAFile(t *testing.T) {
	enterMosquitto(t, securePort)
	var issuer *tls.Certificate
	var chain []string // from the root to the server
	for _, name := range []string{"root", "upper", "lower", "server"} {
		issued := testcert.Issue(t, &x509.Certificate{Subject: pkix.Name{CommonName: name}, IsCA: name != "server", BasicConstraintsValid: true}, issuer)
		_, key := testcert.PEM(t, issued)
		issuer, chain = &issued, append(chain, string(mtls.MarshalCertificates(issued.Leaf)))
		require.NoError(t, os.WriteFile("one/server.key", key, 0o600))
	}
	require.NoError(t, os.WriteFile("one/server.pem", []byte(strings.TrimSpace(chain[3])), 0o600))
	require.NoError(t, os.WriteFile("one/ca.pem", []byte(contentOf(t, "two/ca.pem")+strings.Join(chain[:3], "")), 0o600))
	runImport(t, 0, writeConfig)
	if got := contentOf(t, loadServer(t, ".").Listeners[0].TLS.CertFile); got != chain[3]+chain[2]+chain[1] {
		t.Errorf("want the server's certificate and both intermediate ones, got:\n%s", got)
	}
	if out := runImport(t, 0, "--dry-run"); !strings.Contains(out, "append the intermediate") {
		t.Error(out)
	}
}

func TestOnlyListenersOfTheAddressGoBehindHAProxy(t *testing.T) {
	const proxied = "10.0.0.2:1883[10.0.0.1/32 10.0.0.2/32 10.0.0.3/32]"
	for bind, want := range map[string]string{
		"": proxied, "0.0.0.0": proxied, "::": proxied, "10.0.0.10": proxied,
		"127.0.0.1": "127.0.0.1:1883[]", "::1": "[::1]:1883[]", "localhost": "localhost:1883[]",
		"192.168.0.1": "", "inner.example.org": "", "\nbind_interface lo": "",
	} {
		enterMosquitto(t, securePort+"listener 1883 "+bind+"\n")
		runImport(t, map[bool]int{true: 1}[want == ""], writeConfig)
		got := ""
		for _, l := range loadServer(t, ".").Listeners[1:] {
			got += fmt.Sprint(l.Address, l.ProxyFrom)
		}
		if explained := strings.Contains(contentOf(t, "imported/settings.tfvars"), "it was open only on"); got != want || explained != (want == "") {
			t.Errorf("%q: got %q, want %q; explained: %v", bind, got, want, explained)
		}
	}
}

func TestModuleVariables(t *testing.T) {
	enterMosquitto(t, "max_keepalive 600\nlistener 9001\nprotocol websockets\nmax_connections 2000000\n")
	runImport(t, 0, "--write-config imported --address 10.0.0.10")
	_, got, _ := strings.Cut(strings.Join(strings.Fields(contentOf(t, "imported/settings.tfvars")), " "), "settings = ")
	want := `{ limits = { max_keep_alive = "600s" } listeners = [ ` +
		`{ address = ":9001" allow_plaintext = true allowed_origins = [ "*", ] kind = "ws" max_connections = 2000000 path = "/*" }, ` +
		`{ address = ":8883" kind = "tls" name = "main" tls = { require_client_cert = true } }, ] }`
	if diff := cmp.Diff(want, got); diff != "" {
		t.Error(diff)
	}
}

func TestWriteConfigOverwritesNothing(t *testing.T) {
	for _, file := range []string{"imported/ca.pem", "imported/settings.tfvars", "imported/c.yaml"} {
		enterMosquitto(t, securePort)
		runImport(t, 0, writeConfig)
		runImport(t, 0, writeConfig)
		require.NoError(t, os.WriteFile(file, []byte("edited"), 0o600))
		if out := runImport(t, 1, writeConfig); !strings.Contains(out, file+" exists") || contentOf(t, file) != "edited" {
			t.Errorf("%s: %s", file, out)
		}
	}
}

func TestWriteConfigRefusals(t *testing.T) {
	enterMosquitto(t, securePort+"crlfile missing.crl\n")
	for _, flags := range []string{
		"--address 10.0.0.10", "--hosts a=10.0.0.1", "--write-config imported", "--write-config imported --address mqtt.example.org",
		writeConfig + " --dry-run", writeConfig + ",d", writeConfig + ",../d=10.0.0.4", writeConfig + ",a=10.0.0.4", writeConfig + ",d=10.0.0.10",
	} {
		runImport(t, 2, flags)
	}
	if out := runImport(t, 1, writeConfig); !strings.Contains(out, "missing.crl") {
		t.Error(out)
	}
}

func TestPasswordsShareOneLine(t *testing.T) {
	enterMosquitto(t, "password_file passwd\n")
	hash := ":$7$101$" + strings.Repeat("A", 16) + "$" + strings.Repeat("A", 86) + "==\n"
	require.NoError(t, os.WriteFile("passwd", []byte("ann"+hash+"bob:plain\ncid"+hash+"dan"+hash), 0o600))
	out := runImport(t, 0, "--dry-run")
	if strings.Count(out, "keeps working") != 1 || !strings.Contains(out, "passwd: taken: 3 users") || !strings.Contains(out, "passwd:2: not supported: bob") {
		t.Error(out)
	}
	if out := runImport(t, 0, "--dry-run -o json"); strings.Count(out, "keeps working") != 3 {
		t.Error(out)
	}
}
