package migrate

import (
	"bytes"
	"crypto/x509"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/mqcluster/mqcluster/internal/atomicfile"
	"github.com/mqcluster/mqcluster/migrate/mosquitto"
	mtls "github.com/mqcluster/mqcluster/tls"
)

// Site writes the configuration of servers that take over Mosquitto's address.
type Site struct {
	Dir, Address string
	Hosts        []string // NAME=ADDRESS

	Written []string // the files that WriteConfig has written
	omitted string   // comments about what the configuration lacks
}

// WriteConfig fills the directory. Paths in the configuration begin with the directory's name, so they are right both
// in the module's directory and in /etc/mqcluster.
func (s *Site) WriteConfig(p *Plan) error {
	dir, err := filepath.Abs(s.Dir)
	if err := errors.Join(err, os.MkdirAll(dir, 0o700)); err != nil {
		return err
	}
	copies, err := s.copyFiles(p, filepath.Base(dir))
	if err != nil {
		return err
	}
	// The copies are checked, and not the originals, because a node refuses a key that others may read.
	at := placement{floating: s.Address, dir: filepath.Dir(dir), path: func(name string) string { return copies[name] }}
	text, omitted := p.configFor(at)
	s.omitted = omitted
	variables, err := moduleVariables(text)
	if err != nil {
		return err
	}
	problems := []error{s.write("settings.tfvars", variables+omitted), s.write("settings.sh", strings.Join(p.settingCommands(), "\n")+"\n")}
	for _, host := range s.Hosts {
		_, address, _ := strings.Cut(host, "=")
		at.proxies = append(at.proxies, address+"/32")
	}
	for _, host := range s.Hosts {
		var name string
		name, at.own, _ = strings.Cut(host, "=")
		text, omitted := p.configFor(at)
		problems = append(problems, s.write(name+".yaml", fmt.Sprintf(nodeKeys, name, s.Address, at.own)+text+omitted))
	}
	return errors.Join(problems...)
}

// nodeKeys are those that endpoint install needs, besides the listeners.
const nodeKeys = `node: {id: %q}
server_names: [%s]
mesh: {advertise: "%s:7883"}
health: {listen: "%[3]s:9883"}
`

// copyFiles copies the listeners' files, and returns the path of each copy below prefix, by its name in mosquitto.conf.
func (s *Site) copyFiles(p *Plan, prefix string) (map[string]string, error) {
	copies := map[string]string{"": ""}
	for _, m := range p.withMounts() {
		for _, l := range m.cfg.Listeners {
			for _, name := range []string{l.CertFile, l.KeyFile, l.CAFile, l.CRLFile} {
				if _, done := copies[name]; done {
					continue
				}
				content, err := p.files.ReadFile(name)
				if err != nil {
					return nil, fmt.Errorf("cannot copy a file of listener %d: run the command as root, or use --map if the file is elsewhere: %w", l.Port, err)
				}
				if chain := p.missingChain(&l); name == l.CertFile && chain != nil {
					content = slices.Concat(bytes.TrimSpace(content), []byte("\n"), mtls.MarshalCertificates(chain...))
				}
				base := filepath.Base(name)
				for slices.Contains(s.Written, filepath.Join(s.Dir, base)) {
					base = fmt.Sprint(l.Port, "-", base)
				}
				if err := s.write(base, string(content)); err != nil {
					return nil, err
				}
				copies[name] = prefix + "/" + base
			}
		}
	}
	return copies, nil
}

// missingChain returns the intermediate CAs that Mosquitto sends from cafile, as OpenSSL does if certfile has only one certificate.
func (p *Plan) missingChain(l *mosquitto.Listener) (chain []*x509.Certificate) {
	if l.CertFile == "" || l.CAFile == "" {
		return nil
	}
	read := func(name string) []*x509.Certificate {
		content, _ := p.files.ReadFile(name) // An unusable file is reported with the listener.
		certs, _ := mtls.ParseCertificates(name, content)
		return certs
	}
	own, cas := read(l.CertFile), read(l.CAFile)
	if len(own) != 1 {
		return nil
	}
	for last := own[0]; ; {
		i := slices.IndexFunc(cas, func(ca *x509.Certificate) bool {
			hasKey := last.AuthorityKeyId == nil || ca.SubjectKeyId == nil || bytes.Equal(last.AuthorityKeyId, ca.SubjectKeyId)
			return bytes.Equal(ca.RawSubject, last.RawIssuer) && hasKey && time.Now().Before(ca.NotAfter)
		})
		if i < 0 || bytes.Equal(cas[i].RawSubject, cas[i].RawIssuer) {
			return chain
		}
		last = cas[i]
		chain, cas = append(chain, last), slices.Delete(cas, i, i+1)
	}
}

// planChains tells the operator, who will renew these certificates, of their intermediate CAs.
func (p *Plan) planChains() {
	for _, l := range p.cfg.Listeners {
		if p.missingChain(&l) != nil {
			p.addNote(mosquitto.Taken, fmt.Sprint("the certificate chain of port ", l.Port), "a node sends only what is in cert_file: "+
				"append the intermediate certificates of cafile to it, also after each renewal; --write-config does that in its copy")
		}
	}
}

// write creates a file that only its owner can read, unless the file already has this content.
func (s *Site) write(name, content string) error {
	path := filepath.Join(s.Dir, name)
	s.Written = append(s.Written, path)
	old, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		return atomicfile.Write(path, 0o600, []byte(content))
	}
	if err == nil && string(old) != content {
		return fmt.Errorf("%s exists with other content: delete it, or choose another directory", path)
	}
	return err
}

// OmittedError returns an error if WriteConfig had to leave out a part of the configuration.
func (s *Site) OmittedError() error {
	if s.omitted == "" {
		return nil
	}
	return fmt.Errorf("a part of the configuration was left out, so some devices may not get in: see the comments at the end of %s", s.Written[len(s.Written)-1])
}
