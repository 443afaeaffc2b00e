package config

import (
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"

	"github.com/mqcluster/mqcluster/auth/mechanism"
	mtls "github.com/mqcluster/mqcluster/tls"
)

// CheckFiles opens the files that the configuration names. If any would keep the node or a listener from
// starting, it returns them as Problems. Otherwise it warns of files that keep a feature from working.
func (c *Config) CheckFiles() (warnings []string, err error) {
	warnings, problems := c.checkListenerFiles()
	more, others := c.checkOtherFiles()
	return warningsOrError(append(warnings, more...), append(problems, others...))
}

// CheckStart is like CheckFiles, but ignores errors in the files of listeners. A node starts without a
// listener that cannot open, and opens it as soon as it can.
func (c *Config) CheckStart() (warnings []string, err error) {
	warnings, _ = c.checkListenerFiles()
	more, problems := c.checkOtherFiles()
	return warningsOrError(append(warnings, more...), problems)
}

func warningsOrError(warnings []string, problems Problems) ([]string, error) {
	if len(problems) > 0 {
		return nil, problems
	}
	return warnings, nil
}

// checkOtherFiles checks the files for authentication, bootstrap, the alarm webhook, object storage and the CA passphrase.
func (c *Config) checkOtherFiles() (warnings []string, problems Problems) {
	jwt := &c.Auth.JWT
	if _, err := jwt.CAs(); err != nil {
		problems = append(problems, err.Error())
	}
	if jwt.JWKSURL == "" && jwt.JWKSFile != "" {
		if err := mechanism.CheckKeySet(jwt.JWKSFile); err != nil {
			warnings = append(warnings, fmt.Sprintf("no JWT will be accepted, because auth.jwt.jwks_file cannot be used: %v", err))
		}
	}
	warnings = append(warnings, c.Auth.Sources.checkFiles()...)
	warnings = append(warnings, c.API.Login.OIDC.checkFiles()...)
	warnings = append(warnings, c.Bootstrap.checkFiles()...)
	warnings = append(warnings, c.Alarms.Webhook.checkFiles()...)
	warnings = append(warnings, c.Backup.S3.checkFiles()...)
	caWarnings, err := c.checkCAPassphrase()
	if err != nil {
		problems = append(problems, err.Error())
	}
	return append(warnings, caWarnings...), problems
}

// checkListenerFiles checks the certificates, keys and CRLs of the client listeners and the API.
func (c *Config) checkListenerFiles() (warnings []string, problems Problems) {
	check := func(name string, files mtls.ListenerConfig) {
		weak, errs := files.Check()
		for _, w := range weak {
			warnings = append(warnings, name+": "+w)
		}
		for _, err := range errs {
			problems = append(problems, fmt.Sprintf("%s: %v", name, err))
		}
	}
	for i := range c.Listeners {
		check("listener "+c.Listeners[i].Name, c.Listeners[i].TLS.Files())
	}
	api := ListenerTLS{CertFile: c.API.CertFile, KeyFile: c.API.KeyFile, KeyPassFile: c.API.KeyPassFile}
	check("api", api.Files())
	return warnings, problems
}

// Files returns a TLS listener configuration in which only the sources of its certificates are set.
func (t *ListenerTLS) Files() mtls.ListenerConfig {
	return mtls.ListenerConfig{
		CertFile: t.CertFile, KeyFile: t.KeyFile, KeyPassFile: t.KeyPassFile, ClientCAFile: t.ClientCAFile, CRLFile: t.CRLFile,
		TrustClusterCA: t.TrustClusterCA,
	}
}

// checkCAPassphrase returns a warning for each CA key that the configured passphrase cannot load. Without a
// passphrase it checks nothing, because the user who checks the configuration may not be allowed to read it.
func (c *Config) checkCAPassphrase() (warnings []string, err error) {
	pass, err := c.Passphrase()
	if pass == nil || err != nil {
		return nil, err
	}
	for _, slot := range []string{"ca", "ca-next"} { // there are two during a CA rotation
		if _, err := mtls.LoadCA(filepath.Join(c.DataDir, slot), pass); err != nil && !errors.Is(err, fs.ErrNotExist) {
			warnings = append(warnings, fmt.Sprintf("this node cannot issue certificates: %v", err))
		}
	}
	return warnings, nil
}
