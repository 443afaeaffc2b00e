package node

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/cluster"
	"github.com/mqcluster/mqcluster/config"
	"github.com/mqcluster/mqcluster/internal/datadir"
	"github.com/mqcluster/mqcluster/internal/fault"
	mtls "github.com/mqcluster/mqcluster/tls"
)

// reloader applies a changed configuration to the running node. Most components call Node.Config whenever
// they need a value. Those that do not import package config, or that derive something from a value, are
// updated by apply. Keys without the tag live in config.Config keep their values.
type reloader struct {
	n     *Node
	drift configDrift
	// connections asks a node how its clients have logged in.
	connections *cluster.RPC[api.ProfileRequest, []api.DeviceGroup]
}

// PlanConfig reports what ApplyConfig would change, which listeners would fail to open, and which devices would be
// locked out. It is a dry run.
func (n *Node) PlanConfig(ctx context.Context, q api.ConfigRequest) (api.ConfigResult, error) {
	n.listeners.mu.Lock()
	defer n.listeners.mu.Unlock()
	next, out, err := n.reload.loadAndCompare(q)
	if err != nil {
		return out, err
	}
	out.Changes = append(out.Changes, n.listeners.preview(ctx, next.Listeners)...)
	out.Devices = n.checkLockouts(ctx, &next.Config)
	return out, nil
}

// checkRestart returns why the node, or one of its listeners, would not start with the files as they are now. Unlike
// mqcluster config check, it reads them as the user that runs the node.
func (n *Node) checkRestart(ctx context.Context) error {
	if n.deps.Reread == nil {
		return nil
	}
	next, err := n.deps.Reread("", nil)
	if err != nil {
		return err
	}
	if _, err := next.CheckFiles(); err != nil {
		return err
	}
	dir := datadir.Dir(next.DataDir)
	record, err := dir.ReadRecord()
	if err != nil {
		return err
	}
	if id, err := mtls.CheckIdentity(dir.TLS(), record.ClusterID); err != nil {
		return fmt.Errorf("the node's certificate files in %s cannot be used: %w", dir.TLS(), err)
	} else if id != next.Node.ID {
		return fmt.Errorf("the data directory %s belongs to node %s, not to node %s: correct node.id or data_dir", dir, id, next.Node.ID)
	}
	n.listeners.mu.Lock()
	defer n.listeners.mu.Unlock()
	changes := n.listeners.preview(ctx, next.Listeners)
	if i := slices.IndexFunc(changes, func(c api.ConfigChange) bool { return c.Problem != "" }); i >= 0 {
		return errors.New(changes[i].Problem)
	}
	return nil
}

// ApplyConfig reloads the configuration and applies the keys that can change at run time. It returns the
// changes once the clients of closed listeners have been disconnected.
func (n *Node) ApplyConfig(ctx context.Context, q api.ConfigRequest) (api.ConfigResult, error) {
	defer n.operator.Logins.EndUngrantedLogins(ctx) // before the next change can grant them again
	n.listeners.mu.Lock()
	defer n.listeners.mu.Unlock()
	next, out, err := n.reload.loadAndCompare(q)
	if err == nil && n.listeners.closed {
		err = fault.Errorf(fault.Unavailable, "the node is stopping: it will read the configuration when it next starts")
	}
	if err != nil {
		return out, err
	}
	out.Devices = n.checkLockouts(ctx, &next.Config)
	timeoutChanged := next.Limits.ConnectTimeout != n.Config().Limits.ConnectTimeout // the listeners use it too
	if err := n.reload.apply(n.Config().Adopt(&next.Config)); err != nil {
		return out, fmt.Errorf("nothing was changed: %w", err)
	}
	out.Changes = append(out.Changes, n.listeners.applyPlan(ctx, n.listeners.plan(next.Listeners), timeoutChanged)...)
	n.listeners.markUnchecked(out.Devices.Lockouts)
	n.reload.drift.reset()
	for _, l := range out.Devices.Lockouts {
		n.log.Warn("the new configuration locks devices out", "devices", l.Devices, "examples", l.Examples, "reason", l.Reason)
	}
	for _, c := range out.Changes {
		if c.Restart {
			n.log.Warn("a changed setting requires a restart and was not applied", "key", c.Key, "old", c.Old, "new", c.New)
			continue
		}
		n.log.Info("configuration changed", "key", strings.TrimSpace(c.Key+" "+c.Listener), "old", c.Old, "new", c.New, "clients", c.Clients)
	}
	return out, nil
}

// loadAndCompare loads and validates the configuration, and lists the changed keys except for the listeners.
func (r *reloader) loadAndCompare(q api.ConfigRequest) (*config.Loaded, api.ConfigResult, error) {
	out := api.ConfigResult{Changes: []api.ConfigChange{}, Warnings: []string{}}
	if r.n.deps.Reread == nil {
		return nil, out, fault.Errorf(fault.Conflict, "this node was not started from a configuration that can be reloaded")
	}
	var err error
	if out.InForce, err = r.n.Config().YAML(); err != nil {
		return nil, out, err
	}
	next, err := r.n.deps.Reread(q.File, q.Text)
	if err == nil {
		out.File = next.File
		out.Warnings, err = next.CheckStart()
	}
	if err != nil {
		return nil, out, fault.Errorf(fault.Invalid, "nothing was changed: %w", err)
	}
	out.Warnings = append(next.Warnings, out.Warnings...)
	out.Warnings = append(out.Warnings, r.n.newPortWarnings(next.Listeners)...)
	for _, d := range r.n.Config().Differences(&next.Config) {
		c := api.ConfigChange{Key: d.Name, Old: d.Old, New: d.New, Effect: d.Live}
		if c.Restart = d.Live == ""; c.Restart {
			c.Effect = "after a restart"
		}
		if d.Name != config.ListenersKey {
			out.Changes = append(out.Changes, c)
		}
	}
	return next, out, nil
}

// apply makes c the current configuration and passes it to the components, except for the listeners.
func (r *reloader) apply(c *config.Config) error {
	if err := r.n.broker.Configure(r.n.brokerConfig(c)); err != nil {
		return err
	}
	r.n.cfg.Store(c)
	if r.n.deps.Level != nil {
		var level slog.Level
		if err := level.UnmarshalText([]byte(c.Log.Level)); err != nil {
			return err
		}
		r.n.deps.Level.Set(level)
	}
	r.n.listeners.deps.Budget.Resize(loginBudget(r.n.mem.limit, c.Limits.UnauthenticatedConnections))
	r.n.listeners.deps.Admission.SetMaxConnections(currentConnLimits(&c.Limits).clients)
	r.n.disk.Configure(c.Storage)
	return r.n.access.Configure()
}

// configPollInterval is how often the configuration file is compared with the running configuration.
const configPollInterval = 10 * time.Second

// configDrift tracks how the configuration file differs from the running configuration. A change is
// reported but not applied, because the file may be half edited, or meant for the next rollout.
type configDrift struct {
	// started numbers the comparisons. recorded is the number of the one that found last.
	started  atomic.Uint64
	mu       sync.Mutex
	recorded uint64
	last     string
	// stable is set if two consecutive comparisons found last, so it is not about to be applied.
	stable bool
}

// update runs a comparison and stores its result, and reports whether it is the second in a row with this difference.
//
// compare reads the file, so it runs without the lock. If a later comparison or a reset overtakes it, its result is
// discarded, because it may describe a file or a running configuration that has since been replaced.
func (d *configDrift) update(compare func() string) (difference string, becameStable bool) {
	number := d.started.Add(1)
	difference = compare()
	d.mu.Lock()
	defer d.mu.Unlock()
	if number < d.recorded {
		return "", false
	}
	wasStable := d.stable
	d.recorded, d.last, d.stable = number, difference, difference != "" && difference == d.last
	return difference, d.stable && !wasStable
}

// reset forgets the difference, including one that a comparison in progress may still find.
func (d *configDrift) reset() { d.update(func() string { return "" }) }

// describe returns the difference if it has lasted for two comparisons, and otherwise "".
func (d *configDrift) describe() string {
	d.mu.Lock()
	defer d.mu.Unlock()
	if !d.stable {
		return ""
	}
	return d.last
}

// checkFile logs a warning once when the configuration file has changed, as with an updated ConfigMap.
func (r *reloader) checkFile(context.Context) {
	if difference, becameStable := r.drift.update(r.compareFile); becameStable {
		r.n.log.Warn("the configuration file has changed: " + difference)
	}
}

// compareFile returns advice on how to apply the changed configuration file, or "" if it has not changed.
func (r *reloader) compareFile() string {
	if r.n.deps.Reread == nil {
		return ""
	}
	next, err := r.n.deps.Reread("", nil)
	if err != nil {
		return "it is not valid, so the node would not start again; run mqcluster config check"
	}
	var keys []string
	remedy := "run mqcluster config apply or restart the node"
	for _, d := range r.n.Config().Differences(&next.Config) {
		keys = append(keys, d.Name)
		if d.Live == "" {
			remedy = "restart the node"
		}
	}
	if keys == nil || next.File == "" {
		return ""
	}
	return remedy + " to apply " + strings.Join(keys, ", ")
}
