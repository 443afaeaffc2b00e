package certs

import (
	"bytes"
	"cmp"
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"time"

	"github.com/spf13/cobra"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/cmd/mqcluster/cli"
	"github.com/mqcluster/mqcluster/internal/atomicfile"
	"github.com/mqcluster/mqcluster/internal/fault"
	mtls "github.com/mqcluster/mqcluster/tls"
)

// These are the results of cert renew --all for one file.
const (
	resultRenewed = "renewed"
	resultDue     = "due" // It stays so only in a dry run.
	resultNotDue  = "not_due"
	resultSkipped = "skipped"
	resultFailed  = "failed"
)

// concurrentRenewals is how many certificates are requested at a time, so that they share writes to the Raft log.
const concurrentRenewals = 16

// certFile is a file in the directory, and what has become of it.
type certFile struct {
	File     string    `json:"file"`
	Name     string    `json:"name,omitempty"`
	Result   string    `json:"result"`
	Reason   string    `json:"reason,omitempty"`
	Serial   string    `json:"serial,omitempty"`
	NotAfter time.Time `json:"not_after,omitzero"`

	request api.CertRequest
}

// renewalReport is what cert renew --all prints with -o json.
type renewalReport struct {
	Files  []*certFile    `json:"files"`
	Counts map[string]int `json:"counts"` // by result
	// CAFile is set if the devices need a new ca.pem too.
	CAFile string `json:"changed_ca_file,omitempty"`
	DryRun bool   `json:"dry_run,omitempty"`
	api.Warned
}

// directoryRenewal is one run of cert renew --all.
type directoryRenewal struct {
	*renewOptions
	remote       *cli.Remote
	client       *api.Client
	progress     *cli.Progress
	keepLifetime bool

	cas     api.CACerts
	issuer  *x509.Certificate
	records map[string]api.Cert // by serial number
	users   map[string]api.User // by name
	report  renewalReport
}

func renewAll(cmd *cobra.Command, r *cli.Remote, o *renewOptions) error {
	for _, name := range []string{"this-node", "new-key", "revoke-old", "rsa", "algorithm"} {
		if err := cli.Exclusive(cmd, false, "all", name); err != nil {
			return err
		}
	}
	if err := cli.NotEmpty(cmd, "dir"); err != nil {
		return err
	}
	files, err := listCertFiles(o.dir)
	if err != nil {
		return err
	}
	return r.Call(cmd, func(ctx context.Context, c *api.Client) error {
		run := &directoryRenewal{
			renewOptions: o, remote: r, client: c, progress: cli.NewProgress(r.Err), keepLifetime: !cmd.Flags().Changed("lifetime"),
			report: renewalReport{Files: files, DryRun: o.dryRun},
		}
		defer run.progress.Clear()
		if err := run.loadCluster(ctx); err != nil {
			return err
		}
		var due []*certFile
		for i, f := range files {
			run.progress.Update("reading certificates: %d of %d", i, len(files))
			if f.Result, f.Reason = run.inspect(f); f.Result == resultDue {
				due = append(due, f)
			}
		}
		if len(due) > 0 {
			// From here on, each request has a timeout of its own.
			if err := run.updateCAFile(cmd.Context()); err != nil {
				return fmt.Errorf("nothing was renewed: %w", err)
			}
		}
		if !o.dryRun {
			run.renewEach(cmd.Context(), due)
		}
		run.progress.Clear()
		return run.printReport()
	})
}

// listCertFiles returns the PEM files in dir, sorted by name, without ca.pem and the bundles of cert export.
func listCertFiles(dir string) (files []*certFile, _ error) {
	entries, err := os.ReadDir(dir)
	if err != nil {
		return nil, fmt.Errorf("cannot read the directory: %w", err)
	}
	for _, e := range entries {
		name, isPEM := strings.CutSuffix(e.Name(), ".pem")
		if _, err := safeFileName(name); isPEM && err == nil && !e.IsDir() && !strings.HasSuffix(name, ".bundle") {
			files = append(files, &certFile{File: filepath.Join(dir, e.Name())})
		}
	}
	if len(files) == 0 {
		return nil, fmt.Errorf("directory %s has no NAME.pem files: set --dir to the directory that cert issue or user import wrote to", dir)
	}
	return files, nil
}

func (run *directoryRenewal) loadCluster(ctx context.Context) (err error) {
	if run.cas, err = run.client.CA(ctx); err != nil {
		return err
	}
	if run.issuer, err = currentIssuer(ctx, run.client, run.cas, "client"); err != nil {
		return err
	}
	records, recordsErr := run.client.ListCerts(ctx)
	users, usersErr := run.client.FindUsers(ctx, api.UserQuery{})
	run.records, run.users = map[string]api.Cert{}, map[string]api.User{}
	for _, c := range records {
		run.records[c.Serial] = c
	}
	for _, u := range users {
		run.users[u.Name] = u
	}
	if run.remote.Stale() {
		err = errors.New("nothing was renewed, because this node may not know of recent revocations: try again, or use another node")
	}
	return cmp.Or(recordsErr, usersErr, err)
}

// inspect reads a file and decides what to do with it. If the certificate is due, it prepares the request.
func (run *directoryRenewal) inspect(f *certFile) (result, reason string) {
	certs, err := mtls.ReadCertificates(f.File)
	if err != nil {
		return resultFailed, err.Error()
	}
	cert, s := certs[0], mtls.Summarize(certs[0])
	f.Name, f.Serial, f.NotAfter = s.Name, s.Serial, s.NotAfter
	if reason := run.whySkipped(f, s); reason != "" {
		return resultSkipped, reason
	}
	expires := run.users[s.Name].Expires
	outlastsUser := !expires.IsZero() && !expires.After(cert.NotAfter) && cert.NotBefore.Before(time.Now())
	if !run.force && (!isOutdated(cert) || outlastsUser) && cert.CheckSignatureFrom(run.issuer) == nil {
		return resultNotDue, ""
	}
	csr, err := requestForKeyOf(cert, strings.TrimSuffix(f.File, ".pem")+".key")
	if err != nil {
		return resultFailed, err.Error()
	}
	// With Previous, the node refuses a certificate that was revoked meanwhile, or by name without a record.
	f.request = api.CertRequest{Name: s.Name, Lifetime: run.request.Lifetime, CSR: csr, Previous: cert.Raw}
	if run.keepLifetime {
		f.request.Lifetime = mtls.IssuedLifetime(cert.NotBefore, cert.NotAfter)
	}
	return resultDue, ""
}

// whySkipped returns the reason why a certificate must not be renewed along with the others, or "".
func (run *directoryRenewal) whySkipped(f *certFile, s mtls.Summary) string {
	record, recorded := run.records[s.Serial]
	user, exists := run.users[s.Name]
	switch {
	case !recorded && s.Cluster != mtls.Summarize(run.issuer).Cluster:
		return "issued by another CA (" + s.Issuer + "): renew it there"
	case s.Kind == "server":
		return "a server certificate: renew it by name"
	case s.Kind != "client":
		return "not a client certificate"
	case filepath.Base(f.File) != s.Name+".pem":
		return "the certificate is for " + s.Name + ", but the file has another name"
	case record.Revoked:
		return "the certificate is revoked"
	case !exists && run.client.Tenant != "":
		return "the tenant has no such user"
	case !exists:
		return "there is no such user: if the device needs none, renew it by name"
	case user.Disabled || user.Origin != nil && user.Origin.Refusal != "":
		return "the user is disabled"
	case !user.Expires.IsZero() && !user.Expires.After(time.Now()):
		return "the user has expired"
	}
	return ""
}

// requestForKeyOf returns a certificate request for the key in keyFile, which must be that of cert.
func requestForKeyOf(cert *x509.Certificate, keyFile string) ([]byte, error) {
	csr, err := mtls.RequestFor(keyFile)
	if err != nil {
		return nil, err
	}
	parsed, err := x509.ParseCertificateRequest(csr)
	if err == nil && !bytes.Equal(parsed.RawSubjectPublicKeyInfo, cert.RawSubjectPublicKeyInfo) {
		err = fmt.Errorf("%s is not the key of this certificate: restore the key, or renew by name with --force --new-key", keyFile)
	}
	return csr, err
}

// updateCAFile checks that the directory is writable, and brings its ca.pem up to date, unless that is the site's own file.
func (run *directoryRenewal) updateCAFile(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, run.remote.Timeout)
	defer cancel()
	file, current := filepath.Join(run.dir, caFile), run.cas.DevicePEM
	run.report.Warned = run.cas.Warned
	if !run.dryRun {
		if err := cli.PrepareFile(file); err != nil {
			return err
		}
	}
	if saved, _ := os.ReadFile(file); bytes.Equal(saved, current) { // A missing file is written below.
		return nil
	}
	switch err := checkCAOverwrite(ctx, run.client, file); {
	case errors.Is(err, errOtherCA):
		run.report.Warn(fmt.Errorf("%s is not this cluster's CA, and is left as it is: mqcluster cert ca --devices prints the CAs that devices need", file))
		return nil
	case err != nil:
		return err
	}
	if run.report.CAFile = file; run.dryRun {
		return nil
	}
	return atomicfile.Write(file, 0o644, current)
}

// renewEach renews the files, and records the result in each. It gives up the rest once the node stops responding.
func (run *directoryRenewal) renewEach(ctx context.Context, due []*certFile) {
	next, done := make(chan *certFile, len(due)), make(chan struct{})
	for _, f := range due {
		next <- f
	}
	close(next)
	proceed, giveUp := context.WithCancel(ctx) // Requests that are in flight still finish.
	defer giveUp()
	var workers sync.WaitGroup
	defer workers.Wait()
	for range concurrentRenewals {
		workers.Go(func() {
			for f := range next {
				if proceed.Err() != nil {
					f.Result, f.Reason = resultFailed, "not tried, because the command was interrupted or the node is unavailable: run it again"
				} else if err := run.renewFile(ctx, f); err != nil {
					f.Result, f.Reason = resultFailed, err.Error()
					if errors.Is(err, fault.ErrUnavailable) || errors.Is(err, api.ErrNoNode) {
						giveUp()
					}
				}
				done <- struct{}{}
			}
		})
	}
	for i := range due {
		run.progress.Update("renewing certificates: %d of %d", i, len(due))
		<-done
	}
}

func (run *directoryRenewal) renewFile(ctx context.Context, f *certFile) error {
	info, err := os.Stat(f.File)
	if err != nil {
		return err
	}
	issued, err := cli.CallPaced(ctx, run.remote, run.client.IssueCert, f.request)
	if err != nil {
		return err
	}
	if err := atomicfile.Write(f.File, info.Mode().Perm(), issued.CertPEM); err != nil {
		return err
	}
	f.Result, f.Serial, f.NotAfter = resultRenewed, issued.Serial, issued.NotAfter
	return nil
}

func (run *directoryRenewal) printReport() error {
	r, report := run.remote, &run.report
	counts := map[string]int{resultRenewed: 0, resultDue: 0, resultNotDue: 0, resultSkipped: 0, resultFailed: 0}
	for _, f := range report.Files {
		counts[f.Result]++
	}
	report.Counts = counts
	err := r.Show(report, nil, func() {
		if counts[resultNotDue] < len(report.Files) {
			run.printFiles()
		}
		rest := fmt.Sprintf("%d not due, %d skipped, %d failed", counts[resultNotDue], counts[resultSkipped], counts[resultFailed])
		if run.dryRun {
			fmt.Fprintf(r.Out, "%d due, %s. This was a dry run: nothing was issued.\n", counts[resultDue], rest)
			return
		}
		fmt.Fprintf(r.Out, "%d renewed, %s.\n", counts[resultRenewed], rest)
		if counts[resultRenewed] > 0 {
			fmt.Fprintln(r.Out, "Copy each renewed file to its device. The keys are unchanged, and the old certificates work until they expire.")
		}
		if report.CAFile != "" {
			fmt.Fprintf(r.Out, "%s has changed: copy it to the devices too.\n", cli.Printable(report.CAFile))
		}
	})
	r.PrintWarnings(report.Warned)
	if err == nil && counts[resultFailed] > 0 {
		err = fmt.Errorf("%d of %d files cannot be renewed: see their reasons, then run the command again", counts[resultFailed], len(report.Files))
	}
	return err
}

// printFiles lists the files by result, with the failures last, where they are seen. It omits those that are not due.
func (run *directoryRenewal) printFiles() {
	t := run.remote.Table("FILE RESULT NOT-AFTER REASON")
	for _, result := range []string{resultRenewed, resultDue, resultSkipped, resultFailed} {
		for _, f := range run.report.Files {
			if f.Result == result {
				t.Row(f.File, f.Result, run.remote.TimeText(f.NotAfter), f.Reason)
			}
		}
	}
	t.Flush()
	fmt.Fprintln(run.remote.Out)
}
