package certs

import (
	"cmp"
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/cmd/mqcluster/cli"
	"github.com/mqcluster/mqcluster/internal/atomicfile"
	mtls "github.com/mqcluster/mqcluster/tls"
)

func certShowCommand(r *cli.Remote) *cobra.Command {
	var file string
	cmd := &cobra.Command{
		Use:   "show [NAME|SERIAL]",
		Short: "Show certificates by name, by serial number or from a file",
		Long: `Shows the certificates that the cluster issued for a name or with a serial number,
newest first. With --file, shows the certificates in a PEM file from any issuer; this
does not require a running node.`,
		Example: `  mqcluster cert show dev1
  mqcluster cert show --file dev1.pem -o json`,
		RunE: func(cmd *cobra.Command, args []string) error {
			if (file == "") == (len(args) == 0) {
				return cli.Usagef("specify a name, a serial number or --file FILE: see %s --help", cmd.CommandPath())
			}
			if file != "" {
				return showFile(r, file)
			}
			return r.Call(cmd, func(ctx context.Context, c *api.Client) error {
				all, err := c.ListCerts(ctx)
				if err != nil {
					return err
				}
				found := findCerts(all, args[0])
				if len(found) == 0 {
					return fmt.Errorf("no certificate was issued for %s or with that serial number, or a restore has lost its record: see mqcluster cert list", cli.Printable(args[0]))
				}
				return cli.List(&r.Output, found, nil, "SERIAL KIND SUBJECT STATE NOT-BEFORE NOT-AFTER", func(c api.Cert) []any {
					return []any{c.Serial, c.Kind, c.Subject, c.StateAt(time.Now()), r.TimeText(c.NotBefore), r.TimeText(c.NotAfter)}
				})
			})
		},
	}
	cmd.Flags().StringVar(&file, "file", "", "PEM file to read instead of querying the cluster")
	return cmd
}

func findCerts(all []api.Cert, nameOrSerial string) (out []api.Cert) {
	serial := mtls.PlainSerial(nameOrSerial)
	for _, c := range all {
		if c.Subject == nameOrSerial || mtls.PlainSerial(c.Serial) == serial {
			out = append(out, c)
		}
	}
	slices.SortStableFunc(out, func(a, b api.Cert) int {
		// Certificates that a CA issues on its first day share its NotBefore.
		return cmp.Or(b.NotBefore.Compare(a.NotBefore), b.NotAfter.Compare(a.NotAfter))
	})
	return out
}

func showFile(r *cli.Remote, file string) error {
	certs, err := mtls.ReadCertificates(file)
	if err != nil {
		return err
	}
	all := make([]mtls.Summary, len(certs))
	for i, c := range certs {
		all[i] = mtls.Summarize(c)
	}
	if r.JSON() {
		return r.PrintJSON(all)
	}
	for i, s := range all {
		if i > 0 {
			fmt.Fprintln(r.Out)
		}
		kind := cmp.Or(s.Kind, "not issued by a cluster CA")
		for _, f := range [][2]string{
			{"subject", s.Subject}, {"issuer", s.Issuer}, {"kind", kind}, {"serial", s.Serial}, {"key", s.Key},
			{"valid from", r.TimeText(s.NotBefore)}, {"valid until", r.TimeText(s.NotAfter)},
			{"names", strings.Join(append(s.DNSNames, s.Addresses...), ", ")}, {"for", strings.Join(s.Usages, ", ")}, {"sha256", s.SHA256},
		} {
			if f[1] != "" {
				fmt.Fprintf(r.Out, "%-12s %s\n", f[0], cli.Printable(f[1]))
			}
		}
	}
	return nil
}

type renewOptions struct {
	dryRun    bool
	request   api.CertRequest
	rsa       int
	dir       string
	force     bool
	newKey    bool
	revokeOld bool
	node      bool
}

func certRenewCommand(r *cli.Remote) *cobra.Command {
	o := renewOptions{request: api.CertRequest{Lifetime: 365 * 24 * time.Hour}}
	cmd := &cobra.Command{
		Use:   "renew {NAME|--this-node}",
		Short: "Renew a certificate before it expires",
		Long: `Issues a new certificate for the key in NAME.key, and replaces NAME.pem and ca.pem in the
same directory. The command does nothing if more than a third of the certificate's
lifetime remains and its CA is not being retired, so it is safe to run every day. Use
--force to renew regardless.

The old certificate remains valid until it expires, unless you use --revoke-old to revoke
it and disconnect its clients. --new-key also generates a new key. To replace a revoked
certificate, use --force --new-key.

Nodes renew their own certificates automatically before they expire. Use --this-node to
renew this node's certificates immediately, for example after changing server_names. The
certificates presented to clients keep their keys unless you add --new-key, which locks
out devices that have pinned the old keys.`,
		Example: `  mqcluster cert renew dev1 --dir certs
  mqcluster cert renew dev1 --force --new-key --revoke-old
  mqcluster cert renew --this-node`,
		Args: cli.ArgCount(0, 1),
		RunE: func(cmd *cobra.Command, args []string) error {
			if o.node == (len(args) == 1) {
				return cli.Usagef("specify the name of a certificate, or --this-node for this node's certificates: see %s --help", cmd.CommandPath())
			}
			if err := cli.Exclusive(cmd, false, "this-node", "dry-run"); err != nil {
				return err
			}
			if o.node {
				return renewNodeCerts(cmd, r, o.newKey)
			}
			o.request.Name = args[0]
			if err := applyRSAFlag(&o.request, o.rsa); err != nil {
				return err
			}
			if !o.newKey && (o.rsa != 0 || cmd.Flags().Changed("algorithm")) {
				return cli.Usagef("--rsa and --algorithm apply only to a new key: add --new-key")
			}
			return renewCert(cmd, r, &o)
		},
	}
	cmd.Flags().Var(cli.DurationFlag(&o.request.Lifetime), "lifetime", "how long the new certificate is valid")
	addKeyFlags(cmd, &o.request, &o.rsa)
	cmd.Flags().StringVar(&o.dir, "dir", ".", "directory that contains the certificate and key")
	cmd.Flags().BoolVar(&o.force, "force", false, "renew even if renewal is not due")
	cmd.Flags().BoolVar(&o.dryRun, "dry-run", false, dryRunHelp)
	cmd.Flags().BoolVar(&o.newKey, "new-key", false, "generate a new key")
	cmd.Flags().BoolVar(&o.node, "this-node", false, "renew the certificates of this node")
	cmd.Flags().BoolVar(&o.revokeOld, "revoke-old", false, "revoke the old certificate")
	return cmd
}

func renewNodeCerts(cmd *cobra.Command, r *cli.Remote, newKeys bool) error {
	return r.Call(cmd, func(ctx context.Context, c *api.Client) error {
		certs, err := c.RenewNode(ctx, api.NodeCertRequest{NewKeys: newKeys})
		return printCerts(r, certs, err)
	})
}

func renewCert(cmd *cobra.Command, r *cli.Remote, o *renewOptions) error {
	base, err := safeFileName(o.request.Name)
	if err != nil {
		return err
	}
	files := []string{filepath.Join(o.dir, base+".pem"), filepath.Join(o.dir, base+".key")}
	certs, err := mtls.ReadCertificates(files[0])
	if err != nil {
		return err
	}
	old := certs[0]
	s := mtls.Summarize(old)
	switch {
	case s.Name == o.request.Name && s.Kind == "client":
	case s.Name == o.request.Name && s.Kind == "server":
		o.request.ServerNames = append(s.DNSNames, s.Addresses...)
	default:
		return fmt.Errorf("file %s is not a cluster-issued certificate for %s: issue one with mqcluster cert issue", files[0], cli.Printable(o.request.Name))
	}
	if o.dryRun {
		return previewCert(cmd, r)
	}
	if !o.newKey {
		if o.request.CSR, err = mtls.RequestFor(files[1]); err != nil {
			return err
		}
		files = files[:1]
	}
	return r.Call(cmd, func(ctx context.Context, c *api.Client) error {
		due, err := isRenewalDue(ctx, c, old, o.force)
		if err != nil {
			return err
		}
		if !due {
			return reportNotDue(ctx, r, c, old, files[0])
		}
		if err := o.prepareRenewal(ctx, c, old, files); err != nil {
			return err
		}
		issued, err := c.IssueCert(ctx, o.request)
		if err != nil {
			return err
		}
		defer clear(issued.KeyPEM)
		if err := writeCert(r, issued, files, o.dir); err != nil || !o.revokeOld {
			return err
		}
		change, err := c.RevokeCert(ctx, mtls.Serial(old))
		if err != nil {
			return fmt.Errorf("the new certificate was written, but the old one could not be revoked: %w", err)
		}
		return cli.CheckApplied(change)
	})
}

// prepareRenewal checks that the files can be written, and refuses to reuse the key of a revoked certificate,
// so that a daily renewal cannot undo a revocation.
func (o *renewOptions) prepareRenewal(ctx context.Context, c *api.Client, old *x509.Certificate, files []string) error {
	if !o.newKey {
		switch record, err := findRecord(ctx, c, old); {
		case err != nil:
			return err
		case record == nil: // it may be revoked by name, which only the node can check
			o.request.Previous = old.Raw
		case record.Revoked:
			return fmt.Errorf("the certificate in %s was revoked, so its key cannot be reused: add --new-key", files[0])
		}
	}
	return prepareFiles(files, o.dir)
}

// findRecord returns the cluster's record of cert. It returns nil if there is none, as after a restore of an older backup.
func findRecord(ctx context.Context, c *api.Client, cert *x509.Certificate) (*api.Cert, error) {
	all, err := c.ListCerts(ctx)
	if err != nil {
		return nil, err
	}
	serial := mtls.Serial(cert)
	if i := slices.IndexFunc(all, func(c api.Cert) bool { return c.Serial == serial }); i >= 0 {
		return &all[i], nil
	}
	return nil, nil
}

// reportNotDue says that nothing was done. It fails for a revoked certificate, which no longer works.
func reportNotDue(ctx context.Context, r *cli.Remote, c *api.Client, cert *x509.Certificate, file string) error {
	switch record, err := findRecord(ctx, c, cert); {
	case err != nil:
		return err
	case record == nil:
		fmt.Fprintf(r.Err, "warning: the cluster has no record of the certificate in %s, so this command did not check whether it was revoked\n", file)
	case record.Revoked:
		return fmt.Errorf("the certificate in %s was revoked: to replace it, use --force --new-key", file)
	}
	if r.JSON() {
		return r.PrintJSON(api.Cert{
			Serial: mtls.Serial(cert), Subject: mtls.Summarize(cert).Name, Kind: mtls.Summarize(cert).Kind, NotBefore: cert.NotBefore, NotAfter: cert.NotAfter,
		})
	}
	fmt.Fprintf(r.Out, "%s does not expire until %s: renewal is not due yet, so nothing was changed; --force renews it now\n", file, r.TimeText(cert.NotAfter))
	return nil
}

// isRenewalDue reports whether force is set, or cert is in the last third of its lifetime, is not yet valid,
// or was not signed by the CA that now issues its kind.
func isRenewalDue(ctx context.Context, c *api.Client, cert *x509.Certificate, force bool) (bool, error) {
	if force || time.Until(cert.NotAfter) < cert.NotAfter.Sub(cert.NotBefore)/3 || time.Until(cert.NotBefore) > 0 {
		return true, nil
	}
	status, err := c.CAStatus(ctx)
	if err != nil {
		return false, err
	}
	trusted, err := c.CA(ctx)
	if err != nil {
		return false, err
	}
	cas, err := mtls.ParseCertificates("the cluster's CA", trusted.PEM)
	if err != nil {
		return false, err
	}
	client := mtls.Summarize(cert).Kind == "client"
	for _, info := range status.CAs {
		signs := info.SignsClients && client || info.SignsNodes && !client
		for _, ca := range cas {
			if signs && mtls.PinOf(ca) == info.Pin && cert.CheckSignatureFrom(ca) == nil {
				return false, nil
			}
		}
	}
	return true, nil
}

type exportOptions struct {
	name             string
	dir, out, format string
	force, legacy    bool
	password         cli.PasswordFlags
}

func certExportCommand(r *cli.Remote) *cobra.Command {
	var o exportOptions
	cmd := &cobra.Command{
		Use:   "export NAME",
		Short: "Export a certificate, its key and the CA as a single file",
		Long: `Combines the NAME.pem, NAME.key and ca.pem files written by cert issue into one file, for
devices and browsers that require it. The format is either password-protected PKCS#12
(NAME.p12) or PEM (NAME.bundle.pem). The file has mode 0600. The command does not require
a running node.

--legacy encrypts the PKCS#12 file with 3DES. Some older devices require this, but it
gives the key little protection.`,
		Example: `  mqcluster cert export dev1 --password-file p12.password
  mqcluster cert export dev1 --format pem --out /etc/device/identity.pem`,
		RunE: func(_ *cobra.Command, args []string) error {
			o.name = args[0]
			err := exportCert(r.Console, &o)
			return r.Show(map[string]string{"file": o.out, "format": o.format}, err, func() { fmt.Fprintln(r.Out, o.out) })
		},
	}
	cmd.Flags().StringVar(&o.format, "format", "p12", "output format: p12 or pem")
	cmd.Flags().StringVar(&o.dir, "dir", ".", "directory that contains the certificate and key")
	cmd.Flags().StringVar(&o.out, "out", "", "file to write (default: NAME.p12 or NAME.bundle.pem in the directory)")
	cmd.Flags().BoolVar(&o.force, "force", false, "overwrite an existing file")
	cmd.Flags().BoolVar(&o.legacy, "legacy", false, "write legacy PKCS#12 for devices from before 2018")
	o.password.AddFlags(cmd)
	return cmd
}

func exportCert(a *cli.Console, o *exportOptions) error {
	base, err := safeFileName(o.name)
	if err != nil {
		return err
	}
	suffix, known := map[string]string{"p12": ".p12", "pem": ".bundle.pem"}[o.format]
	if !known {
		return cli.Usagef("--format is %q: use p12 or pem", o.format)
	}
	o.out = cmp.Or(o.out, filepath.Join(o.dir, base+suffix))
	if err := checkOverwrite([]string{o.out}, o.force); err != nil {
		return err
	}
	b, err := readBundle(o.dir, base)
	if err != nil {
		return err
	}
	defer clear(b.Key)
	if o.format == "pem" {
		return atomicfile.Write(o.out, 0o600, slices.Concat(b.Key, b.Cert, b.CA))
	}
	secret, err := o.password.ReadNew(a)
	if err != nil {
		return err
	}
	text, err := b.PKCS12(string(secret), o.legacy)
	if err != nil {
		return err
	}
	return atomicfile.Write(o.out, 0o600, text)
}

func readBundle(dir, base string) (b mtls.Bundle, err error) {
	for _, f := range []struct {
		name string
		dst  *[]byte
	}{{base + ".pem", &b.Cert}, {base + ".key", &b.Key}, {caFile, &b.CA}} {
		path := filepath.Join(dir, f.name)
		if *f.dst, err = os.ReadFile(path); errors.Is(err, os.ErrNotExist) {
			return b, fmt.Errorf("file %s does not exist: set --dir to the directory that mqcluster cert issue wrote to", path)
		}
		if err != nil {
			return b, fmt.Errorf("file %s cannot be read: %w", path, err)
		}
	}
	return b, nil
}
