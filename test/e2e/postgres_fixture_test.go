//go:build linux

package e2e

import (
	"testing"

	"github.com/mqcluster/mqcluster/test/harness"
	"github.com/mqcluster/mqcluster/test/support/pgtest"
)

// database is a PostgreSQL whose password lies among the cluster's files.
type database struct {
	*pgtest.Server
	address string
}

func startPostgres(t *testing.T, c *harness.Cluster) *database {
	t.Helper()
	s := pgtest.New(t)
	c.File("history.password", pgtest.Password+"\n")
	return &database{s, s.Address}
}

// section is that of a connector, which connects by address and with TLS.
func (d *database) section(address, table string) string {
	return "postgres:\n  url: postgres://" + pgtest.User + "@" + address + "/postgres?sslmode=verify-full\n  ca_file: " + d.CAFile + "\n  password_file: history.password\n  table: " + table + "\n"
}

func (d *database) start()                       { d.Start() }
func (d *database) crash()                       { d.Crash() }
func (d *database) psql(statement string) string { return d.SQL(statement) }
func (d *database) wants(query, want string)     { d.Wants(query, want) }
