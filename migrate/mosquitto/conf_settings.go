package mosquitto

import (
	"fmt"
	"math"
)

func rejectNumber(least, most int) (Verdict, string) {
	return NotSupported, fmt.Sprintf("the value must be a number from %d to %d: mosquitto also rejects this line; correct it", least, most)
}

const noPSK = "pre-shared keys are not supported: issue certificates to the devices with mqcluster cert issue, or use passwords over TLS"

// handlePSKHint marks the current listener as using TLS pre-shared keys, which are not supported.
func (p *confParser) handlePSKHint(string) (Verdict, string) {
	p.current.PSK = true
	return NotSupported, noPSK
}

func (p *confParser) setMaxInflight(value string) (Verdict, string) {
	n, ok := parseInt(value, 0, 65535)
	if !ok {
		return rejectNumber(0, 65535)
	}
	p.cfg.Limits.MaxInflight = n
	if n == 0 {
		return Taken, "limits.max_inflight 65535, the maximum that MQTT allows"
	}
	return Taken, "limits.max_inflight"
}

func (p *confParser) checkMaxInflightBytes(value string) (Verdict, string) {
	if n, ok := parseInt(value, 0, min(1<<50, math.MaxInt)); ok && n == 0 {
		return NotNeeded, isDefault
	}
	return NotSupported, "the in-flight limit counts messages, not bytes: set limits.max_inflight"
}

func (p *confParser) setMaxKeepAlive(value string) (Verdict, string) {
	n, ok := parseInt(value, 0, 65535)
	if !ok {
		return rejectNumber(10, 65535)
	}
	if n == 0 || n == 65535 {
		return NotNeeded, "this value means no limit"
	}
	p.cfg.Limits.MaxKeepAlive = n
	return Taken, "limits.max_keep_alive"
}

// maxPacket is the largest packet that a node can be set to accept, in bytes.
const maxPacket = 16 << 20

func (p *confParser) setMaxPacketSize(value string) (Verdict, string) {
	n, ok := parseInt(value, 20, 268435455+5)
	if !ok {
		return rejectNumber(20, 268435460)
	}
	return p.raisePacketSize(n)
}

// raisePacketSize raises the imported packet size limit to at least n bytes, but not above maxPacket.
func (p *confParser) raisePacketSize(n int) (Verdict, string) {
	if n > maxPacket {
		p.cfg.Limits.MaxPacketSize, p.cfg.Limits.PacketSizeCapped = maxPacket, true
		return NotSupported, "limits.max_packet_size is set to its maximum of 16 MiB: split larger messages"
	}
	p.cfg.Limits.MaxPacketSize = max(n, p.cfg.Limits.MaxPacketSize)
	return Taken, "limits.max_packet_size"
}

func (p *confParser) setMessageSizeLimit(value string) (Verdict, string) {
	n, ok := parseInt(value, 0, 268435455)
	if !ok {
		return rejectNumber(0, 268435455)
	}
	if n == 0 {
		p.cfg.Limits.PacketSizeCapped = true
		return p.raisePacketSize(maxPacket)
	}
	// message_size_limit covers only the payload, so allow for the topic and the properties.
	v, why := p.raisePacketSize(n + 64<<10)
	return v, why + ", plus 64 KiB for the topic and properties; a client that sends a larger packet is disconnected"
}

func (p *confParser) setClientExpiration(value string) (Verdict, string) {
	n, ok := parseExpiration(value)
	if !ok {
		return NotSupported, "the value must be a number followed by h, d, w, m or y: mosquitto also rejects this line; correct it"
	}
	p.cfg.Limits.PersistentExpiration = n
	return Taken, "limits.persistent_client_expiration"
}

func (p *confParser) checkMaxQoS(value string) (Verdict, string) {
	if n, ok := parseInt(value, 2, 2); ok && n == 2 {
		return NotNeeded, isDefault
	}
	return NotSupported, "every QoS level is accepted on every listener: configure the clients to use the required QoS"
}

func (p *confParser) setLogDest(value string) (Verdict, string) {
	switch firstWord(value) {
	case "syslog":
		p.cfg.Syslog = true
		return Taken, "log.output syslog"
	case "stdout", "stderr":
		return NotNeeded, "log.output stderr is the default"
	case "file":
		return NotSupported, "a node does not write log files: set log.output to journald or syslog, or redirect standard error"
	case "topic":
		return NotSupported, "the server log is not published to a topic: read it with journalctl"
	case "none":
		return NotSupported, "the server log cannot be disabled: set log.level to error"
	case "dlt":
		return NotSupported, "DLT is not supported: set log.output to journald or syslog"
	}
	return NotSupported, "not a valid mosquitto log destination: correct it"
}

func (p *confParser) setLogType(value string) (Verdict, string) {
	switch firstWord(value) {
	case "all", "debug":
		p.cfg.Debug = true
		return Taken, "log.level debug"
	case "none":
		return NotSupported, "the server log cannot be disabled: set log.level to error"
	}
	return NotNeeded, "log.level info includes errors, warnings and operational messages"
}
