package tenants

import (
	"context"
	"fmt"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/internal/fault"
)

func removeCommand(name string) *logpb.Item {
	return &logpb.Item{Kind: &logpb.Item_TenantRemove{TenantRemove: &logpb.TenantRemove{Name: name}}}
}

// RemoveTenant deletes a suspended tenant, and returns when nothing is left to delete.
func (s *Service) RemoveTenant(ctx context.Context, name string) (api.Change, error) {
	s.reportRPC.CallAll(ctx, name) // The last traffic belongs in the final statement.
	if _, err := s.Changes.Commit(ctx, removeCommand(name)); err != nil {
		return api.Change{}, asNotFound(err)
	}
	if err := s.finishRemoval(ctx, name); err != nil {
		return api.Change{}, fmt.Errorf("the removal has begun, and the cluster will finish it (see mqcluster tenant list): %w", err)
	}
	return s.Changes.AwaitApplied(ctx, s.Store.AppliedIndex())
}

// FinishRemovals is a periodic task with which the leader completes the removals whose requests were interrupted.
func (s *Service) FinishRemovals(ctx context.Context) {
	for _, t := range s.Store.Tenants().List() {
		if !t.Removing || !s.Cluster.IsLeader() {
			continue
		}
		if err := s.finishRemoval(ctx, t.Name); err != nil {
			s.Logger.Debug("failed to remove a tenant; retrying", "tenant", t.Name, "err", err)
		}
	}
}

// finishRemoval proposes steps until the tenant is removed. Several nodes may do so at once.
func (s *Service) finishRemoval(ctx context.Context, name string) error {
	for t := s.Store.Tenants().Get(name); t != nil && t.Removing && !t.Removed; t = s.Store.Tenants().Get(name) {
		step, err := s.Store.NextRemovalStep(t)
		if err == nil {
			err = s.Cluster.Propose(ctx, &logpb.Item{Kind: &logpb.Item_TenantRemove{TenantRemove: step}})
		}
		if err != nil && fault.From(err).Code != fault.TenantNotFound {
			return err
		}
	}
	return nil
}
