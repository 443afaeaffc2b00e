package tenantapi

import (
	"reflect"
	"strings"
	"testing"

	"github.com/mqcluster/mqcluster/api"
)

// answerTypes returns the structs that occur in the answers of the tenants' table, by typeName.
func answerTypes() map[string]reflect.Type {
	all, seen := map[string]reflect.Type{}, map[reflect.Type]bool{}
	var visit func(reflect.Type)
	visit = func(t reflect.Type) {
		switch {
		case seen[t] || !hasFields(t) || t.Kind() == reflect.Interface:
		case t.Kind() != reflect.Struct:
			visit(t.Elem())
		default:
			all[typeName(t)], seen[t] = t, true
			for field := range t.Fields() {
				visit(field.Type)
			}
		}
	}
	table := Operations(Deps{Park: new(api.Operations)})
	for operation := range table.All() {
		if !operation.Func.IsNil() {
			visit(operation.Func.Type().Out(0))
		}
	}
	visit(reflect.TypeFor[api.TailEvent]())
	return all
}

func TestShownFieldsExist(t *testing.T) {
	types := answerTypes()
	for name, fields := range shownFields {
		if types[name] == nil {
			t.Fatalf("no answer has the type %s", name)
		}
		for field := range strings.FieldsSeq(fields) {
			if _, exists := types[name].FieldByName(field); !exists {
				t.Errorf("%s has no field %s", name, field)
			}
		}
	}
}

func TestNewFieldsAreHidden(t *testing.T) {
	type added struct{ Secret string }
	got := chosenFields(api.Page[*added]{Items: []*added{{"of a neighbour"}}, Next: "cursor"})
	if want := (api.Page[*added]{Items: []*added{{}}, Next: "cursor"}); !reflect.DeepEqual(got, want) {
		t.Errorf("a type that is not listed is shown as %+v", got.Items[0])
	}

	summary := api.DeviceSummary{Device: &api.Device{Client: "d1"}, Bans: []api.Ban{{Value: "192.0.2.0/24"}}}
	if got := chosenFields(summary); got.Device.Client != "d1" || got.Bans[0] != (api.Ban{}) || summary.Bans[0].Value == "" {
		t.Errorf("%+v is shown as %+v", summary, got)
	}
}
