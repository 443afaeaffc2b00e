package app

import (
	"cmp"
	"context"
	"sync/atomic"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/config"
	"github.com/mqcluster/mqcluster/internal/fault"
)

// fakeConfig is the configuration of a fake node, which takes over all that it is given. A
// listener named broken never opens.
type fakeConfig struct {
	loaded  *config.Loaded
	applied atomic.Pointer[config.Config] // replaced whole, as in a real node
}

func (f *fakeConfig) Config() *config.Config { return cmp.Or(f.applied.Load(), &f.loaded.Config) }

func (f *fakeConfig) PlanConfig(_ context.Context, q api.ConfigRequest) (out api.ConfigResult, err error) {
	next, err := f.loaded.Again(q.File, q.Text)
	if err != nil {
		return out, fault.As(fault.Invalid, err)
	}
	out.File, out.Warnings = next.File, next.Warnings
	for _, d := range f.Config().Differences(&next.Config) {
		c := api.ConfigChange{Key: d.Name, Old: d.Old, New: d.New, Effect: d.Live, Restart: d.Live == ""}
		if d.Name == config.ListenersKey {
			c.Listener, c.Clients = next.Listeners[0].Name, 7
			if c.Listener == "broken" {
				c.Problem = "its port is taken"
			}
		}
		out.Changes = append(out.Changes, c)
	}
	return out, nil
}

func (f *fakeConfig) ApplyConfig(ctx context.Context, q api.ConfigRequest) (api.ConfigResult, error) {
	out, err := f.PlanConfig(ctx, q)
	if err == nil {
		next, err := f.loaded.Again(q.File, q.Text)
		if err != nil {
			return out, err
		}
		f.applied.Store(&next.Config)
	}
	return out, err
}
