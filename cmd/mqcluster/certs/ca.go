package certs

import (
	"cmp"
	"context"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/cmd/mqcluster/cli"
)

// CACommand returns the ca command.
func CACommand(a *cli.Console) *cobra.Command {
	return a.RemoteGroup("ca", "Show and rotate the cluster's certificate authority",
		`The certificate authority (CA) signs the certificates of nodes and clients. To replace it:

  1. Run mqcluster ca rotate. This creates a second CA, and every node trusts both.
  2. Distribute both CAs to all clients (mqcluster cert ca > ca.pem) and renew the client
     certificates (mqcluster cert renew). mqcluster ca status lists the certificates
     that were issued by the old CA.
  3. Run mqcluster ca retire. Nodes automatically get certificates from the new CA. The
     old CA and all certificates that it issued are then no longer trusted.

Join tokens created before step 3 are no longer valid after it.`,
		"  mqcluster ca status\n  mqcluster ca rotate\n  mqcluster ca retire",
		caStatusCommand, caRotateCommand, caRetireCommand)
}

func caStatusCommand(r *cli.Remote) *cobra.Command {
	return &cobra.Command{
		Use:   "status",
		Short: "Show the certificate authorities and their status on each node",
		Long: `Shows which CAs are trusted, which certificates each one signs, and which CA signed each
node's certificate. It also shows which nodes hold CA keys and whether the keys are
encrypted. During a rotation, it lists the client certificates that will become invalid
when the old CA is retired, and counts the clients that are connected with one.`,
		Example: "  mqcluster ca status -o json",
		RunE: r.RunE(func(ctx context.Context, c *api.Client, _ []string) error {
			s, err := c.CAStatus(ctx)
			return r.Show(s, err, func() { printCAs(&r.Output, s) })
		}),
	}
}

const notCrossSigned = "this rotation is not cross-signed, so clients need both CAs in ca.pem: " +
	"add each one separately where only the first certificate of a file is read, as with keytool"

func printCAs(out *cli.Output, s api.CAStatus) {
	fmt.Fprintf(out.Out, "stage  %s\n\n", s.Stage)
	names := map[string]string{}
	t := out.Table("AUTHORITY SIGNS VALID-UNTIL SHA256")
	for _, ca := range s.CAs {
		names[ca.Pin] = ca.Subject
		var signs []string
		if ca.SignsNodes {
			signs = append(signs, "nodes")
		}
		if ca.SignsClients {
			signs = append(signs, "clients")
		}
		t.Row(ca.Subject, strings.Join(signs, ","), out.TimeText(ca.NotAfter), ca.SHA256)
	}
	t.Flush()
	fmt.Fprintln(out.Out)
	t = out.Table("NODE TRUSTS CERTIFICATE-OF UNTIL KEYS ERROR")
	for _, n := range s.Nodes {
		keys := fmt.Sprint(len(n.Holds))
		switch {
		case len(n.Holds) == 0:
			keys = "none"
		case n.Sealed:
			keys += " sealed"
		default:
			keys += " in clear text"
		}
		t.Row(n.Node, len(n.Trusted), cmp.Or(names[n.Signer], n.Signer), out.TimeText(n.NotAfter), keys, n.Error)
	}
	t.Flush()
	if s.Stage != api.CASettled && !s.CrossSigned {
		fmt.Fprintf(out.Out, "\n%s\n", notCrossSigned)
	}
	for _, n := range s.Nodes {
		if n.OldConnections > 0 {
			fmt.Fprintf(out.Out, "\n%d clients on node %s are connected with a certificate of the old CA\n", n.OldConnections, n.Node)
		}
	}
	if len(s.OldClients) > 0 {
		fmt.Fprintf(out.Out, "\n%d client certificates will become invalid when the old CA is retired:\n", len(s.OldClients))
		for _, c := range s.OldClients {
			fmt.Fprintf(out.Out, "  %s (serial %s)\n", cli.Printable(c.Subject), c.Serial)
		}
	}
}

func caRotateCommand(r *cli.Remote) *cobra.Command {
	var request api.CARequest
	var rsa int
	cmd := &cobra.Command{
		Use:   "rotate",
		Short: "Create a new CA that is trusted alongside the current one",
		Long: `Creates a new CA, after which every node trusts both the old and the new one. Its key is
sent to the voters over the connections between nodes and is never written to the Raft
log. From now on, the new CA issues all client certificates. Nodes keep their current
certificates, because clients do not trust the new CA yet. It is safe to run the command
again.

Every node must be reachable, because a node that misses the rotation would trust only
the old CA. --force continues without unreachable nodes. If one of them does not catch up
before the old CA is retired, it must join the cluster again.

The new CA cross-signs the old one, so that a client needs only one of the two. Use
--no-cross-sign if the old CA's key may be stolen, or if devices use wolfSSL.

Use --rsa for devices that verify certificates but support only RSA signatures.`,
		Example: "  mqcluster ca rotate\n  mqcluster ca rotate --rsa 3072",
		RunE: func(cmd *cobra.Command, _ []string) (err error) {
			if request.Algorithm, err = rsaAlgorithm(rsa); err != nil {
				return err
			}
			return r.Call(cmd, func(ctx context.Context, c *api.Client) error {
				out, err := c.RotateCA(ctx, request)
				done := "the new CA is now trusted: distribute the output of mqcluster cert ca to clients, renew their certificates, then run mqcluster ca retire"
				if out.Already {
					done = "a rotation is already in progress (" + out.Stage + "): see mqcluster ca status"
				} else if !out.CrossSigned {
					done += "\n" + notCrossSigned
				}
				return printRotationResult(r, out, err, done, nodesResume)
			})
		},
	}
	cmd.Flags().BoolVar(&request.Force, "force", false, "continue without unreachable nodes")
	cmd.Flags().BoolVar(&request.NoCrossSign, "no-cross-sign", false, "do not cross-sign the old CA; clients then need both")
	cmd.Flags().IntVar(&rsa, "rsa", 0, "generate an RSA key of this size: 2048, 3072 or 4096 (default: ECDSA P-256)")
	return cmd
}

func caRetireCommand(r *cli.Remote) *cobra.Command {
	var request api.CARequest
	cmd := &cobra.Command{
		Use:   "retire",
		Short: "Retire the old CA",
		Long: `Makes every node get a certificate from the new CA and then stop trusting the old CA.
From then on, certificates issued by the old CA are rejected, and clients that are
connected with one are disconnected. The old CA's key is removed from the voters. It is
safe to run the command again.

Without --force, the command refuses to run while a valid client certificate from the old
CA has not been renewed, a client is connected with one, or a node is unreachable. With
--force, a node that gets no certificate from the new CA in time must join the cluster again.`,
		Example: "  mqcluster ca retire\n  mqcluster ca retire --force",
		RunE: r.RunE(func(ctx context.Context, c *api.Client, _ []string) error {
			out, err := c.RetireCA(ctx, request)
			done := "the old CA is no longer trusted"
			switch {
			case out.Already:
				done = "there is only one CA: nothing to do"
			case out.Stage != api.CASettled:
				done = "nodes are getting certificates from the new CA; the old CA will be retired automatically when every node has one: see mqcluster ca status"
			}
			if request.Force {
				return printRotationResult(r, out, err, done, nodesRejoin)
			}
			return printRotationResult(r, out, err, done, nodesResume)
		}),
	}
	cmd.Flags().BoolVar(&request.Force, "force", false, "invalidate client certificates from the old CA, and continue without unreachable nodes")
	return cmd
}

// These say what becomes of a node that has missed a step of a rotation.
const (
	nodesResume = "each node resumes automatically when it is reachable again"
	nodesRejoin = "a node that has no certificate from the new CA when the old one is retired must leave and join the cluster again"
)

// printRotationResult prints the result of a CA rotation step, and fails if a node has not applied it yet.
func printRotationResult(r *cli.Remote, out api.CAResult, err error, done, missed string) error {
	err = r.Show(out, err, func() { fmt.Fprintln(r.Out, done) })
	if err == nil && len(out.NotApplied) > 0 {
		return fmt.Errorf("not yet complete on %s: %s; check mqcluster ca status", strings.Join(out.NotApplied, ", "), missed)
	}
	return err
}
