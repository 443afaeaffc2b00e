package app

import (
	"context"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/bootstrap"
	"github.com/mqcluster/mqcluster/cmd/mqcluster/cli"
	"github.com/mqcluster/mqcluster/fsm/backup"
	"github.com/mqcluster/mqcluster/mqtt/tenancy"
	mtls "github.com/mqcluster/mqcluster/tls"
)

// partialFlags holds --only and the flags that depend on it, which select what to restore into a running cluster.
type partialFlags struct {
	only   []string
	tenant string
	parts  bootstrap.PartialRestore
}

func (p *partialFlags) addFlags(cmd *cobra.Command) {
	cmd.Flags().StringSliceVar(&p.only, "only", nil, "restore only users, acls or retained into the running cluster, instead of creating a new cluster")
	cmd.Flags().StringVar(&p.parts.Filter, "filter", "", "restore only retained messages that match this topic filter")
	cmd.Flags().BoolVar(&p.parts.Overwrite, "overwrite", false, "overwrite existing records that differ from the backup")
	cli.AddOwnerFlag(cmd, &p.tenant, "restore only the records of this tenant, or with park those outside all tenants")
	cmd.Flags().StringArrayVar(&p.parts.UserNames, "user", nil, "restore only this user and its own rules; can be repeated")
	cli.CompleteFlag(cmd, "only", "users", "acls", "retained")
}

// parse converts the values of --only into p.parts, and checks that the flags are consistent.
func (p *partialFlags) parse(cmd *cobra.Command) error {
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
	if cmd.Flags().Changed("tenant") {
		if _, err := tenancy.ParseName(p.tenant); err != nil {
			return cli.Usagef("--tenant: %w", err)
		}
		p.parts.Owner = tenancy.OwnerNamed(p.tenant)
	}
	if len(p.only) == 0 && (p.parts.Owner.IsValid() || len(p.parts.UserNames) > 0) {
		return cli.Usagef("--tenant and --user require --only: specify which data to restore")
	}
	if len(p.parts.UserNames) > 0 && p.parts.Retained {
		return cli.Usagef("--user does not apply to retained messages: restore those separately, with --filter")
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
	// Restored names all users and rules that come back or are overwritten, because each can let somebody in again.
	Restored []restoredRecord `json:"restored,omitempty"`
}

type restoredRecord struct {
	Kind  string `json:"kind"`
	Name  string `json:"name"`
	State string `json:"state"` // api.ImportNew or api.ImportChanged
	// CertificatesRevoked is set for a user that comes back, but whose device cannot log in with its certificate.
	CertificatesRevoked bool `json:"certificates_revoked,omitempty"`
}

const maxListedRecords = 100

const (
	userKind     = "user"
	retainedKind = "retained message"
)

const importBatchTimeout = time.Minute

// addOutcomes counts the outcomes of one batch of records in p, and lists those that failed or were kept.
func addOutcomes[T any](p *partialResult, kind string, records []T, name func(T) string, outcomes []api.ImportOutcome) {
	for i, o := range outcomes {
		if p.Counts[kind] == nil {
			p.Counts[kind] = map[string]int{}
		}
		p.Counts[kind][o.State]++
		switch {
		case kind != retainedKind && (o.State == api.ImportNew || o.State == api.ImportChanged):
			p.Restored = append(p.Restored, restoredRecord{Kind: kind, Name: name(records[i]), State: o.State})
		case o.State == api.ImportFailed && len(p.Failed) < maxListedRecords:
			p.Failed = append(p.Failed, fmt.Sprintf("%s %s: %s", kind, name(records[i]), o.Why))
		case o.State == api.ImportKept && len(p.Kept) < maxListedRecords:
			p.Kept = append(p.Kept, fmt.Sprintf("%s %s", kind, name(records[i])))
		}
	}
}

// restorePartial imports the selected parts of a backup into the running cluster, and prints the result.
func restorePartial(cmd *cobra.Command, r *cli.Remote, path string, o *backupOpener, parts bootstrap.PartialRestore) error {
	out, err := importParts(cmd, r, path, o, parts)
	if err != nil {
		return err
	}
	err = r.Show(out, nil, func() { out.print(&r.Output, "restored") })
	if err == nil && len(out.Failed) > 0 {
		return fmt.Errorf("some records were not restored: %s", strings.Join(out.Failed[:min(len(out.Failed), 5)], "; "))
	}
	return err
}

// previewPartial verifies a backup, and shows what restorePartial would change. Without a running node it only verifies.
func (a *App) previewPartial(cmd *cobra.Command, r *cli.Remote, path string, o *backupOpener, in io.Reader, parts bootstrap.PartialRestore) error {
	checked, err := bootstrap.CheckBackup(cmd.Context(), in, o.openSegment)
	if err != nil {
		return err
	}
	parts.DryRun = true
	comparison, notCompared := importParts(cmd, r, path, o, parts)
	result := struct {
		bootstrap.CheckedBackup
		Comparison *partialResult `json:"comparison,omitempty"`
	}{checked, comparison}
	if notCompared != nil {
		fmt.Fprintln(r.Err, "warning: the backup was not compared with the running cluster:", cli.Printable(notCompared.Error()))
	}
	return r.Show(result, nil, func() {
		printBackupSummary(a.Console, a.Out, checked.Summary)
		if comparison != nil {
			fmt.Fprintln(a.Out)
			comparison.print(&r.Output, "would be restored")
			for _, failure := range comparison.Failed {
				fmt.Fprintln(a.Out, "would fail:", cli.Printable(failure))
			}
		}
		fmt.Fprintln(a.Out, "\nThe backup file is intact. Nothing was changed.")
	})
}

// importParts sends the selected parts of a backup to the running cluster. It reads the file twice,
// because only its end shows whether it is complete.
func importParts(cmd *cobra.Command, r *cli.Remote, path string, o *backupOpener, parts bootstrap.PartialRestore) (*partialResult, error) {
	if path == "-" {
		return nil, cli.Usagef("--only reads the backup twice, so it cannot use standard input: specify a file name")
	}
	in, err := o.open(r.Console, path)
	if err != nil {
		return nil, err
	}
	parts.Tenants = tenancy.Prefixes{}
	summary, err := backup.Read(in, parts.NoteTenant)
	_ = in.Close() // The file was only read.
	if err != nil {
		return nil, err
	}
	if in, err = o.open(r.Console, path); err != nil {
		return nil, err
	}
	defer in.Close()
	missing := slices.Clone(parts.UserNames)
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
			for _, u := range b.Users {
				missing = slices.DeleteFunc(missing, func(name string) bool { return name == u.Name })
			}
			addOutcomes(&out, userKind, b.Users, func(u api.ImportUser) string { return u.Name }, got.Users)
			addOutcomes(&out, "rules of", b.Acls, func(l api.Acl) string { return l.Subject }, got.Acls)
			addOutcomes(&out, retainedKind, b.Retained, func(m api.ImportMessage) string { return m.Topic }, got.Retained)
			return nil
		})
	})
	if err != nil {
		return nil, err
	}
	if len(out.Counts) == 0 {
		fmt.Fprintln(r.Err, "warning: nothing was restored, because nothing in the backup matches --only and the other flags")
	} else if parts.Users && len(missing) > 0 {
		fmt.Fprintln(r.Err, "warning: the selected part of the backup has no local user named", cli.Printable(strings.Join(missing, ", ")))
	}
	if out.Counts[userKind][api.ImportNew] > 0 {
		out.warnOfRevokedCertificates(cmd, r)
	}
	return &out, nil
}

// warnOfRevokedCertificates marks the users that come back without a valid certificate. Removing a user revokes its
// certificates, and a restore never undoes a revocation.
func (p *partialResult) warnOfRevokedCertificates(cmd *cobra.Command, r *cli.Remote) {
	certs, err := cli.Fetch(cmd, r, func(ctx context.Context, c *api.Client) ([]api.Cert, error) {
		return c.ListCerts(ctx)
	})
	if err != nil {
		fmt.Fprintln(r.Err, "warning: the users' certificates may be revoked, so check them with mqcluster cert list:", cli.Printable(err.Error()))
		return
	}
	revoked, count := namesWithOnlyRevokedCerts(certs, time.Now()), 0
	for i, record := range p.Restored {
		if record.Kind == userKind && record.State == api.ImportNew && revoked[record.Name] {
			p.Restored[i].CertificatesRevoked = true
			count++
		}
	}
	if count > 0 {
		fmt.Fprintf(r.Err, "warning: the certificates of %d of these users stay revoked, so their devices cannot connect with them: "+
			"run mqcluster cert issue NAME --force --dir DIR for each, and install the new files on the device\n", count)
	}
}

// namesWithOnlyRevokedCerts returns the names that have no valid client certificate, but a revoked one that has not expired.
func namesWithOnlyRevokedCerts(certs []api.Cert, now time.Time) map[string]bool {
	onlyRevoked := map[string]bool{}
	for _, c := range certs {
		if c.Kind != mtls.KindClient || !c.NotAfter.After(now) {
			continue
		}
		_, seen := onlyRevoked[c.Subject]
		switch state := c.StateAt(now); {
		case state == api.CertValid:
			onlyRevoked[c.Subject] = false
		case state == api.CertRevoked && !seen:
			onlyRevoked[c.Subject] = true
		}
	}
	return onlyRevoked
}

// print shows the counts, and names what is restored or kept. done is the verb for the former.
func (p *partialResult) print(o *cli.Output, done string) {
	t := o.Table("KIND NEW CHANGED SAME KEPT FAILED")
	for _, kind := range []string{userKind, "rules of", retainedKind} {
		if n := p.Counts[kind]; n != nil {
			t.Row(kind, n[api.ImportNew], n[api.ImportChanged], n[api.ImportSame], n[api.ImportKept], n[api.ImportFailed])
		}
	}
	t.Flush()
	for _, r := range p.Restored {
		note := ""
		if r.CertificatesRevoked {
			note = ", but its certificates stay revoked"
		}
		fmt.Fprintf(o.Out, "%s: %s %s (%s)%s\n", done, r.Kind, cli.Printable(r.Name), r.State, note)
	}
	for _, k := range p.Kept {
		fmt.Fprintf(o.Out, "%s differs from the backup and was kept: use --overwrite to replace it\n", cli.Printable(k))
	}
}
