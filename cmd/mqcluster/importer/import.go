// Package importer has the flags of mqcluster import, and prints its report. Package migrate does the work.
package importer

import (
	"cmp"
	"context"
	"errors"
	"net/netip"
	"runtime/debug"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/cmd/mqcluster/cli"
	"github.com/mqcluster/mqcluster/config"
	"github.com/mqcluster/mqcluster/migrate"
)

// Command returns the import command.
func Command(a *cli.Console) *cobra.Command {
	return a.RemoteGroup("import", "Import data from another broker",
		"Imports users, permissions, retained messages and sessions from another broker.",
		"  mqcluster import mosquitto --config /etc/mosquitto/mosquitto.conf --dry-run",
		importMosquittoCommand)
}

func importMosquittoCommand(r *cli.Remote) *cobra.Command {
	var o importOptions
	cmd := &cobra.Command{
		Use:   "mosquitto --config FILE",
		Short: "Import the configuration and data of a Mosquitto broker",
		Long: `Reads mosquitto.conf and the files that it refers to: password files, ACL files, the
dynamic security file, and the database of retained messages, sessions and queues. Stop
Mosquitto first, because it writes its database when it shuts down.

The report has one line for each line that was read, marked "taken" (imported), "not
needed" (with the reason) or "not supported" (with an alternative). It ends with a
suggested fragment of mqcluster.yaml that passes config check. Imported passwords share
one line, except with -o json.

--write-config prepares servers that take over Mosquitto's --address as their floating
address. It imports nothing and needs no cluster. The directory receives the listeners'
certificates and keys, settings.tfvars for the Terraform module, and settings.sh with the
cluster settings. With --hosts, it also receives each server's mqcluster.yaml, as
NAME.yaml. Copy the directory into the module's directory, or into /etc/mqcluster. No
file is overwritten. If a listener had to be left out, the exit code is 1.

If Mosquitto ran in a container, the paths in its configuration differ from those on this
machine. Use --map to map a path to a local directory, or --root to resolve all paths
under one directory.

Existing passwords keep working and are rehashed with argon2id at the next login. Clients
keep the permissions that they had in Mosquitto; anything that cannot be read or
understood grants no permissions. Data that is already in the cluster is not changed,
except for the default rules of * created by init, so an interrupted import can be
repeated. Do not repeat it once clients use the cluster: it brings back removed users,
ended sessions with the messages that they have already received, and deleted retained
messages, including those deleted after a live migration.

--dry-run applies the same checks, only prints the report and does not require a running
node.

If a deny rule or the rules of a subject cannot be imported, the subjects that they apply
to are denied access, and the exit code is 1, also in a dry run.

The size limit is 256 MiB for text files and 2 GiB for the database.`,
		Example: `  mqcluster import mosquitto --config /etc/mosquitto/mosquitto.conf --dry-run
  mqcluster import mosquitto --config /etc/mosquitto/mosquitto.conf --write-config imported --address 10.0.0.10
  mqcluster import mosquitto --config /etc/mosquitto/mosquitto.conf
  mqcluster import mosquitto --config mosquitto/config/mosquitto.conf --map /mosquitto=./mosquitto`,
		RunE: func(cmd *cobra.Command, _ []string) error { return o.run(r.Console, r, cmd) },
	}
	cmd.Flags().StringVar(&o.config, "config", "", "path of the mosquitto.conf to import")
	cmd.Flags().BoolVar(&o.dryRun, "dry-run", false, "print the report and change nothing")
	cmd.Flags().StringVar(&o.root, "root", "", "directory under which the paths in the configuration are resolved")
	cmd.Flags().StringArrayVar(&o.maps, "map", nil, "PATH=FOLDER: map PATH in the configuration to the local directory FOLDER (repeatable)")
	cmd.Flags().StringVar(&o.site.Dir, "write-config", "", "write the servers' configuration to this directory, and import nothing")
	cmd.Flags().StringVar(&o.site.Address, "address", "", "with --write-config: the IPv4 address at which devices reach Mosquitto")
	cmd.Flags().StringSliceVar(&o.site.Hosts, "hosts", nil, "with --write-config: NAME=ADDRESS,... of servers that are set up without Terraform")
	return cmd
}

type importOptions struct {
	config, root string
	maps         []string
	dryRun       bool
	site         migrate.Site
}

func (o *importOptions) run(a *cli.Console, r *cli.Remote, cmd *cobra.Command) error {
	if o.config == "" {
		return cli.Usagef("no configuration file was specified: use --config, for example --config /etc/mosquitto/mosquitto.conf")
	}
	if err := checkSite(&o.site, o.dryRun); err != nil {
		return err
	}
	files, err := migrate.NewDiskFiles(o.config, o.root, o.maps)
	if err != nil {
		return cli.Usagef("%v", err)
	}
	defer debug.SetMemoryLimit(debug.SetMemoryLimit(-1)) // restore the limit that ReadDatabase changes
	show := cli.NewProgress(a.Err)
	defer show.Clear()
	files.OnRead = func(name string) { show.StartPhase("reading %s", name) }
	p, err := migrate.ReadPlan(o.config, files, time.Now())
	if err != nil {
		return err
	}
	report := p.NewReport()
	report.DryRun = o.dryRun
	if o.site.Dir != "" {
		if err := o.site.WriteConfig(p); err != nil {
			return err
		}
		report.Written, report.DryRun = o.site.Written, true
	}
	if !report.DryRun {
		err := r.Call(cmd, func(_ context.Context, c *api.Client) error {
			// --timeout applies to each batch.
			return p.Send(cmd.Context(), c, r.Timeout, func(sent, total int) {
				show.Update("importing: %d of %d users, rules, retained messages and sessions", sent, total)
			})
		})
		if err != nil {
			return err
		}
	}
	show.Clear()
	p.AddOutcomes(report)
	return cmp.Or(printReport(r, report), errors.Join(deniedError(report), o.site.OmittedError()))
}

// checkSite checks the flags that go with --write-config.
func checkSite(s *migrate.Site, dryRun bool) error {
	switch {
	case s.Dir == "" && s.Address == "" && len(s.Hosts) == 0:
		return nil
	case s.Dir == "" || dryRun:
		return cli.Usagef("to write the servers' configuration, use --write-config DIR without --dry-run: it imports nothing")
	case !isMachineAddress(s.Address):
		return cli.Usagef("--write-config needs the IPv4 address at which devices reach Mosquitto, which cannot be a loopback address, such as --address 10.0.0.10")
	}
	used := []string{s.Address}
	for _, host := range s.Hosts {
		name, address, _ := strings.Cut(host, "=")
		if !config.ValidNodeID(name) || !isMachineAddress(address) || slices.Contains(used, name) || slices.Contains(used, address) {
			return cli.Usagef("invalid %q in --hosts: give each server its own node ID and IPv4 address, other than Mosquitto's, such as a=10.0.0.1", host)
		}
		used = append(used, name, address)
	}
	return nil
}

func isMachineAddress(text string) bool {
	addr, err := netip.ParseAddr(text)
	return err == nil && addr.Is4() && addr.IsGlobalUnicast()
}
