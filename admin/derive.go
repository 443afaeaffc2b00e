package admin

import (
	"context"
	"errors"
	"log/slog"
	"time"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/internal/fault"
	"github.com/mqcluster/mqcluster/internal/iolock"
	"github.com/mqcluster/mqcluster/mqtt/topics"
)

// deriver implements the operations that are composed of others. In api.Operations they have the tag "of".
type deriver struct{ *api.Operations }

// derive adds the composed operations to the table, and wraps Overview, Clock and Trace.
func (o deriver) derive(log *slog.Logger) {
	if o.Overview != nil {
		o.Overview = cacheOverview(o.Overview)
		o.WatchOverview = o.watchOverview
	}
	if clock := o.Clock; clock != nil {
		step := func(yes bool) api.Do[api.ClockRequest, api.ClockReading] {
			return func(ctx context.Context, r api.ClockRequest) (api.ClockReading, error) {
				r.Step = yes
				return clock(ctx, r)
			}
		}
		o.Clock, o.StepClock = step(false), step(true)
	}
	if trace := o.Trace; trace != nil {
		o.Trace = func(ctx context.Context, r api.TraceRequest, yield func(api.TraceStep) error) error {
			log.Info("message trace started", "client", r.Client, "filter", r.Filter, "actor", api.ActorFrom(ctx))
			return trace(ctx, r, yield)
		}
	}
	if o.AddUser != nil && o.SetUser != nil {
		o.PutUser = o.putUser
	}
	o.ClearAcl = o.SetAcl // its request comes without rules
	if o.Publish != nil && o.RetainedAt != nil {
		o.PutRetained, o.DeleteRetained = o.putRetained, o.deleteRetained
	}
}

const overviewInterval = time.Second

// cacheOverview wraps get so that all callers share one result for half of overviewInterval.
func cacheOverview(get api.Ask[api.Overview]) api.Ask[api.Overview] {
	var mu iolock.Mutex
	var last api.Overview
	var failed error
	var at time.Time
	return func(ctx context.Context) (api.Overview, error) {
		mu.Lock()
		defer mu.Unlock()
		if time.Since(at) > overviewInterval/2 {
			// The result is shared, so the first caller's deadline must not apply.
			ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), 5*time.Second)
			defer cancel()
			last, failed = get(ctx)
			at = time.Now()
		}
		return last, failed
	}
}

func (o deriver) watchOverview(ctx context.Context, _ api.None, yield func(api.Overview) error) error {
	tick := time.Tick(overviewInterval)
	for {
		v, err := o.Overview(ctx)
		if err == nil {
			err = yield(v)
		}
		if err != nil {
			return err
		}
		select {
		case <-ctx.Done():
			return nil
		case <-tick:
		}
	}
}

// putUser updates a user, or creates it if it does not exist.
func (o deriver) putUser(ctx context.Context, r api.UserSet) (api.Change, error) {
	c, err := o.SetUser(ctx, r)
	if !errors.Is(err, fault.ErrNotFound) || r.IfVersion != "" {
		return c, err
	}
	add := api.UserAdd{Name: r.Name, Password: r.Password, Generate: r.Generate, Hash: r.Hash, Expires: r.Expires, Implicit: true}
	if r.Roles != nil {
		add.Roles = *r.Roles
	}
	c, err = o.AddUser(ctx, add)
	if r.Password, r.Generate, r.Hash, r.Roles = nil, false, "", nil; err != nil || r.Quota == nil && (r.Disabled == nil || !*r.Disabled) {
		return c, err
	}
	added := c
	c, err = o.SetUser(ctx, r)
	c.Warnings, c.WarningCodes = append(added.Warnings, c.Warnings...), append(added.WarningCodes, c.WarningCodes...)
	c.GeneratedPassword = added.GeneratedPassword
	return c, err
}

// putRetained publishes a retained message, unless the topic already has the same one and neither expires.
func (o deriver) putRetained(ctx context.Context, m api.Message) (api.Published, error) {
	if topics.IsDelayed(m.Topic) {
		return api.Published{}, fault.DelayUnsupported.New(m.Topic)
	}
	m.Retain, m.AwaitAllNodes = true, true
	if m.Text != "" {
		if len(m.Payload) > 0 {
			return api.Published{}, fault.Errorf(fault.Invalid, "payload and text are both set: specify only one")
		}
		m.Payload, m.Text = []byte(m.Text), ""
	}
	if len(m.Payload) == 0 {
		return api.Published{}, fault.Errorf(fault.Invalid, "an empty message cannot be retained: set payload or text, or clear the topic with DELETE")
	}
	if m.Expiry == nil {
		old, err := o.RetainedAt(ctx, m.Topic)
		if err == nil && string(old.Payload) == string(m.Payload) && old.QoS == m.QoS && old.Expires.IsZero() {
			return api.Published{}, nil
		}
	}
	return o.Publish(ctx, m)
}

func (o deriver) deleteRetained(ctx context.Context, topic string) (api.Published, error) {
	if _, err := o.RetainedAt(ctx, topic); err != nil {
		return api.Published{}, err
	}
	return o.Publish(ctx, api.Message{Topic: topic, Retain: true, AwaitAllNodes: true})
}
