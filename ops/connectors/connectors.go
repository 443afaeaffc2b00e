// Package connectors implements the operations on bridges and sinks. Package connector runs them.
package connectors

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"time"

	"go.yaml.in/yaml/v3"

	"github.com/mqcluster/mqcluster/api"
	connectorapi "github.com/mqcluster/mqcluster/api/connector"
	"github.com/mqcluster/mqcluster/cluster"
	"github.com/mqcluster/mqcluster/connector"
	"github.com/mqcluster/mqcluster/connector/spec"
	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/internal/fault"
	"github.com/mqcluster/mqcluster/mqtt/session"
	"github.com/mqcluster/mqcluster/ops/change"
	"github.com/mqcluster/mqcluster/ops/manifest"
	"github.com/mqcluster/mqcluster/ops/resource"
)

// State is the part of fsm.Store that the service reads.
type State interface {
	Account(name string) (fsm.Account, error)
	AppliedIndex() uint64
	Connectors() map[string]*logpb.Connector
	Holder(client string) fsm.Holder
	ObjectsFor(one fsm.Object) fsm.Objects
}

// Service manages connectors and their queues.
type Service struct {
	Cluster    *cluster.Cluster
	Store      State
	Connectors *connector.Manager
	Changes    *change.Service
	// Runs returns, by connector name, the runtime status that the nodes report.
	Runs func(context.Context) map[string]connectorapi.Run
}

// Register adds the operations to o.
func (s *Service) Register(o *api.Operations) {
	o.SetConnector, o.EditConnector, o.RemoveConnector = s.SetConnector, s.EditConnector, s.RemoveConnector
	o.ListConnectors, o.ShowConnector = s.ListConnectors, s.ShowConnector
	o.ConnectorDefinition, o.PauseConnector = s.ConnectorDefinition, s.PauseConnector
	o.ResumeConnector, o.RetryMessages, o.SkipMessages = s.ResumeConnector, s.RetryMessages, s.SkipMessages
	o.RefusedMessages, o.TryConnector, o.Move = s.Connectors.ListRejected, s.TryConnector, s.Move
	o.ProveMove = s.Connectors.TestMigration
}

// SetConnector creates or replaces a bridge or sink. With IfAbsent, it leaves an existing one unchanged.
func (s *Service) SetConnector(ctx context.Context, q connectorapi.Request) (api.Change, error) {
	var warnings []error
	object := fsm.Object{Kind: fsm.KindConnector, Name: q.Name}
	change, err := s.Changes.EditLatest(ctx, object, func(now fsm.Objects) (*logpb.Item, error) {
		if q.IfAbsent && now.Connectors[q.Name] != nil {
			return nil, nil
		}
		item, err := s.Connectors.PutCommand(ctx, q)
		if err == nil {
			warnings = s.Connectors.BackfillWarnings(item.GetConnectorPut())
		}
		return item, err
	})
	if def, invalid := spec.Parse([]byte(q.Text)); invalid == nil && err == nil {
		warnings = append(warnings, def.Map.Warnings()...)
	}
	change.Warn(warnings...)
	return change, err
}

// RemoveConnector deletes a connector and discards its queue.
func (s *Service) RemoveConnector(ctx context.Context, name string) (api.Change, error) {
	rec := s.Store.Connectors()[name]
	if rec == nil {
		return api.Change{}, connector.NotFoundError(name)
	}
	return s.Connectors.Remove(ctx, rec, func() (api.Change, error) {
		return s.Changes.Commit(ctx, Kind(s.Connectors).Remove(name))
	})
}

// pauseTimeout is how long a pause waits for the connector's node to confirm that it has stopped.
const pauseTimeout = 8 * time.Second

// PauseConnector stops a connector's deliveries, and waits up to pauseTimeout for its node to confirm.
func (s *Service) PauseConnector(ctx context.Context, name string) (api.Change, error) {
	out, err := s.setPaused(ctx, name, true)
	if err != nil {
		return out, err
	}
	ctx, cancel := context.WithTimeout(ctx, pauseTimeout)
	defer cancel()
	if cluster.Await(ctx, change.PollInterval, func() bool { return s.Store.Holder(fsm.ConnectorClient(name)).Node == "" }) != nil {
		out.Warn(fault.ConnectorPauseUnconfirmed.New())
	}
	return out, nil
}

// ResumeConnector lets a paused connector deliver again.
func (s *Service) ResumeConnector(ctx context.Context, name string) (api.Change, error) {
	return s.setPaused(ctx, name, false)
}

func (s *Service) setPaused(ctx context.Context, name string, paused bool) (api.Change, error) {
	rec := s.Store.Connectors()[name]
	if rec == nil {
		return api.Change{}, connector.NotFoundError(name)
	}
	return s.Changes.Commit(ctx, connector.PauseCommand(rec, paused))
}

// SkipMessages sets aside the oldest queued messages of a connector, from where they can be retried.
func (s *Service) SkipMessages(ctx context.Context, q connectorapi.Skip) (_ connectorapi.Moved, err error) {
	if q.Count < 0 {
		return connectorapi.Moved{}, fault.Errorf(fault.Invalid, "count is %d: use 1 or more", q.Count)
	}
	q.UpTo = cmp.Or(q.UpTo, s.Store.AppliedIndex())
	// A running bridge has its oldest messages in flight. If skipped now, they would arrive and be retried too.
	if rec := s.Store.Connectors()[q.Name]; rec != nil && !rec.Paused && s.Connectors.IsBridge(rec) {
		defer func() { err = cmp.Or(s.resumeAfterSkip(ctx, q.Name), err) }()
		if _, err := s.PauseConnector(ctx, q.Name); err != nil {
			return connectorapi.Moved{}, err
		}
	}
	out, err := s.moveMessages(ctx, q.Name, q.UpTo, func(rec *logpb.Connector, moved int, upTo session.Pos) (connector.QueueStep, error) {
		if left := max(q.Count, 1) - moved; left > 0 {
			return s.Connectors.SkipStep(rec, left, upTo)
		}
		return connector.QueueStep{}, nil
	})
	if err != nil || out.Full == "" {
		return out, err
	}
	a, err := s.Store.Account(q.Name)
	out.Left = min(int(a.Waiting), max(q.Count, 1)-out.Messages)
	return out, err
}

// resumeAfterSkip resumes a bridge that SkipMessages has paused, even if ctx is cancelled.
func (s *Service) resumeAfterSkip(ctx context.Context, name string) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), pauseTimeout)
	defer cancel()
	if _, err := s.ResumeConnector(ctx, name); err != nil {
		return fmt.Errorf("the bridge may still be paused, see mqcluster connector show %s: %w", name, err)
	}
	return nil
}

// RetryMessages puts the rejected and skipped messages of a connector back into its queue.
func (s *Service) RetryMessages(ctx context.Context, q connectorapi.Retry) (connectorapi.Moved, error) {
	out, err := s.moveMessages(ctx, q.Name, q.UpTo, func(rec *logpb.Connector, _ int, upTo session.Pos) (connector.QueueStep, error) {
		return s.Connectors.RetryStep(rec, upTo)
	})
	if err != nil || out.Full == "" {
		return out, err
	}
	a, err := s.Store.Account(q.Name)
	out.Left = int(a.Rejected)
	return out, err
}

// maxMoveTime is how long a skip or retry request works before it responds that more messages remain.
const maxMoveTime = 3 * time.Second

type queueStepFunc func(rec *logpb.Connector, moved int, upTo session.Pos) (connector.QueueStep, error)

// moveMessages skips or retries a connector's messages by proposing the steps from next, until none is left
// or fits. It ignores messages after Raft index upTo, or those that are rejected again would loop for ever.
func (s *Service) moveMessages(ctx context.Context, name string, upTo uint64, next queueStepFunc) (out connectorapi.Moved, err error) {
	applied := s.Store.AppliedIndex()
	out.UpTo = min(cmp.Or(upTo, applied), applied)
	for began, steps := time.Now(), 0; ; steps++ {
		rec := s.Store.Connectors()[name]
		if rec == nil {
			return out, connector.NotFoundError(name)
		}
		step, err := next(rec, out.Messages, session.At(out.UpTo+1, 0)-1)
		if err != nil {
			return out, err
		}
		if step.Command == nil {
			out.Full = step.Full
		}
		if out.More = step.Command != nil; !out.More || steps > 0 && time.Since(began) > maxMoveTime {
			_, err := s.Changes.AwaitApplied(ctx, s.Store.AppliedIndex())
			return out, err
		}
		if steps == 0 {
			_, err = s.Changes.Commit(ctx, step.Command) // the audit gets one entry
		} else {
			err = s.Cluster.Propose(ctx, step.Command)
		}
		if err != nil {
			return out, err
		}
		out.Messages, out.Kept = out.Messages+step.Moved, out.Kept+step.Kept
	}
}

// ListConnectors returns the state of every connector, including what its node reports.
func (s *Service) ListConnectors(ctx context.Context) (l connectorapi.List, err error) {
	l.Items, err = s.Connectors.States(s.Runs(ctx))
	return l, err
}

// ShowConnector returns the state of one connector, including what its node reports.
func (s *Service) ShowConnector(ctx context.Context, name string) (connectorapi.State, error) {
	all, err := s.ListConnectors(ctx)
	for _, c := range all.Items {
		if c.Name == name {
			return c, nil
		}
	}
	return connectorapi.State{}, cmp.Or(err, connector.NotFoundError(name))
}

// ConnectorDefinition returns the text of a connector without its secrets, and its version.
func (s *Service) ConnectorDefinition(_ context.Context, name string) (connectorapi.Definition, error) {
	k := Kind(s.Connectors)
	now, err := k.Load(s.Store, name)
	if err != nil {
		return connectorapi.Definition{}, err
	}
	d, err := k.Get(now, name)
	if err != nil {
		return connectorapi.Definition{}, err
	}
	out, err := describeDefinition(k, d)
	out.Version = now.Version(k.Object(name))
	return out, err
}

// describeDefinition returns d as YAML and as JSON. The JSON is made from the YAML, so that both have the same keys.
func describeDefinition(k *resource.Kind[Definition], d *Definition) (out connectorapi.Definition, err error) {
	out.Text = k.EntryText(d)
	var values map[string]any
	if err := yaml.Unmarshal([]byte(out.Text), &values); err != nil {
		return out, err
	}
	if d.spec.Map != nil {
		for _, f := range d.spec.Map.Fields {
			out.Fields = append(out.Fields, f.Name)
		}
	}
	out.Values, err = json.Marshal(values)
	return out, err
}

// parseEdit reads the text of an edit, whose references to files are resolved from files.
func parseEdit(k *resource.Kind[Definition], name, text string, files map[string]string) (Definition, error) {
	secrets := map[string]string{}
	for path, content := range files {
		secrets["file:"+path] = content
	}
	d, err := k.ParseEntry(name, text, manifest.MapResolver(secrets))
	return d, fault.As(fault.Invalid, err)
}

// TryConnector performs a dry run of a new connector, or of an edit.
func (s *Service) TryConnector(ctx context.Context, q connectorapi.TrialRequest) (connectorapi.Trial, error) {
	if q.Edit {
		d, err := parseEdit(Kind(s.Connectors), q.Name, q.Text, q.Files)
		if err != nil {
			return connectorapi.Trial{}, err
		}
		q.Text, q.Files = d.text, d.files
	}
	return s.Connectors.DryRun(ctx, q)
}

// EditConnector replaces a definition and keeps its stored secrets, unless it has changed since the version in e.
func (s *Service) EditConnector(ctx context.Context, e connectorapi.Edit) (api.Change, error) {
	// The version is required, so a missing one must not match.
	k, q := Kind(s.Connectors), resource.Request{Name: e.Name, IfVersion: cmp.Or(e.IfVersion, "none"), Force: e.Force}
	return k.Set(ctx, s.Changes, q, func(now fsm.Objects) (Definition, error) {
		d, err := parseEdit(k, e.Name, e.Text, e.Files)
		return d, cmp.Or(k.CheckExists(now, e.Name), err)
	})
}

// Move returns the status of the migration from another broker.
func (s *Service) Move(ctx context.Context) (api.Move, error) {
	bridge, err := s.ShowConnector(ctx, fsm.MoveConnector)
	if err != nil {
		return api.Move{}, err
	}
	return s.Connectors.MigrationStatus(ctx, bridge)
}
