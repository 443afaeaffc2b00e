// Package daemon runs a server that needs only a configuration file, on the loopback interface and
// for the length of a test.
package daemon

import (
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/internal/poll"
	"github.com/mqcluster/mqcluster/internal/process"
)

// Start runs program with args and the path of the configuration, and returns its address. In the
// configuration, DIR, ADDRESS, HOST, PORT and SPARE (a second address) are filled in. Without the
// program it skips the test, or fails it in CI.
func Start(t *testing.T, program, configuration string, args ...string) string {
	t.Helper()
	path, err := process.Find(program)
	if err != nil && os.Getenv("CI") == "" {
		t.Skip(err)
	} else if err != nil {
		t.Fatal(err)
	}
	free, err := process.FreeAddresses(2)
	if err != nil {
		t.Fatal(err)
	}
	dir := t.TempDir()
	host, port, _ := net.SplitHostPort(free[0])
	file, log := filepath.Join(dir, "conf"), filepath.Join(dir, "log")
	configuration = strings.NewReplacer("DIR", dir, "ADDRESS", free[0], "HOST", host, "PORT", port, "SPARE", free[1]).Replace(configuration)
	if err := os.WriteFile(file, []byte(configuration), 0o600); err != nil {
		t.Fatal(err)
	}
	p, err := process.Start(log, nil, path, append(args, file)...)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(p.Kill)
	if err := poll.Await(t.Context(), time.Minute, program, func() (bool, error) {
		conn, err := net.Dial("tcp", free[0])
		if err == nil {
			_ = conn.Close()
		}
		return err == nil, p.ExitError()
	}); err != nil {
		t.Fatal(err)
	}
	return free[0]
}
