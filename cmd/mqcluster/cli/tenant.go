package cli

import (
	"slices"

	"github.com/spf13/cobra"

	"github.com/mqcluster/mqcluster/mqtt/tenancy"
)

const tenantFlag = "tenant"

// AddTenantFlag adds --tenant to a command and its subcommands. Remote.Call then confines their requests to that tenant.
func AddTenantFlag(cmd *cobra.Command) {
	cmd.PersistentFlags().String(tenantFlag, "", "act within this tenant, with the topics and client IDs that its devices use")
}

// selectsOnly marks a flag --tenant that does not confine the requests of its command.
const selectsOnly = "selects-only"

// AddOwnerFlag adds a flag --tenant that selects a tenant or the park. The command still uses the park's operations.
func AddOwnerFlag(cmd *cobra.Command, value *string, usage string) {
	cmd.Flags().StringVar(value, tenantFlag, "", usage)
	_ = cmd.Flags().SetAnnotation(tenantFlag, selectsOnly, []string{}) // The flag exists.
}

// tenantOf returns the value of --tenant. An empty one, as from an unset shell variable, must not mean the park.
func tenantOf(cmd *cobra.Command) (string, error) {
	f := cmd.Flags().Lookup(tenantFlag)
	if f == nil || !f.Changed || f.Annotations[selectsOnly] != nil {
		return "", nil
	}
	if err := tenancy.CheckName(f.Value.String()); err != nil {
		return "", Usagef("--tenant: %w", err)
	}
	return f.Value.String(), nil
}

// ListWithTenants is List with a last column TENANT if any item has one.
func ListWithTenants[T any](o *Output, items []T, err error, header string, tenant func(T) string, row func(T) []any) error {
	if !slices.ContainsFunc(items, func(item T) bool { return tenant(item) != "" }) {
		return List(o, items, err, header, row)
	}
	return List(o, items, err, header+" TENANT", func(item T) []any { return append(row(item), tenant(item)) })
}
