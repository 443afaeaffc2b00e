package certs

import (
	"archive/tar"
	"context"
	"fmt"
	"io"
	"time"

	"github.com/spf13/cobra"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/cmd/mqcluster/cli"
	mtls "github.com/mqcluster/mqcluster/tls"
)

func readCSR(a *cli.Console, path string) ([]byte, error) {
	if path != "-" {
		return mtls.ReadRequest(path)
	}
	data, err := io.ReadAll(io.LimitReader(a.In, cli.MaxText))
	if err != nil {
		return nil, fmt.Errorf("cannot read standard input: %w", err)
	}
	return mtls.ParseRequest("standard input", data)
}

// issueArchive issues a certificate and writes its files to standard output as a tar archive, for containers
// from which files cannot be copied.
func issueArchive(cmd *cobra.Command, r *cli.Remote, request api.CertRequest, base string) error {
	if r.JSON() {
		return cli.Usagef("--dir - writes an archive to standard output: omit -o json")
	}
	out, err := r.ArchiveOut()
	if err != nil {
		return err
	}
	return r.Call(cmd, func(ctx context.Context, c *api.Client) error {
		issued, err := c.IssueCert(ctx, request)
		if err != nil {
			return err
		}
		defer clear(issued.KeyPEM)
		r.PrintWarnings(issued.Warned)
		if err := writeArchive(out, issued, base); err != nil {
			return fmt.Errorf("certificate %s was issued but cannot be written: %w", issued.Serial, err)
		}
		fmt.Fprintf(r.Err, "serial       %s\nvalid until  %s\n", issued.Serial, r.TimeText(issued.NotAfter))
		return nil
	})
}

func writeArchive(out io.Writer, issued api.IssuedCert, base string) error {
	archive := tar.NewWriter(out)
	for _, f := range []struct {
		name string
		mode int64
		text []byte
	}{{base + ".pem", 0o644, issued.CertPEM}, {base + ".key", 0o600, issued.KeyPEM}, {caFile, 0o644, issued.CAPEM}} {
		if len(f.text) == 0 {
			continue // a certificate for a CSR comes without a key
		}
		if err := archive.WriteHeader(&tar.Header{Name: f.name, Mode: f.mode, Size: int64(len(f.text)), ModTime: time.Now().Truncate(time.Second)}); err != nil {
			return err
		}
		if _, err := archive.Write(f.text); err != nil {
			return err
		}
	}
	return archive.Close()
}
