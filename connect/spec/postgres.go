package spec

import (
	"errors"
	"fmt"
	"maps"
	"net/url"
	"slices"
	"strings"
)

// Postgres is a table that gets a row for each message.
type Postgres struct {
	URL     string `yaml:"url" json:"url"`
	Login   `yaml:",inline"`
	Table   string            `yaml:"table" json:"table"`
	Columns map[string]Column `yaml:"columns,omitempty" json:"columns,omitempty"`
}

func (p *Postgres) check() error {
	u, err := url.Parse(p.URL)
	if err != nil || !matches(`postgres(ql)?`, u.Scheme) || u.Hostname() == "" || len(u.Path) < 2 || u.User.Username()+p.User == "" {
		return errors.New("postgres.url is not understood: write postgres://USER@HOST/DATABASE")
	}
	if _, has := u.User.Password(); has {
		return errors.New("postgres.url has a password, which everybody could read: name a file with password_file")
	}
	// Other parameters would have the node read its own files.
	for _, key := range slices.Sorted(maps.Keys(u.Query())) {
		if !matches(`sslmode|application_name|target_session_attrs|options|channel_binding`, key) {
			return fmt.Errorf("postgres.url has the parameter %.40q: it takes sslmode, application_name, target_session_attrs, options and channel_binding", key)
		}
	}
	mode := u.Query().Get("sslmode")
	if !matches(`|verify-full|verify-ca|require|disable`, mode) {
		return fmt.Errorf("postgres.url has sslmode=%.20s: write verify-full, verify-ca, require or disable", mode)
	}
	if parts := strings.Split(p.Table, "."); len(parts) > 2 || slices.ContainsFunc(parts, badName) {
		return fmt.Errorf("postgres.table is %.80q: write TABLE or SCHEMA.TABLE, each of up to 63 bytes", p.Table)
	}
	for _, name := range slices.Sorted(maps.Keys(p.Columns)) {
		if badName(name) || matches(`time|source|at`, name) || p.Columns[name].From == "" {
			return fmt.Errorf("postgres.columns has %.80q: a column has a name of up to 63 bytes other than time, source and at, and a value such as topic.2", name)
		}
	}
	return p.Login.check(mode != "disable", u.User.Username()+p.User)
}

// badName reports whether PostgreSQL would refuse or cut a name, even in quotes.
func badName(name string) bool { return name == "" || len(name) > 63 || strings.ContainsRune(name, 0) }
