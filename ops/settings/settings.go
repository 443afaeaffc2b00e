// Package settings implements the operations on cluster settings.
package settings

import (
	"context"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/internal/fault"
	"github.com/mqcluster/mqcluster/ops/change"
	"github.com/mqcluster/mqcluster/ops/resource"
)

// State is the part of fsm.Store that the service reads.
type State interface {
	Settings() map[string]string
	ObjectsFor(fsm.Object) fsm.Objects
}

// Service lists and changes settings.
type Service struct {
	Store   State
	Changes *change.Service
}

// Register adds the operations to o.
func (s *Service) Register(o *api.Operations) {
	o.ListSettings, o.SetSetting = s.ListSettings, s.SetSetting
}

func (s *Service) ListSettings(_ context.Context, key string) ([]api.Setting, error) {
	all := describeSettings(s.Store.Settings(), key)
	if len(all) == 0 {
		return nil, fault.As(fault.NotFound, fsm.CheckSetting(key, ""))
	}
	for i := range all {
		object := fsm.Object{Kind: fsm.KindSetting, Name: all[i].Key}
		all[i].Owner = s.Store.ObjectsFor(object).Owners[object]
	}
	return all, nil
}

// describeSettings returns the value, default and help of one setting, or of all for the empty key.
func describeSettings(set map[string]string, key string) (out []api.Setting) {
	for _, k := range fsm.SettingKeys() {
		if key != "" && key != k.Key {
			continue
		}
		setting := api.Setting{Key: k.Key, Value: k.DefaultIn(set), Default: k.DefaultIn(set), Help: k.Help}
		if v, ok := set[k.Key]; ok {
			setting.Value, setting.Changed = v, v != set[k.Key+fsm.DefaultSuffix] // init sets backup.ca_key to its default
		}
		out = append(out, setting)
	}
	return out
}

// SetSetting sets a setting, or resets it to its default.
func (s *Service) SetSetting(ctx context.Context, r api.SettingChange) (api.Change, error) {
	switch _, err := s.ListSettings(ctx, r.Key); {
	case err != nil:
		return api.Change{}, err
	case r.Unset:
		r.Value = ""
	case r.Value == "":
		return api.Change{}, fault.Errorf(fault.Invalid,
			"%s cannot be empty: specify a value, or reset the setting with mqcluster setting unset %[1]s", r.Key)
	}
	q := resource.Request{Name: r.Key, Overwrite: r.IfValue == nil}
	return Kind.Set(ctx, s.Changes, q, func(now fsm.Objects) (string, error) {
		if r.IfValue != nil {
			expected, _ := fsm.CanonicalSetting(r.Key, *r.IfValue) // An invalid value is compared as it is.
			if describeSettings(now.Settings, r.Key)[0].Value != expected {
				return "", fault.EditConflict.New(fsm.KindSetting, r.Key)
			}
		}
		return r.Value, nil
	})
}

// PutCommand returns the command that sets a setting. The empty value resets it.
func PutCommand(key, value string) *logpb.Item {
	return &logpb.Item{Kind: &logpb.Item_SettingPut{SettingPut: &logpb.SettingPut{Key: key, Value: value}}}
}
