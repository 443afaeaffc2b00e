package mosquitto

import (
	"fmt"
	"strings"
)

func (p *confParser) startListener(value string) (Verdict, string) {
	_, rest, _ := strings.Cut(value, " ")
	host := firstWord(strings.TrimSpace(rest))
	if strings.HasPrefix(host, "#") {
		host = ""
	}
	n, ok := parseInt(value, 0, 65535)
	if !ok || n == 0 && host == "" {
		return NotSupported, "the port is missing, or is 0 without a socket path: mosquitto also rejects this line; correct it"
	}
	l := &Listener{File: p.file, Line: p.line, Port: n, Host: host, MaxConnections: -1}
	p.listeners = append(p.listeners, l)
	p.current = l
	if n == 0 {
		l.Unix, l.Host = host, ""
		return NotSupported, "Unix sockets are not supported for clients: have local clients connect to 127.0.0.1 over TCP"
	}
	return Taken, "a listener in the suggested mqcluster.yaml"
}

// setDefaultPort handles "port", which opens Mosquitto's default listener on that port.
func (p *confParser) setDefaultPort(value string) (Verdict, string) {
	n, ok := parseInt(value, 1, 65535)
	if !ok {
		return rejectNumber(1, 65535)
	}
	p.implicit.Port, p.implicit.Line, p.implicit.File, p.useImplicit = n, p.line, p.file, true
	return Taken, "a listener in the suggested mqcluster.yaml"
}

// setDefaultAddress handles "bind_address", which opens Mosquitto's default listener on that address.
func (p *confParser) setDefaultAddress(value string) (Verdict, string) {
	p.implicit.Host, p.useImplicit = value, true
	if p.implicit.Line == 0 {
		p.implicit.Line, p.implicit.File = p.line, p.file
	}
	return Taken, "the address of a listener"
}

func (p *confParser) setInterface(value string) (Verdict, string) {
	p.current.Interface = value
	return NotSupported, "a listener binds to an address, not an interface: set address to the interface's IP address"
}

func (p *confParser) setMountPoint(value string) (Verdict, string) {
	if value == "" {
		return NotSupported, "the prefix is missing: mosquitto also rejects this line; correct it"
	}
	p.current.MountPoint, p.noteKey = value, MountKey(value)
	return Taken, "the listener belongs to a tenant with this prefix"
}

func (p *confParser) setSocketDomain(value string) (Verdict, string) {
	value = firstWord(value)
	switch {
	case value != "ipv4" && value != "ipv6":
		return NotSupported, "the value must be ipv4 or ipv6: mosquitto also rejects this line; correct it"
	case p.current.Host != "":
		return NotNeeded, "the listener's address already determines this"
	case value == "ipv4":
		p.current.Host = "0.0.0.0"
		return Taken, "the listener uses the address 0.0.0.0"
	}
	return NotSupported, "a listener on [::] also accepts IPv4: set address to the machine's IPv6 address"
}

// addOrigin handles websockets_origin of Mosquitto 2.1, which has no wildcards.
func (p *confParser) addOrigin(value string) (Verdict, string) {
	p.current.OriginsSet = true
	if strings.ContainsAny(value, "*?") {
		return NotNeeded, "mosquitto compares this text literally, so it matches no page"
	}
	p.current.Origins = append(p.current.Origins, value)
	return Taken, "allowed_origins of the listener"
}

func (p *confParser) setProtocol(value string) (Verdict, string) {
	switch firstWord(value) {
	case "mqtt":
		return NotNeeded, isDefault
	case "http_api":
		const why = "this port serves mosquitto's dashboard and API, not MQTT clients, so no listener is created: each node has its own dashboard and API; see api.listen"
		p.current.HTTP = true
		for i := range p.notes { // also correct the note of the "listener" line
			if n := &p.notes[i]; n.File == p.current.File && n.Line == p.current.Line {
				n.Verdict, n.Why = NotSupported, why
			}
		}
		return NotSupported, why
	case "websockets":
		p.current.WebSocket = true
		return Taken, "kind wss or ws of the listener, with the path /*, because mosquitto accepts any path"
	}
	return NotSupported, "the value must be mqtt, websockets or http_api: mosquitto also rejects this line; correct it"
}

func (p *confParser) setMinTLSVersion(value string) (Verdict, string) {
	switch strings.ToLower(value) {
	case "tlsv1.3":
		p.current.MinTLS = "1.3"
	case "tlsv1.2":
		p.current.MinTLS = "1.2"
	case "tlsv1.1", "tlsv1":
		return NotSupported, "versions older than TLS 1.2 are not supported: update the devices that need them"
	default:
		return NotSupported, "invalid TLS version: correct it"
	}
	return Taken, "tls.min_version of the listener"
}

// cipherSuites maps the OpenSSL name of each supported TLS 1.2 cipher suite to its IANA name.
var cipherSuites = map[string]string{
	"ECDHE-ECDSA-AES128-GCM-SHA256": "TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256",
	"ECDHE-ECDSA-AES256-GCM-SHA384": "TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384",
	"ECDHE-RSA-AES128-GCM-SHA256":   "TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256",
	"ECDHE-RSA-AES256-GCM-SHA384":   "TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384",
	"ECDHE-ECDSA-CHACHA20-POLY1305": "TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256",
	"ECDHE-RSA-CHACHA20-POLY1305":   "TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305_SHA256",
}

func (p *confParser) setCiphers(value string) (Verdict, string) {
	var unknown []string
	p.current.Ciphers = nil
	for _, name := range strings.FieldsFunc(value, func(r rune) bool { return r == ':' || r == ',' || r == ' ' }) {
		switch suite := cipherSuites[name]; {
		case suite != "":
			p.current.Ciphers = append(p.current.Ciphers, suite)
		case strings.HasPrefix(name, "!"), strings.HasPrefix(name, "-"), strings.HasPrefix(name, "TLS_"):
			// Ignore exclusions, since only listed suites are enabled, and TLS 1.3 suites, which are not configurable.
		default:
			unknown = append(unknown, name)
		}
	}
	switch {
	case len(p.current.Ciphers) == 0:
		return NotSupported, "none of these names is a supported cipher suite: the listener accepts the six ECDHE suites with AES-GCM or ChaCha20; list the ones you want in tls.ciphers"
	case len(unknown) > 0:
		return Taken, fmt.Sprintf("tls.ciphers of the listener, without %.100s, which are weak or unknown", strings.Join(unknown, ":"))
	}
	return Taken, "tls.ciphers of the listener"
}
