package benchmark

import (
	"crypto/tls"
	"errors"
	"fmt"
	"os"

	"github.com/spf13/cobra"

	"github.com/mqcluster/mqcluster/loadgen"
)

// nullCommand returns "bench null", which benchmarks the built-in no-op broker or runs it as a server.
func nullCommand() *cobra.Command {
	f := &flags{}
	var listen, tlsListen string
	cmd := &cobra.Command{
		Use:   "null",
		Short: "Benchmark the load generator itself against a no-op broker",
		Long: `Runs a scenario against a no-op broker in the same process. With --listen or
--tls-listen, the command instead runs as that broker until it is stopped. --tls-listen
uses the certificate in --cert and --key, and requires client certificates if --cafile is
set. This provides a bare TLS server as a baseline for handshake performance.`,
		Example: `  mqcluster bench null --scenario fanin
  mqcluster bench null --listen 127.0.0.1:1883
  mqcluster bench null --tls-listen 127.0.0.1:8883 --cert server.pem --key server.key --cafile ca.pem`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if listen != "" || tlsListen != "" {
				return serveNull(cmd, f, listen, tlsListen)
			}
			f.Addrs = []string{loadgen.NullAddress}
			c, err := f.loadConfig()
			if err != nil {
				return err
			}
			return runAndPrint(cmd, c, f.output)
		},
		SilenceUsage: true,
	}
	f.register(cmd)
	cmd.Flags().StringVar(&listen, "listen", "", "listen on this address until stopped, instead of running a scenario")
	cmd.Flags().StringVar(&tlsListen, "tls-listen", "", "listen for TLS connections on this address")
	return cmd
}

// serveNull runs a no-op broker on each address that is not empty, until the command is cancelled.
func serveNull(cmd *cobra.Command, f *flags, plainAddr, tlsAddr string) (err error) {
	var configs []loadgen.NullConfig
	if plainAddr != "" {
		configs = append(configs, loadgen.NullConfig{Address: plainAddr})
	}
	if tlsAddr != "" {
		if f.cert == "" {
			return errors.New("--tls-listen requires a certificate: add --cert and --key")
		}
		c, err := loadTLS(f.cafile, f.cert, f.key)
		if err != nil {
			return err
		}
		if f.cafile != "" {
			c.ClientCAs, c.ClientAuth = c.RootCAs, tls.RequireAndVerifyClientCert
		}
		configs = append(configs, loadgen.NullConfig{Address: tlsAddr, TLS: c})
	}
	for _, c := range configs {
		null, nerr := loadgen.OpenNullBroker(cmd.Context(), c)
		if nerr != nil {
			return nerr
		}
		defer func() { err = errors.Join(err, null.Close()) }()
		fmt.Fprintf(cmd.OutOrStdout(), "listening on %s, process %d\n", null.Addr(), os.Getpid())
	}
	<-cmd.Context().Done()
	return nil
}
