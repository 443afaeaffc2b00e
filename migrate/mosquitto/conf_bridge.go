package mosquitto

import (
	"fmt"
	"strings"
)

// Bridge is a "connection" section of mosquitto.conf, which connects to a remote broker.
type Bridge struct {
	File      string
	Line      int
	Name      string
	Addresses []string
	Topics    []string

	ClientID, User, Password  string
	CAFile, CertFile, KeyFile string
	// TLS is set if a setting other than CAFile turns on TLS.
	TLS          bool
	NoTryPrivate bool // try_private false
	Version311   bool // bridge_protocol_version is 3.1.1 or 3.1
	NoRetain     bool // bridge_outgoing_retain false
	ALPN         string
	KeepAlive    int // seconds; 0 if not set
}

// NoteKey returns the Note.Key that marks a report entry as belonging to this bridge.
func (b *Bridge) NoteKey() string { return fmt.Sprintf("bridge at %s:%d", b.File, b.Line) }

func (p *confParser) startBridge(value string) (Verdict, string) {
	p.cfg.Bridges = append(p.cfg.Bridges, Bridge{File: p.file, Line: p.line, Name: firstWord(value)})
	p.bridge = &p.cfg.Bridges[len(p.cfg.Bridges)-1]
	p.noteKey = p.bridge.NoteKey()
	return Taken, "imported as a connector: see mqcluster connector list"
}

func (p *confParser) addBridgeAddress(value string) (Verdict, string) {
	value, _, _ = strings.Cut(value, " #")
	if p.bridge.Addresses = append(p.bridge.Addresses, strings.Fields(value)...); len(p.bridge.Addresses) > 1 {
		return NotSupported, "a connector has a single address, so only the first is imported: to use the others, put them behind one DNS name or a load balancer"
	}
	return Taken, "mqtt.address of the connector"
}

func (p *confParser) addBridgeTopic(value string) (Verdict, string) {
	value, _, _ = strings.Cut(value, " #") // strip a comment; only the pattern, which is first, can start with #
	p.bridge.Topics = append(p.bridge.Topics, strings.TrimSpace(value))
	return Taken, "an entry in mqtt.topics of the connector"
}

func (p *confParser) setBridgeVersion(value string) (Verdict, string) {
	switch firstWord(value) {
	case "mqttv50":
		p.bridge.Version311 = false
		return NotNeeded, "a connector uses MQTT 5, and falls back to 3.1.1 if that is refused"
	case "mqttv311":
		p.bridge.Version311 = true
		return Taken, "mqtt.version of the connector"
	case "mqttv31":
		p.bridge.Version311 = true
		return NotSupported, "connectors do not support MQTT 3.1 and use 3.1.1 instead: check with mqcluster connector show that it connects"
	}
	return NotSupported, "the value must be mqttv50, mqttv311 or mqttv31: mosquitto also rejects this line; correct it"
}

// impliesTLS returns a bridge option with a fixed verdict that also marks the bridge as requiring TLS.
func impliesTLS(v Verdict, why string) option {
	return handler(func(p *confParser, _ string) (Verdict, string) {
		p.bridge.TLS = true
		return v, why
	})
}

// bridgeOptions holds the handlers of "connection" and of the settings within its section, by name.
var bridgeOptions = func() map[string]option {
	key := func(name string, field func(*Bridge) *string) option {
		return textOpt("mqtt."+name+" of the connector", func(p *confParser) *string { return field(p.bridge) })
	}
	all := map[string]option{"connection": handler((*confParser).startBridge)}
	for names, o := range map[string]option{
		"address addresses":        handler((*confParser).addBridgeAddress),
		"topic":                    handler((*confParser).addBridgeTopic),
		"remote_clientid clientid": key("client_id", func(b *Bridge) *string { return &b.ClientID }),
		"remote_username username": key("user", func(b *Bridge) *string { return &b.User }),
		"remote_password password": key("password_file", func(b *Bridge) *string { return &b.Password }),
		"bridge_cafile":            key("ca_file", func(b *Bridge) *string { return &b.CAFile }),
		"bridge_certfile":          key("cert_file", func(b *Bridge) *string { return &b.CertFile }),
		"bridge_keyfile":           key("key_file", func(b *Bridge) *string { return &b.KeyFile }),
		"bridge_alpn":              key("alpn", func(b *Bridge) *string { return &b.ALPN }),
		"bridge_protocol_version":  handler((*confParser).setBridgeVersion),
		"keepalive_interval":       limitOpt(0, 64800, isDefault, "mqtt.keep_alive of the connector", func(p *confParser) *int { return &p.bridge.KeepAlive }),
		"try_private":              boolOpt(fixed(Taken, "mqtt.try_private of the connector"), fixed(NotNeeded, isDefault), func(p *confParser, on bool) { p.bridge.NoTryPrivate = !on }),
		"bridge_tls_use_os_certs":  boolOpt(fixed(NotNeeded, isDefault), fixed(Taken, "the system CAs are used if no ca_file is set"), func(p *confParser, on bool) { p.bridge.TLS = p.bridge.TLS || on }),

		"bridge_capath":              impliesTLS(NotSupported, "the system CAs are used instead: to use other CAs, update the connector with a ca_file"),
		"bridge_psk bridge_identity": impliesTLS(NotSupported, "connectors do not support pre-shared keys and require a server certificate: install one on the remote broker"),
		"bridge_insecure":            boolOpt(fixed(NotNeeded, isDefault), fixed(NotSupported, "the host name in the certificate is always verified: use that name as the address"), nil),
		"bridge_outgoing_retain":     boolOpt(fixed(Taken, "mqtt.retain of the connector"), fixed(NotNeeded, isDefault), func(p *confParser, on bool) { p.bridge.NoRetain = !on }),

		"bridge_require_ocsp bridge_bind_address":                        fixed(NotSupported, "connectors have no such setting: check with mqcluster connector show that it connects without it"),
		"bridge_tls_version bridge_ciphers bridge_ciphers_tls1.3":        fixed(NotNeeded, "a connector uses TLS 1.2 or 1.3, whichever is the highest that the remote broker supports"),
		"cleansession local_cleansession bridge_session_expiry_interval": fixed(NotNeeded, "a connector's local and remote sessions are always persistent, so no messages are lost while the link is down"),
		"local_clientid local_username local_password":                   fixed(NotNeeded, "a connector needs no local user: it is allowed to carry all of its configured topics"),
		"notifications notifications_local_only notification_topic":      fixed(NotNeeded, "the bridge state is not published to a topic: it is reported by mqcluster status, the metrics and an alert"),
		"restart_timeout round_robin start_type idle_timeout threshold":  fixed(NotNeeded, "a connector is always on, and reconnects after a delay of 250 ms to 30 s"),

		"bridge_attempt_unsubscribe bridge_max_packet_size bridge_max_topic_alias bridge_receive_maximum bridge_reload_type bridge_tcp_keepalive bridge_tcp_user_timeout": fixed(NotNeeded, "a connector handles this automatically"),
	} {
		o.bridge = true
		for name := range strings.FieldsSeq(names) {
			all[name] = o
		}
	}
	return all
}()
