package node

import (
	"math"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/mqcluster/mqcluster/auth"
	"github.com/mqcluster/mqcluster/bootstrap"
	"github.com/mqcluster/mqcluster/broker"
	"github.com/mqcluster/mqcluster/broker/listener"
	"github.com/mqcluster/mqcluster/cluster/consensus"
	"github.com/mqcluster/mqcluster/config"
	"github.com/mqcluster/mqcluster/internal/datadir"
	"github.com/mqcluster/mqcluster/mqtt/session"
)

// parts are the configurations that are made of a node's.
type parts struct {
	broker    broker.Config
	consensus consensus.Config
	port      listener.Config
	hash      auth.Params
}

// What an operator writes reaches the part that it is for, and nothing on the way takes a
// 0, the lowest or the highest value for another.
func TestSettingsReachTheirParts(t *testing.T) {
	type want map[string]any // by what is written
	for _, tt := range []struct {
		key  string
		of   func(*parts) any
		want want
	}{
		{"limits.max_packet_size", func(p *parts) any { return p.broker.MaxPacketSize }, want{"0": 8 << 20, "1KiB": 1 << 10, "16MiB": 16 << 20}},
		{"limits.receive_maximum", func(p *parts) any { return p.broker.ReceiveMaximum }, want{"1": 1, "65535": 65535}},
		{"limits.max_inflight", func(p *parts) any { return p.broker.MaxInflight }, want{"1": 1, "65535": 65535}},
		{"limits.topic_alias_maximum", func(p *parts) any { return p.broker.TopicAliasMaximum }, want{"0": 0, "65535": 65535}},
		{"limits.client_buffer", func(p *parts) any { return p.broker.MaxQueuedBytes }, want{"16MiB": 16 << 20, "2TiB": 2 << 40}},
		{"limits.max_subscriptions", func(p *parts) any { return p.broker.MaxSubscriptions }, want{"1": 1, "99999999": 99999999}},
		{"limits.message_rate", func(p *parts) any { return p.broker.MessageRate }, want{"0": 0, "7": 7}},
		{"limits.byte_rate", func(p *parts) any { return p.broker.ByteRate }, want{"0": 0, "1TiB": 1 << 40}},
		{"limits.topic_levels", func(p *parts) any { return p.broker.TopicLevels }, want{"0": 0, "65535": 65535}},
		{"limits.retained_rate", func(p *parts) any { return p.broker.RetainedRate }, want{"0": 0, "7": 7}},
		{"limits.max_keep_alive", func(p *parts) any { return p.broker.MaxKeepAlive }, want{"0": uint16(0), "65535s": uint16(65535)}},
		{"limits.persistent_client_expiration", func(p *parts) any { return p.broker.MaxSessionExpiry }, want{"0": session.Never, "1s": uint32(1), "49710d": uint32(49710 * 86400)}},
		{"limits.connect_timeout", func(p *parts) any { return []any{p.broker.ConnectTimeout, p.port.HandshakeTimeout} }, want{
			"100ms": []any{100 * time.Millisecond, 100 * time.Millisecond}, "10m": []any{10 * time.Minute, 10 * time.Minute}}},
		{"limits.stall_timeout", func(p *parts) any { return p.broker.StallTimeout }, want{"1s": time.Second, "2d": 48 * time.Hour}},
		{"drain.isolated_after", func(p *parts) any { return p.broker.NoLeaseTimeout }, want{"1ns": time.Nanosecond, "2d": 48 * time.Hour}},
		{"drain.grace", func(p *parts) any { return p.broker.DrainGrace }, want{"0": uint32(0), "49710d": uint32(49710 * 86400)}},
		{"raft.heartbeat", func(p *parts) any { return p.consensus.HeartbeatTimeout }, want{"50ms": 50 * time.Millisecond, "500ms": 500 * time.Millisecond}},
		{"raft.election", func(p *parts) any { return p.consensus.ElectionTimeout }, want{"500ms": 500 * time.Millisecond, "1m": time.Minute}},
		{"raft.gather", func(p *parts) any { return p.consensus.Gather }, want{"0s": time.Duration(0), "50ms": 50 * time.Millisecond}},
		{"raft.commit", func(p *parts) any { return p.consensus.CommitTimeout }, want{"1ms": time.Millisecond, "499ms": 499 * time.Millisecond}},
		{"raft.lease", func(p *parts) any { return p.consensus.Lease }, want{"1s": time.Second, "1h": time.Hour}},
		{"raft.snapshot_interval", func(p *parts) any { return p.consensus.SnapshotInterval }, want{"100ms": 100 * time.Millisecond, "1d": 24 * time.Hour}},
		{"raft.snapshot_threshold", func(p *parts) any { return p.consensus.SnapshotThreshold }, want{"64": uint64(64), "9223372036854775807": uint64(math.MaxInt64)}},
		{"raft.trailing_logs", func(p *parts) any { return p.consensus.TrailingLogs }, want{"0": uint64(0), "9223372036854775807": uint64(math.MaxInt64)}},
		{"auth.argon2_memory", func(p *parts) any { return p.hash.Memory }, want{"1MiB": uint32(1 << 10), "256MiB": uint32(256 << 10)}},
		{"auth.argon2_time", func(p *parts) any { return p.hash.Time }, want{"1": uint32(1), "100": uint32(100)}},
		{"listeners", func(p *parts) any { return []any{p.port.MaxConnections, p.port.ConnectRate, p.port.MaxRecordSize} }, want{
			"tls,address=:1": []any{0, 0.0, 0}, "tls,address=:1,max_connections=1,connect_rate=1,max_record_size=512": []any{1, 1.0, 512}}},
	} {
		for text, want := range tt.want {
			flags := map[string][]string{"data_dir": {t.TempDir()}, "node.id": {"a"}, "limits.client_buffer": {"16MiB"}}
			flags[tt.key] = []string{text}
			l, err := config.Load(config.Input{Flags: flags})
			if err != nil {
				t.Errorf("%s %s: %v", tt.key, text, err)
				continue
			}
			n := &Node{mem: &memoryMonitor{limit: 1 << 30}}
			n.listeners.n = n
			n.cfg.Store(&l.Config)
			p := parts{n.brokerConfig(&l.Config), bootstrap.ConsensusConfig(l.Config, datadir.Record{}, ""), n.listeners.configFor(&l.Listeners[0]), l.Auth.HashCost()}
			if d := cmp.Diff(want, tt.of(&p)); d != "" {
				t.Errorf("%s %s (-want +got):\n%s", tt.key, text, d)
			}
		}
	}
}
