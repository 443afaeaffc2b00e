package access

import (
	"bytes"
	"context"
	"crypto"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/rsa"
	"crypto/x509"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/auth/sheet"
	"github.com/mqcluster/mqcluster/cmd/mqcluster/cli"
	"github.com/mqcluster/mqcluster/internal/atomicfile"
	"github.com/mqcluster/mqcluster/internal/fault"
	"github.com/mqcluster/mqcluster/internal/filelock"
	mtls "github.com/mqcluster/mqcluster/tls"
)

const (
	passwordsFile = "passwords.csv"
	// passwordsHeader begins with a byte order mark, without which Excel misreads UTF-8.
	passwordsHeader = "\ufeffname,password\n"
)

// importDir is the directory in which user import saves generated passwords, keys and certificates. A run keeps
// all that earlier ones saved, and writes each file atomically, so an interrupted import loses nothing.
type importDir struct {
	path      string
	lock      *os.File // nil in a dry run
	passwords []byte   // the content of passwordsFile before this run
}

// openImportDir creates and locks the directory, and checks that it is writable. A dry run does none of that.
func openImportDir(path string, dryRun bool) (*importDir, error) {
	d := &importDir{path: path}
	if info, err := os.Stat(path); err == nil && !info.IsDir() {
		return nil, fmt.Errorf("%s is not a directory: choose another --dir", path)
	}
	if dryRun {
		return d, nil
	}
	if err := d.createAndLock(); err != nil {
		d.close()
		return nil, fmt.Errorf("nothing was imported: directory %s cannot be used: %w", path, err)
	}
	return d, nil
}

func (d *importDir) createAndLock() (err error) {
	if err := os.MkdirAll(d.path, 0o700); err != nil {
		return err
	}
	if d.lock, err = os.Open(d.path); err != nil {
		return err
	}
	// Some network file systems cannot lock a directory, which is no reason to refuse them.
	if err := filelock.TryLock(d.lock); errors.Is(err, filelock.ErrLocked) {
		return errors.New("another import is writing to it")
	}
	probe, err := os.CreateTemp(d.path, ".probe.*"+atomicfile.Partial)
	if err != nil {
		return err
	}
	// The directory's entry must survive a power cut too. This may fail, because the parent may be unreadable.
	_ = atomicfile.SyncDir(filepath.Dir(filepath.Clean(d.path)))
	return errors.Join(probe.Close(), os.Remove(probe.Name()))
}

func (d *importDir) close() {
	clear(d.passwords)
	if d.lock != nil {
		_ = filelock.Close(d.lock) // It was opened only for reading.
	}
}

func (d *importDir) pathOf(name string) string { return filepath.Join(d.path, name) }

func (d *importDir) exists(name string) (bool, error) {
	_, err := os.Lstat(d.pathOf(name))
	if errors.Is(err, fs.ErrNotExist) {
		return false, nil
	}
	return err == nil, err
}

// readPasswords returns the passwords that earlier runs generated, by user name.
func (d *importDir) readPasswords() (map[string][]byte, error) {
	path := d.pathOf(passwordsFile)
	if there, err := d.exists(passwordsFile); !there {
		d.passwords = []byte(passwordsHeader)
		return nil, err
	}
	var err error
	if d.passwords, err = os.ReadFile(path); err != nil {
		return nil, err
	}
	if !bytes.HasPrefix(d.passwords, []byte(passwordsHeader)) || !bytes.HasSuffix(d.passwords, []byte("\n")) {
		return nil, fmt.Errorf("%s is not in the format that user import writes: move it elsewhere, or choose another --dir", path)
	}
	saved := map[string][]byte{}
	if len(d.passwords) == len(passwordsHeader) {
		return saved, nil
	}
	s, err := sheet.Read(d.passwords, sheet.Options{Format: sheet.FormatTable})
	if err != nil {
		return nil, fmt.Errorf("%s is damaged: %w", path, err)
	}
	for _, u := range s.Users {
		saved[u.Name] = u.Password
	}
	return saved, nil
}

// savePasswords writes what readPasswords read, followed by the passwords of the rows. They are durable when it returns.
func (d *importDir) savePasswords(rows []*importRow) error {
	content := bytes.Clone(d.passwords)
	defer func() { clear(content) }()
	for _, row := range rows {
		content = sheet.AppendRow(content, row.Name, string(row.Password))
	}
	// Parse the file before saving it: a name that cannot be read back would block every later run. A header
	// alone does not parse, but readPasswords accepts it.
	if _, err := sheet.Read(content, sheet.Options{Format: sheet.FormatTable}); err != nil && len(rows) > 0 {
		return fmt.Errorf("a name cannot be saved in %s, whose %w", passwordsFile, err)
	}
	return atomicfile.Write(d.pathOf(passwordsFile), 0o600, content)
}

const caFile = "ca.pem"

// prepareCerts checks in advance for anything that would stop the issuing of certificates halfway, and marks
// the rows that have a certificate from an earlier run.
func (run *importRun) prepareCerts(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, run.remote.Timeout)
	defer cancel()
	cas, err := run.client.CA(ctx)
	if err != nil {
		return err
	}
	if err := run.files.checkSavedCA(cas.DevicePEM); err != nil {
		return err
	}
	if cas.NeedsPassword && run.plan.HasCertOnlyUser() {
		cas.Warn(fault.PasswordAlsoNeeded.New())
	}
	run.cas = cas
	run.remote.PrintWarnings(cas.Warned)
	return run.inspectSavedCerts(ctx)
}

// checkSavedCA refuses a ca.pem that must not be replaced by current: one that has other CAs, or is the site's own file.
func (d *importDir) checkSavedCA(current []byte) error {
	if there, err := d.exists(caFile); !there {
		return err
	}
	saved, err := mtls.ReadCertificates(d.pathOf(caFile))
	isOther := func(c *x509.Certificate) bool { return !bytes.Contains(current, mtls.MarshalCertificates(c)) }
	isOfCluster := func(c *x509.Certificate) bool { return mtls.Summarize(c).Cluster != "" }
	if err != nil || slices.ContainsFunc(saved, isOther) || !slices.ContainsFunc(saved, isOfCluster) {
		err = fmt.Errorf("%s is not the cluster's current CA: move it elsewhere, or choose another --dir", d.pathOf(caFile))
	}
	return err
}

// issueCerts issues the missing certificates. A skipped user gets none, because the existing user of that
// name may be a different person or device.
func (run *importRun) issueCerts(ctx context.Context) error {
	var rows []*importRow
	for _, row := range run.rows {
		if row.cert == certMissing && !row.Skipped() {
			rows = append(rows, row)
		}
	}
	isResumed := slices.ContainsFunc(run.rows, func(row *importRow) bool { return row.cert != certMissing }) // Its ca.pem may lack a CA.
	if run.result.Certificates = len(rows); run.dryRun || len(rows) == 0 && !isResumed {
		return nil
	}
	if err := mtls.WritePrivate(run.files.pathOf(caFile), run.cas.DevicePEM); err != nil {
		return err
	}
	for done, row := range rows {
		run.progress.Update("certificates: %d of %d", done, len(rows))
		if err := run.issueCert(ctx, row.Name); err != nil {
			return fmt.Errorf("the users were imported, but only %d of %d certificates were issued; run the same command again to issue the rest: %w", done, len(rows), err)
		}
	}
	return nil
}

// issueCert obtains and saves a user's certificate. It generates the key locally and saves it first, so that
// no certificate is issued for a key that is then lost.
func (run *importRun) issueCert(ctx context.Context, name string) error {
	d := run.files
	err := d.createIfMissing(name+".key", func() ([]byte, error) { return newClientKey(run.rsaBits) })
	if err != nil {
		return err
	}
	request, err := mtls.RequestFor(d.pathOf(name + ".key"))
	if err != nil {
		return err
	}
	issued, err := cli.CallPaced(ctx, run.remote, run.client.IssueCert, api.CertRequest{Name: name, Lifetime: run.lifetime, CSR: request})
	if err != nil {
		return err
	}
	return d.createIfMissing(name+".pem", func() ([]byte, error) { return issued.CertPEM, nil })
}

// createIfMissing writes the result of content to a file with mode 0600, unless the file exists.
func (d *importDir) createIfMissing(name string, content func() ([]byte, error)) error {
	if there, err := d.exists(name); there || err != nil {
		return err
	}
	data, err := content()
	if err != nil {
		return err
	}
	return mtls.WritePrivate(d.pathOf(name), data)
}

// newClientKey returns a private key as PEM: RSA of the given size, or ECDSA P-256 if bits is 0.
func newClientKey(bits int) ([]byte, error) {
	var key crypto.Signer
	var err error
	if bits > 0 {
		key, err = rsa.GenerateKey(rand.Reader, bits)
	} else {
		key, err = ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	}
	if err != nil {
		return nil, fmt.Errorf("generating a key: %w", err)
	}
	return mtls.MarshalKey(key)
}
