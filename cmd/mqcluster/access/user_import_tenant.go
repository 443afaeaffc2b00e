package access

import (
	"context"
	"fmt"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/internal/fault"
)

// checkTenants refuses a file that names a user of another tenant, or exceeds its tenant's quota. A node would notice
// that only at the batch in question, when the earlier ones are stored.
func (run *importRun) checkTenants(ctx context.Context) error {
	if len(run.rows) <= importBatchSize && run.files == nil {
		return nil
	}
	target := run.client.Tenant
	run.client.Tenant = "" // Only the park can import users, and it sees them all.
	defer func() { run.client.Tenant = target }()
	tenants, err := callNode(ctx, run, func(ctx context.Context, _ api.None) ([]api.Tenant, error) {
		return run.client.ListTenants(ctx)
	}, api.None{})
	if err != nil || len(tenants) == 0 {
		return err
	}
	users, err := callNode(ctx, run, run.client.FindUsers, api.UserQuery{})
	if err != nil {
		return err
	}
	owners := make(map[string]string, len(users))
	for _, u := range users {
		owners[u.Name] = u.Tenant
	}
	var added int64
	for _, row := range run.rows {
		if owner, exists := owners[row.Name]; !exists && !row.removed {
			added++
		} else if exists && owner != target {
			return fmt.Errorf("line %d: %w", row.Line, fault.TenantDiffers.New(row.Name))
		}
	}
	for _, t := range tenants {
		if limit := t.Quotas.Users; t.Name == target && limit > 0 && added > 0 && t.Used.Users+added > limit {
			return fault.TenantQuota.New(target, fsm.QuotaUsers, limit)
		}
	}
	return nil
}
