package node

import (
	"bytes"
	"crypto/tls"
	"fmt"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/bootstrap"
	"github.com/mqcluster/mqcluster/config"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/internal/poll"
)

// free returns an address that nobody listens at.
func free(t *testing.T) string {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	return l.Addr().String()
}

// file is the path of a node's configuration.
type file string

func (f file) write(t *testing.T, sections ...string) {
	t.Helper()
	if err := os.WriteFile(string(f), []byte(strings.Join(sections, "\n")), 0o600); err != nil {
		t.Fatal(err)
	}
}

// run makes a node and runs it.
func run(t *testing.T, sections ...string) (*Node, file) {
	t.Helper()
	dir, err := os.MkdirTemp("", "mq") // a Unix socket's path is short
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = os.RemoveAll(dir) })
	f := file(filepath.Join(dir, config.FileName))
	f.write(t, sections...)
	loaded, err := config.Load(config.Input{Flags: map[string][]string{
		"data_dir": {dir}, "node.id": {"a"}, "mesh.listen": {free(t)}, "health.listen": {""},
	}})
	if err != nil {
		t.Fatal(err)
	}
	log := slog.New(slog.NewTextHandler(t.Output(), nil))
	if _, err := bootstrap.Init(t.Context(), loaded.Config, log); err != nil {
		t.Fatal(err)
	}
	n, err := Open(t.Context(), loaded.Config, Deps{Logger: log, Level: new(slog.LevelVar), Reread: loaded.Again})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := n.Close(); err != nil {
			t.Error(err)
		}
	})
	return n, f
}

// section writes a key as a file has it.
func section(key, value string) string {
	outer, name, inside := strings.Cut(key, ".")
	if !inside {
		return key + ": " + value
	}
	return fmt.Sprintf("%s: {%s}", outer, section(name, value))
}

// Each key that is marked live acts on the part that it is for, without a restart. A part
// that asks Node.Config each time has it by that.
func TestLiveKeys(t *testing.T) {
	address := free(t)
	ports := section("listeners", "[{kind: tls, address: '"+free(t)+"'}]")
	n, f := run(t, ports)
	hash := func(n *Node) any {
		var put logpb.UserPut
		if err := n.access.SetPassword(&put, []byte("password")); err != nil {
			t.Fatal(err)
		}
		return strings.Split(put.GetHash(), "$")[3]
	}
	marks := func(which int) func(*Node) any {
		return func(n *Node) any {
			low, reserve := n.disk.Thresholds()
			return []uint64{low, reserve}[which]
		}
	}
	type effect struct {
		value string
		of    func(n *Node) any
		want  any
	}
	effects := map[string]effect{
		"listeners":               {"[{kind: tls, address: '" + address + "'}]", func(n *Node) any { return n.listeners.all[0].open.Addr().String() }, address},
		"server_names":            {"[x.example]", func(n *Node) any { return n.Config().ServerNames }, []string{"x.example"}},
		"mesh.peers":              {"['b=127.0.0.1:1']", func(n *Node) any { return n.Config().Mesh.Peer("b") }, "127.0.0.1:1"},
		"node.zone":               {"east", func(n *Node) any { return n.Config().Node.Zone }, "east"},
		"log.level":               {"error", func(n *Node) any { return n.deps.Level.Level() }, slog.LevelError},
		"log.connections":         {"true", func(n *Node) any { return n.broker.Config().LogConnections }, true},
		"auth.argon2_memory":      {"1MiB", hash, "m=1024,t=2,p=1"},
		"auth.argon2_time":        {"3", hash, "m=19456,t=3,p=1"},
		"storage.low":             {"64MiB", marks(0), uint64(256 << 20)}, // storage.reserve's default
		"storage.reserve":         {"1MiB", marks(1), uint64(1 << 20)},
		"storage.verify_interval": {"7h", func(n *Node) any { return n.Config().Storage.VerifyInterval }, 7 * time.Hour},
		"drain.delay":             {"7s", func(n *Node) any { return n.Config().Drain.Delay }, 7 * time.Second},
		"drain.timeout":           {"7s", func(n *Node) any { return n.Config().Drain.Timeout }, 7 * time.Second},
		"drain.isolated_after":    {"7s", func(n *Node) any { return n.broker.Config().NoLeaseTimeout }, 7 * time.Second},
		"drain.grace":             {"7s", func(n *Node) any { return n.broker.Config().DrainGrace }, uint32(7)},
		"drain.reference":         {"other", func(n *Node) any { return n.broker.Config().ServerReference }, "other"},
		"auth.reveal_denials":     {"true", func(n *Node) any { return n.broker.Config().RevealDenials }, true},

		"alarms.webhook.url_file":    {"/none/url", func(n *Node) any { return n.Config().Alarms.Webhook.URLFile }, "/none/url"},
		"alarms.webhook.secret_file": {"/none/secret", func(n *Node) any { return n.Config().Alarms.Webhook.SecretFile }, "/none/secret"},
		"alarms.webhook.ca_file":     {"/none/ca", func(n *Node) any { return n.Config().Alarms.Webhook.CAFile }, "/none/ca"},
		"alarms.webhook.format":      {"slack", func(n *Node) any { return n.Config().Alarms.Webhook.Format }, "slack"},
		"alarms.webhook.language":    {"zh", func(n *Node) any { return n.Config().Alarms.Webhook.Language }, "zh"},
		"alarms.webhook.min_level":   {"warning", func(n *Node) any { return n.Config().Alarms.Webhook.MinLevel }, "warning"},

		"abuse.address_failures": {"7", func(n *Node) any { return n.access.AbuseLimits().AddressFailures }, 7},
		"abuse.user_failures":    {"7", func(n *Node) any { return n.access.AbuseLimits().UserFailures }, 7},
		"abuse.window":           {"7s", func(n *Node) any { return n.access.AbuseLimits().Window }, 7 * time.Second},
		"abuse.scan_limit":       {"7", func(n *Node) any { return n.access.AbuseLimits().ScanLimit }, 7},
		"abuse.flap_limit":       {"7", func(n *Node) any { return n.access.AbuseLimits().FlapLimit }, 7},
		"abuse.ban_time":         {"7s", func(n *Node) any { return n.access.AbuseLimits().BanTime }, 7 * time.Second},

		"limits.max_packet_size":              {"7KiB", func(n *Node) any { return n.broker.Config().MaxPacketSize }, 7 << 10},
		"limits.receive_maximum":              {"7", func(n *Node) any { return n.broker.Config().ReceiveMaximum }, 7},
		"limits.max_inflight":                 {"7", func(n *Node) any { return n.broker.Config().MaxInflight }, 7},
		"limits.topic_alias_maximum":          {"7", func(n *Node) any { return n.broker.Config().TopicAliasMaximum }, 7},
		"limits.client_buffer":                {"7MiB", func(n *Node) any { return n.broker.Config().MaxQueuedBytes }, 7 << 20},
		"limits.max_subscriptions":            {"7", func(n *Node) any { return n.broker.Config().MaxSubscriptions }, 7},
		"limits.message_rate":                 {"7", func(n *Node) any { return n.broker.Config().MessageRate }, 7},
		"limits.byte_rate":                    {"7", func(n *Node) any { return n.broker.Config().ByteRate }, 7},
		"limits.topic_levels":                 {"7", func(n *Node) any { return n.broker.Config().TopicLevels }, 7},
		"limits.retained_rate":                {"7", func(n *Node) any { return n.broker.Config().RetainedRate }, 7},
		"limits.max_keep_alive":               {"7s", func(n *Node) any { return n.broker.Config().MaxKeepAlive }, uint16(7)},
		"limits.persistent_client_expiration": {"7s", func(n *Node) any { return n.broker.Config().MaxSessionExpiry }, uint32(7)},
		"limits.stall_timeout":                {"7s", func(n *Node) any { return n.broker.Config().StallTimeout }, 7 * time.Second},
		"limits.connect_timeout": {"7s", func(n *Node) any {
			return []time.Duration{n.broker.Config().ConnectTimeout, n.listeners.all[0].open.Config().HandshakeTimeout}
		}, []time.Duration{7 * time.Second, 7 * time.Second}},
		"limits.max_connections":             {"7", func(n *Node) any { return n.listeners.deps.Admission.MaxConnections() }, 7},
		"limits.unauthenticated_connections": {"7", func(n *Node) any { return n.listeners.deps.Budget.MaxConns() }, 7},
	}
	for _, key := range config.Keys() {
		if strings.HasPrefix(key.Name, "auth.sources.") {
			continue // they are taken as a whole, and need each other: TestSourceLDAP and TestSourceHTTP apply them
		}
		if strings.HasPrefix(key.Name, "api.login.") {
			continue // likewise: TestPeopleLogIn and TestLoginWithOIDC apply them
		}
		e, told := effects[key.Name]
		if told != (key.Live != "") {
			t.Errorf("%s acts %q, and a test of that: %v", key.Name, key.Live, told)
		}
		if !told {
			continue
		}
		f.write(t, ports)
		if _, err := n.ApplyConfig(t.Context(), api.ConfigRequest{}); err != nil {
			t.Fatal(err)
		}
		if cmp.Equal(e.want, e.of(n)) {
			t.Errorf("%s: %v is so without it", key.Name, e.want)
		}
		own := ports
		if key.Name == config.ListenersKey {
			own = ""
		}
		f.write(t, own, section(key.Name, e.value))
		done, err := n.ApplyConfig(t.Context(), api.ConfigRequest{})
		if err != nil {
			t.Errorf("%s: %v", key.Name, err)
			continue
		}
		if diff := cmp.Diff(e.want, e.of(n)); diff != "" {
			t.Errorf("%s (-want +got):\n%s", key.Name, diff)
		}
		for _, c := range done.Changes { // a listener that has another address is one that goes, and one that comes
			if c.Key != key.Name || c.Restart || c.Problem != "" {
				t.Errorf("%s: %+v", key.Name, c)
			}
		}
		if len(done.Changes) == 0 {
			t.Errorf("%s: no change is told", key.Name)
		}
	}
}

// A plan changes nothing, what needs a restart stays as it was, and one mistake keeps back
// everything.
func TestApplyConfig(t *testing.T) {
	n, f := run(t, section("listeners", "[{kind: tls, address: '"+free(t)+"'}]"))
	before := *n.Config()
	f.write(t, section("listeners", "[{kind: tls, address: '"+free(t)+"'}]"), "raft: {lease: 10s}", "limits: {max_inflight: 7}")
	plan, err := n.PlanConfig(t.Context(), api.ConfigRequest{})
	if err != nil {
		t.Fatal(err)
	}
	if diff := cmp.Diff(before.Limits, n.Config().Limits); diff != "" {
		t.Errorf("a plan changed the node: %s", diff)
	}
	done, err := n.ApplyConfig(t.Context(), api.ConfigRequest{})
	if err != nil {
		t.Fatal(err)
	}
	if diff := cmp.Diff(plan, done); diff != "" {
		t.Errorf("done was not what was planned: %s", diff)
	}
	var restart []string
	for _, c := range done.Changes {
		if c.Restart {
			restart = append(restart, c.Key+" "+c.Old+" "+c.New)
		}
	}
	if diff := cmp.Diff([]string{"raft.lease 5s 10s"}, restart); diff != "" {
		t.Error(diff)
	}
	if got := n.Config(); got.Raft.Lease != before.Raft.Lease || got.Limits.MaxInflight != 7 {
		t.Errorf("the lease is %s and max_inflight %d", got.Raft.Lease, got.Limits.MaxInflight)
	}
	for _, wrong := range []string{"limits: {max_inflight: 0, max_inflght: 8}", "auth: {jwt: {jwks_url: 'https://x.example', ca_file: none, issuer: a, audience: b}}\nlimits: {max_inflight: 8}"} {
		f.write(t, wrong)
		if _, err := n.ApplyConfig(t.Context(), api.ConfigRequest{}); err == nil || !strings.Contains(err.Error(), "nothing was changed") || n.Config().Limits.MaxInflight != 7 {
			t.Errorf("%s: %v", wrong, err)
		}
	}
	if err := os.Remove(string(f)); err != nil {
		t.Fatal(err)
	}
	if _, err := n.ApplyConfig(t.Context(), api.ConfigRequest{}); err == nil {
		t.Error("a file that is gone is taken for one that sets nothing")
	}
	other := api.ConfigRequest{File: filepath.Join(t.TempDir(), "other"), Text: []byte("limits: {max_inflight: 9}\n" + section("listeners", "[{kind: tls, address: '"+free(t)+"'}]"))}
	if done, err = n.ApplyConfig(t.Context(), other); err != nil || n.Config().Limits.MaxInflight != 9 || !strings.Contains(strings.Join(done.Warnings, ""), "after a restart the node reads "+string(f)) {
		t.Errorf("another file: %v %+v", err, done)
	}
}

// A listener that cannot open does not keep the node from anything else. It is told, and
// opened when it can be.
func TestClosedListener(t *testing.T) {
	taken, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer taken.Close()
	cert := filepath.Join(t.TempDir(), "cert.pem")
	n, f := run(t, section("listeners", fmt.Sprintf("[{kind: tls, address: '%s'}, {kind: tls, name: own, address: '%s', tls: {cert_file: %s, key_file: %s}}]", taken.Addr(), free(t), cert, cert)))
	ready := func(is bool, words ...string) {
		t.Helper()
		await(t, func() bool { return n.Ready().Ready() == is && n.Ready().Lease }, "ready: %v", is)
		r := n.Ready()
		said := strings.Join(append(r.Reasons, r.Notes...), "; ")
		for _, w := range words {
			if !strings.Contains(said, w) {
				t.Errorf("it says %q and not %q", said, w)
			}
		}
	}
	ready(false, "no listener could be opened", "is in use", "cert.pem")
	o, err := n.operator.Overview(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	var alarms bytes.Buffer
	for _, a := range o.Alarms {
		fmt.Fprintln(&alarms, a.Kind, a.Text)
	}
	if got := strings.Count(alarms.String(), "listener_closed"); got != 2 {
		t.Errorf("%d alarms of listeners:\n%s", got, &alarms)
	}
	taken.Close()
	ready(true, "cert.pem")
	// A listener that is open goes on as it was where its new certificate cannot be used.
	address := n.listeners.all[0].open.Addr().String()
	f.write(t, section("listeners", fmt.Sprintf("[{kind: tls, address: '%s', tls: {cert_file: %s, key_file: %s}}]", address, cert, cert)))
	done, err := n.ApplyConfig(t.Context(), api.ConfigRequest{})
	if err != nil || len(done.Changes) != 2 || !strings.Contains(done.Changes[0].Problem, "cert.pem") {
		t.Errorf("%+v %v", done, err)
	}
	ready(true, "cert.pem")
	c, err := net.Dial("tcp", address)
	if err != nil {
		t.Fatal(err)
	}
	c.Close()
}

// The ports of probes and operators keep no node from its vote either.
func TestClosedDoor(t *testing.T) {
	taken, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer taken.Close()
	n, _ := run(t, section("listeners", "[{kind: tls, address: '"+free(t)+"'}]"), "api: {listen: '"+taken.Addr().String()+"'}")
	closed := func() int { return len(n.listeners.problems()) }
	await(t, func() bool { return n.Ready().Ready() }, "it is ready")
	if closed() != 1 || !strings.Contains(strings.Join(n.Ready().Notes, ""), "api.listen: ") {
		t.Errorf("%+v", n.Ready())
	}
	taken.Close()
	await(t, func() bool { return closed() == 0 }, "the API opens")
	c, err := tls.Dial("tcp", taken.Addr().String(), &tls.Config{InsecureSkipVerify: true})
	if err != nil {
		t.Fatal(err)
	}
	c.Close()
}

func await(t *testing.T, is func() bool, what string, args ...any) {
	t.Helper()
	if !poll.Until(20*time.Second, 5*time.Millisecond, is) {
		t.Fatalf("never came: "+what, args...)
	}
}
