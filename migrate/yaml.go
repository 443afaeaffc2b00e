package migrate

import (
	"cmp"
	"encoding/json"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strconv"
	"strings"

	"github.com/mqcluster/mqcluster/config"
	"github.com/mqcluster/mqcluster/migrate/mosquitto"
	"github.com/mqcluster/mqcluster/mqtt/tenancy"
)

// placement is how a node differs from Mosquitto's machine.
type placement struct {
	path func(name string) string // where the node finds a file that mosquitto.conf names
	dir  string                   // where relative paths start on this machine
	// floating is Mosquitto's address, if HAProxy takes it over. The node then listens on own, and proxies are the
	// networks of all servers. The Terraform module adds these two itself.
	floating, own string
	proxies       []string
}

// addressYAML returns the keys that say where a listener accepts clients, and why it cannot be used, if so. A listener
// that only some network could reach often has weaker rules, so it is never moved to the floating address.
func (at placement) addressYAML(l *mosquitto.Listener) (text, why string) {
	host := strings.Trim(cmp.Or(l.Host, map[bool]string{true: "127.0.0.1", false: "0.0.0.0"}[l.Local]), "[]")
	switch ip := net.ParseIP(host); {
	case at.floating == "" || ip.IsLoopback() || host == "localhost":
	case l.Interface != "" || host != at.floating && !ip.IsUnspecified():
		why = fmt.Sprintf("it was open only on %q, and more clients might reach it at %s", cmp.Or(l.Interface, host), at.floating)
		fallthrough
	default:
		host = at.own
		if len(at.proxies) > 0 {
			text = "    proxy_from: [" + strings.Join(at.proxies, ", ") + "]\n"
		}
	}
	return fmt.Sprintf("    address: %q\n%s", net.JoinHostPort(host, strconv.Itoa(l.Port)), text), why
}

// configFragment returns the configuration for a node that takes Mosquitto's place on this machine.
func (p *Plan) configFragment() string {
	text, omitted := p.configFor(placement{path: p.files.Path})
	return text + omitted
}

// configFor returns the part of mqcluster.yaml that is equivalent to mosquitto.conf. Anything that a node
// would refuse is in omitted, as comments with the reason.
func (p *Plan) configFor(at placement) (text, omitted string) {
	var used, refused strings.Builder
	for _, m := range p.withMounts() {
		for i := range m.cfg.Listeners {
			l := &m.cfg.Listeners[i]
			if l.Unix != "" || l.HTTP {
				continue
			}
			address, why := at.addressYAML(l)
			text := m.listenerYAML(l, address, at.path)
			if m != p || len(p.tenants) > 0 { // Mosquitto did not accept the tenants' users on the park's listeners either.
				text += "    tenant: " + strconv.Quote(cmp.Or(m.tenant, tenancy.Park)) + "\n"
			}
			why = cmp.Or(why, at.check("listeners:\n"+used.String()+text))
			if m.mountErr != nil {
				why = "its mount_point is not supported; see the report"
			}
			if why == "" {
				used.WriteString(text)
				continue
			}
			refused.WriteString(commentOut("Correct this listener and add it: "+why, text))
		}
	}
	out := used.String()
	if out != "" {
		out = "listeners:\n" + out
	}
	rest := p.limitsYAML() + p.logYAML()
	if why := at.check(out + rest); why != "" {
		return out, refused.String() + commentOut("Correct these settings and add them: "+why, rest)
	}
	return rest + out, refused.String() // The listeners come last, so that an omitted one can be added in place.
}

func commentOut(why, text string) string {
	return "# " + strings.ReplaceAll(why, "\n", "\n# ") + "\n#" + strings.TrimSuffix(strings.ReplaceAll(text, "\n", "\n#"), "#")
}

func (p *Plan) listenerYAML(l *mosquitto.Listener, address string, path func(string) string) string {
	var b strings.Builder
	line := func(format string, args ...any) { fmt.Fprintf(&b, format+"\n", args...) }
	secure := l.CertFile != "" || l.PSK
	kind := map[bool]string{true: "tls", false: "tcp"}[secure]
	if l.WebSocket {
		kind = map[bool]string{true: "wss", false: "ws"}[secure]
	}
	line("  - kind: %s", kind)
	b.WriteString(address)
	if l.WebSocket {
		line(`    path: "/*"`)
	}
	if l.WebSocket && len(l.Origins) > 0 {
		origins, _ := json.Marshal(l.Origins) // cannot fail for strings
		line("    allowed_origins: %s", origins)
	}
	if !secure {
		line("    allow_plaintext: true # passwords and messages are not encrypted: prefer kind tls")
	}
	if l.Security.AllowAnonymous && !l.UserAsClientID { // Mosquitto then refuses anonymous clients too
		line("    allow_anonymous: true")
	}
	if secure && (l.IdentityAsUser || l.SubjectAsUser) {
		line("    identity: cn")
	}
	if logsInByCertificate(l) {
		line("    ignore_username: true")
	}
	if l.IdentityAsUser && p.whyUsersAreNeeded(l) == "" {
		line("    allow_unknown_users: true")
	}
	if l.UserAsClientID {
		line("    username_as_client_id: true")
	}
	if l.MaxConnections > 0 {
		line("    max_connections: %d", l.MaxConnections)
	}
	if l.CertFile == "" {
		return b.String()
	}
	line("    tls:")
	line("      cert_file: %s", strconv.Quote(path(l.CertFile)))
	line("      key_file: %s", strconv.Quote(path(l.KeyFile)))
	if l.CAFile != "" {
		line("      client_ca_file: %s", strconv.Quote(path(l.CAFile)))
		line("      trust_cluster_ca: true # also accept the certificates that the cluster issues")
	}
	if l.CAFile != "" && l.CRLFile != "" {
		line("      crl_file: %s", strconv.Quote(path(l.CRLFile)))
	}
	if l.RequireCert {
		line("      require_client_cert: true")
	}
	if l.MinTLS != "" {
		line("      min_version: %s", strconv.Quote(l.MinTLS))
	}
	if len(l.Ciphers) > 0 && l.MinTLS != "1.3" { // the suites of TLS 1.3 are fixed
		line("      ciphers: [%s]", strings.Join(l.Ciphers, ", "))
	}
	return b.String()
}

const minPacketSize = 1 << 10

func (p *Plan) limitsYAML() string {
	limits := p.cfg.Limits
	var lines []string
	add := func(set bool, format string, n int) {
		if set {
			lines = append(lines, fmt.Sprintf("  "+format+"\n", n))
		}
	}
	add(limits.MaxInflight > 0, "max_inflight: %d", limits.MaxInflight)
	add(limits.MaxInflight == 0, "max_inflight: %d", 65535)
	add(limits.MaxKeepAlive > 0, "max_keep_alive: %ds", limits.MaxKeepAlive)
	add(limits.MaxPacketSize > 0, "max_packet_size: %d", max(limits.MaxPacketSize, minPacketSize))
	add(limits.PersistentExpiration > 0, "persistent_client_expiration: %dh", limits.PersistentExpiration/3600)
	if len(lines) == 0 {
		return ""
	}
	return "limits:\n" + strings.Join(lines, "")
}

func (p *Plan) logYAML() string {
	if !p.cfg.Syslog && !p.cfg.Debug {
		return ""
	}
	text := "log:\n"
	if p.cfg.Syslog {
		text += "  output: syslog\n"
	}
	if p.cfg.Debug {
		text += "  level: debug\n"
	}
	return text
}

// settingCommands returns the mqcluster commands that give the cluster Mosquitto's queue options and its meaning of $SYS.
func (p *Plan) settingCommands() (out []string) {
	limits := p.cfg.Limits
	if limits.MaxQueuedMessages > 0 {
		out = append(out, fmt.Sprintf("mqcluster setting set queue.max_messages %d", limits.MaxQueuedMessages))
	}
	if limits.MaxQueuedBytes > 0 {
		out = append(out, fmt.Sprintf("mqcluster setting set queue.max_bytes %d", limits.MaxQueuedBytes))
	}
	if limits.QueueQoS0 {
		out = append(out, "mqcluster setting set queue.qos0 on")
	}
	return append(out, "mqcluster setting set sys.scope cluster")
}

// check validates a part of mqcluster.yaml as config check does. It returns the error text, or "".
func (at placement) check(text string) string {
	dir, err := os.MkdirTemp("", "mqcluster-import-")
	if err != nil {
		return err.Error()
	}
	defer os.RemoveAll(dir)
	file := filepath.Join(cmp.Or(at.dir, dir), config.FileName)
	loaded, err := config.Load(config.Input{File: file, Text: []byte(text + "\n"), Flags: map[string][]string{"data_dir": {dir}, "node.id": {"a"}}})
	if err == nil {
		_, err = loaded.CheckFiles()
	}
	if err != nil {
		return err.Error()
	}
	return ""
}
