package spec

import (
	"cmp"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net/url"
	"strings"

	"github.com/mqcluster/mqcluster/internal/dial"
	"github.com/mqcluster/mqcluster/internal/fault"
)

// Login holds a connector's connection settings: its TLS certificates, credentials and proxy.
type Login struct {
	CAFile       string `yaml:"ca_file,omitempty" json:"-"`
	CertFile     string `yaml:"cert_file,omitempty" json:"-"`
	KeyFile      string `yaml:"key_file,omitempty" json:"-"`
	User         string `yaml:"user,omitempty" json:"user,omitempty"`
	PasswordFile string `yaml:"password_file,omitempty" json:"-"`
	TokenFile    string `yaml:"token_file,omitempty" json:"-"`
	OAuth        *OAuth `yaml:"oauth,omitempty" json:"oauth,omitempty"`

	// Proxy is a URL without a password. See ParseProxy.
	Proxy             string `yaml:"proxy,omitempty" json:"proxy,omitempty"`
	ProxyPasswordFile string `yaml:"proxy_password_file,omitempty" json:"-"`

	// The contents of the files named above.
	CA      string  `yaml:"-" json:"ca,omitempty"`
	Cert    string  `yaml:"-" json:"cert,omitempty"`
	Secrets Secrets `yaml:"-" json:"-"`
}

// Secrets is the part of a connector's definition that is stored encrypted.
type Secrets struct {
	Password string `json:"password,omitempty"`
	Key      string `json:"key,omitempty"`
	Token    string `json:"token,omitempty"`
	// Path is the path and query of a webhook's URL, where many services put a secret.
	Path string `json:"path,omitempty"`

	// Headers holds a webhook's custom headers, one NAME: VALUE per line.
	Headers string `json:"headers,omitempty"`

	ProxyPassword string `json:"proxy_password,omitempty"`
	ClientSecret  string `json:"client_secret,omitempty"`
}

// Login returns the connection settings of whichever kind of connector s is. It never returns nil.
func (s *Spec) Login() *Login {
	switch {
	case s.MQTT != nil:
		return &s.MQTT.Login
	case s.Postgres != nil:
		return &s.Postgres.Login
	case s.Kafka != nil:
		return &s.Kafka.Login
	case s.Webhook != nil:
		return &s.Webhook.Login
	}
	return new(Login)
}

func (l *Login) check(usesTLS bool, user string) error {
	switch {
	case (l.CertFile == "") != (l.KeyFile == ""):
		return fault.ConnectorKeyPairIncomplete.New()
	case !usesTLS && l.CAFile+l.CertFile != "":
		return fault.ConnectorCertificatesUnused.New()
	case l.PasswordFile != "" && user == "":
		return fault.ConnectorUserMissing.New()
	}
	return nil
}

// fileRef is a key that refers to a file, such as ca_file, with the destination for the file's content.
type fileRef struct {
	key, name string
	to        *string
	oneLine   bool // the file must have a single line
}

func (f fileRef) load(read func(name string) (string, error)) error {
	if f.name == "" {
		return nil
	}
	text, err := read(f.name)
	if err != nil {
		return fmt.Errorf("%s: %w", f.key, err)
	}
	switch *f.to = strings.TrimRight(text, "\r\n"); {
	case *f.to == "":
		return fmt.Errorf("%s: %s is empty", f.key, f.name)
	case len(text) > MaxFileSize || f.oneLine && strings.ContainsAny(*f.to, "\r\n"):
		return fmt.Errorf("%s: %s contains more data than expected: check that it is the right file", f.key, f.name)
	}
	return nil
}

// LoadFiles reads the files that s refers to, validates its certificates, and moves its secrets to Login.Secrets.
// It must be called only once.
func (s *Spec) LoadFiles(read func(name string) (string, error)) error {
	l := s.Login()
	o := cmp.Or(l.OAuth, new(OAuth))
	for _, f := range []fileRef{
		{"ca_file", l.CAFile, &l.CA, false}, {"cert_file", l.CertFile, &l.Cert, false}, {"key_file", l.KeyFile, &l.Secrets.Key, false},
		{"password_file", l.PasswordFile, &l.Secrets.Password, true}, {"token_file", l.TokenFile, &l.Secrets.Token, true},
		{"proxy_password_file", l.ProxyPasswordFile, &l.Secrets.ProxyPassword, true},
		{"oauth.client_secret_file", o.ClientSecretFile, &l.Secrets.ClientSecret, true}, {"oauth.ca_file", o.CAFile, &o.CA, false},
	} {
		if err := f.load(read); err != nil {
			return err
		}
	}
	if s.Webhook != nil {
		if err := s.Webhook.loadSecrets(read); err != nil {
			return err
		}
	}
	if _, err := (&Login{CA: o.CA}).TLS(); err != nil {
		return fmt.Errorf("oauth.%w", err)
	}
	_, err := l.TLS()
	return err
}

// TLS returns a client configuration without a server name. If no CA is set, it trusts the system's CAs.
func (l *Login) TLS() (*tls.Config, error) {
	c := &tls.Config{MinVersion: tls.VersionTLS12}
	if l.CA != "" {
		if c.RootCAs = x509.NewCertPool(); !c.RootCAs.AppendCertsFromPEM([]byte(l.CA)) {
			return nil, fault.ConnectorCAInvalid.New()
		}
	}
	if l.Cert != "" {
		pair, err := tls.X509KeyPair([]byte(l.Cert), []byte(l.Secrets.Key))
		if err != nil {
			return nil, fault.ConnectorKeyPairInvalid.New(err)
		}
		c.Certificates = []tls.Certificate{pair}
	}
	return c, nil
}

// OAuth configures how a connector gets access tokens, with the client credentials grant of RFC 6749.
type OAuth struct {
	TokenURL         string   `yaml:"token_url" json:"token_url"`
	ClientID         string   `yaml:"client_id" json:"client_id"`
	ClientSecretFile string   `yaml:"client_secret_file" json:"-"`
	Scopes           []string `yaml:"scopes,omitempty" json:"scopes,omitempty"`
	Audience         string   `yaml:"audience,omitempty" json:"audience,omitempty"`
	// The token endpoint has its own CA, because it is often public when the target is not.
	CAFile string `yaml:"ca_file,omitempty" json:"-"`
	CA     string `yaml:"-" json:"ca,omitempty"`
}

// checkToken validates the keys token_file and oauth.
func (s *Spec) checkToken() error {
	l := s.Login()
	switch {
	case l.TokenFile == "" && l.OAuth == nil:
		return nil
	case s.Webhook == nil && s.Kafka == nil:
		return errors.New("token_file and oauth apply only to webhooks and Kafka: use user and password_file")
	case l.User != "" || l.TokenFile != "" && l.OAuth != nil:
		return errors.New("a connector can use only one of user, token_file and oauth")
	case l.OAuth == nil:
		return nil
	}
	switch u, err := url.Parse(l.OAuth.TokenURL); {
	case err != nil || !fullMatch(`https?`, u.Scheme) || u.Hostname() == "" || u.User != nil:
		return fault.ConnectorTokenURLInvalid.New()
	case l.OAuth.ClientID == "" || l.OAuth.ClientSecretFile == "":
		return errors.New("oauth requires client_id and client_secret_file")
	case l.OAuth.CAFile != "" && u.Scheme != "https":
		return fmt.Errorf("oauth has a ca_file, but its token_url begins with %s: use https, or remove ca_file", u.Scheme)
	}
	return nil
}

// ParseProxy returns the connector's proxy. It is nil if none is set, and a nil Proxy connects directly.
func (l *Login) ParseProxy() (*dial.Proxy, error) {
	p, err := dial.ParseProxy(l.Proxy, l.Secrets.ProxyPassword)
	if err != nil {
		return nil, fmt.Errorf("proxy %w", err)
	}
	return p, nil
}

func (s *Spec) checkProxy() error {
	switch l := s.Login(); {
	case l.Proxy == "" && l.ProxyPasswordFile != "":
		return errors.New("proxy_password_file requires a proxy")
	case l.Proxy != "" && s.MQTT == nil && s.Webhook == nil:
		return errors.New("proxy applies only to bridges and webhooks: this kind of connector connects directly")
	default:
		// The file is read later, so its name stands in for the password.
		if _, err := dial.ParseProxy(l.Proxy, l.ProxyPasswordFile); err != nil {
			return fmt.Errorf("proxy %w", err)
		}
	}
	return nil
}
