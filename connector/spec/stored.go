package spec

import (
	"fmt"
	"strings"

	"github.com/mqcluster/mqcluster/internal/fault"
)

// StoredPlaceholder is the placeholder for a secret in an exported connector. Applying it keeps the existing secret.
const StoredPlaceholder = "(stored)"

// storedPath is the placeholder for the secret path of a webhook's URL.
const storedPath = "/" + StoredPlaceholder

// StoredFileName returns the pseudo file name that refers to the stored secret of a key, such as password_file.
func StoredFileName(key string) string { return StoredPlaceholder + " " + key }

// secretFile is a key that refers to a file with a secret, such as password_file, and that secret.
type secretFile struct {
	key    string
	name   *string
	secret string
}

func (l *Login) secretFiles() []secretFile {
	all := []secretFile{
		{"key_file", &l.KeyFile, l.Secrets.Key}, {"password_file", &l.PasswordFile, l.Secrets.Password},
		{"token_file", &l.TokenFile, l.Secrets.Token}, {"proxy_password_file", &l.ProxyPasswordFile, l.Secrets.ProxyPassword},
	}
	if l.OAuth != nil {
		all = append(all, secretFile{"client_secret_file", &l.OAuth.ClientSecretFile, l.Secrets.ClientSecret})
	}
	return all
}

// parseHeaders returns Secrets.Headers as a map, with the names spelt as in the connector file.
func (l *Login) parseHeaders() map[string]string {
	all := map[string]string{}
	for line := range strings.Lines(l.Secrets.Headers) {
		name, value, _ := strings.Cut(strings.TrimSuffix(line, "\n"), ": ")
		all[name] = value
	}
	return all
}

// StoredFiles returns the secrets of a decrypted connector, by their pseudo file names (see StoredFileName).
func (s *Spec) StoredFiles() map[string]string {
	all := map[string]string{}
	for _, f := range s.Login().secretFiles() {
		if f.secret != "" {
			all[StoredFileName(f.key)] = f.secret
		}
	}
	for name, value := range s.Login().parseHeaders() {
		all[StoredFileName("header "+name)] = value
	}
	return all
}

// Redact modifies a decrypted connector for export: it replaces each secret with the placeholder "(stored)".
// Certificates are public, and replace their file names.
func (s *Spec) Redact() {
	l := s.Login()
	for _, f := range l.secretFiles() {
		if f.secret != "" {
			*f.name = StoredPlaceholder
		}
	}
	if l.CAFile, l.CertFile = l.CA, l.Cert; l.OAuth != nil {
		l.OAuth.CAFile = l.OAuth.CA
	}
	if w := s.Webhook; w != nil {
		if l.Secrets.Path != "/" {
			w.URL += storedPath
		}
		if w.ContentType != "" {
			w.Headers = map[string]string{contentType: w.ContentType}
		}
		w.HeaderFiles = l.parseHeaders()
		for name := range w.HeaderFiles {
			w.HeaderFiles[name] = StoredPlaceholder
		}
	}
	l.Secrets = Secrets{}
}

// KeepStoredSecrets copies a webhook's secret path from old, if s has the placeholder. It returns an error if
// that path or, with usesStored, any of old's StoredFiles would go to a different server. old is the previous
// definition, or nil for a new connector.
func (s *Spec) KeepStoredSecrets(old *Spec, usesStored bool) error {
	if w := s.Webhook; w != nil && w.Secrets.Path == storedPath {
		if old == nil || old.Webhook == nil {
			return fault.WebhookPathNotStored.New(StoredPlaceholder)
		}
		w.Secrets.Path, usesStored = old.Webhook.Secrets.Path, true
	}
	if usesStored && s.secretRecipients() != old.secretRecipients() {
		return fault.ConnectorAddressChanged.New(StoredPlaceholder)
	}
	return nil
}

// secretRecipients returns a comparable description of all servers that receive the connector's secrets.
func (s *Spec) secretRecipients() string {
	l := s.Login()
	all := []string{l.Proxy}
	if l.OAuth != nil {
		all = append(all, l.OAuth.TokenURL)
	}
	switch {
	case s.Postgres != nil:
		all = append(all, s.Postgres.URL)
	case s.Kafka != nil:
		all = append(append(all, s.Kafka.Brokers...), fmt.Sprint(s.Kafka.Plaintext))
	default:
		_, where := s.DescribeTarget()
		all = append(all, where)
	}
	return fmt.Sprintf("%q", all)
}
