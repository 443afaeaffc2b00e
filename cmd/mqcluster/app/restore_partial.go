package app

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/cmd/mqcluster/cli"
	"github.com/mqcluster/mqcluster/fsm/backup"
	"github.com/mqcluster/mqcluster/mqtt/tenancy"
	"github.com/mqcluster/mqcluster/node/bootstrap"
)

// partialFlags holds --only, --filter and --overwrite, which select what to restore into a running cluster.
type partialFlags struct {
	only  []string
	parts bootstrap.PartialRestore
}

func (p *partialFlags) addFlags(cmd *cobra.Command) {
	cmd.Flags().StringSliceVar(&p.only, "only", nil, "restore only users, acls or retained into the running cluster, instead of creating a new cluster")
	cmd.Flags().StringVar(&p.parts.Filter, "filter", "", "restore only retained messages that match this topic filter")
	cmd.Flags().BoolVar(&p.parts.Overwrite, "overwrite", false, "overwrite existing records that differ from the backup")
	cli.CompleteFlag(cmd, "only", "users", "acls", "retained")
}

// parse converts the values of --only into p.parts, and checks that the flags are consistent.
func (p *partialFlags) parse() error {
	for _, name := range p.only {
		switch name {
		case "users":
			p.parts.Users = true
		case "acls":
			p.parts.ACLs = true
		case "retained":
			p.parts.Retained = true
		default:
			return cli.Usagef("--only accepts users, acls and retained, not %q", name)
		}
	}
	if len(p.only) == 0 && (p.parts.Overwrite || p.parts.Filter != "") {
		return cli.Usagef("--overwrite and --filter require --only: specify which data to restore")
	}
	if p.parts.Filter != "" && !p.parts.Retained {
		return cli.Usagef("--filter applies only to retained messages: add retained to --only")
	}
	return nil
}

// partialResult is the result of restore --only. It counts the records by kind and outcome.
type partialResult struct {
	Backup *backup.Summary           `json:"backup"`
	Counts map[string]map[string]int `json:"counts"`
	// Failed and Kept each name up to maxListedRecords records that still differ from the backup.
	Failed []string `json:"failed,omitempty"`
	Kept   []string `json:"kept,omitempty"`
}

const maxListedRecords = 100

const importBatchTimeout = time.Minute

// addOutcomes counts the outcomes of one batch of records in p, and lists those that failed or were kept.
func addOutcomes[T any](p *partialResult, kind string, records []T, name func(T) string, outcomes []api.ImportOutcome) {
	for i, o := range outcomes {
		if p.Counts[kind] == nil {
			p.Counts[kind] = map[string]int{}
		}
		p.Counts[kind][o.State]++
		switch {
		case o.State == api.ImportFailed && len(p.Failed) < maxListedRecords:
			p.Failed = append(p.Failed, fmt.Sprintf("%s %s: %s", kind, name(records[i]), o.Why))
		case o.State == api.ImportKept && len(p.Kept) < maxListedRecords:
			p.Kept = append(p.Kept, fmt.Sprintf("%s %s", kind, name(records[i])))
		}
	}
}

// restorePartial imports the selected parts of a backup into the running cluster. It reads the file twice,
// because only its end shows whether it is complete.
func restorePartial(cmd *cobra.Command, r *cli.Remote, path string, o *backupOpener, parts bootstrap.PartialRestore) error {
	if path == "-" {
		return cli.Usagef("--only reads the backup twice, so it cannot use standard input: specify a file name")
	}
	in, err := o.open(r.Console, path)
	if err != nil {
		return err
	}
	parts.Tenants = tenancy.Prefixes{}
	summary, err := backup.Read(in, parts.NoteTenant)
	_ = in.Close() // The file was only read.
	if err != nil {
		return err
	}
	if in, err = o.open(r.Console, path); err != nil {
		return err
	}
	defer in.Close()
	out := partialResult{Backup: summary, Counts: map[string]map[string]int{}}
	err = r.Call(cmd, func(_ context.Context, c *api.Client) error {
		return bootstrap.ReadImportBatches(in, parts, summary.LogTime, func(b api.ImportBatch) error {
			// The timeout applies to each batch.
			ctx, cancel := context.WithTimeout(cmd.Context(), r.Timeout)
			defer cancel()
			b.APIRoles = slices.ContainsFunc(b.Users, func(u api.ImportUser) bool { return api.UserRole(u.Roles) != "" })
			got, err := c.Import(ctx, b)
			if err != nil {
				return fmt.Errorf("the restore did not finish, run it again: %w", err)
			}
			addOutcomes(&out, "user", b.Users, func(u api.ImportUser) string { return u.Name }, got.Users)
			addOutcomes(&out, "rules of", b.Acls, func(l api.Acl) string { return l.Subject }, got.Acls)
			addOutcomes(&out, "retained message", b.Retained, func(m api.ImportMessage) string { return m.Topic }, got.Retained)
			return nil
		})
	})
	if err != nil {
		return err
	}
	if len(out.Counts) == 0 {
		fmt.Fprintln(r.Err, "warning: nothing was restored, because nothing in the backup matches --only and --filter")
	}
	return printPartialResult(r, &out)
}

func printPartialResult(r *cli.Remote, out *partialResult) error {
	err := r.Show(out, nil, func() {
		t := r.Table("KIND NEW CHANGED SAME KEPT FAILED")
		for _, kind := range []string{"user", "rules of", "retained message"} {
			if n := out.Counts[kind]; n != nil {
				t.Row(kind, n[api.ImportNew], n[api.ImportChanged], n[api.ImportSame], n[api.ImportKept], n[api.ImportFailed])
			}
		}
		t.Flush()
		for _, k := range out.Kept {
			fmt.Fprintf(r.Out, "%s differs from the backup and was kept: use --overwrite to replace it\n", cli.Printable(k))
		}
	})
	if err == nil && len(out.Failed) > 0 {
		return fmt.Errorf("some records were not restored: %s", strings.Join(out.Failed[:min(len(out.Failed), 5)], "; "))
	}
	return err
}
