package shares

import (
	"cmp"
	"fmt"
	"maps"
	"reflect"
	"slices"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/ops/manifest"
	"github.com/mqcluster/mqcluster/ops/resource"
)

// Definition is what an operator defines of a share group.
type Definition struct {
	Strategy string `yaml:"strategy,required" doc:"How messages are distributed among the members."`
}

// maxNameBytes limits the name of a group that has a strategy or metrics.
const maxNameBytes = 256

// Kind describes strategies as stored objects. The default is not stored, so setting it removes the object.
var Kind = &resource.Kind[Definition]{
	Section: manifest.Section[Definition]{
		Kind: fsm.KindShare, Key: "shares", Help: "Share groups by name, each as for mqcluster share set.", OmitEmpty: true,
		CheckName: func(name string) error {
			if len(name) > maxNameBytes {
				return fmt.Errorf("the name of the share group has %d bytes: use at most %d", len(name), maxNameBytes)
			}
			return api.CheckShareName(name)
		},
		Validate: func(_ string, d *Definition) error {
			if !slices.Contains(fsm.ShareStrategies(), fsm.ShareStrategy(d.Strategy)) {
				return fmt.Errorf("%.80q is not a strategy: use one of spread, topic, client, first", d.Strategy)
			}
			return nil
		},
		AdjustSchema: func(t reflect.Type, schema manifest.Object) manifest.Object {
			if t.Kind() == reflect.String {
				return manifest.Object{"enum": fsm.ShareStrategies()}
			}
			return schema
		},
	},
	Names: func(now fsm.Objects) []string { return slices.Collect(maps.Keys(now.Shares)) },
	Get: func(now fsm.Objects, name string) (*Definition, error) {
		return &Definition{strategyOf(now, name)}, nil
	},
	Put:    func(name string, d *Definition) *logpb.Item { return putCommand(name, d.Strategy) },
	Remove: func(name string) *logpb.Item { return putCommand(name, "") },
	Review: func(_ *resource.Plan, c *resource.Change, next *Definition) error {
		c.Removes = next != nil && next.Strategy == string(fsm.ShareSpread)
		return nil
	},
}

func strategyOf(now fsm.Objects, name string) string {
	return string(cmp.Or(now.Shares[name], fsm.ShareSpread))
}

func putCommand(name, strategy string) *logpb.Item {
	if strategy == string(fsm.ShareSpread) {
		strategy = ""
	}
	return &logpb.Item{Kind: &logpb.Item_SharePut{SharePut: &logpb.SharePut{Name: name, Strategy: strategy}}}
}
