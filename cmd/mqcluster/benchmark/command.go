// Package benchmark has the flags of mqcluster bench, and prints its results.
package benchmark

import (
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/mqcluster/mqcluster/cmd/mqcluster/cli"
	"github.com/mqcluster/mqcluster/internal/textfile"
	"github.com/mqcluster/mqcluster/loadgen"
	mtls "github.com/mqcluster/mqcluster/tls"
)

// flags holds the command-line flags, from which loadConfig builds a loadgen.Config.
type flags struct {
	loadgen.Config
	cafile, cert, key, serverName string
	tls                           bool
	passwordFile                  string
	output                        string
}

// Command returns the bench command, with its subcommands null and compare.
func Command() *cobra.Command {
	f := &flags{}
	cmd := &cobra.Command{
		Use:   "bench",
		Short: "Benchmark an MQTT broker: throughput, latency, message loss and CPU time",
		Long: `Benchmarks an MQTT broker.

Every message is tracked by publisher and sequence number, so lost, duplicated and
out-of-order messages are counted exactly. With --pid, the CPU time and memory of the
broker's processes on this machine are also measured.

Scenarios:
  fanin      many publishers, one subscriber
  fanout     one publisher, many subscribers
  pairs      many publishers, each with its own subscriber
  rate       pairs at a fixed total rate, to measure latency
  shared     many publishers, one shared subscription
  wildcards  pairs with wildcard subscriptions, plus two subscribers to all topics
  connect    a connection storm (with --resume, using resumed TLS sessions)
  idle       memory used by idle connections
  offline    queueing for offline persistent sessions, and replay of the queues
  broadcast  sequential messages to many offline sessions with the same filter
  retained   many retained topics, and their delivery to a late subscriber
  filters    many distinct filters on one node: propagation time and memory use`,
		Example: `  mqcluster bench --scenario pairs --qos 1 --addr 127.0.0.1:8883 --cafile ca.crt --cert dev.crt --key dev.key
  mqcluster bench --scenario rate --rate 5000 --qos 1 --pub-addr a:8883 --sub-addr b:8883 --cafile ca.crt -u ada --password-file pw
  mqcluster bench --scenario fanin --addr 127.0.0.1:1883 --pid 4711 -o json`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			c, err := f.loadConfig()
			if err != nil {
				return err
			}
			return runAndPrint(cmd, c, f.output)
		},
		SilenceUsage: true,
	}
	f.register(cmd)
	cmd.AddCommand(nullCommand(), compareCommand())
	return cmd
}

// register adds to cmd the flags that bench and its subcommands share.
func (f *flags) register(cmd *cobra.Command) {
	p := cmd.Flags()
	p.StringVar(&f.Scenario, "scenario", loadgen.Pairs, "scenario to run: "+strings.Join(loadgen.Scenarios(), ", "))
	p.StringSliceVar(&f.Addrs, "addr", nil, `broker addresses, host:port, used round-robin; "null" selects a built-in no-op broker`)
	p.StringSliceVar(&f.PubAddrs, "pub-addr", nil, "addresses for publishers, instead of --addr")
	p.StringSliceVar(&f.SubAddrs, "sub-addr", nil, "addresses for subscribers, instead of --addr")
	p.Uint8Var(&f.Version, "version", 4, "MQTT version: 3 (3.1), 4 (3.1.1) or 5")
	p.Uint8Var(&f.QoS, "qos", 0, "quality of service: 0, 1 or 2")
	p.Var(cli.IntSizeFlag(&f.Size), "size", "payload size, at least 16 bytes (default: set by the scenario)")
	p.IntVar(&f.Clients, "clients", 0, "number of publishers, subscribers, pairs or connections, depending on the scenario (default: set by the scenario)")
	p.IntVar(&f.Members, "members", 0, "number of members of the shared subscription (default 10)")
	p.IntVar(&f.Count, "count", 0, "number of messages per publisher, or of connections or filters (default: as many as --duration allows)")
	cli.DurationVar(p, &f.Duration, "duration", 0, "how long to publish (default 5s unless --count is set)")
	p.IntVar(&f.Window, "window", 0, "in-flight messages per publisher, or concurrent connection attempts; -1 means no limit at QoS 0 (default: set by the scenario)")
	p.Float64Var(&f.Rate, "rate", 0, "total messages per second across all publishers (default: 5000 for the rate scenario, otherwise as fast as --window allows)")
	p.IntVar(&f.Topics, "topics", 0, "number of topics that each publisher cycles through, for pairs and rate (default 1)")
	p.IntVar(&f.Fillers, "fillers", 0, "total number of extra wildcard filters that match nothing, for pairs and rate")
	p.IntVar(&f.Batch, "batch", 0, "maximum messages per write (default 64, or 1 for the rate scenario)")
	p.BoolVar(&f.Persistent, "persistent", false, "use persistent sessions for subscribers; in the connect scenario, resume existing sessions")
	p.BoolVar(&f.Strict, "strict", false, "also fail on duplicate, out-of-order, misrouted and refused messages, at any QoS")
	cli.DurationVar(p, &f.Wait, "wait", 5*time.Second, "stop waiting if nothing arrives for this long")
	p.IntSliceVar(&f.PIDs, "pid", nil, "ID of a local broker process whose CPU time and memory are measured (repeatable)")
	f.registerClientFlags(cmd)
}

// registerClientFlags adds the flags for TLS, credentials and the output format.
func (f *flags) registerClientFlags(cmd *cobra.Command) {
	p := cmd.Flags()
	p.BoolVar(&f.tls, "tls", false, "use TLS with the system CAs; --cafile implies TLS")
	p.StringVar(&f.cafile, "cafile", "", "PEM file of the CAs used to verify the broker's certificate")
	p.StringVar(&f.cert, "cert", "", "PEM file of the client certificate")
	p.StringVar(&f.key, "key", "", "PEM file of the client certificate's private key")
	p.StringVar(&f.serverName, "server-name", "", "name expected in the broker's certificate (default: the host in the address)")
	p.BoolVar(&f.Resume, "resume", false, "resume TLS sessions, in the connect scenario")
	p.BoolVar(&f.HandshakeOnly, "handshake-only", false, "close each connection after its TLS handshake, in the connect scenario")
	p.StringVarP(&f.Username, "username", "u", "", "user name")
	p.StringVar(&f.passwordFile, "password-file", "", "file whose first line is the password; - for standard input")
	p.StringVarP(&f.output, "output", "o", "table", "output format: table or json")
}

// loadConfig validates the flags, reads the password and TLS files, and returns the configuration of a run.
func (f *flags) loadConfig() (loadgen.Config, error) {
	c := f.Config
	if f.output != "table" && f.output != "json" {
		return c, fmt.Errorf("unknown output format %q: use table or json", f.output)
	}
	if f.passwordFile != "" {
		if c.Username == "" {
			return c, errors.New("--password-file requires a user name: add --username")
		}
		password, err := readPassword(f.passwordFile)
		if err != nil {
			return c, err
		}
		c.Password = password
	}
	if !f.tls && f.cafile == "" && (f.cert != "" || f.key != "") {
		return c, errors.New("a client certificate needs TLS: add --cafile or --tls")
	}
	if f.tls || f.cafile != "" {
		config, err := loadTLS(f.cafile, f.cert, f.key)
		if err != nil {
			return c, err
		}
		config.ServerName = f.serverName
		c.TLS = config
	}
	return c, nil
}

// maxPasswordFileSize is in bytes.
const maxPasswordFileSize = 1 << 20

// readPassword returns the first line of a file, or of standard input if path is "-".
func readPassword(path string) (string, error) {
	var data []byte
	var err error
	if path == "-" {
		data, err = textfile.ReadFrom(os.Stdin, maxPasswordFileSize)
	} else {
		data, err = textfile.Read(path, maxPasswordFileSize)
	}
	if err != nil {
		return "", fmt.Errorf("read the password: %w", err)
	}
	line, _, _ := strings.Cut(string(data), "\n")
	return line, nil
}

func loadTLS(cafile, cert, key string) (config *tls.Config, err error) {
	config = &tls.Config{MinVersion: tls.VersionTLS12}
	if cafile != "" {
		if config.RootCAs, err = mtls.ReadPool(cafile); err != nil {
			return nil, fmt.Errorf("read --cafile: %w", err)
		}
	}
	if (cert == "") != (key == "") {
		return nil, errors.New("a client certificate needs both --cert and --key")
	}
	if cert != "" {
		pair, err := mtls.ReadPair(cert, key)
		if err != nil {
			return nil, fmt.Errorf("load the client certificate: %w", err)
		}
		config.Certificates = []tls.Certificate{pair}
	}
	return config, nil
}

// runAndPrint runs one benchmark and prints its report as a table or as JSON, even if the run failed.
func runAndPrint(cmd *cobra.Command, c loadgen.Config, output string) error {
	report, err := loadgen.Run(cmd.Context(), c)
	if report.Schema == 0 {
		return err
	}
	return errors.Join(err, printAs(cmd.OutOrStdout(), output, report, report.Table))
}

// printAs prints v as JSON if that is the format, and otherwise the result of text.
func printAs(out io.Writer, format string, v any, text func() string) error {
	if format == "json" {
		enc := json.NewEncoder(out)
		enc.SetIndent("", "  ")
		return enc.Encode(v)
	}
	_, err := io.WriteString(out, text())
	return err
}
