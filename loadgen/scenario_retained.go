package loadgen

import (
	"context"
	"fmt"
)

// runRetained runs the Retained scenario: each of Clients publishers stores Count retained messages, and then
// one new subscriber reads them all.
func (r *run) runRetained(ctx context.Context) error {
	r.createClients()
	defer r.close()
	if err := r.openPublishers(ctx); err != nil {
		return err
	}
	defer r.clearRetained()
	stored, err := r.fillPhase(ctx, "store")
	if err != nil {
		return err
	}
	read, err := r.readPhase(ctx, "read", func(ctx context.Context, s *subscriber) error { return s.open(ctx) })
	if err != nil {
		return err
	}
	r.reportTotals(stored + read)
	r.report.Latency = nil // it would only show how long the messages were stored
	return r.checkResult(ctx)
}

// clearRetained closes the run and deletes its retained messages, by repeating it with empty payloads.
func (r *run) clearRetained() {
	r.close()
	sweep := &run{cfg: r.cfg, name: r.name, stop: make(chan struct{}), start: r.start, stallTimeout: r.stallTimeout}
	sweep.cfg.Size = 0
	ctx, cancel := context.WithCancel(context.Background()) // clean up even if the run was cancelled
	sweep.cancel = cancel
	defer sweep.close()
	sweep.createClients()
	sweep.subs = nil
	if err := sweep.openPublishers(ctx); err != nil {
		r.fail(fmt.Errorf("remove the retained messages of the run: %w", err))
		return
	}
	sweep.startPublishing(ctx)
	sweep.waitUntil(ctx, sweep.isPublishingDone)
	if !sweep.isPublishingDone() {
		r.fail(fmt.Errorf("remove the retained messages of the run: %d of %d remain", r.acked.Load()-sweep.acked.Load(), r.acked.Load()))
	}
}
