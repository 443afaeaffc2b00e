package mosquitto

import (
	"maps"
	"math"
)

// option says how a mosquitto.conf setting is imported: by set or, if that is nil, with a fixed verdict.
type option struct {
	verdict Verdict
	why     string
	set     func(p *confParser, value string) (Verdict, string)
	bridge  bool // the setting is valid only in a "connection" section
}

// fixed returns an option that ignores the setting's value and always has the same verdict and reason.
func fixed(v Verdict, why string) option { return option{verdict: v, why: why} }

func handler(set func(p *confParser, value string) (Verdict, string)) option { return option{set: set} }

// boolOpt returns an option for a boolean setting, with the verdict of off or on. set may be nil.
func boolOpt(off, on option, set func(p *confParser, on bool)) option {
	return handler(func(p *confParser, value string) (Verdict, string) {
		is, ok := parseBool(value)
		if !ok {
			return NotSupported, "the value must be true or false: mosquitto also rejects this line; correct it"
		}
		if set != nil {
			set(p, is)
		}
		if is {
			return on.verdict, on.why
		}
		return off.verdict, off.why
	})
}

// textOpt returns an option that stores the setting's value unchanged in field.
func textOpt(why string, field func(p *confParser) *string) option {
	return handler(func(p *confParser, value string) (Verdict, string) {
		*field(p) = value
		return Taken, why
	})
}

// fileOpt returns an option that stores a path in field, and links the line's note to that file's import.
func fileOpt(why string, field func(p *confParser) *string) option {
	return handler(func(p *confParser, value string) (Verdict, string) {
		*field(p), p.noteKey = value, FileKey(value)
		return Taken, why
	})
}

// limitOpt returns an option that stores a number from least to most in field. 0 or less means no limit.
func limitOpt(least, most int, whyUnlimited, why string, field func(p *confParser) *int) option {
	return handler(func(p *confParser, value string) (Verdict, string) {
		n, ok := parseInt(value, least, most)
		if !ok {
			return rejectNumber(least, most)
		}
		if *field(p) = n; n <= 0 {
			return NotNeeded, whyUnlimited
		}
		return Taken, why
	})
}

const (
	isDefault = "this is the default"
	noEngine  = "keys can only be read from files: export the key, or terminate TLS in a proxy that supports the engine"
)

// options maps each setting's name to its handling. It covers mosquitto.conf(5) of 2.0.11, and the settings
// of other versions that occur in real files.
var options = func() map[string]option {
	all := map[string]option{}
	for _, part := range []map[string]option{identityOptions, stateOptions, limitOptions, logOptions, listenerOptions, tlsOptions, bridgeOptions} {
		maps.Copy(all, part)
	}
	return all
}()

// identityOptions are the settings for authentication, authorisation and client IDs.
var identityOptions = map[string]option{
	"per_listener_settings": boolOpt(fixed(NotNeeded, "users and permissions are cluster-wide"),
		fixed(Taken, "allow_anonymous is set per listener; users and permissions are cluster-wide, so those of all listeners with the same mount_point, or none, are merged"),
		func(p *confParser, on bool) { p.cfg.PerListener = on }),
	"allow_anonymous": boolOpt(fixed(Taken, "allow_anonymous of the listeners"), fixed(Taken, "allow_anonymous of the listeners"),
		func(p *confParser, on bool) { p.security().setAnonymous(on) }),
	// This setting of Mosquitto 2.1 overrides allow_anonymous.
	"listener_allow_anonymous": boolOpt(fixed(Taken, "allow_anonymous of this listener"), fixed(Taken, "allow_anonymous of this listener"),
		func(p *confParser, on bool) { p.current.Security.setAnonymous(on) }),
	"password_file": fileOpt("the users are imported; see the report lines for that file", func(p *confParser) *string { return &p.security().PasswordFile }),
	"acl_file":      fileOpt("the rules are imported; see the report lines for that file", func(p *confParser) *string { return &p.security().ACLFile }),
	"psk_file":      fixed(NotSupported, noPSK),
	"plugin":        handler((*confParser).handlePlugin),
	"auth_plugin":   handler((*confParser).handlePlugin),
	"global_plugin": handler((*confParser).handleGlobalPlugin),
	"plugin_load":   handler((*confParser).handlePluginLoad),
	"plugin_use":    handler((*confParser).handlePluginUse),
	"allow_zero_length_clientid": boolOpt(fixed(NotSupported, "clients that connect without a client ID are assigned one: no action is needed unless they must be refused"),
		fixed(NotNeeded, "clients can always connect without a client ID"), nil),
	"auto_id_prefix":          fixed(NotNeeded, "mqcluster generates IDs with its own prefix for clients that send none"),
	"listener_auto_id_prefix": fixed(NotNeeded, "mqcluster generates IDs with its own prefix for clients that send none"),
	"clientid_prefixes":       fixed(NotSupported, "client IDs are restricted by ACL rules instead of prefixes: use rules with %c, such as allow both sensors/%c/#"),
	"auth_plugin_deny_special_chars": fixed(NotNeeded,
		"a user name or client ID that contains + or # is never substituted for a placeholder in a rule"),
	"check_retain_source": fixed(NotNeeded, "permissions are checked when a message is published and on every delivery, including retained messages"),
	"use_username_as_clientid": boolOpt(fixed(NotNeeded, isDefault),
		fixed(Taken, "username_as_client_id of the listener; clients without a user name are refused, as in mosquitto"),
		func(p *confParser, on bool) { p.current.UserAsClientID = on }),
}

var persistence = boolOpt(fixed(NotNeeded, "sessions and messages are always persisted"),
	fixed(Taken, "retained messages, sessions and queues are imported from the database"),
	func(p *confParser, on bool) { p.cfg.Persistence = on })

// stateOptions are the settings for persistence, message delivery and the broker process.
var stateOptions = map[string]option{
	"persistence":          persistence,
	"retained_persistence": persistence, // an old name
	"persistence_file":     textOpt("used to locate the database", func(p *confParser) *string { return &p.databaseFile }),
	"persistence_location": textOpt("used to locate the database", func(p *confParser) *string { return &p.databaseDir }),
	"autosave_interval":    fixed(NotNeeded, "acknowledged messages are already on disk on a quorum of nodes"),
	"autosave_on_changes":  fixed(NotNeeded, "acknowledged messages are already on disk on a quorum of nodes"),
	"retain_available": boolOpt(fixed(NotSupported, "retained messages cannot be disabled: no action is needed unless clients must be prevented from using them"),
		fixed(NotNeeded, isDefault), nil),
	"retain_expiry_interval":   fixed(NotSupported, "retained messages are kept until they are replaced or cleared: have publishers set a message expiry interval"),
	"allow_duplicate_messages": fixed(NotNeeded, "a client with overlapping subscriptions receives each message once"),
	"upgrade_outgoing_qos": boolOpt(fixed(NotNeeded, isDefault),
		fixed(NotSupported, "messages are delivered at the lower of the publisher's and the subscriber's QoS, as MQTT specifies: have publishers use the required QoS"), nil),
	"queue_qos0_messages": boolOpt(fixed(NotNeeded, isDefault), fixed(Taken, "mqcluster setting set queue.qos0 on"),
		func(p *confParser, on bool) { p.cfg.Limits.QueueQoS0 = on }),
	"sys_interval":         fixed(NotNeeded, "$SYS is published at mqcluster's own interval, and /metrics provides more detail"),
	"user":                 fixed(NotNeeded, "the service runs as the user of its systemd unit"),
	"pid_file":             fixed(NotNeeded, "systemd tracks the process"),
	"set_tcp_nodelay":      fixed(NotNeeded, "this is always enabled"),
	"retry_interval":       fixed(NotNeeded, "unacknowledged messages are sent again when the client reconnects, as MQTT specifies"),
	"store_clean_interval": fixed(NotNeeded, "messages that are no longer queued for any client are removed continuously"),
	"enable_control_api":   fixed(NotNeeded, "a cluster is managed by running mqcluster commands on one of its nodes"),
	"include_dir":          {}, // handled by includeDir
}

// limitOptions are the settings that limit clients, queues and packets.
var limitOptions = map[string]option{
	"max_inflight_messages": handler((*confParser).setMaxInflight),
	"max_inflight_bytes":    handler((*confParser).checkMaxInflightBytes),
	"max_keepalive":         handler((*confParser).setMaxKeepAlive),
	"max_packet_size":       handler((*confParser).setMaxPacketSize),
	"message_size_limit":    handler((*confParser).setMessageSizeLimit),
	"max_queued_bytes": limitOpt(0, min(1<<50, math.MaxInt), "this value means no limit, which is the default",
		"mqcluster setting set queue.max_bytes; a full queue drops its oldest messages, whereas mosquitto drops the newest", func(p *confParser) *int { return &p.cfg.Limits.MaxQueuedBytes }),
	"max_queued_messages": limitOpt(0, min(1<<40, math.MaxInt), "this value means no limit, which is the default",
		"mqcluster setting set queue.max_messages; a full queue drops its oldest messages, whereas mosquitto drops the newest", func(p *confParser) *int { return &p.cfg.Limits.MaxQueuedMessages }),
	"memory_limit":                 fixed(NotNeeded, "a node refuses new clients when it approaches its memory limit, which is detected automatically or set by limits.memory"),
	"persistent_client_expiration": handler((*confParser).setClientExpiration),
	"max_connections": limitOpt(-1, 1<<31-1, "this value means no limit", "max_connections of the listener, on each node",
		func(p *confParser) *int { return &p.current.MaxConnections }),
	"global_max_connections":   fixed(NotSupported, "set limits.max_connections on each node"),
	"global_max_clients":       fixed(NotSupported, "the number of sessions is limited only by their expiry: set limits.persistent_client_expiration"),
	"max_qos":                  handler((*confParser).checkMaxQoS),
	"max_topic_alias":          fixed(NotNeeded, "limits.topic_alias_maximum applies to all listeners and is announced to each client"),
	"max_topic_alias_broker":   fixed(NotNeeded, "outgoing topic aliases are used up to the limit that each client sets"),
	"packet_buffer_size":       fixed(NotNeeded, "buffers are sized automatically to fit incoming packets"),
	"accept_protocol_versions": fixed(NotSupported, "MQTT 3.1, 3.1.1 and 5 are accepted on every listener: no action is needed unless a version must be refused"),
}

// logOptions are the settings for Mosquitto's server log.
var logOptions = map[string]option{
	"log_dest":             handler((*confParser).setLogDest),
	"log_facility":         fixed(NotNeeded, "log.output syslog uses the daemon facility, and journald does not need one"),
	"log_timestamp":        fixed(NotNeeded, "every server log line has a timestamp"),
	"log_timestamp_format": fixed(NotNeeded, "every server log line has a timestamp in RFC 3339 format"),
	"log_type":             handler((*confParser).setLogType),
	"connection_messages":  fixed(NotNeeded, "mqcluster device show lists each connect and disconnect; to log them too, set log.connections"),
	"websockets_log_level": fixed(NotNeeded, "all kinds of listener use the same log level"),
}

// listenerOptions are the settings for a listener's address and protocol.
var listenerOptions = map[string]option{
	"listener":                      handler((*confParser).startListener),
	"port":                          handler((*confParser).setDefaultPort),
	"bind_address":                  handler((*confParser).setDefaultAddress),
	"bind_interface":                handler((*confParser).setInterface),
	"socket_domain":                 handler((*confParser).setSocketDomain),
	"protocol":                      handler((*confParser).setProtocol),
	"http_dir":                      fixed(NotSupported, "static files are not served: run a web server in front of or alongside the WebSocket port"),
	"mount_point":                   handler((*confParser).setMountPoint),
	"websockets_headers_size":       fixed(NotNeeded, "the size of HTTP headers is already limited"),
	"websockets_origin":             handler((*confParser).addOrigin),
	"enable_proxy_protocol":         fixed(NotSupported, "set proxy_from of the listener to the addresses of the load balancer"),
	"proxy_protocol_v2_require_tls": fixed(NotSupported, "set proxy_from of the listener to the addresses of the load balancer, which is trusted to enforce this"),
	"disable_client_cert_date_checks": fixed(NotSupported,
		"expired certificates are always rejected: issue new ones with mqcluster cert issue"),
}

// tlsOptions are the TLS settings of a listener.
var tlsOptions = map[string]option{
	"cafile": textOpt("tls.client_ca_file of the listener", func(p *confParser) *string { return &p.current.CAFile }),
	"capath": fixed(NotSupported, "a directory of CAs is not supported: combine them into one file (cat DIR/*.pem > clients-ca.pem) and set it as tls.client_ca_file"),
	"certfile": textOpt("tls.cert_file of the listener; use a separate certificate for each node, or one for the name of the load balancer",
		func(p *confParser) *string { return &p.current.CertFile }),
	"keyfile": textOpt("tls.key_file of the listener", func(p *confParser) *string { return &p.current.KeyFile }),
	"crlfile": textOpt("tls.crl_file of the listener, with one CRL per CA; the file is reloaded when it changes",
		func(p *confParser) *string { return &p.current.CRLFile }),
	"dhparamfile":    fixed(NotNeeded, "key exchange uses elliptic curves, which need no parameters"),
	"ciphers":        handler((*confParser).setCiphers),
	"ciphers_tls1.3": fixed(NotNeeded, "all TLS 1.3 cipher suites are strong and always enabled"),
	"tls_version":    handler((*confParser).setMinTLSVersion),
	"require_certificate": boolOpt(fixed(Taken, "tls.require_client_cert of the listener"), fixed(Taken, "tls.require_client_cert of the listener"),
		func(p *confParser, on bool) { p.current.RequireCert = on }),
	"use_identity_as_username": boolOpt(fixed(NotNeeded, isDefault),
		fixed(Taken, "identity cn, ignore_username and allow_unknown_users of the listener: a certificate of the CA logs in "+
			"under its first common name, without a user, unless the report has a line about this listener"),
		func(p *confParser, on bool) { p.current.IdentityAsUser = on }),
	"use_subject_as_username": boolOpt(fixed(NotNeeded, isDefault),
		fixed(NotSupported, "a full certificate subject cannot be used as a user name, so the listener is set to identity cn: "+
			"add a user for each common name, rewrite the ACL rules for those names, and end the imported sessions"),
		func(p *confParser, on bool) { p.current.SubjectAsUser = on }),
	"psk_hint":              handler((*confParser).handlePSKHint),
	"tls_engine":            fixed(NotSupported, noEngine),
	"tls_engine_kpass_sha1": fixed(NotSupported, noEngine),
	"tls_keyform": handler(func(_ *confParser, value string) (Verdict, string) {
		if value == "pem" {
			return NotNeeded, isDefault
		}
		return NotSupported, noEngine
	}),
}
