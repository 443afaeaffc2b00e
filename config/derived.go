package config

import (
	"crypto/x509"
	"errors"
	"fmt"
	"hash/crc32"
	"net"
	"os"
	"path/filepath"
	"strings"

	"github.com/mqcluster/mqcluster/auth"
	mtls "github.com/mqcluster/mqcluster/tls"
)

// CheckMesh returns an error if mesh.advertise is not set and could not be derived.
func (c *Config) CheckMesh() error {
	if c.Mesh.Advertise == "" {
		return fmt.Errorf("cannot derive the address at which other nodes reach this one from mesh.listen %s: set mesh.advertise to this machine's address and the mesh port", c.Mesh.Listen)
	}
	return nil
}

// advertiseAddress returns the address at which other nodes reach the mesh port that listens at bound. That
// is bound, with the default route's source address instead of a wildcard.
func advertiseAddress(bound net.Addr) (string, error) {
	host, port, err := net.SplitHostPort(bound.String())
	if err != nil {
		return "", fmt.Errorf("mesh address %s is not host:port: %w", bound, err)
	}
	if ip := net.ParseIP(host); ip != nil && !ip.IsUnspecified() {
		return net.JoinHostPort(host, port), nil
	}
	// Connecting a UDP socket selects a source address without sending a packet. The target is reserved
	// for documentation (RFC 5737).
	conn, err := net.Dial("udp4", "192.0.2.1:9")
	if err != nil {
		return "", errors.New("cannot determine this machine's address, because it has no default route: set mesh.advertise to an address that the other nodes can reach")
	}
	defer conn.Close()
	return net.JoinHostPort(conn.LocalAddr().(*net.UDPAddr).IP.String(), port), nil
}

// Peer returns the address that mesh.peers lists for node, or "" if it lists none.
func (c *Mesh) Peer(node string) string {
	for _, peer := range c.Peers {
		if address, ok := strings.CutPrefix(peer, node+"="); ok {
			return address
		}
	}
	return ""
}

// SyslogAddress parses audit.syslog into arguments for net.Dial. network is "" if the key is empty.
func (a *Audit) SyslogAddress() (network, address string, err error) {
	text := a.Syslog
	scheme, rest, _ := strings.Cut(text, ":")
	switch scheme {
	case "":
		return "", "", nil
	case "local":
		return "unixgram", "/dev/log", nil
	case "unix":
		if rest == "" {
			return "", "", fmt.Errorf("is %q: use unix: followed by the socket path", text)
		}
		return "unixgram", rest, nil
	case "udp", "tcp":
		if _, _, err := net.SplitHostPort(rest); err != nil {
			return "", "", fmt.Errorf("is %q: use %s:HOST:PORT", text, scheme)
		}
		return scheme, rest, nil
	}
	return "", "", fmt.Errorf("is %q: use local, unix:PATH, udp:HOST:PORT or tcp:HOST:PORT", text)
}

// DefaultPacketSize is limits.max_packet_size on a node that has enough memory.
const DefaultPacketSize = 8 * MiB

// PacketSize returns limits.max_packet_size or, if that is 0, 1/64 of the node's memory limit, between 1 and
// 8 MiB. A message is copied about ten times on its way through the Raft log: with 1/32, a flood of large
// messages exceeded the memory limit by a third.
func (l *Limits) PacketSize(memory uint64) Size {
	if l.MaxPacketSize != 0 {
		return l.MaxPacketSize
	}
	return max(Size(min(memory/64, uint64(DefaultPacketSize))), MiB)
}

// HashCost returns the Argon2 parameters for new password hashes.
func (a *Auth) HashCost() auth.Params {
	p := auth.DefaultParams()
	p.Memory, p.Time = uint32(a.Argon2Memory>>10), uint32(a.Argon2Time)
	return p
}

// On reports whether clients can log in with a JWT.
func (j *JWT) On() bool { return j.JWKSURL != "" || j.JWKSFile != "" }

// ClaimsHash returns a checksum of the keys that decide which claims a JWT needs. It is stored, and is never 0.
func (j *JWT) ClaimsHash() uint32 {
	return crc32.ChecksumIEEE([]byte(j.Issuer+"\n"+j.Audience+"\n"+j.UserClaim)) | 1
}

// CAs loads the CAs that are trusted for the server of jwks_url. It returns nil for the system's CAs.
func (j *JWT) CAs() (*x509.CertPool, error) {
	if j.JWKSURL == "" || j.CAFile == "" {
		return nil, nil
	}
	pool, err := mtls.ReadPool(j.CAFile)
	if err != nil {
		return nil, fmt.Errorf("auth.jwt.ca_file: %w", err)
	}
	return pool, nil
}

// passphraseCredential names the systemd credential that is used if ca.pass_file is not set.
const passphraseCredential = "ca.passphrase"

// Passphrase reads the passphrase that encrypts the CA keys on disk. It returns nil if none is set.
func (c *Config) Passphrase() ([]byte, error) {
	path := c.CA.PassFile
	if dir := os.Getenv("CREDENTIALS_DIRECTORY"); path == "" && dir != "" {
		credential := filepath.Join(dir, passphraseCredential)
		if _, err := os.Stat(credential); err == nil {
			path = credential
		}
	}
	if path == "" {
		return nil, nil
	}
	pass, err := mtls.Passphrase(path)
	if err != nil {
		return nil, fmt.Errorf("ca.pass_file: %w", err)
	}
	return pass, nil
}
