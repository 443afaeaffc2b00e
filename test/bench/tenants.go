package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/mqcluster/mqcluster/internal/localcluster"
	"github.com/mqcluster/mqcluster/loadgen"
	"github.com/mqcluster/mqcluster/loadgen/bench"
)

const (
	devicesPerTenant = 100
	maxTenants       = 200
)

// fleetCost is what all nodes together use for a quiet fleet.
type fleetCost struct{ connectSeconds, steadyPercent, memoryMiB float64 }

// tenantsCase runs a quiet fleet twice, each time on a new cluster: without tenants, and with one for every hundred
// devices. Each device has its own user in both runs, and the park collects the readings.
func (s *starter) tenantsCase(length time.Duration) bench.Case {
	return bench.Case{Name: "tenants", Fresh: true, Run: func(ctx context.Context, t bench.Target, _ loadgen.Config) (report loadgen.Report, err error) {
		devices := cmp.Or(s.devices, maxTenants*devicesPerTenant)
		tenants := devices / devicesPerTenant
		if s.clusters[t.Name] == nil || tenants > maxTenants || devices%devicesPerTenant != 0 {
			return report, fmt.Errorf("this case needs mqcluster, and -devices must be 1 to %d times %d", maxTenants, devicesPerTenant)
		}
		_, without, err := s.measureFleet(ctx, t, tenants, false, length)
		if err != nil {
			return report, fmt.Errorf("without tenants: %w", err)
		}
		if t, err = t.Restart(ctx); err != nil {
			return report, err
		}
		report, with, err := s.measureFleet(ctx, t, tenants, true, length)
		if err != nil {
			return report, fmt.Errorf("with tenants: %w", err)
		}
		report.Figures = nil
		report.AddFigure("tenants", "", float64(tenants))
		compare := func(name, unit string, without, with float64) {
			report.AddFigure(name+" without tenants", unit, without)
			report.AddFigure(name+" with tenants", unit, with)
			report.AddFigure(name+" ratio", "×", with/without)
		}
		compare("connect CPU", "s", without.connectSeconds, with.connectSeconds)
		compare("steady CPU", "% of a core", without.steadyPercent, with.steadyPercent)
		compare("memory", "MiB", without.memoryMiB, with.memoryMiB)
		return report, nil
	}}
}

func (s *starter) measureFleet(ctx context.Context, t bench.Target, groups int, asTenants bool, length time.Duration) (loadgen.Report, fleetCost, error) {
	var cost fleetCost
	accounts, err := createAccounts(ctx, s.clusters[t.Name], groups, asTenants)
	if err != nil {
		return loadgen.Report{}, cost, err
	}
	story := func(ctx context.Context, p *fleetRun, report *loadgen.Report) error {
		before, _ := p.usage()
		if err := errors.Join(p.measureConnect(ctx, report), p.hold(ctx, s.habits.Arrival/2)); err != nil {
			return err
		}
		connected, _ := p.usage()
		if err := p.measureSteady(ctx, report, length); err != nil {
			return err
		}
		// All memory counts, not only its growth, because the tenants exist before the devices connect.
		after, memory := p.usage()
		cost = fleetCost{(connected - before).Seconds(), 100 * (after - connected).Seconds() / report.Seconds, float64(memory) / (1 << 20)}
		return p.finish(ctx, report, true)
	}
	report, err := s.quietFleetCaseWith(fmt.Sprint("tenants-", asTenants), len(accounts.Users), accounts, story).Run(ctx, t, loadgen.Config{})
	return report, cost, err
}

// createAccounts imports groups of users with generated passwords, into the park or each into a new tenant.
func createAccounts(ctx context.Context, c *localcluster.Cluster, groups int, asTenants bool) (a accounts, err error) {
	if asTenants {
		var file strings.Builder
		file.WriteString("tenants:\n")
		for i := range groups {
			fmt.Fprintf(&file, "  t%d: {acls: {'*': ['allow both #']}}\n", i)
		}
		if _, err := c.Nodes[0].RunCommand(ctx, file.String(), "apply", "-f", "-"); err != nil {
			return a, err
		}
		a.Prefix = "tenants/+/"
	}
	for i := range groups {
		var flags []string
		name := fmt.Sprint("t", i)
		if asTenants {
			flags = []string{"--tenant", name}
		}
		users, err := generateUsers(ctx, c, name+".device", devicesPerTenant, flags...)
		if err != nil {
			return a, err
		}
		a.Users = append(a.Users, users...)
	}
	return a, nil
}
