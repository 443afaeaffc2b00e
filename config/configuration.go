// Package config defines the configuration of one node: the keys, their defaults and limits, and the file,
// environment variables and flags that they are read from. Components get complete, validated values from
// here. Settings for the whole cluster are in the replicated state (package fsm).
package config

import (
	"net/netip"
	"time"
)

// Config holds every configuration key of a node. Load fills it and Validate checks it. All names derive
// from the yaml tags: the flag is the dotted path with dashes (--limits.max-packet-size), and the
// environment variable is the path in capitals (MQCLUSTER_MESH_LISTEN).
//
// The other tags define the key: default is its default value, bounds its range as LOWEST..HIGHEST, zero the
// meaning of a 0 outside that range, seconds the maximum of a duration in whole seconds, and choice the
// allowed values. live says when a change takes effect on a running node; without it, the key requires a
// restart. Checks that involve several keys are in validate.go.
type Config struct {
	DataDir     string     `yaml:"data_dir" kind:"path" default:"/var/lib/mqcluster" help:"directory in which this node stores all its data"`
	Node        Node       `yaml:"node"`
	Cluster     Cluster    `yaml:"cluster"`
	Mesh        Mesh       `yaml:"mesh"`
	Bootstrap   Bootstrap  `yaml:"bootstrap"`
	Listeners   []Listener `yaml:"listeners" default:"tls,address=0.0.0.0:8883" live:"at once; clients of a listener that closes or moves are disconnected" help:"a client listener: kind,key=value,... (repeatable)"`
	ServerNames []string   `yaml:"server_names" live:"with the next certificate of the node" help:"additional DNS names and IP addresses for this node's certificate, such as those of the load balancer"`
	Health      Health     `yaml:"health"`
	Admin       Admin      `yaml:"admin"`
	API         API        `yaml:"api"`
	Log         Log        `yaml:"log"`
	Limits      Limits     `yaml:"limits"`
	Auth        Auth       `yaml:"auth"`
	CA          CA         `yaml:"ca"`
	Abuse       Abuse      `yaml:"abuse"`
	Audit       Audit      `yaml:"audit"`
	Alarms      Alarms     `yaml:"alarms"`
	Raft        Raft       `yaml:"raft"`
	Storage     Storage    `yaml:"storage"`
	Drain       Drain      `yaml:"drain"`
	Backup      Backup     `yaml:"backup"`
	Apply       Apply      `yaml:"apply"`
}

// Node names this node and its location.
type Node struct {
	ID   string `yaml:"id" help:"name of this node in the cluster (default: the host name)"`
	Zone string `yaml:"zone" live:"at once" help:"server room or availability zone in which this node stands; voters are spread over zones; empty: unknown"`
}

// Cluster names the cluster.
type Cluster struct {
	Name string `yaml:"name" default:"mqcluster" help:"name of the cluster, which init writes into the CA certificate"`
}

// Mesh configures the port for traffic between nodes.
type Mesh struct {
	Listen    string   `yaml:"listen" default:"0.0.0.0:7883" help:"listen address of the mesh port, used for traffic between nodes"`
	Advertise string   `yaml:"advertise" help:"address at which other nodes reach the mesh port (default: this machine's address on the default route)"`
	Peers     []string `yaml:"peers" live:"at once" help:"addresses of other nodes as NODE=HOST:PORT, for restarting after all addresses have changed"`

	MembersFile string `yaml:"members_file" kind:"path" help:"file that lists the intended members, one node ID per line, reloaded automatically; members that are not listed are removed once they have stopped; empty: members are removed only by an operator"`
}

// Health configures the HTTP listener for /livez, /readyz and /metrics.
type Health struct {
	Listen string `yaml:"listen" default:"127.0.0.1:9883" help:"listen address for /livez, /readyz and /metrics; empty: disabled"`
}

// Admin configures the Unix socket that the CLI uses.
type Admin struct {
	Socket string `yaml:"socket" kind:"path" help:"Unix socket of the admin API (default: admin.sock in the data directory)"`
}

// API configures the network listener for the admin API and the dashboard.
type API struct {
	Listen      string `yaml:"listen" help:"listen address of the admin API and the dashboard, which use TLS and API tokens; empty: only the Unix socket is available"`
	CertFile    string `yaml:"cert_file" kind:"path" help:"PEM certificate chain for api.listen (default: the node's own certificate)"`
	KeyFile     string `yaml:"key_file" kind:"path" help:"PEM private key for api.cert_file"`
	KeyPassFile string `yaml:"key_pass_file" kind:"path" help:"file containing the passphrase of api.key_file"`

	ProxyFrom []netip.Prefix `yaml:"proxy_from" help:"source networks, in CIDR notation, that must send a PROXY protocol header to api.listen"`
	Login     Login          `yaml:"login"`
}

// Log configures the server log.
type Log struct {
	Format string `yaml:"format" default:"text" choice:"json text" help:"server log format: json or text"`
	Level  string `yaml:"level" default:"info" choice:"debug info warn error" live:"at once" help:"server log level: debug, info, warn or error"`
	Output string `yaml:"output" default:"stderr" choice:"stderr syslog journald" help:"server log destination: stderr, syslog or journald"`

	Connections bool `yaml:"connections" live:"at once" help:"write a line to the server log for each client that connects or disconnects, with the reason"`
}

// Limits restricts what clients may use. If 0 means no limit, the help text says so.
type Limits struct {
	MaxPacketSize              Size          `yaml:"max_packet_size" bounds:"1KiB..16MiB" zero:"an automatic size based on memory" live:"for new connections" help:"maximum size of a packet from a client, up to 16MiB; 0: automatic (8MiB, or 1/64 of limits.memory if that is less, but at least 1MiB)"`
	ReceiveMaximum             int           `yaml:"receive_maximum" default:"1024" bounds:"1..65535" live:"for new connections" help:"maximum number of unacknowledged QoS 1 and 2 messages from a client to the node"`
	MaxInflight                int           `yaml:"max_inflight" default:"1024" bounds:"1..65535" live:"for new connections" help:"maximum number of unacknowledged QoS 1 and 2 messages from the node to a client"`
	TopicAliasMaximum          int           `yaml:"topic_alias_maximum" default:"-1" bounds:"-1..65535" live:"for new connections" help:"maximum number of topic aliases per connection; 0: no topic aliases; -1: none, or 64 in a cluster created before version 0.5.0"`
	ClientBuffer               Size          `yaml:"client_buffer" default:"0" live:"for new connections" help:"maximum size of the messages buffered in memory for one slow client; 0: automatic (a share of the node's backlog, which is an eighth of limits.memory)"`
	MaxSubscriptions           int           `yaml:"max_subscriptions" default:"50000" bounds:"1.." live:"for new connections" help:"maximum number of subscriptions per session"`
	MessageRate                int           `yaml:"message_rate" bounds:"0.." live:"for new connections" help:"maximum messages per second read from one client; a faster client is throttled; 0: unlimited"`
	ByteRate                   Size          `yaml:"byte_rate" bounds:"..1TiB" zero:"no limit" live:"for new connections" help:"maximum message bytes per second read from one client; a faster client is throttled; 0: unlimited"`
	TopicLevels                int           `yaml:"topic_levels" bounds:"0..65535" live:"for new connections" help:"maximum number of levels in a topic or filter; 128 is the upper limit, and a higher value is treated as 128 with a warning; 0: 128"`
	RetainedRate               int           `yaml:"retained_rate" default:"10000" bounds:"0.." live:"for new connections" help:"maximum retained messages per second read for the subscriptions of one client; 0: unlimited"`
	MaxConnections             int           `yaml:"max_connections" bounds:"0.." live:"for new connections" help:"maximum number of clients on this node; 0: limited only by memory"`
	Memory                     Size          `yaml:"memory" bounds:"32MiB.." zero:"an automatic share of the available memory" help:"memory limit of the process; new clients are refused as usage approaches it; a value below 64MiB is treated as 64MiB with a warning; 0: automatic (three quarters of the machine's or container's memory)"`
	MaxKeepAlive               time.Duration `yaml:"max_keep_alive" seconds:"65535s" live:"for new connections" help:"keep alive imposed on MQTT 5 clients that request a longer one or none; older MQTT versions are not affected, because they cannot be told the new value; 0: unlimited"`
	PersistentClientExpiration time.Duration `yaml:"persistent_client_expiration" seconds:"49710d" live:"for new connections, and for stored sessions once every node has it" help:"maximum time that the session of an offline client is kept; stored sessions follow the longest value of all nodes; 0: unlimited (the expiry requested by the client applies)"`
	UnauthenticatedConnections int           `yaml:"unauthenticated_connections" bounds:"0.." live:"for new connections" help:"maximum number of connections that can be logging in concurrently; further connections wait; 0: automatic (one per 512KiB of limits.memory, between 250 and 100000)"`
	ConnectTimeout             time.Duration `yaml:"connect_timeout" default:"90s" bounds:"100ms..10m" live:"for new connections" help:"time allowed for a client's TLS and WebSocket handshakes, and the same time again for its CONNECT"`
	StallTimeout               time.Duration `yaml:"stall_timeout" default:"30s" bounds:"1s.." live:"for new connections" help:"time after which a client that accepts no data is considered stalled; it is then disconnected if it has no keep alive, or if it holds the largest share of a full backlog"`
}

// Auth configures password hashing, JWT logins and the external authentication backends.
type Auth struct {
	RevealDenials bool    `yaml:"reveal_denials" live:"for new connections" help:"reject unauthorised subscriptions with 0x87 Not authorized instead of 0x80 Unspecified error"`
	Argon2Memory  Size    `yaml:"argon2_memory" default:"19MiB" live:"for new passwords" help:"memory used to compute one Argon2 password hash"`
	Argon2Time    int     `yaml:"argon2_time" default:"2" bounds:"1..100" live:"for new passwords" help:"number of Argon2 passes per password hash"`
	Workers       int     `yaml:"workers" bounds:"0..1024" help:"number of concurrent password checks; 0: automatic (half the cores, at least one)"`
	JWT           JWT     `yaml:"jwt"`
	Sources       Sources `yaml:"sources"`
}

// JWT configures logins in which a client sends a JSON Web Token instead of a password.
type JWT struct {
	JWKSURL    string        `yaml:"jwks_url" help:"URL of the JWT issuer's keys (JSON Web Key Set); must use https unless it is on this machine; empty: none"`
	JWKSFile   string        `yaml:"jwks_file" kind:"path" help:"file containing the JWT issuer's keys, as an alternative to jwks_url"`
	CAFile     string        `yaml:"ca_file" kind:"path" help:"PEM file of the CAs trusted for the jwks_url server (default: the system CAs)"`
	Refresh    time.Duration `yaml:"refresh" default:"5m" help:"interval at which the keys are reloaded; a JWT with an unknown key triggers an earlier reload"`
	Issuer     string        `yaml:"issuer" help:"required value of the JWT's iss claim"`
	Audience   string        `yaml:"audience" help:"value that the JWT's aud claim must contain"`
	Algorithms []string      `yaml:"algorithms" help:"accepted signature algorithms: RS256, ES256, EdDSA (default: all three)"`
	Leeway     time.Duration `yaml:"leeway" default:"30s" help:"tolerated clock skew between the issuer and this node; 0: none"`
	UserClaim  string        `yaml:"user_claim" default:"sub" help:"claim that contains the user name"`
	RulesClaim string        `yaml:"rules_claim" help:"claim that contains a list of ACL rules, in the syntax of mqcluster acl; empty: none"`
	RolesClaim string        `yaml:"roles_claim" help:"claim that contains a list of roles; empty: none"`

	TenantClaim string `yaml:"tenant_claim" help:"claim that names the user's tenant, or park; a token without it is accepted only for a stored user; empty: all tokens are the park's"`
}

// Abuse configures the limits on failed logins and misbehaving clients, and automatic bans. Behind a load
// balancer, it needs the listener's proxy_from to distinguish clients.
type Abuse struct {
	AddressFailures int           `yaml:"address_failures" default:"100" bounds:"0.." live:"at once" help:"maximum number of distinct failed logins from one address (IPv6: /64) that the cluster checks within the window; beyond it, only users who have logged in from that address before, known client IDs and retries are checked; 0: unlimited"`
	UserFailures    int           `yaml:"user_failures" default:"20" bounds:"0.." live:"at once" help:"maximum number of distinct wrong passwords for one user that the cluster checks within the window, with a separate allowance for each address from which the user has logged in before; beyond it, only known client IDs and retries are checked; 0: unlimited"`
	Window          time.Duration `yaml:"window" default:"1m" bounds:"1s..24h" live:"at once" help:"period over which the abuse limits refill"`
	ScanLimit       int           `yaml:"scan_limit" default:"300" bounds:"0.." live:"at once" help:"number of invalid handshakes, new failed logins and malformed packets within the window after which an address is banned, if no client has logged in from it for an hour; a busy node then accepts few connections from it; 0: never ban"`
	FlapLimit       int           `yaml:"flap_limit" bounds:"0.." live:"at once" help:"number of connections by one client ID within the window after which it is banned; 0: never ban"`
	BanTime         time.Duration `yaml:"ban_time" default:"10m" bounds:"1s.." live:"at once" help:"duration of an automatic ban, which applies on all nodes"`
}

// Audit configures where audit records are sent, in addition to the replicated audit log.
type Audit struct {
	Syslog string `yaml:"syslog" help:"syslog destination for this node's audit records: local, unix:PATH, udp:HOST:PORT or tcp:HOST:PORT; empty: disabled"`
}

// Apply names a declarative file that the leader applies to the cluster. The key is not live: through
// config/apply, a remote caller could otherwise make the node read any of its files.
type Apply struct {
	File string `yaml:"file" kind:"path" help:"file of users, ACLs, settings and connectors that this node applies, with pruning, when it becomes the leader and whenever the file or one of its secrets changes; empty: disabled"`
}

// CA configures how a voter encrypts the key of the cluster CA on disk.
type CA struct {
	PassFile string `yaml:"pass_file" kind:"path" help:"file whose first line is the passphrase that encrypts the CA key on this node's disk; empty: use the systemd credential ca.passphrase if it exists, otherwise the key is unencrypted and protected only by its file permissions"`
}

// Raft configures Raft's timeouts, batching and snapshots, and the duration of leases.
type Raft struct {
	Heartbeat         time.Duration `yaml:"heartbeat" default:"500ms" bounds:"50ms.." help:"time without contact from the leader after which a voter starts an election"`
	Election          time.Duration `yaml:"election" default:"500ms" help:"time that a candidate waits for votes"`
	Commit            time.Duration `yaml:"commit" default:"1ms" help:"maximum time that an idle leader waits before announcing a commit to its followers"`
	Gather            time.Duration `yaml:"gather" default:"7ms" bounds:"0s..50ms" help:"maximum time that a message waits to be batched into one write with others when many clients publish one message at a time; up to three times as long while the machine is busy, or for clients that publish less than once a second while messages are few; 0: no waiting, which uses several times as much CPU"`
	Lease             time.Duration `yaml:"lease" default:"5s" help:"how long a node may keep serving clients after the leader last confirmed its lease"`
	SnapshotInterval  time.Duration `yaml:"snapshot_interval" default:"30s" bounds:"100ms.." help:"how often raft.snapshot_threshold is checked"`
	SnapshotThreshold int           `yaml:"snapshot_threshold" default:"100000" bounds:"64.." help:"number of Raft log entries after which a snapshot is taken; large entries or low disk space trigger one sooner"`
	TrailingLogs      int           `yaml:"trailing_logs" default:"50000" bounds:"0.." help:"number of Raft log entries kept after a snapshot for followers that were offline; fewer are kept if they are large, and more while a follower catches up; 0: none"`
}

// Storage configures how much disk space the node leaves free, and how often its state is verified.
type Storage struct {
	Low     Size `yaml:"low" live:"at once" help:"free disk space below which the node does not act as leader, and durable publishes are refused if the cluster depends on its disk; 0: automatic (the larger of 1GiB and 5% of the volume; on a volume below 4GiB, the larger of a quarter of it and 512MiB); capped at half of the volume"`
	Reserve Size `yaml:"reserve" live:"at once" help:"free disk space below which the node stops storing data and serving clients; 0: automatic (256MiB); capped at a quarter of the volume"`

	VerifyInterval time.Duration `yaml:"verify_interval" default:"24h" bounds:"0s.." live:"at once" help:"interval at which the leader compares the state of all nodes; a node that differs from the quorum is rebuilt; 0: never"`
}

// Drain configures how a node disconnects its clients when it stops, is drained or loses its lease.
type Drain struct {
	Delay         time.Duration `yaml:"delay" default:"5s" bounds:"0..10m" live:"at once" help:"delay between /readyz failing and the first client being disconnected, so that load balancers can react; 0: no delay"`
	Timeout       time.Duration `yaml:"timeout" default:"10s" live:"at once" help:"time allowed for disconnecting clients on shutdown or drain; 0: no time is allowed"`
	IsolatedAfter time.Duration `yaml:"isolated_after" default:"8s" live:"at once" help:"time without a lease after which the node disconnects its clients"`
	Grace         time.Duration `yaml:"grace" default:"1m" seconds:"49710d" live:"at once" help:"minimum time for which the last wills and session expiry of clients are delayed after a drain or a move of the floating address; 0: no extra delay"`
	Reference     string        `yaml:"reference" live:"at once" help:"Server Reference sent to MQTT 5 clients that the node redirects to another server; empty: none"`
}

// Backup configures the scheduled backups of this node.
type Backup struct {
	Directory string        `yaml:"directory" kind:"backup" help:"directory, or s3://BUCKET/PREFIX, to which this node writes scheduled backups; empty: no scheduled backups"`
	Recipient string        `yaml:"recipient" help:"age recipient (age1...) to which backups are encrypted, as printed by mqcluster backup keygen"`
	Interval  time.Duration `yaml:"interval" default:"24h" bounds:"1m.." help:"interval between backups"`
	Keep      int           `yaml:"keep" default:"7" bounds:"1.." help:"number of this node's backups to keep; older ones are removed after a new one is complete"`
	History   bool          `yaml:"history" help:"back up the history segments even while the cluster setting backup.history is off; false: that setting decides"`
	S3        S3            `yaml:"s3"`
}

// These are the values of Listener.Kind.
const (
	KindTLS = "tls"
	KindTCP = "tcp"
	KindWS  = "ws"
	KindWSS = "wss"
)

// These are the values of Listener.Identity, which selects the source of a client's user name.
const (
	IdentityNone = "none" // the CONNECT packet
	IdentityCN   = "cn"   // the certificate's common name
	IdentitySAN  = "san"  // the certificate's first subject alternative name
)

// Listener configures one port for MQTT clients.
type Listener struct {
	Name           string         `yaml:"name" help:"name used in logs and metrics (default: kind-port)"`
	Kind           string         `yaml:"kind" choice:"tls tcp ws wss" help:"tls, tcp, ws or wss"`
	Address        string         `yaml:"address" help:"host:port"`
	AllowPlaintext bool           `yaml:"allow_plaintext" help:"required for tcp and ws, which send passwords and messages unencrypted"`
	TLS            ListenerTLS    `yaml:"tls"`
	Identity       string         `yaml:"identity" choice:"none cn san" help:"client certificate field used as the user name: none, cn or san"`
	AllowUnknown   bool           `yaml:"allow_unknown_users" help:"with identity: accept a certificate whose name has no user"`
	IgnoreUsername bool           `yaml:"ignore_username" help:"with identity: ignore the user name sent with a certificate"`
	UsernameAsID   bool           `yaml:"username_as_client_id" help:"replace each client's ID with its user name"`
	AllowAnonymous bool           `yaml:"allow_anonymous" help:"accept clients without a user name"`
	ProxyFrom      []netip.Prefix `yaml:"proxy_from" help:"source networks, in CIDR notation, that must send a PROXY protocol header or, for ws and wss, X-Forwarded-For"`
	MaxConnections int            `yaml:"max_connections" bounds:"0.." help:"maximum number of connections on this listener; 0: no per-listener limit"`
	ConnectRate    int            `yaml:"connect_rate" bounds:"0.." help:"maximum new connections per second; 0: unlimited"`
	Path           string         `yaml:"path" help:"URL path for ws and wss, or /* for every path (default /mqtt, which clients may omit)"`
	AllowedOrigins []string       `yaml:"allowed_origins" help:"origins allowed for ws and wss in addition to the listener's own host, including file:// and null; * allows any"`

	Tenant string `yaml:"tenant" help:"accept only clients of this tenant, or with park of none; anonymous clients then belong to it"`
}

// ListenerTLS configures TLS for a tls or wss listener. Without CertFile, the listener presents the node's
// own certificate. Without ClientCAFile, it trusts client certificates from the cluster CA.
type ListenerTLS struct {
	CertFile          string   `yaml:"cert_file" kind:"path" help:"PEM certificate chain (default: the node's own certificate)"`
	KeyFile           string   `yaml:"key_file" kind:"path" help:"PEM private key for cert_file"`
	KeyPassFile       string   `yaml:"key_pass_file" kind:"path" help:"file containing the passphrase of key_file"`
	ClientCAFile      string   `yaml:"client_ca_file" kind:"path" help:"PEM file of the CAs trusted for client certificates (default: the cluster CA)"`
	TrustClusterCA    bool     `yaml:"trust_cluster_ca" help:"with client_ca_file: also accept the client certificates that the cluster issues"`
	CRLFile           string   `yaml:"crl_file" kind:"path" help:"PEM file of the CRLs for client_ca_file, one per CA"`
	RequireClientCert bool     `yaml:"require_client_cert" help:"refuse clients without a certificate"`
	MinVersion        string   `yaml:"min_version" help:"minimum TLS version: 1.2 or 1.3 (default 1.2)"`
	Ciphers           []string `yaml:"ciphers" help:"TLS 1.2 cipher suites by their IANA names (default: ECDHE with AES-GCM or ChaCha20-Poly1305)"`
	MaxRecordSize     Size     `yaml:"max_record_size" bounds:"512..16KiB" zero:"the TLS maximum" help:"maximum size of a TLS record sent to a client, 512 to 16KiB, for devices with small buffers; 0: the TLS maximum"`
}

// Secure reports whether the listener uses TLS.
func (l *Listener) Secure() bool { return l.Kind == KindTLS || l.Kind == KindWSS }

// Web reports whether the listener uses WebSocket.
func (l *Listener) Web() bool { return l.Kind == KindWS || l.Kind == KindWSS }
