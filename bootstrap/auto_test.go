package bootstrap

import (
	"crypto/tls"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/mqcluster/mqcluster/cluster/membership"
	"github.com/mqcluster/mqcluster/cluster/mesh"
	"github.com/mqcluster/mqcluster/config"
	"github.com/mqcluster/mqcluster/internal/datadir"
	"github.com/mqcluster/mqcluster/internal/fault"
	mtls "github.com/mqcluster/mqcluster/tls"
)

func withSecret(t *testing.T, secret string) config.Config {
	t.Helper()
	cfg := config.Defaults()
	cfg.DataDir, cfg.Node.ID, cfg.Mesh.Listen = t.TempDir(), "a", "127.0.0.1:0"
	cfg.Bootstrap.SecretFile = filepath.Join(t.TempDir(), "secret")
	writeSecret(t, cfg, secret)
	return cfg
}

func writeSecret(t *testing.T, cfg config.Config, secret string) {
	t.Helper()
	must(t, os.WriteFile(cfg.Bootstrap.SecretFile, []byte(secret+"\n"), 0o600))
}

// emptyNode opens the mesh port of a node without data, and counts the requests that get in.
func emptyNode(t *testing.T, cfg config.Config) (address string, answered *atomic.Int32) {
	t.Helper()
	answered = new(atomic.Int32)
	port, err := openHelloPort(t.Context(), cfg, func() membership.Hello {
		answered.Add(1)
		return membership.Hello{Node: "b", Empty: true}
	}, discardLog)
	must(t, err)
	t.Cleanup(func() { _ = port.Close() })
	return port.Addr().String(), answered
}

func listenTLS(t *testing.T) meshPort {
	t.Helper()
	settings, err := mtls.SecretServer()
	must(t, err)
	settings.NextProtos = []string{mesh.ProtoJoin}
	l, err := net.Listen("tcp", "127.0.0.1:0")
	must(t, err)
	t.Cleanup(func() { _ = l.Close() })
	return meshPort{l, settings}
}

func TestOnlyTheSameSecretGetsIn(t *testing.T) {
	secret := mtls.NewSecret()
	client, server := realEnv{cfg: withSecret(t, secret)}, withSecret(t, mtls.NewSecret())
	address, answered := emptyNode(t, server)
	if _, _, err := client.hello(t.Context(), address); fault.KindOf(err) != fault.Denied || answered.Load() != 0 {
		t.Fatalf("with another secret: %v, and %d requests got in", err, answered.Load())
	}
	writeSecret(t, server, secret) // without a restart
	if h, certified, err := client.hello(t.Context(), address); err != nil || !h.Empty || certified {
		t.Fatalf("with the same secret: %+v, certified %v, %v", h, certified, err)
	}
}

// A proxy that terminates TLS passes on a genuine proof, but over another connection.
func TestRelayedProofIsRefused(t *testing.T) {
	cfg := withSecret(t, mtls.NewSecret())
	address, answered := emptyNode(t, cfg)
	proxy := listenTLS(t)
	go func() {
		in, err := proxy.Accept()
		if err != nil {
			return
		}
		defer in.Close()
		out, err := tls.Dial("tcp", address, mtls.SecretClient(mesh.ProtoJoin))
		if err != nil {
			return
		}
		defer out.Close()
		go func() { _, _ = io.Copy(out, in) }()
		_, _ = io.Copy(in, out)
	}()
	_, _, err := realEnv{cfg: cfg}.hello(t.Context(), proxy.Addr().String())
	if fault.KindOf(err) != fault.Denied || answered.Load() != 0 {
		t.Fatalf("%v, and %d requests got in", err, answered.Load())
	}
}

// A server without the secret has only the client's own proof to answer with.
func TestEchoedProofIsRefused(t *testing.T) {
	echo := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		_, _ = w.Write(body)
	}))
	_ = echo.Listener.Close()
	echo.Listener = listenTLS(t)
	echo.Start()
	defer echo.Close()
	m := realEnv{cfg: withSecret(t, mtls.NewSecret()), log: discardLog}
	if _, _, err := m.hello(t.Context(), echo.Listener.Addr().String()); err == nil || !strings.Contains(err.Error(), "did not prove") {
		t.Errorf("hello: %v", err)
	}
	err := m.join(t.Context(), echo.Listener.Addr().String())
	if err == nil || !strings.Contains(err.Error(), "did not prove") || HasJoined(m.cfg) {
		t.Errorf("join: %v", err)
	}
}

// A member that does not answer the greeting is known by its certificate, which is enough to stop a new cluster.
func TestSilentMemberIsRecognised(t *testing.T) {
	address, _ := member(t, http.NotFound)
	cfg := withSecret(t, mtls.NewSecret())
	if _, certified, err := (realEnv{cfg: cfg}).hello(t.Context(), address); err == nil || !certified {
		t.Errorf("hello: certified %v, %v", certified, err)
	}
	cfg.Mesh.Peers = []string{"a=" + address}
	if _, err := Init(t.Context(), cfg, discardLog); err == nil || !strings.Contains(err.Error(), "already running (node a of cluster cluster at "+address) {
		t.Errorf("init: %v", err)
	}
	empty, _ := emptyNode(t, cfg)
	cfg.Mesh.Peers = []string{"b=" + empty}
	if err := checkNoCluster(t.Context(), cfg); err != nil {
		t.Errorf("init beside an empty node: %v", err)
	}
}

func TestAutoRefusesToStart(t *testing.T) {
	weak := withSecret(t, "hunter2")
	if err := JoinOrCreate(t.Context(), weak, AutoOptions{}, discardLog); err == nil || !strings.Contains(err.Error(), "mqcluster secret") {
		t.Errorf("with a weak secret: %v", err)
	}
	cfg := withSecret(t, mtls.NewSecret())
	log := datadir.Dir(cfg.DataDir).Raft()
	must(t, os.Mkdir(log, 0o700))
	if err := JoinOrCreate(t.Context(), cfg, AutoOptions{}, discardLog); err == nil || !strings.Contains(err.Error(), "but no node.json") {
		t.Errorf("with data that has lost its record: %v", err)
	}
	if _, err := os.Stat(log); err != nil {
		t.Error(err)
	}
}
