package config

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/mqcluster/mqcluster/test/support/require"
)

func TestSyslogAddress(t *testing.T) {
	for text, want := range map[string][2]string{
		"": {}, "local": {"unixgram", "/dev/log"}, "unix:/run/log": {"unixgram", "/run/log"}, "udp:192.0.2.1:514": {"udp", "192.0.2.1:514"},
		"tcp:[2001:db8::1]:601": {"tcp", "[2001:db8::1]:601"},
	} {
		network, address, err := (&Audit{Syslog: text}).SyslogAddress()
		if err != nil || network != want[0] || address != want[1] {
			t.Errorf("%q: %q %q %v", text, network, address, err)
		}
	}
	for _, text := range []string{"unix:", "udp:", "tcp:host", "/dev/log", "tls:host:1"} {
		if _, _, err := (&Audit{Syslog: text}).SyslogAddress(); err == nil {
			t.Errorf("%q was taken", text)
		}
	}
}

// A systemd credential stands for the file.
func TestSealingCredential(t *testing.T) {
	dir := t.TempDir()
	t.Setenv("CREDENTIALS_DIRECTORY", dir)
	cfg := &Config{DataDir: dir}
	if pass, err := cfg.Passphrase(); pass != nil || err != nil {
		t.Errorf("no credential: %q %v", pass, err)
	}
	require.NoError(t, os.WriteFile(filepath.Join(dir, passphraseCredential), []byte("a passphrase of some length"), 0o400))
	if pass, err := cfg.Passphrase(); string(pass) != "a passphrase of some length" || err != nil {
		t.Errorf("%q %v", pass, err)
	}
}

func TestPacketSize(t *testing.T) {
	for _, tt := range []struct{ set, memory, want Size }{
		{0, 16 * MiB, MiB}, {0, 192 * MiB, 3 * MiB}, {0, 512 * MiB, 8 * MiB}, {0, 64 * GiB, 8 * MiB},
		{KiB, 64 * GiB, KiB}, {16 * MiB, 64 * MiB, 16 * MiB},
	} {
		l := Limits{MaxPacketSize: tt.set}
		if got := l.PacketSize(uint64(tt.memory)); got != tt.want {
			t.Errorf("max_packet_size %s with %s of memory: %s, want %s", tt.set, tt.memory, got, tt.want)
		}
	}
}
