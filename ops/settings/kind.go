package settings

import (
	"cmp"
	"context"
	"maps"
	"reflect"
	"regexp"
	"slices"

	"github.com/mqcluster/mqcluster/auth"
	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/internal/fault"
	"github.com/mqcluster/mqcluster/mqtt/tenancy"
	"github.com/mqcluster/mqcluster/ops/access"
	"github.com/mqcluster/mqcluster/ops/manifest"
	"github.com/mqcluster/mqcluster/ops/resource"
)

// quantity matches 5, 168h and 1GiB, which an export writes without quotes.
var quantity = regexp.MustCompile(`^(0|[1-9]\d{0,14}([hms]|[KMGT]iB)?)$`)

// Kind describes settings as stored objects for edits, apply and export. A setting exists while it is set.
var Kind = &resource.Kind[string]{
	Section: manifest.Section[string]{
		Kind: fsm.KindSetting, Key: "settings", Read: readValue, Validate: canonicalize,
		ExportValue: func(value any) any {
			if quantity.MatchString(value.(string)) {
				return manifest.Raw(value.(string))
			}
			return value
		},
		AdjustSchema: func(reflect.Type, manifest.Object) manifest.Object {
			keys := manifest.Object{}
			for _, k := range fsm.SettingKeys() {
				value := manifest.AnyText()
				keys[k.Key], value["description"] = value, k.Help+" (default: "+k.NewClusterDefault()+")"
			}
			return manifest.ClosedObject(keys)
		},
	},
	Names: func(now fsm.Objects) (keys []string) {
		for _, k := range fsm.SettingKeys() {
			if settingValue(now.Settings, k.Key) != "" {
				keys = append(keys, k.Key)
			}
		}
		return keys
	},
	Get:    func(now fsm.Objects, key string) (*string, error) { return new(settingValue(now.Settings, key)), nil },
	Put:    func(key string, value *string) *logpb.Item { return PutCommand(key, *value) },
	Remove: func(key string) *logpb.Item { return PutCommand(key, "") },
	Review: func(_ *resource.Plan, c *resource.Change, _ *string) error {
		c.KeepUnowned = c.Name == fsm.SettingBackupCAKey // Init turns it on, and pruning would turn it off.
		return nil
	},
	Automatic: func(now fsm.Objects, key string) bool {
		return key == fsm.SettingBackupCAKey && now.Settings[key] == "on"
	},
	CheckAll: warnOfUnknownRoles,
}

// readValue reads a setting's value, undoing what YAML 1.1 tools do: on becomes true, and a million 1e+06.
func readValue(r *manifest.Reader, entry manifest.Pair, what string) string {
	text, _ := r.Text(entry.Value, what)
	if on, is := manifest.ParseBool(text); is && fsm.CheckSetting(entry.Key, "on") == nil {
		return map[bool]string{true: "on", false: "off"}[on]
	}
	return manifest.PlainNumber(text)
}

// canonicalize validates and normalises *value. The empty value, a reset, passes; a file cannot contain it.
func canonicalize(key string, value *string) (err error) {
	if *value != "" {
		*value, err = fsm.CanonicalSetting(key, *value)
	}
	return err
}

// settingValue is "" for a setting that is not set. backup.ca_key always has a value: init turns it
// on, so an export that left it out would not turn it off in a new cluster.
func settingValue(settings map[string]string, key string) string {
	if key == fsm.SettingBackupCAKey && settings[key] == "" {
		return cmp.Or(settings[key+fsm.DefaultSuffix], "off")
	}
	return settings[key]
}

// warnOfUnknownRoles warns of watched roles that no user will have after the change.
func warnOfUnknownRoles(_ context.Context, p *resource.Plan) {
	for _, e := range manifest.Entries[string](p.File, fsm.KindSetting) {
		limits := fsm.DefaultLimits()
		switch {
		case e.Value == "":
			continue
		case e.Name == "alarms.offline_roles", e.Name == "alarms.offline_by_user":
			limits.OfflineRoles = e.Value
		case e.Name == "alarms.offline_thresholds":
			limits.OfflineThresholds = e.Value
		default:
			continue
		}
		subjects := slices.Collect(maps.Keys(access.SubjectsAfter(p)))
		for _, w := range limits.WatchedRoles() {
			if w.Role != fsm.AnyRole && !slices.ContainsFunc(subjects, func(subject string) bool {
				_, short := tenancy.SplitSubject(subject) // A watched role includes the tenants' roles of that name.
				return short == auth.RoleSubject(w.Role)
			}) {
				p.Warn(e.Line, fault.WatchedRoleUnused.New(w.Role, e.Name))
			}
		}
	}
}
