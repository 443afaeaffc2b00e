package spec

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"net"
	"net/url"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/mqcluster/mqcluster/outbound"
	"github.com/mqcluster/mqcluster/routing"
)

// Bounds of a connector.
const (
	maxFilters = 500
	MaxWindow  = 1000
)

func matches(pattern, text string) bool {
	return regexp.MustCompile("^(" + pattern + ")$").MatchString(text)
}

func (s *Spec) check() error {
	if !matches(`[A-Za-z0-9][A-Za-z0-9._-]{0,63}`, s.Name) {
		return fmt.Errorf("name is %.80q: write up to 64 letters, digits, dots, dashes and underscores, such as name: history", s.Name)
	}
	var kinds []func() error
	if s.MQTT != nil {
		kinds = append(kinds, s.MQTT.check)
	}
	if s.Postgres != nil {
		kinds = append(kinds, s.Postgres.check)
	}
	if s.Kafka != nil {
		kinds = append(kinds, s.Kafka.check)
	}
	if s.Webhook != nil {
		kinds = append(kinds, s.Webhook.check)
	}
	if len(kinds) != 1 {
		return errors.New("a connector has exactly one of the sections mqtt, postgres, kafka and webhook")
	}
	if s.Login().TokenFile != "" && s.Webhook == nil {
		return errors.New("token_file is for a webhook: use user and password_file")
	}
	return cmp.Or(s.checkFilters(), kinds[0]())
}

func (s *Spec) checkFilters() error {
	switch {
	case s.MQTT != nil && len(s.From)+len(s.QoS0) > 0:
		return errors.New("a bridge has neither from nor qos0: its mqtt.topics say what it carries")
	case s.MQTT == nil && len(s.From) == 0:
		return errors.New("from is missing: say which messages are meant, such as from: [plant/#]")
	case len(s.Topics()) > maxFilters || len(s.QoS0) > maxFilters:
		return fmt.Errorf("it has more than %d filters: use wildcards, or a second connector", maxFilters)
	}
	for _, filter := range slices.Concat(s.From, s.QoS0) {
		if err := checkFilter(filter); err != nil {
			return err
		}
		if !slices.ContainsFunc(s.From, func(from string) bool { return routing.Covers(from, filter) }) {
			return fmt.Errorf("qos0 has %.80q, which no filter of from covers: narrow it", filter)
		}
	}
	return nil
}

func checkFilter(filter string) error {
	if err := routing.ValidFilter(filter); err != nil {
		return fmt.Errorf("filter %.80q cannot be used: the %w", filter, err)
	}
	if _, _, shared := routing.SplitShared(filter); shared {
		return fmt.Errorf("filter %.80q is a shared one, whose messages would come twice after a failover: split the work by topics", filter)
	}
	return nil
}

func (m *MQTT) check() error {
	_, secure, err := outbound.BrokerAddress(m.Address)
	switch {
	case err != nil:
		return fmt.Errorf("mqtt.address %w", err)
	case len(m.Topics) == 0:
		return errors.New("mqtt.topics is missing: add a line such as - plant/# both 1")
	case !matches(`|5|3\.1\.1`, m.Version):
		return fmt.Errorf("mqtt.version is %.20q: write 5 or 3.1.1, or leave it out", m.Version)
	case !matches(`|local|remote`, m.First):
		return fmt.Errorf("mqtt.first is %.20q: write local or remote", m.First)
	case m.First == "local" && m.Version == "3.1.1":
		return errors.New("mqtt.first: local needs version 5: a broker of 3.1.1 always sends what it retains")
	case m.Window < 0 || m.Window > MaxWindow:
		return fmt.Errorf("mqtt.window is %d: write 1 to %d", m.Window, MaxWindow)
	case m.KeepAlive != 0 && (m.KeepAlive < time.Second || m.KeepAlive > 18*time.Hour):
		return fmt.Errorf("mqtt.keep_alive is %v: write 1s to 18h", m.KeepAlive)
	}
	return m.Login.check(secure, m.User)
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

func (k *Kafka) check() error {
	bad := func(address string) bool {
		host, port, err := net.SplitHostPort(address)
		return err != nil || host == "" || !matches(`\d{1,5}`, port)
	}
	switch {
	case len(k.Brokers) == 0 || slices.ContainsFunc(k.Brokers, bad):
		return errors.New("kafka.brokers is not understood: write [HOST:PORT, HOST:PORT]")
	case !matches(`[A-Za-z0-9._-]{1,249}`, k.Topic):
		return fmt.Errorf("kafka.topic is %.80q: Kafka takes letters, digits, dots, dashes and underscores", k.Topic)
	case !matches(`|plain|scram-sha-256|scram-sha-512`, k.SASL):
		return fmt.Errorf("kafka.sasl is %.20q: write plain, scram-sha-256 or scram-sha-512", k.SASL)
	}
	return k.Login.check(!k.Plaintext, k.User)
}

func (w *Webhook) check() error {
	u, err := url.Parse(w.URL)
	switch {
	case err != nil || !matches(`https?`, u.Scheme) || u.Hostname() == "":
		return errors.New("webhook.url is not understood: write https://HOST/PATH")
	case u.User != nil:
		return errors.New("webhook.url has credentials: use user and password_file")
	case w.User != "" && w.TokenFile != "":
		return errors.New("a webhook has a user or a token_file, not both")
	case w.Timeout < 0 || w.Timeout > time.Minute:
		return fmt.Errorf("webhook.timeout is %v: write up to 1m", w.Timeout)
	}
	return w.Login.check(u.Scheme == "https", w.User)
}
