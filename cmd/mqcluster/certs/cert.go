// Package certs implements mqcluster cert and mqcluster ca, which issue, renew, export and revoke
// certificates, and rotate the cluster's certificate authority.
package certs

import (
	"bytes"
	"cmp"
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"io/fs"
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

// CertCommand returns the cert command.
func CertCommand(a *cli.Console) *cobra.Command {
	return a.RemoteGroup("cert", "Issue and revoke certificates",
		"Certificates are issued by the cluster's own certificate authority (CA), whose key is\nstored on the voters.",
		"  mqcluster cert issue dev1\n  mqcluster cert ca > ca.pem",
		certIssueCommand, certListCommand, certShowCommand, certRenewCommand, certExportCommand, certRevokeCommand, certCACommand)
}

type issueOptions struct {
	request  api.CertRequest
	dir, csr string
	rsa      int
	force    bool
	dryRun   bool
	server   bool
	names    []string
}

func certIssueCommand(r *cli.Remote) *cobra.Command {
	o := issueOptions{request: api.CertRequest{Lifetime: 365 * 24 * time.Hour}}
	cmd := &cobra.Command{
		Use:   "issue NAME",
		Short: "Issue a client or server certificate",
		Long: `Issues a certificate for NAME and writes NAME.pem, NAME.key (mode 0600) and ca.pem to a
directory, which is created if necessary. The private key is not stored anywhere else.
Existing files are replaced only with --force, except that a ca.pem from this cluster is
always updated. With --dir -, the files are written to standard output as a tar archive
instead, so that the key is never stored on the node. ca.pem also has the CA of a
listener's cert_file. The command warns if a device could not connect with the files.

With --csr, the private key stays where it was generated. The certificate is issued for
the public key in the request (PKCS#10), the rest of the request is ignored, and no
NAME.key is written.

With --server, the command issues a server certificate for listeners, to be set as
tls.cert_file and tls.key_file. If every node uses the same files, clients see the same
key on all of them. NAME is then a host name or address that clients connect to. The
certificate also includes the names in --names and in the node's server_names.`,
		Example: `  mqcluster cert issue dev1
  mqcluster cert issue dev1 --lifetime 90d --algorithm ed25519 --dir certs
  mqcluster cert issue dev1 --dir - > dev1.tar
  mqcluster cert issue old-plc --rsa 2048
  mqcluster cert issue dev1 --csr dev1.csr
  mqcluster cert issue mqtt.example.org --server --rsa 2048 --names 192.0.2.7`,
		RunE: func(cmd *cobra.Command, args []string) error {
			o.request.Name = args[0]
			if err := cli.Exclusive(cmd, false, "csr", "rsa", "algorithm"); err != nil {
				return err
			}
			if err := cli.Exclusive(cmd, false, "server", "dry-run"); err != nil {
				return err
			}
			if len(o.names) > 0 && !o.server {
				return cli.Usagef("--names applies only to server certificates: add --server")
			}
			if o.server {
				o.request.ServerNames = append([]string{args[0]}, o.names...)
			}
			return issueCert(cmd, r, &o)
		},
	}
	cmd.Flags().Var(cli.DurationFlag(&o.request.Lifetime), "lifetime", "how long the certificate is valid")
	addKeyFlags(cmd, &o.request, &o.rsa)
	cmd.Flags().BoolVar(&o.server, "server", false, "issue a server certificate for listeners instead of a client certificate")
	cmd.Flags().StringSliceVar(&o.names, "names", nil, "with --server: additional host names and addresses that clients connect to")
	cmd.Flags().StringVar(&o.csr, "csr", "", "file with a certificate signing request (CSR) for an existing key, or - for standard input")
	cmd.Flags().StringVar(&o.dir, "dir", ".", "directory to write the files to, or - for a tar archive on standard output")
	cmd.Flags().BoolVar(&o.force, "force", false, "overwrite existing files")
	cmd.Flags().BoolVar(&o.dryRun, "dry-run", false, dryRunHelp)
	return cmd
}

func issueCert(cmd *cobra.Command, r *cli.Remote, o *issueOptions) error {
	if err := applyRSAFlag(&o.request, o.rsa); err != nil {
		return err
	}
	base, err := safeFileName(o.request.Name)
	if err != nil {
		return err
	}
	files := []string{filepath.Join(o.dir, base+".pem"), filepath.Join(o.dir, base+".key")}
	if o.csr != "" {
		if o.request.CSR, err = readCSR(r.Console, o.csr); err != nil {
			return err
		}
		files = files[:1]
	}
	if o.dryRun {
		return previewCert(cmd, r)
	}
	if o.dir == "-" {
		return issueArchive(cmd, r, o.request, base)
	}
	// Check first, so that the cluster does not issue a certificate that cannot be saved.
	if err := checkOverwrite(files, o.force); err != nil {
		return err
	}
	return r.Call(cmd, func(ctx context.Context, c *api.Client) error {
		if !o.force {
			if err := checkCAOverwrite(ctx, c, filepath.Join(o.dir, caFile)); err != nil {
				return err
			}
		}
		if err := prepareFiles(files, o.dir); err != nil {
			return err
		}
		issued, err := c.IssueCert(ctx, o.request)
		if err != nil {
			return err
		}
		defer clear(issued.KeyPEM)
		return writeCert(r, issued, files, o.dir)
	})
}

const dryRunHelp = "issue nothing, and only check whether the listeners would accept a client with the files"

func previewCert(cmd *cobra.Command, r *cli.Remote) error {
	return r.Call(cmd, func(ctx context.Context, c *api.Client) error {
		cas, err := c.CA(ctx)
		r.PrintWarnings(cas.Warned)
		return r.Show(cas, err, func() {
			if cas.NeedsPassword {
				fmt.Fprintln(r.Out, "The device will need its user name and password as well.")
			}
			fmt.Fprintln(r.Out, "This was a dry run: nothing was issued.")
		})
	})
}

func addKeyFlags(cmd *cobra.Command, request *api.CertRequest, rsa *int) {
	cmd.Flags().StringVar(&request.Algorithm, "algorithm", api.AlgorithmECDSA, "key algorithm: ecdsa (P-256), ed25519 or rsa")
	cmd.Flags().IntVar(rsa, "rsa", 0, "generate an RSA key of this size, for older devices: 2048, 3072 or 4096")
}

func applyRSAFlag(request *api.CertRequest, bits int) error {
	algorithm, err := rsaAlgorithm(bits)
	request.Algorithm = cmp.Or(algorithm, request.Algorithm)
	return err
}

// rsaAlgorithm returns the API's name for an RSA key of this size, or "" if bits is 0.
func rsaAlgorithm(bits int) (string, error) {
	switch bits {
	case 0:
		return "", nil
	case 2048, 3072, 4096:
		return fmt.Sprintf("rsa-%d", bits), nil
	}
	return "", cli.Usagef("--rsa is %d: use 2048, 3072 or 4096", bits)
}

// safeFileName returns name, or an error if its file would be hidden, outside the directory, or ca.pem.
func safeFileName(name string) (string, error) {
	if name == "" || strings.HasPrefix(name, ".") || strings.ContainsAny(name, "/\\\x00") || name == "ca" {
		return "", cli.Usagef("certificate name %q cannot be used as a file name: it must not contain slashes, begin with a dot or be ca", name)
	}
	return name, nil
}

func checkOverwrite(files []string, force bool) error {
	for _, file := range files {
		if _, err := os.Lstat(file); err == nil && !force {
			return fmt.Errorf("file %s exists: choose another --dir, or use --force to replace it", file)
		} else if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return fmt.Errorf("file %s cannot be written: %w", file, err)
		}
	}
	return nil
}

// caFile is written beside each certificate.
const caFile = "ca.pem"

// prepareFiles checks that files and the ca.pem in dir can be written, and creates missing directories.
func prepareFiles(files []string, dir string) error {
	for _, file := range append(slices.Clone(files), filepath.Join(dir, caFile)) {
		if err := cli.PrepareFile(file); err != nil {
			return err
		}
	}
	return nil
}

var errOtherCA = errors.New("is not this cluster's CA")

// checkCAOverwrite returns an error if file exists and is not a ca.pem that this cluster has issued, such as that of
// another broker, or the site's own CA alone.
func checkCAOverwrite(ctx context.Context, c *api.Client, file string) error {
	exists := checkOverwrite([]string{file}, false)
	if exists == nil {
		return nil
	}
	current, err := c.CA(ctx)
	if err != nil {
		return err
	}
	ours, err := mtls.ParseCertificates("the cluster's CA", current.PEM)
	if err != nil {
		return err
	}
	have, err := mtls.ReadCertificates(file)
	isOurs := func(ca *x509.Certificate) bool {
		s := mtls.Summarize(ca)
		return slices.ContainsFunc(ours, ca.Equal) || s.Kind == "ca" && s.Cluster == mtls.Summarize(ours[0]).Cluster
	}
	wouldBeLost := func(ca *x509.Certificate) bool {
		return !isOurs(ca) && !bytes.Contains(current.DevicePEM, mtls.MarshalCertificates(ca))
	}
	if err != nil || !slices.ContainsFunc(have, isOurs) || slices.ContainsFunc(have, wouldBeLost) {
		return fmt.Errorf("file %s exists and %w: choose another --dir, or use --force to replace it", file, errOtherCA)
	}
	return nil
}

// writeCert writes the certificate to files[0], the key to files[1] if present, and ca.pem to dir. It then
// prints their paths.
func writeCert(r *cli.Remote, issued api.IssuedCert, files []string, dir string) error {
	ca := filepath.Join(dir, caFile)
	type file struct {
		path string
		text []byte
		mode os.FileMode
	}
	all := []file{{files[0], issued.CertPEM, 0o644}, {ca, issued.CAPEM, 0o644}}
	key := ""
	if len(files) > 1 {
		key = files[1]
		all = append([]file{{key, issued.KeyPEM, 0o600}}, all...)
	}
	for _, f := range all {
		if err := atomicfile.Write(f.path, f.mode, f.text); err != nil {
			return err
		}
	}
	r.PrintWarnings(issued.Warned)
	if r.JSON() {
		return r.PrintJSON(struct {
			api.Cert
			api.Warned
			CertFile string `json:"cert_file"`
			KeyFile  string `json:"key_file,omitempty"`
			CAFile   string `json:"ca_file"`
		}{issued.Cert, issued.Warned, files[0], key, ca})
	}
	fmt.Fprintf(r.Out, "certificate  %s\n", files[0])
	if key != "" {
		fmt.Fprintf(r.Out, "key          %s\n", key)
	}
	fmt.Fprintf(r.Out, "ca           %s\nserial       %s\nvalid until  %s\n", ca, issued.Serial, r.TimeText(issued.NotAfter))
	return nil
}

func certListCommand(r *cli.Remote) *cobra.Command {
	return &cobra.Command{
		Use:     "list",
		Short:   "List the issued certificates",
		Long:    "Lists the client, node and server certificates that the cluster's CA has issued. The state\nuntrusted means that no listener accepts a certificate, for example because its CA was retired.",
		Example: "  mqcluster cert list -o json",
		RunE: r.RunE(func(ctx context.Context, c *api.Client, _ []string) error {
			certs, err := c.ListCerts(ctx)
			return printCerts(r, certs, err)
		}),
	}
}

func printCerts(r *cli.Remote, certs []api.Cert, err error) error {
	return cli.List(&r.Output, certs, err, "SERIAL KIND SUBJECT STATE NOT-AFTER", func(c api.Cert) []any {
		return []any{c.Serial, c.Kind, c.Subject, c.StateAt(time.Now()), r.TimeText(c.NotAfter)}
	})
}

func certRevokeCommand(r *cli.Remote) *cobra.Command {
	var user string
	cmd := &cobra.Command{
		Use:   "revoke {SERIAL|--user NAME}",
		Short: "Revoke certificates and disconnect their clients",
		Long: `Revokes one certificate by its serial number, as shown by cert list, or all client
certificates that the cluster's CA issued to a user. Clients that use them are
disconnected on every node before the command returns. Use --user for a stolen device
with such a certificate, because it may have renewed it. The user and its password are
kept, so change a stolen password too. user rm also revokes these certificates.

--user does not affect certificates of your own CA (client_ca_file). Lock such a device
out with user disable, ban add user, or a CRL. Its serial number can be blocked only if
it has 24 to 40 hexadecimal digits.

After a restore or a recovery, the cluster may have no record of a certificate that
still works. --user revokes such certificates too. A serial number without a record is
blocked, with a warning, because the cluster cannot check that you typed it correctly.`,
		Example: "  mqcluster cert revoke 5c1f0a\n  mqcluster cert revoke --user sensor-17",
		Args:    cli.ArgCount(0, 1),
		RunE: func(cmd *cobra.Command, args []string) error {
			if (user == "") == (len(args) == 0) {
				return cli.Usagef("specify either a serial number or --user NAME: see %s --help", cmd.CommandPath())
			}
			return r.Call(cmd, func(ctx context.Context, c *api.Client) error {
				if user != "" {
					change, err := c.RevokeUserCerts(ctx, user)
					return r.ShowChange(change, err, "all certificates that the cluster's CA issued to "+user+" are revoked")
				}
				change, err := c.RevokeCert(ctx, args[0])
				if len(change.Warnings) > 0 {
					return r.ShowChange(change, err, "no certificate with serial number "+args[0]+" is known; the number is now blocked")
				}
				return r.ShowChange(change, err, "certificate "+args[0]+" is revoked")
			})
		},
	}
	cmd.Flags().StringVar(&user, "user", "", "revoke all client certificates that the cluster's CA issued to this user")
	return cmd
}

func certCACommand(r *cli.Remote) *cobra.Command {
	var forDevices bool
	cmd := &cobra.Command{
		Use:     "ca",
		Short:   "Print the cluster's CA certificates",
		Long:    "Prints the CA certificates that clients need to trust the nodes, in PEM format. During a\nCA rotation, the output contains both the old and the new CA.",
		Example: "  mqcluster cert ca > ca.pem",
		RunE: r.RunE(func(ctx context.Context, c *api.Client, _ []string) error {
			cas, err := c.CA(ctx)
			if err != nil {
				return err
			}
			if forDevices {
				r.PrintWarnings(cas.Warned)
				cas.PEM = cas.DevicePEM
			}
			if _, err := r.Out.Write(cas.PEM); err != nil {
				return fmt.Errorf("cannot print the result: %w", err)
			}
			return nil
		}),
	}
	cmd.Flags().BoolVar(&forDevices, "devices", false, "print the ca.pem that cert issue writes, which also has the CA of a listener's cert_file")
	return cmd
}
