//go:build linux

package e2e

import (
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
)

// database is Debian's PostgreSQL, with TLS and the user mqcluster, whose password is "secret".
type database struct {
	t                 *testing.T
	bin, dir, address string
	ca                string
	server            *exec.Cmd
}

const nobodyID = 65534 // it does not run as root

func startPostgres(t *testing.T, c *Cluster) *database {
	t.Helper()
	found, _ := filepath.Glob("/usr/lib/postgresql/*/bin/initdb")
	initdb := append(found, "initdb")[0]
	need(t, initdb)
	dir, err := os.MkdirTemp("", "pg-")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = os.RemoveAll(dir) })
	cert, key, ca := c.serverCertificate()
	d := &database{t: t, bin: filepath.Dir(initdb), dir: dir, address: freeAddress(t), ca: ca}
	for name, from := range map[string]string{"cert": cert, "key": key, "pw": c.file("history.password", "secret\n")} {
		data, err := os.ReadFile(from)
		if err = errors.Join(err, os.WriteFile(filepath.Join(dir, name), data, 0o600)); err == nil && os.Getuid() == 0 {
			err = errors.Join(os.Chown(dir, nobodyID, nobodyID), os.Chown(filepath.Join(dir, name), nobodyID, nobodyID))
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	if out, err := d.command("initdb", "-D", "data", "-U", "mqcluster", "--pwfile", "pw", "-A", "scram-sha-256", "-E", "UTF8", "--no-locale", "--no-sync").CombinedOutput(); err != nil {
		t.Fatalf("initdb: %v\n%s", err, out)
	}
	d.start()
	t.Cleanup(d.crash)
	return d
}

func (d *database) command(program string, args ...string) *exec.Cmd {
	cmd := exec.Command(filepath.Join(d.bin, program), args...)
	cmd.Dir, cmd.SysProcAttr = d.dir, &syscall.SysProcAttr{Pdeathsig: syscall.SIGQUIT}
	cmd.Env = []string{"PGPASSWORD=secret", "PGCLIENTENCODING=UTF8", "HOME=" + d.dir, "PATH=" + os.Getenv("PATH")}
	if os.Getuid() == 0 {
		cmd.SysProcAttr.Credential = &syscall.Credential{Uid: nobodyID, Gid: nobodyID}
	}
	return cmd
}

func (d *database) start() {
	d.t.Helper()
	host, port, _ := strings.Cut(d.address, ":")
	d.server = d.command("postgres", "-D", "data", "-h", host, "-p", port, "-k", "", "-l", "--ssl_cert_file=../cert", "--ssl_key_file=../key")
	if err := d.server.Start(); err != nil {
		d.t.Fatal(err)
	}
	await(d.t, 2*patience, func() bool { return d.command("pg_isready", "-d", d.url()).Run() == nil }, func() string { return "PostgreSQL does not start" })
}

// crash ends the server without a checkpoint.
func (d *database) crash() {
	_ = d.server.Process.Signal(syscall.SIGQUIT)
	_ = d.server.Wait()
}

func (d *database) url() string { return "postgres://mqcluster@" + d.address + "/postgres" }

// section is that of a connector, which connects by address.
func (d *database) section(address, table string) string {
	return "postgres:\n  url: postgres://mqcluster@" + address + "/postgres?sslmode=verify-full\n  ca_file: " + d.ca + "\n  password_file: history.password\n  table: " + table + "\n"
}

func (d *database) psql(statement string) string {
	d.t.Helper()
	out, err := d.command("psql", "-XAtq", "-c", statement, d.url()).CombinedOutput()
	if err != nil {
		d.t.Fatalf("%s: %v\n%s", statement, err, out)
	}
	return strings.TrimSpace(string(out))
}

func (d *database) wants(query, want string) {
	d.t.Helper()
	if got := d.psql(query); got != want {
		d.t.Errorf("%s\ngives %s\nwant  %s", query, got, want)
	}
}
